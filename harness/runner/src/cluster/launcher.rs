//! Finds this program's executable, through which members and helpers are started.

use std::path::PathBuf;

/// Returns the executable's path. If a build or an upgrade replaced the file during a long hunt, returns the `/proc`
/// link to the old one.
pub fn launcher() -> PathBuf {
    let named = std::env::current_exe().ok().filter(|path| path.exists());
    named.unwrap_or_else(|| format!("/proc/{}/exe", std::process::id()).into())
}
