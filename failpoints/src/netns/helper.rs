//! The helper process that owns the network namespaces and forwards connections into them.
//!
//! A network namespace exists as long as a thread or process is in it. Each one is created by a helper thread that
//! stays in it, so all disappear once the helper and the members have exited. The helper exits when its standard input
//! closes, which happens however the harness dies.

use std::collections::HashMap;
use std::fmt::Display;
use std::io::{self, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use nix::unistd::gettid;

use serde_json::{Value, json};

use super::{Request, SUBCOMMAND, address};
use crate::helper::{self, Response};

/// The maximum number of concurrently forwarded connections. Further ones are closed immediately.
const CONNECTIONS_MAX: usize = 1_000;

/// The maximum number of members ever added, since each gets its own subnet.
const MEMBERS_MAX: u8 = 250;

/// Runs the helper if this process was started as one; otherwise returns.
/// [`launcher_main`](crate::process::launcher_main) calls it.
pub(crate) fn helper_main() {
    if helper::arguments(SUBCOMMAND).is_some() {
        let mut namespaces = NetnsHelper::default();
        helper::serve(Ok(()), |request| namespaces.handle_request(request));
    }
}

/// A thread that runs jobs in its own network namespace.
struct NamespaceThread {
    tid: i32,
    jobs: mpsc::Sender<Box<dyn FnOnce() + Send>>,
}

impl NamespaceThread {
    fn new() -> Result<Self, String> {
        let (jobs, queue) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
        let (report, reported) = mpsc::channel();
        let work = move || {
            let entered = unshare(CloneFlags::CLONE_NEWNET);
            let _ = report.send(entered.map(|()| gettid().as_raw()));
            queue.into_iter().for_each(|job| job());
        };
        thread::Builder::new().spawn(work).map_err(text)?;
        let tid = reported.recv().map_err(text)?;
        let tid = tid.map_err(|e| format!("unshare(CLONE_NEWNET): {e}"))?;
        Ok(Self { tid, jobs })
    }

    fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let (report, reported) = mpsc::channel();
        let job = move || drop(report.send(job()));
        self.jobs.send(Box::new(job)).map_err(text)?;
        reported.recv().map_err(text)?
    }
}

fn text(error: impl Display) -> String {
    error.to_string()
}

#[derive(Default)]
struct NetnsHelper {
    /// The namespace that routes between the members, and drops packets to partition them.
    hub: Option<NamespaceThread>,
    members: HashMap<String, (u8, NamespaceThread)>,
    forwarded: Arc<AtomicUsize>,
}

impl NetnsHelper {
    fn handle_request(&mut self, request: Request) -> Response {
        match request {
            Request::Add { member, ports } => self.add(member, &ports),
            Request::Block { from, to } => self.rule("add", &from, &to),
            Request::Unblock { from, to } => self.rule("del", &from, &to),
        }
    }

    fn hub(&mut self) -> Result<&NamespaceThread, String> {
        if self.hub.is_none() {
            let hub = NamespaceThread::new()?;
            hub.run(|| {
                ip(&["link set lo up".into()])?;
                std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")
                    .map_err(|e| format!("cannot enable IP forwarding: {e}"))
            })?;
            self.hub = Some(hub);
        }
        self.hub.as_ref().ok_or_else(|| "no hub".into())
    }

    fn add(&mut self, member: String, ports: &[u16]) -> Response {
        if self.members.contains_key(&member) {
            return Err(format!("{member} already has a namespace"));
        }
        let number = u8::try_from(self.members.len() + 1).map_err(text)?;
        if number > MEMBERS_MAX {
            return Err("there are too many members".into());
        }
        // A socket belongs to the namespace in which it was created, so these listen in the host's.
        let bind = |port: &u16| {
            TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).map_err(|e| format!("port {port}: {e}"))
        };
        let listeners: Vec<_> = ports.iter().map(bind).collect::<Result<_, _>>()?;
        let namespace = NamespaceThread::new()?;
        let (tid, inside) = (namespace.tid, address(number));
        let gateway = Ipv4Addr::from(u32::from(inside) - 1);
        self.hub()?.run(move || {
            ip(&[
                format!("link add v{number} type veth peer name eth0 netns {tid}"),
                format!("addr add {gateway}/30 dev v{number}"),
                format!("link set v{number} up"),
            ])
        })?;
        let forwarded = Arc::clone(&self.forwarded);
        namespace.run(move || {
            ip(&[
                "link set lo up".into(),
                format!("addr add {inside}/30 dev eth0"),
                "link set eth0 up".into(),
                format!("route add default via {gateway}"),
            ])?;
            for listener in listeners {
                let forwarded = Arc::clone(&forwarded);
                // Threads spawned here inherit this namespace.
                let serve = move || serve(&listener, &forwarded);
                thread::Builder::new().spawn(serve).map_err(text)?;
            }
            Ok(())
        })?;
        self.members.insert(member, (number, namespace));
        Ok(json!((inside, tid)))
    }

    /// Adds or deletes a rule (ip-rule(8)) in the routing namespace that drops packets from `from` to `to`.
    fn rule(&mut self, verb: &'static str, from: &str, to: &str) -> Response {
        let of = |member: &str| {
            let known = self.members.get(member);
            known
                .map(|(number, _)| address(*number))
                .ok_or(format!("{member} has no namespace"))
        };
        let (from, to) = (of(from)?, of(to)?);
        let rule = format!("rule {verb} from {from} to {to} blackhole");
        self.hub()?.run(move || ip(&[rule]))?;
        Ok(Value::Null)
    }
}

fn ip(commands: &[String]) -> Result<(), String> {
    let mut child = Command::new("ip")
        .args(["-batch", "-"])
        .env("PATH", super::PATH)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|e| format!("cannot run ip (from iproute2): {e}"))?;
    let lines = commands.join("\n") + "\n";
    let ready = child
        .stdin
        .take()
        .map(|mut pipe| pipe.write_all(lines.as_bytes()));
    let output = child.wait_with_output().map_err(text)?;
    if output.status.success() && matches!(ready, Some(Ok(()))) {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&output.stderr);
    Err(format!("ip {}: {}", commands.join("; "), why.trim()))
}

/// Forwards connections from the host's listener to the same port in this thread's namespace.
fn serve(listener: &TcpListener, forwarded: &Arc<AtomicUsize>) {
    let Ok(outside) = listener.local_addr() else {
        return;
    };
    for stream in listener.incoming() {
        let Ok(stream) = stream else {
            // Out of file descriptors, or the connection has already closed.
            thread::sleep(Duration::from_millis(10));
            continue;
        };
        if forwarded.fetch_add(1, Ordering::SeqCst) >= CONNECTIONS_MAX {
            forwarded.fetch_sub(1, Ordering::SeqCst);
            continue;
        }
        let count = Arc::clone(forwarded);
        let forward = move || {
            let _ = forward(&stream, outside.port());
            count.fetch_sub(1, Ordering::SeqCst);
        };
        if thread::Builder::new().spawn(forward).is_err() {
            forwarded.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

fn forward(outside: &TcpStream, port: u16) -> io::Result<()> {
    let inside = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    outside.set_nodelay(true)?;
    inside.set_nodelay(true)?;
    let (from, to) = (inside.try_clone()?, outside.try_clone()?);
    let back = thread::Builder::new().spawn(move || pump(&from, &to))?;
    pump(outside, &inside);
    let _ = back.join();
    Ok(())
}

/// Copies bytes from one socket to the other until EOF. An error on either socket shuts down both.
fn pump(mut from: &TcpStream, mut to: &TcpStream) {
    match io::copy(&mut from, &mut to) {
        Ok(_) => drop(to.shutdown(Shutdown::Write)),
        Err(_) => {
            let _ = from.shutdown(Shutdown::Both);
            let _ = to.shutdown(Shutdown::Both);
        }
    }
}
