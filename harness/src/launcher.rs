//! Finds this program's executable, through which members and helpers are started.

use std::path::PathBuf;

/// Its path. A build or an upgrade may replace the file during a hunt of hours; the kernel still has the old one.
pub(crate) fn launcher() -> PathBuf {
    let named = std::env::current_exe().ok().filter(|path| path.exists());
    named.unwrap_or_else(|| format!("/proc/{}/exe", std::process::id()).into())
}
