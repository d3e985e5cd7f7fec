//! Handles Ctrl-C and SIGTERM. They end runs cleanly; where no run is under way they end the process, and what
//! it started ends with it. So does a second one.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use checker::verdict::Exit;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::console::errln;

/// Notifies the runs under way. Once it is used, signals do nothing by themselves any more.
static SIGNALS: LazyLock<watch::Sender<&str>> = LazyLock::new(|| {
    thread::spawn(listen);
    watch::Sender::new("")
});

/// Waits for a signal, unless there was one already, and gives its name. The caller must shut down.
pub(crate) async fn ended() -> &'static str {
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

/// Set where one part sees to signals, and runs go on.
static INTERCEPTED: AtomicBool = AtomicBool::new(false);

/// From now on signals end no run: the caller of [`own`] handles them.
pub(crate) fn intercept() {
    INTERCEPTED.store(true, Ordering::Relaxed);
    heed();
}

/// Waits for a signal that was [intercepted](intercept).
pub(crate) async fn own() {
    let _ = SIGNALS.subscribe().wait_for(|name| !name.is_empty()).await;
}

/// From now on a signal ends the process with the exit code of what was cut short, unless somebody waits.
pub(crate) fn heed() {
    LazyLock::force(&SIGNALS);
}

/// While this lives a signal ends nothing by itself: its owner asks whether one [came], and writes down
/// what there is.
pub(crate) fn held() -> watch::Receiver<&'static str> {
    SIGNALS.subscribe()
}

/// The signal that arrived while they were [`held`].
pub(crate) fn received() -> Option<&'static str> {
    Some(*SIGNALS.borrow()).filter(|name| !name.is_empty())
}

/// `timeout` sends its signal twice, to the process and to its group.
const ONE_SIGNAL: Duration = Duration::from_millis(500);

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
        let mut first: Option<Instant> = None;
        loop {
            let name = tokio::select! {
                _ = interrupt.recv() => "Ctrl-C",
                _ = terminate.recv() => "SIGTERM",
            };
            let again = first.is_some_and(|first| first.elapsed() > ONE_SIGNAL);
            first.get_or_insert_with(Instant::now);
            if again || SIGNALS.send(name).is_err() {
                errln!("gauntlet: ended by {name}");
                std::process::exit(i32::from(Exit::Inconclusive.code()));
            }
        }
    });
}
