//! Measures how long leases lived without a renewal.
//!
//! A member's list of leases is no older than its last linearizable read. So a listed lease was alive when that read was
//! sent.
//!
//! The result is a lower bound. The lists are polled five times per second if a limit names `lease_lifetime`. A lease
//! stops counting at a renewal that timed out, or at the end of its segment.

use std::collections::HashMap;

use crate::history::FaultAction;
use crate::history::{Request, Response};
use crate::run::RecordedStep;
use crate::run::{Class, Run};

use crate::measure::machine::MachineDelays;
use crate::measure::readings::Readings;
use crate::measure::windows::{Interval, Windows};

pub(crate) fn read(
    run: &Run<'_>,
    windows: &Windows<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    if let Some(window) = &windows.traffic {
        readings.add_longest(
            "lease_lifetime",
            window,
            None,
            lifetimes(run).into_iter(),
            delays,
        );
    }
}

/// For each list, the time for which its oldest lease had certainly lived since its grant or last renewal.
fn lifetimes(run: &Run<'_>) -> Vec<Interval> {
    // A renewal may take effect from its call on, and a list counts from its response on.
    let mut ops = Vec::from_iter(&run.ops);
    ops.sort_by_key(|op| match op.request {
        Request::LeaseKeepAlive { .. } | Request::LeaseGrant { .. } => op.call,
        _ => op.ret.unwrap_or(u64::MAX),
    });
    let mut renewed: HashMap<i64, u64> = HashMap::new();
    let mut reads: HashMap<&str, (u64, u64)> = HashMap::new();
    let mut lifetimes = Vec::new();
    // A restore grants the leases of its snapshot anew.
    let restores: Vec<_> = run
        .steps()
        .iter()
        .filter(|step| step.kind().is_some_and(FaultAction::replaces_cluster))
        .flat_map(RecordedStep::times)
        .collect();
    for op in ops {
        let ret = op
            .ret
            .filter(|_| op.class != Class::Unknown)
            .unwrap_or(u64::MAX);
        match (op.request, op.response()) {
            (_, Some(Response::LeaseGrant { id, .. })) if op.client.is_some() => {
                renewed.insert(*id, ret);
            }
            (Request::LeaseKeepAlive { id } | Request::LeaseGrant { id, .. }, _) => {
                renewed.entry(*id).and_modify(|at| *at = ret.max(*at));
            }
            (Request::Range(range), Some(_)) if !range.serializable => {
                reads.insert(op.member, (op.call, ret));
            }
            (_, Some(Response::Leases { leases, .. })) => {
                let ids = leases
                    .iter()
                    .filter_map(|id| u64::from_str_radix(id, 16).ok());
                let oldest = ids.filter_map(|id| renewed.get(&id.cast_signed())).min();
                let read = reads.get(op.member).filter(|(_, ret)| *ret <= op.call);
                if let (Some(&since), Some(&(alive, _))) = (oldest, read)
                    && since < alive
                {
                    let restored = restores.iter().copied().filter(|at| *at <= alive);
                    lifetimes.push(Interval::new(restored.fold(since, u64::max), alive));
                }
            }
            _ => {}
        }
    }
    lifetimes
}
