//! Chooses between a fault's failpoint and its function, from the failpoints that a member's binary has.
//!
//! Only a running gofail build can list its failpoints. So a binary is started once, when its store is resolved, and told
//! to read its configuration from a pipe. It then waits for the end of that input, with every failpoint registered, and
//! before it has opened a port or file of its own.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use failpoints::gofail::{Gofail, endpoint};
use scenarios::plan::{Arm, Binding, Place, StoreKind, StorePin};

use super::launcher::launcher;
use super::{functions, hold_time};
use crate::system::capability::{Capability, block_on_new_thread};

/// How long a binary may take to begin reading its configuration.
const STARTUP_LIMIT: Duration = Duration::from_secs(30);

/// More than a pipe holds, so that writing this much waits for the reader.
const INPUT_BYTES: usize = 1 << 20;

/// Nothing can end a failpoint's sleeps, so a hold whose sleeps can take longer uses its function if it can.
const SLEEP_MAX: Duration = Duration::from_secs(10);

/// The most goroutines that are assumed to wait at a failpoint for their turn to sleep.
pub(crate) const WAITING_GOROUTINES: u64 = 10;

/// The failpoints of each gofail build that has been resolved.
fn lists() -> MutexGuard<'static, BTreeMap<PathBuf, Vec<String>>> {
    static LISTS: Mutex<BTreeMap<PathBuf, Vec<String>>> = Mutex::new(BTreeMap::new());
    LISTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The failpoints at which faults can be armed in a binary of this store.
pub(crate) fn failpoints_of(store: &StorePin, binary: &Path) -> Vec<String> {
    match store.kind {
        StoreKind::Embedded => store::failpoint::NAMES
            .iter()
            .map(ToString::to_string)
            .collect(),
        StoreKind::Etcd => lists().get(binary).cloned().unwrap_or_default(),
        StoreKind::Command => Vec::new(),
    }
}

/// How a fault is injected into a process of this binary.
pub(crate) fn bind<'a>(
    arm: &'a Arm,
    store: &StorePin,
    binary: &Path,
) -> Result<Binding<'a>, String> {
    let binding = arm.binding_among(store, &failpoints_of(store, binary))?;
    let (Binding::Point(_), Some(place), StoreKind::Etcd) = (binding, &arm.at, store.kind) else {
        return Ok(binding);
    };
    // A stage's failpoint may be on a path that the build no longer takes, unlike its file operation.
    let is_file_stage = matches!(place, Place::Syscall { .. }) && arm.stage().is_some();
    if (is_file_stage || total_sleep(arm) > Some(SLEEP_MAX))
        && functions::find_functions(arm, binary).is_ok()
        && Capability::Symbols.probe_once(&launcher()).is_ok()
    {
        return Ok(Binding::Place(place));
    }
    Ok(binding)
}

/// How long a hold's sleeps can go on once its failpoint is cleared.
fn total_sleep(arm: &Arm) -> Option<Duration> {
    let sleeps = match arm.times {
        0 => WAITING_GOROUTINES,
        times => times.min(WAITING_GOROUTINES),
    };
    Some(hold_time(&arm.act)?.saturating_mul(sleeps as u32))
}

/// Reads the failpoints of a binary of etcd, for [`failpoints_of`]. After an error, the binary counts as having none.
pub(crate) fn read_failpoints(binary: &Path, has_gofail: bool) -> anyhow::Result<()> {
    let listed = if has_gofail {
        list_failpoints(binary)
    } else {
        Ok(Vec::new())
    };
    let names = listed.as_ref().cloned().unwrap_or_default();
    lists().insert(binary.to_owned(), names);
    listed.map(drop)
}

fn list_failpoints(binary: &Path) -> anyhow::Result<Vec<String>> {
    let port = failpoints::ports::lease()?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port.port()));
    let mut process = Command::new(binary)
        .arg("--config-file=/dev/stdin")
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
        .envs([endpoint(address)])
        .env("ETCD_UNSUPPORTED_ARCH", "arm64")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let listed = match process.stdin.take() {
        Some(input) => wait_for_reader(input).and_then(|_open| request_list(address)),
        None => Err(anyhow!("it has no standard input")),
    };
    // This fails only if the process has exited.
    let _ = process.kill();
    process.wait()?;
    listed
}

/// Returns the pipe once the process reads from it. The input is invalid YAML, so etcd exits if gauntlet is killed.
fn wait_for_reader(mut input: ChildStdin) -> anyhow::Result<ChildStdin> {
    let (sender, written) = mpsc::channel();
    std::thread::spawn(move || {
        let result = input.write_all(&vec![b'@'; INPUT_BYTES]);
        drop(sender.send(result.map(|()| input)));
    });
    let written = written.recv_timeout(STARTUP_LIMIT);
    written
        .ok()
        .and_then(Result::ok)
        .context("it did not read its configuration")
}

fn request_list(address: SocketAddr) -> anyhow::Result<Vec<String>> {
    let request = async move {
        let gofail = Gofail::new(address);
        let listed = gofail.list().await.map_err(|error| error.to_string())?;
        if let Some(first) = listed.first()
            && gofail.count(&first.name).await.is_err()
        {
            return Err("gofail before 0.2 does not count hits".to_owned());
        }
        Ok(listed.into_iter().map(|point| point.name).collect())
    };
    block_on_new_thread(request).map_err(|why| anyhow!(why))
}
