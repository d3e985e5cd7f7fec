//! The two builds, and the conditions under which they run: equal ones, unless only the new build can run a scenario.

use std::collections::BTreeSet;
use std::path::Path;

use crate::hunter::session::HuntRunner;
use install::FlagSet;
use runner::campaign::suite::no_scenario_for_bug;
use runner::campaign::withheld::PrivateDirs;
use runner::campaign::{Cell, PreparedRun, planting};
use runner::cluster::Template;
use runner::sequence::{Sequence, Setup};
use runner::subject::{SHRINK_LEFT_OUT, Subject};
use scenarios::Scenario;
use scenarios::plan::{Omission, StoreKind};

/// The index of the new build's run in a pair of runs, one per build.
pub(crate) const NEW: usize = 0;
pub(crate) const BASE: usize = 1;
pub(crate) const BUILD_NAMES: [&str; 2] = ["new", "base"];

/// The builds, and what their runs have in common.
pub(crate) struct Builds<'a> {
    pub(crate) subjects: [Subject; 2],
    /// The new build with the features that the base lacks, for the runs that it has alone.
    pub(crate) new_alone: Subject,
    /// The ID of a known bug to plant in the new build.
    pub(crate) bug: Option<&'a str>,
    pub(crate) out: &'a Path,
    pub(crate) private: Option<&'a PrivateDirs>,
    /// The functions that differ, named as in call stacks. `None` if either build has no symbols.
    pub(crate) changed_functions: Option<BTreeSet<String>>,
}

impl Builds<'_> {
    /// The builds' minor releases, such as `3.7`, if both are etcd and these differ.
    pub(crate) fn different_minor_releases(&self) -> Option<[String; 2]> {
        let [new, base] = self.subjects.each_ref().map(|subject| {
            let release = subject.pin.release()?;
            Some(format!("{}.{}", release.major, release.minor))
        });
        Some([new?, base?]).filter(|[new, base]| new != base)
    }

    /// Fails if the bug cannot be planted in the new build.
    pub(crate) fn check_bug(&self) -> anyhow::Result<()> {
        let sequence = Sequence {
            setup: Setup::of(1, 1),
            lines: Vec::new(),
        };
        self.request_runner(NEW, &sequence).map(drop)
    }

    /// Fails if a bug is to be planted that none of the scenarios reproduces, since the comparison would then pass.
    pub(crate) fn check_reproduces_bug(&self, scenarios: &[Scenario]) -> anyhow::Result<()> {
        let Some(id) = self.bug else {
            return Ok(());
        };
        let reproduces = |scenario: &Scenario| {
            let mut cell = Cell::new(scenario, &self.subjects[NEW], 1, self.out);
            cell.bug = self.bug;
            cell.prepare().is_ok_and(|run| !run.plan.expect.is_empty())
        };
        if scenarios.iter().any(reproduces) {
            return Ok(());
        }
        Err(no_scenario_for_bug(id))
    }

    /// Generates both builds' plans. Fails if either build cannot run the scenario.
    pub(crate) fn prepare(
        &self,
        scenario: &Scenario,
        seed: u64,
    ) -> anyhow::Result<[PreparedRun; 2]> {
        let prepare = |build: usize| {
            let mut cell = Cell::new(scenario, &self.subjects[build], seed, self.out);
            cell.bug = self.bug.filter(|_| build == NEW);
            prepare_runnable(&cell)
        };
        let mut new = prepare(NEW)?;
        let mut base = prepare(BASE)?;
        // With a fault in only one build, the runs would differ for that reason.
        let absent = [&new, &base].map(PreparedRun::absent_locations);
        if let Some(location) = absent[BASE].difference(&absent[NEW]).next() {
            anyhow::bail!("it lacks {location}");
        }
        if let Some(location) = absent[NEW].difference(&absent[BASE]).next() {
            anyhow::bail!("only it has {location}");
        }
        // A plan's traffic avoids the known bugs of its release. Those that only the new build has must not be avoided.
        new.plan.traffic = base.plan.traffic.clone();
        if left_out_shrink([&new, &base]).is_some() {
            new.plan.cluster.shrink = false;
            base.plan.cluster.shrink = false;
        }
        Ok([new, base])
    }

    /// Generates the new build's plan, with these further flags and without regard to the base.
    pub(crate) fn prepare_alone(
        &self,
        scenario: &Scenario,
        seed: u64,
        flags: &[String],
    ) -> anyhow::Result<PreparedRun> {
        let mut cell = Cell::new(scenario, &self.new_alone, seed, self.out);
        cell.bug = self.bug;
        cell.overrides.etcd_args.extend_from_slice(flags);
        prepare_runnable(&cell)
    }

    pub(crate) fn request_runner(
        &self,
        build: usize,
        sequence: &Sequence,
    ) -> anyhow::Result<HuntRunner> {
        let out = self.private.map_or(self.out, PrivateDirs::scratch);
        let mut runner = HuntRunner::new(self.subjects[build].clone(), out.to_owned());
        if let (NEW, Some(bug)) = (build, self.bug) {
            let mut plan = runner.plan(sequence, 1)?;
            planting::plant(&mut plan, bug)?;
            runner.planted = plan.planted;
        }
        Ok(runner)
    }
}

fn prepare_runnable(cell: &Cell<'_>) -> anyhow::Result<PreparedRun> {
    let mut run = cell.prepare()?;
    run.options.allows_stale = cell.scenario.is_built_in();
    anyhow::ensure!(run.missing.is_empty(), "{}", run.missing.join("; "));
    Ok(run)
}

/// Makes the builds run under the same conditions: without the features that either lacks, and with etcd's assertions
/// in both if either is a custom build.
pub(crate) fn equalize(mut subjects: [Subject; 2]) -> anyhow::Result<[Subject; 2]> {
    let mut without = subjects[NEW].without.clone();
    without.merge(&subjects[BASE].without);
    let is_own = |subject: &Subject| {
        let flags = subject.program.arguments.flag_set();
        flags.is_some_and(FlagSet::is_own_build)
    };
    let has_own_build = subjects.iter().any(is_own);
    let mut areas = subjects[NEW].pin.conforming_areas().to_vec();
    areas.retain(|area| subjects[BASE].pin.conforming_areas().contains(area));
    for subject in &mut subjects {
        subject.pin.conforms.retain(|area| areas.contains(area));
        subject.pin.without = without.names();
        subject.without = without.clone();
        if let (StoreKind::Etcd, Some(release)) = (subject.pin.kind, subject.pin.release())
            && has_own_build
            && !is_own(subject)
        {
            let flags = FlagSet::of_binary(&subject.program.binary, &release, true);
            subject.program.arguments = Template::with_flags("etcd {etcd_flags}", &flags)?.1;
        }
    }
    Ok(subjects)
}

/// The note of a plan whose build cannot have its constants shrunk.
pub(crate) fn left_out_shrink<'a>(
    runs: impl IntoIterator<Item = &'a PreparedRun>,
) -> Option<&'a str> {
    runs.into_iter()
        .flat_map(|run| run.plan.omissions(Omission::Part))
        .find(|note| *note == SHRINK_LEFT_OUT)
}
