//! The debug log that `-v` writes to standard error.

use std::io::{self, Write};

use runner::system::console::err;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::time::Uptime;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// The crates whose events are logged. Libraries are left out: `h2` logs headers, which hold tokens.
const CRATES: [&str; 7] = [
    "client", "compare", "harness", "hunter", "inspect", "install", "runner",
];

/// Turns the log on. `verbosity` is the number of `-v` flags.
pub(super) fn init(verbosity: u8) {
    let level = match verbosity {
        0 => return,
        1 => LevelFilter::DEBUG,
        _ => LevelFilter::TRACE,
    };
    let format = tracing_subscriber::fmt::layer()
        .with_timer(Uptime::default())
        .with_target(false)
        .with_writer(|| EscapedStderr);
    tracing_subscriber::registry()
        .with(Targets::new().with_targets(CRATES.map(|name| (name, level))))
        .with(format)
        .init();
}

/// Standard error, with the control characters in stores' messages escaped.
struct EscapedStderr;

impl Write for EscapedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        err(format_args!("{}", String::from_utf8_lossy(line)));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
