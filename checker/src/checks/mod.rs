//! The checks of a store's guarantees: one module per guarantee, each a pure function of the run.
//!
//! Every check reports all of its findings, independently of the others. An inconclusive check states the reason; a
//! check that does not apply reports [`NotRun`](crate::verdict::Verdict).

mod auth_consistent;
mod converges;
mod durable;
mod lease;
mod live;
mod membership;
mod permitted;
mod process_stays_up;
mod quota;
mod refused_has_no_effect;
mod serializable;
mod watch;

mod at_rest;
mod findings;
mod served;

use std::fmt;

use serde::{Deserialize, Serialize};

use self::findings::CheckResult;
use crate::run::Run;
use crate::verdict::CheckReport;

/// Makes `Guarantee` and `CHECKS`. A row is a guarantee, its name in files and flags, its engine and
/// the function that decides it. Rows stand in the order of reports.
macro_rules! checks {
    ($(
        #[doc = $statement:literal]
        $guarantee:ident $name:literal $($engine:literal = $judge:path)?;
    )+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Guarantee {$(
            #[doc = $statement]
            #[serde(rename = $name)]
            $guarantee,
        )+}

        impl Guarantee {
            /// All of them, in the order of reports.
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$guarantee),+];

            /// The name, as in files and flags.
            pub fn name(self) -> &'static str {
                match self { $(Self::$guarantee => $name),+ }
            }

            /// The guarantee, in a sentence.
            pub fn promise(self) -> &'static str {
                match self { $(Self::$guarantee => $statement.trim_ascii()),+ }
            }
        }

        const CHECKS: &[Check] = &[$($(Check {
            guarantee: Guarantee::$guarantee,
            engine: $engine,
            judge: $judge,
        },)?)+];
    };
}

checks! {
    /// every response fits one order of all operations that respects real time
    Linearizable "linearizable"; // by `crate::judge`, since three engines decide it
    /// every acknowledged write is still there, or was overwritten or deleted since
    Durable "durable" "last-writer-by-value 1" = durable::judge;
    /// after healing and quiet, every member holds the same revision, hash and content
    Converges "converges" "equal-at-rest 1" = converges::judge;
    /// watches deliver what was written, whole, in order and once
    Watch "watch" "events-by-revision 1" = watch::judge;
    /// while a member runs, its local reads never return an older revision
    Serializable "serializable" "revisions-by-process 1" = serializable::judge;
    /// a lease lasts for its TTL, expires soon after, and stays gone
    Lease "lease" "leases-in-real-time 1" = lease::judge;
    /// no user reads or changes keys that their roles do not allow
    Permitted "permitted" "needs-by-role 1" = permitted::judge;
    /// a rejected request has no effect
    RefusedHasNoEffect "refused-has-no-effect" "traced-by-value 1" = refused_has_no_effect::judge;
    /// credentials and permissions that are valid on one member are valid on all
    AuthConsistent "auth-consistent" "auth-probes 1" = auth_consistent::judge;
    /// all members list the same members, with the correct learners and voters
    Membership "membership" "lists-at-rest 1" = membership::judge;
    /// a store that is out of space accepts no more data, and rejects nothing else
    Quota "quota" "alarms-by-log 1" = quota::judge;
    /// a member exits only if the plan stops or removes it, and a removed member does exit
    ProcessStaysUp "process-stays-up" "process-exits 1" = process_stays_up::judge;
    /// after healing, every voter serves again and every member catches up
    Live "live" "serves-within-30s 1" = live::judge;
}

struct Check {
    guarantee: Guarantee,
    /// The name of the algorithm, as reports show it.
    engine: &'static str,
    judge: fn(&Run<'_>) -> CheckResult,
}

impl Check {
    fn report(&self, run: &Run<'_>) -> CheckReport {
        (self.judge)(run).report(self.guarantee, self.engine)
    }

    /// Whether a request missing from a truncated stream could cause a false violation. For example, a lease whose
    /// revocation was not recorded seems to expire early. The other checks use the final state of the run and detect
    /// missing data themselves.
    fn needs_both_streams(&self) -> bool {
        use Guarantee as G;
        matches!(
            self.guarantee,
            G::Watch | G::Serializable | G::Lease | G::Permitted | G::Quota
        )
    }
}

/// Runs all checks except linearizability, in the order of [`Guarantee::ALL`].
pub fn all(run: &Run<'_>) -> Vec<CheckReport> {
    let recorded = run.recorded.whole_part();
    let whole_part = recorded.as_ref().map(|recorded| {
        let mut part = Run::of(recorded, run.about.clone());
        part.left_out = run.left_out.clone();
        part
    });
    let report = |check: &Check| match &whole_part {
        Some(part) if check.needs_both_streams() => check.report(part),
        _ => check.report(run),
    };
    CHECKS.iter().map(report).collect()
}

/// Runs the check of one guarantee. Returns `None` for [`Guarantee::Linearizable`].
pub fn one(run: &Run<'_>, guarantee: Guarantee) -> Option<CheckReport> {
    let check = CHECKS.iter().find(|check| check.guarantee == guarantee)?;
    Some(check.report(run))
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for Guarantee {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = Self::ALL.into_iter().find(|g| g.name() == text);
        named.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("no guarantee {text:?}; there are {names}")
        })
    }
}
