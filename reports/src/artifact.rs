//! Makes commands work where a result is read, which is seldom where it was written.
//!
//! A job's reader has its artifact, and not its output directory. So a job calls [`offer`] once, and the commands of
//! its runs then name the artifact. A result can also be renamed or packed later, so `gauntlet serve` passes each page
//! through [`replace_commands`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use scenarios::plan::Plan;

use crate::carried::unescape;
use crate::commands::{allow_flags, quoted, rerun_flags};
use crate::document;

/// The job that this process runs.
struct Job {
    /// The canonical path of the output directory.
    out: PathBuf,
    /// The name under which `out` is downloaded, if the user stated one.
    artifact: Option<String>,
    /// What each run's plan needs consent for, by the run's path in `out`. Only plans that the job executed are here.
    consent: BTreeMap<PathBuf, Vec<String>>,
}

fn job() -> MutexGuard<'static, Option<Job>> {
    static JOB: Mutex<Option<Job>> = Mutex::new(None);
    JOB.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Declares that this process is a job, whose output directory has the canonical path `out`.
pub fn offer(out: &Path, artifact: Option<&Path>) {
    *job() = Some(Job {
        out: out.to_owned(),
        artifact: artifact.map(|name| name.display().to_string()),
        consent: BTreeMap::new(),
    });
}

/// Remembers that the job executed the plan in `dir`, so that its summaries may allow all of it.
pub fn add_run(dir: &Path, plan: &Plan) {
    if let Some(job) = job().as_mut()
        && let Ok(run) = dir.strip_prefix(&job.out)
    {
        let texts = plan.needs_consent().into_iter().map(str::to_owned);
        job.consent.insert(run.to_owned(), texts.collect());
    }
}

/// The flags that a run of the job needs in addition to `--store`. Each begins with a space.
pub(crate) fn consent_flags(run: &str, store: Option<&str>) -> String {
    let job = job();
    let texts = job.as_ref().and_then(|job| job.consent.get(Path::new(run)));
    let mut texts: Vec<_> = texts.into_iter().flatten().map(String::as_str).collect();
    texts.retain(|text| Some(*text) != store);
    allow_flags(&texts)
}

/// The complete command that repeats the run in `dir` from the job's artifact. `None` if the run is not in a named
/// artifact. Use it only for a plan that the user has already run.
pub fn reproduce_command(dir: &Path, plan: &Plan) -> Option<String> {
    // These requests need a second store, which only `hunt --replay` takes.
    if plan.is_hunt() && plan.typed.len() > 1 {
        return None;
    }
    let job = job();
    let job = job.as_ref()?;
    let run = dir.strip_prefix(&job.out).ok()?;
    Some(format!(
        "gauntlet reproduce {}{} --run {}",
        quoted(job.artifact.as_ref()?),
        rerun_flags(plan),
        quoted(&run.to_string_lossy())
    ))
}

/// Replaces each command of a stored page that has a Copy button, unless `replace` returns `None` for it.
pub fn replace_commands(page: &str, replace: impl Fn(&str) -> Option<String>) -> String {
    const OPEN: &str = r#"<div class="again"><code>"#;
    let replace_first = |part: &str| {
        let (code, rest) = part.split_once("</code>")?;
        let (_button, rest) = rest.split_once("</div>")?;
        let command = unescape(&code.replace("<span>", "").replace("</span>", ""));
        Some(document::command(&replace(&command)?).into_string() + rest)
    };
    let mut parts = page.split(OPEN);
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        replaced += &replace_first(part).unwrap_or_else(|| format!("{OPEN}{part}"));
    }
    replaced
}
