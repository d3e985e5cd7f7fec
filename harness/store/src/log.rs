//! JSON log lines on standard error. They use etcd's fields and, if etcd has an equivalent line, its
//! message, so that tools that parse etcd's logs can parse these.
//!
//! Logging is only enabled in a member process. Code that uses the store as a library prints only fatal lines.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

pub use serde_json::{Value, json};

static IS_MEMBER: AtomicBool = AtomicBool::new(false);

/// Enables logging. Called only in a member process, not when the store is used as a library.
pub(crate) fn open() {
    IS_MEMBER.store(true, Ordering::Relaxed);
}

/// Writes one line. `fields` is a JSON object whose fields follow the message. Write errors are ignored,
/// since there is nowhere to report them.
pub fn line(level: &str, message: &str, fields: &Value) {
    if level == "fatal" {
        crate::harm::record(format_args!("the member exits: {message}"));
    } else if !IS_MEMBER.load(Ordering::Relaxed) {
        return;
    }
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let mut line = json!({
        "level": level,
        "ts": since.unwrap_or_default().as_secs_f64(),
        "msg": message,
    });
    if let (Some(line), Some(fields)) = (line.as_object_mut(), fields.as_object()) {
        line.extend(fields.clone());
    }
    let _ = writeln!(std::io::stderr().lock(), "{line}");
}

/// Logs at level info, for example `info!("applied snapshot", "index": 7)`.
#[macro_export]
macro_rules! info {
    ($message:expr $(, $name:literal : $value:expr)* $(,)?) => {
        $crate::log::line("info", $message, &$crate::log::json!({ $($name: $value),* }))
    };
}

#[macro_export]
macro_rules! warning {
    ($message:expr $(, $name:literal : $value:expr)* $(,)?) => {
        $crate::log::line("warn", $message, &$crate::log::json!({ $($name: $value),* }))
    };
}

/// Logs at level fatal, then exits with code 1.
#[macro_export]
macro_rules! fatal {
    ($message:expr $(, $name:literal : $value:expr)* $(,)?) => {{
        $crate::log::line("fatal", $message, &$crate::log::json!({ $($name: $value),* }));
        std::process::exit(1)
    }};
}
