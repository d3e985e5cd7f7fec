//! Accepts and relays one member's connections.

use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::observe::{Conversation, Observer, Side};
use super::pump::{Pump, ResetReason};
use super::table::{ConnectionEntry, ProxyTable};
use super::wire::LinkState;
use super::{Admission, Link, dialler};

/// Timeout for connecting to a member, which may be paused with a full backlog.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to check whether the dialler of a blackholed connection has given up.
const DIALLER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of concurrent connections per proxy; more wait in the backlog. Each takes two file descriptors,
/// and 1024 is a common limit.
const CONNECTIONS_MAX: usize = 400;

/// The configuration of one proxy listener.
#[derive(Clone)]
pub(super) struct ProxyConfig {
    pub(super) table: Arc<ProxyTable>,
    pub(super) to: String,
    /// The name of the endpoint that dials every connection to this proxy; `None` if the dialler must be identified per
    /// connection.
    pub(super) from: Option<&'static str>,
    pub(super) port: u16,
    /// The observer of client connections, once one is set.
    pub(super) observer: Arc<OnceLock<Arc<dyn Observer>>>,
    pub(super) admission: Option<Admission>,
}

/// Accepts connections until the task is aborted, which also closes them.
pub(super) async fn serve(proxy: ProxyConfig, listener: Arc<TcpListener>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => {
                    connections.spawn(forward(proxy.clone(), stream));
                }
                // Out of file descriptors, or the connection has already closed.
                Err(_) => sleep(Duration::from_millis(10)).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

pub(super) async fn forward(proxy: ProxyConfig, dialler: TcpStream) {
    let ProxyConfig { table, to, .. } = &proxy;
    let towards = |from: Option<&str>| Link {
        from: from.map(Into::into),
        to: Some(to.clone()),
    };
    let observer = proxy.observer.get().filter(|_| proxy.from.is_some());
    let conversation = observer.map(|observer| observer.connected(to));
    if let (Some(conversation), Ok(client), Ok(local)) =
        (&conversation, dialler.peer_addr(), dialler.local_addr())
    {
        conversation.opened(client, local).await;
    }
    let Some(mut entry) = table.enter(proxy.from, to) else {
        table.wire(towards(proxy.from)).refused.increment();
        reset(dialler);
        return;
    };
    let identified = async {
        if let Some(from) = proxy.from {
            return Some(from.into());
        }
        let (source, listener) = (dialler.peer_addr().ok()?, dialler.local_addr().ok()?);
        dialler::identify(table, source, listener).await
    };
    let from = tokio::select! {
        biased;
        () = entry.severed() => {
            table.wire(towards(proxy.from)).refused.increment();
            reset(dialler);
            return;
        }
        from = identified => from,
    };
    let outbound = towards(from.as_deref());
    let back = outbound.reversed();
    let (outbound_wire, back_wire) = (table.wire(outbound.clone()), table.wire(back.clone()));
    let route = Route {
        port: proxy.port,
        admission: proxy.admission,
        outbound: (&outbound, &outbound_wire),
        back: (&back, &back_wire),
        conversation,
    };
    if entry.identify(from) {
        outbound_wire.accepted.increment();
        route.connect_and_relay(&mut entry, dialler).await;
    } else {
        outbound_wire.refused.increment();
        reset(dialler);
    }
    drop(entry);
}

struct Route<'a> {
    port: u16,
    admission: Option<Admission>,
    outbound: (&'a Link, &'a LinkState),
    back: (&'a Link, &'a LinkState),
    conversation: Option<Arc<dyn Conversation>>,
}

impl Route<'_> {
    async fn connect_and_relay(&self, entry: &mut ConnectionEntry, mut dialler: TcpStream) {
        let connected = tokio::select! {
            biased;
            () = entry.severed() => {
                self.outbound.1.reset.increment();
                reset(dialler);
                return;
            }
            connected = self.connect(&dialler) => connected,
        };
        let Some(mut target) = connected else {
            reset(dialler);
            return;
        };
        let ended = tokio::select! {
            biased;
            () = entry.severed() => Err(ResetReason::Torn),
            ended = self.relay(&mut dialler, &mut target) => ended,
        };
        if let Err(ResetReason::Torn) = ended {
            self.outbound.1.reset.increment();
        }
        // Propagate a reset from one end to the other.
        if ended.is_err() {
            reset(dialler);
            reset(target);
        }
    }

    /// Connects to the member on behalf of `dialler`, first waiting for any blackhole on the link to heal. `None` if
    /// the attempt fails.
    async fn connect(&self, dialler: &TcpStream) -> Option<TcpStream> {
        self.wait_for_link(dialler).await?;
        let connect = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
        match timeout(CONNECT_TIMEOUT, connect).await {
            Ok(Ok(target)) if self.is_admitted().await => Some(target),
            _ => {
                self.outbound.1.unreachable.increment();
                self.back.1.passing().await;
                None
            }
        }
    }

    async fn is_admitted(&self) -> bool {
        match self.admission {
            Some(admits) => admits(self.port).await,
            None => true,
        }
    }

    /// Holds a new connection while the link to the member is a blackhole. Returns `None` if bytes were lost, or if the
    /// dialler gave up, since its data must not arrive long afterwards.
    async fn wait_for_link(&self, dialler: &TcpStream) -> Option<()> {
        let wire = self.outbound.1;
        let mut changes = wire.rules.subscribe();
        let mut torn = false;
        loop {
            let rules = *changes.borrow_and_update();
            if rules.passes() && torn {
                wire.reset.increment();
                return None;
            } else if rules.passes() {
                return Some(());
            }
            if rules.loses() {
                let mut buffer = [0; 4096];
                while let Ok(read @ 1..) = dialler.try_read(&mut buffer) {
                    wire.lost.add(read);
                    torn = true;
                }
            }
            let readable = timeout(Duration::ZERO, dialler.ready(Interest::READABLE)).await;
            if let Ok(ready) = readable
                && ready.map_or(true, |ready| ready.is_read_closed())
            {
                return None;
            }
            let _ = timeout(DIALLER_POLL_INTERVAL, changes.changed()).await;
        }
    }

    async fn relay(
        &self,
        dialler: &mut TcpStream,
        target: &mut TcpStream,
    ) -> Result<(), ResetReason> {
        // TCP_NODELAY is optional, and the next read detects a closed socket.
        let _ = dialler.set_nodelay(true);
        let _ = target.set_nodelay(true);
        let (from_dialler, to_dialler) = dialler.split();
        let (from_target, to_target) = target.split();
        let ((outbound, outbound_wire), (back, back_wire)) = (self.outbound, self.back);
        let observed = |side| Some((self.conversation.clone()?, side));
        tokio::try_join!(
            Pump::new(
                (from_dialler, to_target),
                outbound,
                outbound_wire,
                back_wire
            )
            .run(observed(Side::Client)),
            Pump::new((from_target, to_dialler), back, back_wire, outbound_wire)
                .run(observed(Side::Member)),
        )?;
        Ok(())
    }
}

/// Closes with a TCP reset, which discards queued data and notifies the other end immediately.
fn reset(stream: TcpStream) {
    let _ = stream.set_zero_linger();
}
