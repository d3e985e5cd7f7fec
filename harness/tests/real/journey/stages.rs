//! The commands of a user whose job failed, and what each must print.
//!
//! The job runs in a directory that is gone afterwards. The user has only its log, its archive and the builds.
//!
//! * Control run: the sound build passes the scenario, or fails it if the row has `shares_bug`.
//! * Job: `ci` or `ci --against` exits with 1 and names the failure.
//! * The commands in the log and in the report reproduce the failure beside the archive.
//! * `reproduce` repeats the failure from the unpacked archive, and the sound build passes the resulting run.
//! * `shrink` writes an issue page that names the failure. The shrunk run fails only on the faulty build.
//! * `bisect` names the faulty release. For wrappers, `git bisect run` names the faulty commit.
//! * `--expect holds` exits with 1 for the faulty build, 0 for the sound one, and 125 for an unrelated build that does
//!   not start.
//! * If the row has `compares_fix`, the sound build passes a comparison with the faulty one as its base.
//!
//! A row runs all its stages. It prints the command and output of each wrong one, and then keeps its files.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::rows::{Builds, Job, Row};
use crate::pairs::Installation;
use crate::printed::extract;
use crate::support::shell_in;

type Stage = fn(&mut Journey<'_>) -> Result<()>;

pub(super) const STAGES: [(&str, Stage); 14] = [
    ("control run", |journey| journey.run_control()),
    ("job", |journey| journey.run_job()),
    ("printed command", |journey| journey.paste(&journey.job_log)),
    ("copied command", |journey| journey.paste_from_report()),
    ("unpacked archive", |journey| journey.rerun()),
    ("rerun, sound", |journey| journey.passes("rerun/latest")),
    ("shrink", |journey| journey.shrink()),
    ("shrunk, faulty", |journey| journey.fails("small/latest")),
    ("shrunk, sound", |journey| journey.passes("small/latest")),
    ("bisect", |journey| journey.bisect()),
    ("proof, faulty", |journey| journey.fails("job.tar.gz")),
    ("proof, broken", |journey| journey.skips("job.tar.gz")),
    ("proof, sound", |journey| journey.passes("job.tar.gz")),
    ("fix, compared", |journey| journey.compare_fix()),
];

/// `shrink` gets the time of this many runs, so that it tries as many plans on a busy machine.
const SHRINK_RUNS: u32 = 20;
/// A run that hangs takes about a minute.
const SHRINK_TIME_MAX: Duration = Duration::from_secs(180);

/// git must test both of the middle commits.
const GIT_BISECT: &str = "
    unset ${!GIT_@}; export GIT_CONFIG_GLOBAL=/dev/null
    git init -q repo; cd repo; git config user.name test; git config user.email test@example.com
    for build in sound sound faulty faulty; do cp ../$build etcd; git add etcd; git commit -q --allow-empty -m $build; done
    culprit=$(git rev-parse HEAD~)
    git bisect start HEAD HEAD~3
    git bisect run gauntlet reproduce ../job.tar.gz --store ./etcd --expect holds --rate 20/20 --out ../runs
    test $(git rev-parse bisect/bad) = $culprit";

pub(super) struct Journey<'a> {
    row: &'a Row,
    installation: &'a Installation,
    dir: &'a Path,
    job_log: String,
    /// The duration of a run on the faulty build.
    run_time: Duration,
}

impl<'a> Journey<'a> {
    pub(super) fn new(row: &'a Row, installation: &'a Installation, dir: &'a Path) -> Self {
        row.builds.write(installation, dir);
        row.builds.write(installation, &dir.join("ci"));
        fs::write(dir.join("ci/journey.toml"), row.scenario()).unwrap();
        Self {
            row,
            installation,
            dir,
            job_log: String::new(),
            run_time: Duration::ZERO,
        }
    }

    /// Runs a script that must exit with this code and print this text, however its lines are wrapped.
    fn expect(&self, script: &str, exit: i32, text: &str) -> Result<()> {
        let output = shell_in(
            self.dir,
            &format!("set -eo pipefail; exec 2>&1; PATH=$PROGRAMS:$PATH; {script}"),
        )
        .env("PROGRAMS", self.installation.gauntlet().parent().unwrap())
        .env("XDG_CACHE_HOME", self.installation.cache())
        .env_remove("GITHUB_ACTIONS")
        .env_remove("GITHUB_STEP_SUMMARY")
        .output()?;
        let log = String::from_utf8_lossy(&output.stdout);
        let words: Vec<_> = log.split_whitespace().collect();
        ensure!(
            output.status.code() == Some(exit) && words.join(" ").contains(text),
            "$ {script}\n{log}{}; expected {exit} and the text {text:?}",
            output.status
        );
        Ok(())
    }

    /// Tests the row itself: the sound build fails exactly if it is meant to share a bug.
    fn run_control(&self) -> Result<()> {
        let script = "gauntlet run ci/journey.toml --store ./sound --seed 1 --out control";
        self.expect(script, i32::from(self.row.shares_bug), "")
    }

    fn run_job(&mut self) -> Result<()> {
        let against = match self.row.job {
            Job::Suite => "",
            Job::Comparison => "--against ./sound",
        };
        let script = format!(
            "cd ci; gauntlet ci journey.toml --store ./faulty {against} --seed 1 --out job --artifact job.tar.gz | tee ../job.log"
        );
        let result = self.expect(&script, 1, &self.row.symptom);
        self.job_log = fs::read_to_string(self.dir.join("job.log"))?;
        let download = "tar -C ci/job -Sczf job.tar.gz .; rm -r ci; mkdir unpacked; tar -C unpacked -xf job.tar.gz";
        result.and(self.expect(download, 0, ""))
    }

    /// Runs the first command that a log or a page offers to repeat its failure.
    fn paste(&self, text: &str) -> Result<()> {
        let commands = extract::commands(text, |name| name == "reproduce");
        let command = commands
            .first()
            .context("no `gauntlet reproduce` is offered")?;
        self.expect(command, 0, &self.row.symptom)
    }

    fn paste_from_report(&self) -> Result<()> {
        let mut words = self
            .job_log
            .split_whitespace()
            .skip_while(|word| *word != "Report");
        let path = words.nth(1).context("the job's log names no report")?;
        let path = Path::new(path).strip_prefix("job")?;
        let page = fs::read_to_string(self.dir.join("unpacked").join(path))?;
        self.paste(&extract::without_markup(&page))
    }

    fn rerun(&mut self) -> Result<()> {
        let start = Instant::now();
        let script = "gauntlet reproduce unpacked --store ./faulty --out rerun";
        let result = self.expect(script, 0, &self.row.symptom);
        self.run_time = start.elapsed();
        result
    }

    fn shrink(&self) -> Result<()> {
        let seconds = (self.run_time * SHRINK_RUNS).min(SHRINK_TIME_MAX).as_secs() + 5;
        let script = format!(
            "gauntlet shrink job.tar.gz --store ./faulty --for {seconds}s --out small; cat small/latest/README.md"
        );
        self.expect(&script, 0, &self.row.symptom)
    }

    fn bisect(&self) -> Result<()> {
        let Builds::Releases {
            bisect: [from, to],
            nearest_faulty,
            ..
        } = &self.row.builds
        else {
            return self.expect(GIT_BISECT, 0, &self.row.symptom);
        };
        // Without tools and a mirror, `bisect` skips the releases that are not installed.
        let closed_port = failpoints::ports::lease()?;
        let script = format!(
            "PATH=$PROGRAMS GAUNTLET_ETCD_BASE_URL={} gauntlet bisect job.tar.gz --from {from} --to {to} --runs 2 --json 2>bisect.log",
            closed_port.url()
        );
        self.expect(&script, 0, &format!(r#""shown_by":"{nearest_faulty}""#))
    }

    /// The first failure ends the runs, so they cost time only if a shrunk plan fails less often.
    fn fails(&self, run: &str) -> Result<()> {
        let script =
            format!("gauntlet reproduce {run} --store ./faulty --expect holds --runs 10 --jobs 1");
        self.expect(&script, 1, &self.row.symptom)
    }

    fn passes(&self, run: &str) -> Result<()> {
        let script = format!("gauntlet reproduce {run} --store ./sound --expect holds --runs 1");
        self.expect(&script, 0, "")
    }

    /// The change that fixes a crash is no regression, whatever the faulty build's runs did not reach.
    fn compare_fix(&self) -> Result<()> {
        if !self.row.compares_fix {
            return Ok(());
        }
        fs::write(self.dir.join("journey.toml"), self.row.scenario())?;
        let script =
            "gauntlet ci journey.toml --store ./sound --against ./faulty --seed 1 --out fixed";
        self.expect(script, 0, "No regression")
    }

    fn skips(&self, run: &str) -> Result<()> {
        let script = format!("gauntlet reproduce {run} --store ./broken --expect holds --runs 1");
        self.expect(&script, 125, "")
    }
}
