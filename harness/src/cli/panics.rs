//! Reports a panic as a problem of the machine if it is one: Rust and tokio panic if they cannot create a thread.

use std::panic;
use std::sync::atomic::{AtomicBool, Ordering};

use checker::history::MachineProblem;
use checker::verdict::Exit;
use runner::system::console::errln;

static HAS_HIT_LIMIT: AtomicBool = AtomicBool::new(false);

pub(super) fn install_hook() {
    let default_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let problem = info.payload_as_str().and_then(MachineProblem::in_own_error);
        let Some(problem) = problem else {
            return default_hook(info);
        };
        if !HAS_HIT_LIMIT.swap(true, Ordering::Relaxed) {
            errln!("gauntlet: {}", problem.describe("gauntlet"));
        }
    }));
}

/// The exit code after a panic, whose message the hook has printed.
pub(super) fn exit() -> Exit {
    if HAS_HIT_LIMIT.load(Ordering::Relaxed) {
        Exit::Inconclusive
    } else {
        Exit::HarnessFault
    }
}
