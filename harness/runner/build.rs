//! Says which commit is built, in `GAUNTLET_COMMIT`: ` (d33d18f12 2026-12-23)`, or nothing where nobody knows.
//! A debug build of a clone omits it, because each commit would rebuild this crate and those that use it.

use std::path::Path;
use std::process::Command;

/// Filled in by `git archive`, and so in the archives that forges offer: see `.gitattributes`.
const ARCHIVED: &str = include_str!("commit.txt");

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=commit.txt");
    let reported = if !ARCHIVED.starts_with('$') {
        Some(ARCHIVED.to_owned())
    } else if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        checked_out()
    } else {
        None
    };
    let reported = reported
        .as_deref()
        .and_then(|reported| reported.trim().split_once(' '));
    let reported =
        reported.and_then(|(commit, day)| Some(format!(" ({} {day})", commit.get(..9)?)));
    println!(
        "cargo::rustc-env=GAUNTLET_COMMIT={}",
        reported.unwrap_or_default()
    );
}

/// The commit and its day, where this is a clone. Another repository around an unpacked archive says nothing.
fn checked_out() -> Option<String> {
    let top = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR")?).join("../..");
    if !top.join(".git").exists() {
        return None;
    }
    let git = |args: &[&str]| {
        // In containers the clone is often somebody else's.
        let trust = ["-c", "safe.directory=*", "-C"];
        let output = Command::new("git")
            .args(trust)
            .arg(&top)
            .args(args)
            .output();
        let output = output.ok().filter(|output| output.status.success())?;
        String::from_utf8(output.stdout).ok()
    };
    let dir = git(&["rev-parse", "--absolute-git-dir"])?;
    // The second has a line for each commit. What is not there would be taken for changed each time.
    for name in ["HEAD", "logs/HEAD"] {
        let file = Path::new(dir.trim()).join(name);
        if file.exists() {
            println!("cargo::rerun-if-changed={}", file.display());
        }
    }
    git(&["log", "-1", "--format=%H %cs"])
}
