//! Failpoints with the names of etcd's gofail points. As with gofail, they are set by `GOFAIL_FAILPOINTS`
//! or over HTTP at `GOFAIL_HTTP`.
//!
//! In the code they appear as `fail::fail_point!("beforeCommit")`. The `fail` crate only calls back into this
//! module, because it neither counts hits nor parses gofail's terms.
//! Modelled on gofail's `runtime/runtime.go`, `terms.go` and `http.go`.

mod http;

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use failpoints::gofail::{Action, Modifier, Terms, Value};

pub const NAMES: &[&str] = &[
    // The database.
    "afterCommit",
    "afterStartDBTxn",
    "afterWritebackBuf",
    "beforeCommit",
    "beforeStartDBTxn",
    "beforeWritebackBuf",
    "commitAfterPreCommitHook",
    "commitBeforePreCommitHook",
    "defragBeforeCopy",
    "defragBeforeRename",
    // Compaction.
    "compactAfterCommitBatch",
    "compactAfterCommitScheduledCompact",
    "compactAfterSetFinishedCompact",
    "compactBeforeCommitBatch",
    "compactBeforeCommitScheduledCompact",
    "compactBeforeSetFinishedCompact",
    // Raft and the WAL.
    "raftAfterApplySnap",
    "raftAfterSave",
    "raftAfterSaveSnap",
    "raftAfterWALRelease",
    "raftBeforeApplySnap",
    "raftBeforeFollowerSend",
    "raftBeforeLeaderSend",
    "raftBeforeSave",
    "raftBeforeSaveSnap",
    "raftBeforeWALSaveSnaphot",
    // Apply. `applyBeforeData` is not in etcd: it lies between setting the consistent index and writing the data.
    "applyAfterOpenSnapshot",
    "applyBeforeData",
    "applyBeforeOpenSnapshot",
    "beforeApplyOneConfChange",
    // Watchers.
    "beforeMoveVictims",
    "beforeProgressIfSync",
    "beforeSendWatchResponse",
    "beforeSyncWatchers",
    // Stages of operations at which etcd has no failpoint.
    "applyBeforeAddMember",
    "applyBeforeRecoverAuth",
    "beforeCreateWAL",
    "beforeSendSnapshot",
    "copyBeforePut",
    "defragAfterRename",
];

/// An error from setting or querying a failpoint. The messages are gofail's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FailpointError {
    #[error("failpoint: failpoint does not exist")]
    NoSuchName,
    #[error("failpoint: failpoint is disabled")]
    Off,
    #[error("failpoint: could not parse terms")]
    BadTerms,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// `GOFAIL_FAILPOINTS` is not `NAME=TERMS[;NAME=TERMS]`.
    #[error("fail to parse failpoint: bad failpoint {0:?}")]
    BadList(String),
    #[error("listen tcp {0}: {1}")]
    Listen(String, std::io::Error),
}

struct ArmedFailpoint {
    text: String,
    chain: Vec<(Vec<Modifier>, Action)>,
    hits: u64,
}

static ARMED: LazyLock<Mutex<BTreeMap<&'static str, ArmedFailpoint>>> =
    LazyLock::new(Mutex::default);

fn armed() -> MutexGuard<'static, BTreeMap<&'static str, ArmedFailpoint>> {
    ARMED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn known(name: &str) -> Result<&'static str, FailpointError> {
    let found = NAMES.iter().copied().find(|known| *known == name);
    found.ok_or(FailpointError::NoSuchName)
}

/// Applies `GOFAIL_FAILPOINTS` and `GOFAIL_HTTP`. As in gofail, unknown names are ignored and invalid terms
/// are printed. Call this once, at startup.
/// Fails with [`StartError`], which gofail prints before it exits with code 1.
pub fn start() -> Result<(), StartError> {
    if let Ok(list) = std::env::var("GOFAIL_FAILPOINTS") {
        for (name, terms) in parse_list(&list)? {
            if set(name, terms) == Err(FailpointError::BadTerms) {
                println!("failed to enable \"{name}={terms}\"");
            }
        }
    }
    match std::env::var("GOFAIL_HTTP") {
        Ok(address) if !address.is_empty() => match serve(&address) {
            Ok(_) => Ok(()),
            Err(error) => Err(StartError::Listen(address, error)),
        },
        _ => Ok(()),
    }
}

/// Serves gofail's HTTP endpoint at `host:port` on a dedicated thread. Returns the bound address, which
/// has the actual port if port 0 was requested. Fails if the address cannot be bound.
pub fn serve(address: &str) -> std::io::Result<SocketAddr> {
    let addresses: Vec<_> = address.to_socket_addrs()?.collect();
    http::start(std::net::TcpListener::bind(&addresses[..])?)
}

fn parse_list(list: &str) -> Result<Vec<(&str, &str)>, StartError> {
    let all = list.split(';').filter(|pair| !pair.is_empty());
    all.map(|pair| match pair.split('=').collect::<Vec<_>>()[..] {
        [name, terms] => Ok((name, terms)),
        _ => Err(StartError::BadList(pair.to_owned())),
    })
    .collect()
}

/// Enables a failpoint with gofail terms, and resets its hit count.
/// Fails with [`FailpointError::NoSuchName`] or [`FailpointError::BadTerms`]. The `break` action is not supported.
pub fn set(name: &str, terms: &str) -> Result<(), FailpointError> {
    let name = known(name)?;
    let parsed: Terms = terms.parse().map_err(|_| FailpointError::BadTerms)?;
    let chain: Vec<_> = parsed
        .terms()
        .iter()
        .map(|term| (term.modifiers.clone(), term.action.clone()))
        .collect();
    if chain.iter().any(|(_, action)| *action == Action::Break) {
        return Err(FailpointError::BadTerms);
    }
    let (text, hits) = (terms.to_owned(), 0);
    let mut armed = armed();
    armed.insert(name, ArmedFailpoint { text, chain, hits });
    fail::cfg_callback(name, move || on_hit(name)).map_err(|_| FailpointError::BadTerms)
}

/// Disables a failpoint. A thread that is sleeping in it is not woken.
/// Fails with [`FailpointError::NoSuchName`], [`FailpointError::Off`].
pub fn clear(name: &str) -> Result<(), FailpointError> {
    let name = known(name)?;
    let mut armed = armed();
    fail::remove(name);
    armed.remove(name).map(drop).ok_or(FailpointError::Off)
}

/// Returns a failpoint's terms and hit count.
/// Fails with [`FailpointError::NoSuchName`], [`FailpointError::Off`].
pub fn status(name: &str) -> Result<(String, u64), FailpointError> {
    let name = known(name)?;
    let armed = armed();
    let point = armed.get(name).ok_or(FailpointError::Off)?;
    Ok((point.text.clone(), point.hits))
}

/// Runs when execution reaches the failpoint. Executes the first term whose modifiers allow it.
fn on_hit(name: &'static str) {
    let action = {
        let mut armed = armed();
        let Some(point) = armed.get_mut(name) else {
            return;
        };
        let Some(at) = point.chain.iter_mut().position(|(all, _)| allowed(all)) else {
            return;
        };
        point.hits += 1;
        point.chain[at].1.clone()
    };
    match action {
        Action::Sleep(time) => std::thread::sleep(time),
        Action::Print => println!("failpoint print: {name}"),
        Action::Panic(value) => {
            http::flush_responses();
            match value {
                Value::Nothing => panic!("failpoint panic: {name}"),
                value => panic!("failpoint panic: {value}"),
            }
        }
        // No failpoint in this store uses a return value.
        Action::Off | Action::Return(_) | Action::Break => {}
    }
}

fn allowed(modifiers: &mut [Modifier]) -> bool {
    modifiers.iter_mut().all(|modifier| match modifier {
        Modifier::Times(0) => false,
        Modifier::Times(left) => {
            *left -= 1;
            true
        }
        Modifier::Percent(percent) => rand::random_bool(*percent / 100.0),
    })
}

/// Installs a hook that makes a panic in any thread print a Go-style panic line and exit with code 2.
pub fn panic_hook() {
    std::panic::set_hook(Box::new(|panic| {
        let payload = panic.payload();
        let owned = payload.downcast_ref::<String>().map(String::as_str);
        let text = owned.or_else(|| payload.downcast_ref::<&str>().copied());
        let at = panic.location().map(ToString::to_string);
        let thread = std::thread::current();
        eprintln!(
            "panic: {}\n\nthread {} at {}\n{}",
            text.unwrap_or("unknown payload"),
            thread.name().unwrap_or("<unnamed>"),
            at.unwrap_or_default(),
            std::backtrace::Backtrace::capture(),
        );
        std::process::exit(2);
    }));
}
