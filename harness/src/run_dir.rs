//! The run directory: the contract between run, check, report and reproduce.
//!
//! `runs/<scenario>/<UTC to the millisecond>-<seed>-<pid>/`, with `runs/latest` and
//! `runs/latest-violated` beside the scenarios.

use std::fs::{DirBuilder, File, Permissions};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use serde::Serialize;

use crate::console::errln;

/// Makes a fresh run directory, which its owner alone can read if it is `private`.
/// Fails when it cannot be made.
pub fn create(out: &Path, scenario: &str, seed: u64, private: bool) -> anyhow::Result<PathBuf> {
    let parent = out.join(scenario);
    std::fs::create_dir_all(&parent)
        .with_context(|| format!("cannot create {}", parent.display()))?;
    loop {
        let (now, pid) = (utc(SystemTime::now()), std::process::id());
        let dir = parent.join(format!("{now}-{seed}-{pid}"));
        let mode = if private { 0o700 } else { 0o777 };
        match DirBuilder::new().mode(mode).create(&dir) {
            // By a harness in another container: the next millisecond has another name.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                std::thread::sleep(Duration::from_millis(1));
            }
            made => {
                return made
                    .map(|()| dir.clone())
                    .with_context(|| format!("cannot create {}", dir.display()));
            }
        }
    }
}

/// When a run began, and its seed, by the name of its directory; nothing where it is no run's name.
pub fn named(name: &str) -> Option<(SystemTime, &str)> {
    let (time, rest) = name.split_once('-')?;
    let (seed, pid) = rest.split_once('-')?;
    let (day, hour) = time.split_once('T')?;
    seed.parse::<u64>().ok()?;
    pid.parse::<u32>().ok()?;
    let day = format!("{}-{}-{}", day.get(..4)?, day.get(4..6)?, day.get(6..)?);
    let hour = format!("{}:{}:{}", hour.get(..2)?, hour.get(2..4)?, hour.get(4..)?);
    let time = humantime::parse_rfc3339(&format!("{day}T{hour}")).ok()?;
    Some((time, seed))
}

/// Points `out/<name>` at a run directory, atomically. Where that fails it is reported, once: the link is for
/// comfort, and no run is worth less without it.
pub fn point(out: &Path, name: &str, dir: &Path) {
    static WARNED: AtomicBool = AtomicBool::new(false);
    let target = dir.strip_prefix(out).unwrap_or(dir);
    let link = out.join(name);
    let pointed = tempfile::Builder::new()
        .prefix(&format!(".{name}-"))
        .make_in(out, |fresh| std::os::unix::fs::symlink(target, fresh))
        .and_then(|fresh| fresh.persist(&link).map_err(|error| error.error));
    let Err(error) = pointed else { return };
    if WARNED.swap(true, Ordering::Relaxed) {
        return;
    }
    let link = link.display();
    match error.kind() {
        // Archives and many copies make one of the link.
        ErrorKind::IsADirectory => errln!(
            "gauntlet: {link} is a folder, and not the link to the last run: delete it or give it another name, and the next run makes the link"
        ),
        _ => errln!("gauntlet: {link} does not lead to the last run: {error}"),
    }
}

/// Writes a file so that it is there whole or not at all, whoever else writes it at the same time.
/// Links are replaced, not followed: the directory may be a stranger's.
pub fn write_whole(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let dir = path.parent().unwrap_or(Path::new("."));
    tempfile::Builder::new()
        .prefix(".part-")
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(dir)
        .and_then(|mut fresh| {
            fresh.write_all(content)?;
            fresh.persist(path).map_err(|error| error.error)
        })
        .map(drop)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Marks a run directory as one that a harness is writing to, until the file is dropped.
/// Fails when it cannot be read or locked.
pub fn claim(dir: &Path) -> std::io::Result<File> {
    let claim = File::open(dir)?;
    claim.try_lock()?;
    Ok(claim)
}

/// Writes `summary.json`: an object for each run of this invocation, which began then, and of those
/// that ended meanwhile.
/// Fails when it cannot be read or written.
pub fn summarize(out: &Path, began: SystemTime, runs: &[impl Serialize]) -> anyhow::Result<()> {
    let turn = File::open(out)?;
    turn.lock()?;
    let path = out.join("summary.json");
    let written = std::fs::metadata(&path).and_then(|summary| summary.modified());
    let mut all: Vec<serde_json::Value> = match written.is_ok_and(|written| written > began) {
        true => serde_json::from_slice(&std::fs::read(&path)?)?,
        false => Vec::new(),
    };
    for run in runs {
        all.push(serde_json::to_value(run)?);
    }
    write_whole(&path, &serde_json::to_vec_pretty(&all)?)
}

/// A time as `20261122T133015.123Z`: sorts by time, and holds no colon.
fn utc(time: SystemTime) -> String {
    let text = humantime::format_rfc3339_millis(time).to_string();
    text.replace(['-', ':'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_by_time() {
        let at = |millis| utc(SystemTime::UNIX_EPOCH + Duration::from_millis(millis));
        assert_eq!(at(0), "19700101T000000.000Z");
        assert_eq!(at(1_795_354_215_123), "20261122T133015.123Z");
    }

    #[test]
    fn names_say_when_and_which() {
        let (began, seed) = named("20261122T133015.123Z-18446744073709551615-77").unwrap();
        assert_eq!(
            (utc(began).as_str(), seed),
            ("20261122T133015.123Z", "18446744073709551615")
        );
        for other in [
            "steady",
            "auth-member-add",
            "2026T1-1-1",
            "20261122T133015Z-1",
            "éT-1-1",
        ] {
            assert_eq!(named(other), None, "{other}");
        }
    }

    #[test]
    fn a_link_is_replaced_and_not_written_through() {
        let dir = tempfile::tempdir().unwrap();
        let (mine, path) = (dir.path().join("mine"), dir.path().join("report.html"));
        std::fs::write(&mine, "mine").unwrap();
        for trap in ["report.html", "report.part"] {
            std::os::unix::fs::symlink(&mine, dir.path().join(trap)).unwrap();
        }
        write_whole(&path, b"theirs").unwrap();
        assert_eq!(std::fs::read(&mine).unwrap(), b"mine");
        assert_eq!(std::fs::read(&path).unwrap(), b"theirs");
        let mode = |path| std::fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode(&path), mode(&mine));
    }

    #[test]
    fn the_latest_link_is_replaced() {
        let out = tempfile::tempdir().unwrap();
        for seed in [1, 2] {
            let dir = create(out.path(), "steady", seed, false).unwrap();
            point(out.path(), "latest", &dir);
            let found = std::fs::canonicalize(out.path().join("latest")).unwrap();
            assert_eq!(found, std::fs::canonicalize(&dir).unwrap());
        }
    }

    #[test]
    fn a_folder_in_the_place_of_the_link_stays() {
        let out = tempfile::tempdir().unwrap();
        let stored = out.path().join("latest/plan.toml");
        std::fs::create_dir(out.path().join("latest")).unwrap();
        std::fs::write(&stored, "a run that was unzipped").unwrap();
        let dir = create(out.path(), "steady", 1, false).unwrap();
        point(out.path(), "latest", &dir);
        assert!(stored.is_file());
        let names = std::fs::read_dir(out.path()).unwrap().count();
        assert_eq!(names, 2, "nothing is left of the attempt");
    }
}
