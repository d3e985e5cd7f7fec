//! The run directory, which `run` writes and `check`, `report` and `reproduce` read.
//!
//! `runs/<scenario>/<UTC to the millisecond>-<seed>-<pid>/`, with `runs/latest` and
//! `runs/latest-violated` beside the scenarios.

use std::fs::{DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use checker::history::read_text;
use serde::Serialize;

use crate::cluster::environment::COMMANDS_LOG;
use crate::cluster::tls::is_tls_file;
use crate::cluster::{CONFIG_FILE, SERVICES_DIR};
use crate::judging::sealed as segments;
use crate::system::console::errln;
use crate::system::output;
use crate::system::output::OutputKind;

/// The file in `--out` that lists the runs of the last `gauntlet run`.
pub const SUMMARY: &str = "summary.json";

/// Everything that gauntlet puts at the top of a run directory.
const CONTENTS: [&str; 28] = [
    crate::crash::KEPT_STATE,
    reports::KNOWN_FILE,
    segments::SEGMENTS_DIR,
    segments::START_COMPRESSED,
    segments::SUMMARIES,
    crate::survey::FILE,
    COMMANDS_LOG,
    SERVICES_DIR,
    "evidence.json",
    "target.json",
    "faults.jsonl",
    "history.jsonl",
    "history.jsonl.gz",
    "junit_gauntlet.xml",
    "measurements.json",
    "members",
    "observations.jsonl",
    "plan.toml",
    "report.html",
    "requests.jsonl",
    "scenario.toml",
    "story.json",
    "test.json",
    "tls",
    "twin.json",
    "verdict.json",
    "wal.json",
    "witness.txt",
];

/// The entries that gauntlet creates in `members/<name>`, besides links to TLS files. Their contents belong to the
/// store.
const MEMBER_CONTENTS: [&str; 6] = [
    CONFIG_FILE,
    "coverage",
    "data",
    "data.unsynced",
    "log",
    "restore.log",
];

pub fn create(out: &Path, scenario: &str, seed: u64, private: bool) -> anyhow::Result<PathBuf> {
    let parent = out.join(scenario);
    std::fs::create_dir_all(&parent)
        .with_context(|| format!("cannot create {}", parent.display()))?;
    loop {
        let (now, pid) = (utc(SystemTime::now()), std::process::id());
        let dir = parent.join(format!("{now}-{seed}-{pid}"));
        let mode = if private { 0o700 } else { 0o777 };
        match DirBuilder::new().mode(mode).create(&dir) {
            // A harness in another container took this name. Retry in the next millisecond.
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

/// Parses a run's start time and seed from its directory name. Returns `None` for other names.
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

fn has_run_name(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.and_then(named).is_some()
}

/// Whether `dir` is a run directory that still has the name that [`create`] gave it.
pub fn is_run(dir: &Path) -> bool {
    has_run_name(dir) && dir.join("plan.toml").is_file()
}

/// Whether `link` is a symbolic link to a run directory, which may have been deleted.
pub(crate) fn is_run_link(link: &Path) -> bool {
    std::fs::read_link(link).is_ok_and(|target| has_run_name(&target))
}

/// Whether `dir` is a `latest` link that an archiver replaced with a copy of a run that is also present.
pub fn is_copied_link(dir: &Path) -> bool {
    if !(dir.ends_with("latest") || dir.ends_with("latest-violated")) {
        return false;
    }
    let plan_of = |run: &Path| read_text(&run.join("plan.toml")).ok();
    let plan = plan_of(dir);
    let scenarios = dir.parent().into_iter().flat_map(entries);
    let mut runs = scenarios.flat_map(|scenario| entries(&scenario));
    runs.any(|run| is_run(&run) && plan_of(&run) == plan)
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// Finds a file or directory in a run directory that gauntlet did not create. Members' data directories are not
/// searched.
pub fn added_file(dir: &Path) -> Option<PathBuf> {
    let members = dir.join("members");
    let is_top_level =
        |name: &str| CONTENTS.contains(&name) || name.starts_with(output::PARTIAL_PREFIX);
    let is_of_member = |name: &str| MEMBER_CONTENTS.contains(&name) || is_tls_file(name);
    let is_member = |name: &str| {
        name.strip_prefix('m')
            .is_some_and(|number| number.parse::<u32>().is_ok())
    };
    let sealed = dir.join(segments::SEGMENTS_DIR);
    unexpected_entry(dir, is_top_level)
        .or_else(|| entries(&sealed).find(|segment| segments::run_of(segment).is_none()))
        .or_else(|| entries(&sealed).find_map(|segment| unexpected_entry(&segment, is_top_level)))
        .or_else(|| unexpected_entry(&dir.join("tls"), is_tls_file))
        .or_else(|| unexpected_entry(&members, is_member))
        .or_else(|| entries(&members).find_map(|member| unexpected_entry(&member, is_of_member)))
        .or_else(|| {
            entries(&dir.join(SERVICES_DIR))
                .find_map(|service| unexpected_entry(&service, is_of_member))
        })
}

fn unexpected_entry(dir: &Path, is_expected: impl Fn(&str) -> bool) -> Option<PathBuf> {
    entries(dir).find(|path| !is_expected(&path.file_name().unwrap_or_default().to_string_lossy()))
}

/// Deletes the runs below a scratch directory, the links to them, and the directories that are empty then.
/// Everything else stays.
pub fn remove_scratch(dir: &Path) {
    for path in entries(dir) {
        if is_run_link(&path) {
            let _ = std::fs::remove_file(&path);
        } else if path.is_symlink() || !path.is_dir() {
            continue;
        } else if has_run_name(&path) {
            let _ = std::fs::remove_dir_all(&path);
        } else {
            remove_scratch(&path);
        }
    }
    let _ = std::fs::remove_dir(dir);
}

/// Atomically points the link `out/<name>` at a run directory, unless anything other than such a link has that name.
/// The link is only a convenience, so a failure is reported once and is not an error.
pub fn point(out: &Path, name: &str, dir: &Path) {
    static WARNED: AtomicBool = AtomicBool::new(false);
    let target = dir.strip_prefix(out).unwrap_or(dir);
    let link = out.join(name);
    let problem = if link.symlink_metadata().is_ok() && !is_run_link(&link) {
        // Archives and many copy tools turn the link into a directory.
        let what = if link.is_dir() { "folder" } else { "file" };
        format!(
            "is a {what}, and not the link to the last run: delete it or give it another name, and the next run makes the link"
        )
    } else {
        let pointed = tempfile::Builder::new()
            .prefix(&format!(".{name}-"))
            .make_in(out, |fresh| std::os::unix::fs::symlink(target, fresh))
            .and_then(|fresh| fresh.persist(&link).map_err(|error| error.error));
        let Err(error) = pointed else { return };
        format!("does not lead to the last run: {error}")
    };
    if !WARNED.swap(true, Ordering::Relaxed) {
        errln!("gauntlet: {} {problem}", link.display());
    }
}

/// Locks a run directory to show that a harness is writing to it, until the returned file is dropped.
pub fn claim(dir: &Path) -> std::io::Result<File> {
    let claim = File::open(dir)?;
    claim.try_lock()?;
    Ok(claim)
}

/// Writes `summary.json` with an object for each run of this invocation, which started at `began`. Keeps the entries
/// that concurrent invocations have written since then.
pub fn summarize(out: &Path, began: SystemTime, runs: &[impl Serialize]) -> anyhow::Result<()> {
    let turn = File::open(out)?;
    turn.lock()?;
    let path = out.join(SUMMARY);
    let written = std::fs::metadata(&path).and_then(|summary| summary.modified());
    let mut all: Vec<serde_json::Value> = if written.is_ok_and(|written| written > began) {
        let text = read_text(&path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_str(&text)?
    } else {
        Vec::new()
    };
    for run in runs {
        all.push(serde_json::to_value(run)?);
    }
    output::write(
        &path,
        OutputKind::Summary,
        &serde_json::to_vec_pretty(&all)?,
    )
}

/// Formats a time as `20261122T133015.123Z`, which sorts chronologically and contains no colon.
fn utc(time: SystemTime) -> String {
    let text = humantime::format_rfc3339_millis(time).to_string();
    text.replace(['-', ':'], "")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn names_sort_by_time() {
        let at = |millis| utc(SystemTime::UNIX_EPOCH + Duration::from_millis(millis));
        assert_eq!(at(0), "19700101T000000.000Z");
        assert_eq!(at(1_795_354_215_123), "20261122T133015.123Z");
    }

    #[test]
    fn directory_name_is_parsed_into_time_and_seed() {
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
        crate::system::output::write_own(&path, b"theirs").unwrap();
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
    fn directory_in_place_of_the_latest_link_is_kept() {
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
