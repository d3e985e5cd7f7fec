//! Counts the seconds in which the store served requests. Only these count towards the checks' time limits, such as
//! those for lease expiry and for the delivery of watch events.

use std::collections::BTreeMap;

use crate::history::{FaultAction, FaultRecord};
use crate::run::{Class, Op, Run};

const SECOND: u64 = 1_000_000_000;

/// A running count of the seconds in which the store served at least one request, indexed by second of the run. Time
/// limits count only these seconds, so they pause while the store has no quorum or no CPU time.
#[derive(Default)]
pub(super) struct ServedSeconds(Vec<u64>);

impl ServedSeconds {
    /// Counts the seconds in which one of `ops` succeeded. Seconds in which an injected fault blocked a thread of
    /// `member` (or of any member, if `None`) do not count, since the event being timed may depend on that thread.
    pub(super) fn of<'a>(
        run: &Run<'_>,
        member: Option<&str>,
        ops: impl Iterator<Item = &'a Op<'a>>,
    ) -> Self {
        let mut served = Vec::new();
        for op in ops.filter(|op| op.class == Class::Ok) {
            let second = (op.latest() / SECOND) as usize;
            if served.len() <= second {
                served.resize(second + 1, 0);
            }
            served[second] = 1;
        }
        for (first, last) in hits(run, member) {
            let seconds = served.iter_mut().take((last / SECOND) as usize + 1);
            seconds
                .skip((first / SECOND) as usize)
                .for_each(|count| *count = 0);
        }
        let mut so_far = 0;
        for second in &mut served {
            so_far += *second;
            *second = so_far;
        }
        Self(served)
    }

    /// The number of whole seconds between two times that have a successful response.
    pub(super) fn between(&self, from: u64, until: u64) -> u64 {
        let before = |second: u64| match (second as usize).min(self.0.len()) {
            0 => 0,
            seconds => self.0[seconds - 1],
        };
        before(until / SECOND).saturating_sub(before(from.div_ceil(SECOND)))
    }
}

/// Whether an injected fault may have blocked a thread of the member at some time.
pub(super) fn was_held(run: &Run<'_>, member: &str) -> bool {
    hits(run, Some(member)).next().is_some()
}

/// For each injected fault that can block a thread, the time at which it first triggered, and the time at which it last
/// triggered or was released.
fn hits(run: &Run<'_>, member: Option<&str>) -> impl Iterator<Item = (u64, u64)> + use<> {
    let mut spans = BTreeMap::new();
    for record in &run.recorded.faults.list {
        if let FaultRecord::Fault {
            step,
            at,
            action,
            targets,
            ..
        } = record
            && action == FaultAction::Hit.name()
            && !run.about.undelaying.contains(step)
            && member.is_none_or(|member| targets.iter().any(|target| target == member))
        {
            spans.entry(*step).or_insert((*at, *at)).1 = *at;
        }
    }
    spans.into_values()
}
