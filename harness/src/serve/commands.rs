//! Points the commands of a stored page at the directory or archive that is being served.
//!
//! A page names the paths of the machine that wrote it. Only those paths are replaced: a stored plan is untrusted, so a
//! command never gains consent that it did not have.

use std::path::Path;

use reports::{artifact, quoted};
use runner::judging::sealed::run_of;
use scenarios::plan::Plan;

/// Where the reader finds a page's results.
struct Location<'a> {
    /// The directory or archive, as the user passed it.
    source: &'a str,
    is_archive: bool,
    /// The page's directory in `source`.
    dir: &'a str,
}

/// Rewrites the page that has this `path` in `source`.
pub(super) fn relocate(page: &str, source: &str, path: &str) -> String {
    let dir = Path::new(path).parent().unwrap_or(Path::new(""));
    let location = Location {
        source,
        is_archive: Path::new(source).is_file(),
        dir: &run_of(dir).unwrap_or(dir).to_string_lossy(),
    };
    artifact::replace_commands(page, |command| {
        if path.ends_with("report.html") {
            location.relocate_run(command, page)
        } else {
            location.relocate_job(command)
        }
    })
}

impl Location<'_> {
    /// The command for a run's report. `None` keeps the stored one.
    fn relocate_run(&self, command: &str, page: &str) -> Option<String> {
        let words = shlex::split(command)?;
        let mut words: Vec<_> = words.iter().map(String::as_str).collect();
        // The run has a copy of a `--known` file that was left behind.
        words.retain(|word| {
            word.strip_prefix("--known=")
                .is_none_or(|file| Path::new(file).exists())
        });
        let command = match words.strip_prefix(&["gauntlet"])? {
            ["reproduce", _, flags @ ..] => reproduce(self.source, &without(flags, "--run")),
            ["hunt", "--replay", _, flags @ ..] if !self.is_archive => {
                let requests = quoted(&join_path(&self.path(), "requests.jsonl"));
                return Some(format!("gauntlet hunt --replay {requests} {}", join(flags)));
            }
            // `reproduce` takes only one store. The plan has the planted bug.
            ["hunt", "--replay", _, "--store", store, flags @ ..]
                if !flags.contains(&"--store") =>
            {
                let mut flags = without(flags, "--bug");
                flags.extend(["--store", store]);
                reproduce(self.source, &flags)
            }
            // The scenario's file was left behind.
            ["run", scenario, ..]
                if scenario.contains(['/', '.']) && !Path::new(scenario).exists() =>
            {
                let plan = Plan::from_toml("plan.toml", &reports::plan_in(page)?).ok()?;
                let store = plan.tested_store().spec.as_str();
                if words.contains(&store) {
                    let mut flags = vec!["--store", store];
                    flags.extend(words.iter().filter(|word| word.starts_with("--known=")));
                    reproduce(self.source, &flags)
                } else {
                    reports::reproduce_from(self.source, &plan)
                }
            }
            _ => return None,
        };
        if self.dir.is_empty() {
            return Some(command);
        }
        Some(format!("{command} --run {}", quoted(self.dir)))
    }

    /// The command for a job's summary, which keeps its choice of run.
    fn relocate_job(&self, command: &str) -> Option<String> {
        let words = shlex::split(command.strip_prefix("gauntlet reproduce ")?)?;
        let flags: Vec<_> = words.iter().skip(1).map(String::as_str).collect();
        if self.is_archive {
            return Some(reproduce(self.source, &flags));
        }
        Some(reproduce(&self.path(), &flags))
    }

    fn path(&self) -> String {
        join_path(self.source, self.dir)
    }
}

fn join_path(dir: &str, name: &str) -> String {
    Path::new(dir).join(name).display().to_string()
}

fn reproduce(source: &str, flags: &[&str]) -> String {
    join(&[&["gauntlet", "reproduce", source], flags].concat())
}

fn join(words: &[&str]) -> String {
    let words: Vec<_> = words.iter().map(|word| quoted(word)).collect();
    words.join(" ")
}

/// Removes a flag and its value.
fn without<'a>(flags: &[&'a str], flag: &str) -> Vec<&'a str> {
    let mut flags = flags.to_vec();
    if let Some(index) = flags.windows(2).position(|pair| pair[0] == flag) {
        flags.drain(index..index + 2);
    }
    flags
}
