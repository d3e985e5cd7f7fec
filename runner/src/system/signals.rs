//! Handles Ctrl-C, SIGTERM and SIGHUP. A signal stops active runs cleanly. If no run is active, or on a second signal, the
//! process exits and its children are killed.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use checker::verdict::Exit;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::system::console::errln;

/// Notifies active runs of a signal. The first use replaces the default signal handlers.
static SIGNALS: LazyLock<watch::Sender<&str>> = LazyLock::new(|| {
    thread::spawn(listen);
    watch::Sender::new("")
});

/// Waits for a signal, unless one has already arrived, and returns its name. The caller must shut down.
pub async fn ended() -> &'static str {
    if INTERCEPTED.load(Ordering::Relaxed) {
        return std::future::pending().await;
    }
    let mut signals = SIGNALS.subscribe();
    let signal_name = signals.wait_for(|name| !name.is_empty()).await;
    match signal_name.map(|name| *name) {
        Ok(name) => name,
        Err(_) => std::future::pending().await,
    }
}

/// Set if one caller handles signals itself, so that runs are not interrupted.
static INTERCEPTED: AtomicBool = AtomicBool::new(false);

/// Stops signals from interrupting runs. The caller handles them instead, through [`held`].
pub fn intercept() {
    INTERCEPTED.store(true, Ordering::Relaxed);
    install_handlers();
}

/// Installs the handlers. From now on, a signal that no task is waiting for exits the process as inconclusive.
pub fn install_handlers() {
    LazyLock::force(&SIGNALS);
}

/// While the returned guard exists, a signal does not exit the process. Its owner checks [`received`] and saves its
/// results.
pub fn held() -> watch::Receiver<&'static str> {
    SIGNALS.subscribe()
}

/// The name of the signal that arrived while a [`held`] guard existed, if any.
pub fn received() -> Option<&'static str> {
    Some(*SIGNALS.borrow()).filter(|name| !name.is_empty())
}

/// Signals within this time count as one, because `timeout` signals both the process and its group.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// Whether this process ignores SIGHUP, as under `nohup`. SIGHUP is the lowest bit of the mask of ignored signals.
pub fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}

fn listen() {
    let runtime = tokio::runtime::Builder::new_current_thread();
    let Ok(runtime) = { runtime }.enable_all().build() else {
        return;
    };
    runtime.block_on(async {
        let (interrupt, terminate) = (SignalKind::interrupt(), SignalKind::terminate());
        let (Ok(mut interrupt), Ok(mut terminate)) = (signal(interrupt), signal(terminate)) else {
            return;
        };
        let mut hangup = (!ignores_hangup())
            .then(|| signal(SignalKind::hangup()).ok())
            .flatten();
        let mut first: Option<Instant> = None;
        loop {
            let name = tokio::select! {
                _ = interrupt.recv() => "Ctrl-C",
                _ = terminate.recv() => "SIGTERM",
                Some(()) = async { hangup.as_mut()?.recv().await } => "SIGHUP",
            };
            let again = first.is_some_and(|first| first.elapsed() > DEBOUNCE);
            first.get_or_insert_with(Instant::now);
            if again || SIGNALS.send(name).is_err() {
                errln!("gauntlet: ended by {name}");
                std::process::exit(i32::from(Exit::Inconclusive.code()));
            }
        }
    });
}
