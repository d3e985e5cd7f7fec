//! Finds a reference: a build that passes the original plan, and so must pass a smaller one.
//!
//! Unless the user names one, it is the first of these that passes the original plan:
//!
//! 1. The base build of the comparison that the run came from, if it is on this machine and allowed.
//! 2. The same store without the planted bug, if the run had `--bug`.
//! 3. An installed release that has the fix, if the failure is a known bug.

use std::cmp::Reverse;
use std::path::Path;

use checker::known::Failure;
use runner::campaign::{PreparedRun, pin_swaps, resolve};
use runner::subject::{Subject, fit_flags};
use runner::system::usage::usage;
use scenarios::bugs::{self, NEWEST};
use scenarios::plan::Plan;
use semver::Version;

use crate::triage::rerun::is_installed;

/// The builds that the caller proposes as the reference, in the syntax of `--store`.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReferenceStores<'a> {
    /// The user's choice. Naming it is consent to run it.
    pub against: Option<&'a str>,
    /// The base of the comparison that the run came from. It is untrusted.
    pub base: Option<&'a str>,
    /// The commands and paths that the user allows.
    pub allowed: &'a [String],
}

pub(super) struct Reference {
    pub(super) name: String,
    subject: Subject,
}

impl ReferenceStores<'_> {
    /// The builds to try, best first. Only the user's choice is installed if it is missing.
    pub(super) fn resolve(self, plan: &Plan, wanted: &[Failure]) -> anyhow::Result<Vec<Reference>> {
        let open = |spec: &str| {
            let suffix = if plan.planted.is_some() {
                " without the planted bug"
            } else {
                ""
            };
            anyhow::Ok(Reference {
                name: format!("{spec}{suffix}"),
                subject: resolve(spec, &[])?,
            })
        };
        if let Some(spec) = self.against {
            let reference =
                open(spec).map_err(|error| match error.to_string().strip_prefix("--store:") {
                    Some(why) => usage(format!("--against:{why}")),
                    None => error,
                })?;
            return Ok(vec![reference]);
        }
        let mut specs = Vec::new();
        specs.extend(
            self.base
                .filter(|spec| self.may_run(spec))
                .map(str::to_owned),
        );
        if plan.planted.is_some() {
            specs.push(plan.tested_store().spec.clone());
        }
        specs.extend(fixed_release(plan, wanted).map(|version| format!("etcd@{version}")));
        // A build that is not on this machine is skipped.
        Ok(specs.iter().filter_map(|spec| open(spec).ok()).collect())
    }

    fn may_run(self, spec: &str) -> bool {
        match spec.strip_prefix("etcd@") {
            Some(version) => is_installed(version),
            None => spec == "embedded" || self.allowed.iter().any(|allowed| allowed == spec),
        }
    }
}

impl Reference {
    /// Names the build for readers on other machines.
    pub(super) fn describe(&self) -> String {
        let suffix = self
            .name
            .strip_prefix(&self.subject.pin.spec)
            .unwrap_or_default();
        format!(
            "{}{suffix}",
            crate::hunter::issue::describe_store(&self.subject.pin)
        )
    }

    /// Prepares a plan with this build in place of the store under test.
    pub(super) fn prepare(&self, plan: &Plan, out: &Path) -> anyhow::Result<PreparedRun> {
        let mut plan = plan.clone();
        plan.planted = None;
        plan.widen_delays_to_files();
        plan.replace_tested_store(&self.subject.pin.spec);
        let start = if plan.under_test.is_some() {
            resolve(&plan.store.spec, &plan.store.without)?
        } else {
            self.subject.clone()
        };
        plan.store = start.pin;
        let (swaps, _) = pin_swaps(&mut plan, Some(&self.subject))?;
        let programs = std::iter::once(&start.program).chain(swaps.values());
        let missing_flags = fit_flags(&mut plan, programs, |_| true).into_iter();
        let mut ready = PreparedRun::new(plan, start.program, swaps, out)?;
        ready.missing.extend(missing_flags.map(|flag| flag.message));
        Ok(ready)
    }
}

/// The newest installed release without the run's known bugs, on the nearest branch. `None` if the failure is new.
fn fixed_release(plan: &Plan, wanted: &[Failure]) -> Option<Version> {
    let tested = plan.tested_store().release()?;
    if wanted.is_empty() || wanted.iter().any(|failure| failure.is_new()) {
        return None;
    }
    let is_affected = |version: &Version| {
        let mut names = bugs::of_release(version)
            .into_iter()
            .map(|(bug, _)| bug.name());
        names.any(|name| wanted.iter().any(|failure| failure.known.contains(&name)))
    };
    NEWEST
        .iter()
        .flat_map(|newest| {
            (0..=newest.patch).map(|patch| Version::new(newest.major, newest.minor, patch))
        })
        .filter(|version| {
            *version > tested && !is_affected(version) && is_installed(&version.to_string())
        })
        .min_by_key(|version| (version.minor, Reverse(version.patch)))
}
