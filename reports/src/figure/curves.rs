//! Each member's revision over time: the highest revision that its current process has returned.

use checker::history::ProcessEventKind;
use serde::Serialize;

use super::us;
use crate::recorded::Recorded;

/// The maximum number of points in a member's revision curve, not counting points near a finding or fault.
const POINTS_MAX: usize = 3_000;
/// A revision curve keeps all points within this many nanoseconds of a finding or fault.
const NEAR: u64 = 500_000_000;

/// The revisions of one process, from its start to its exit.
#[derive(Debug, Default, Serialize)]
pub(super) struct Curve {
    member: usize,
    /// The times of the curve's points. Times and revisions are both delta-encoded.
    at: Vec<u64>,
    revision: Vec<i64>,
}

pub(super) fn of(recorded: &Recorded<'_>, interest: &[u64]) -> Vec<Curve> {
    let mut seen: Vec<Vec<(u64, i64)>> = vec![Vec::new(); recorded.members.len()];
    for op in &recorded.run.ops {
        let revision = op.revision().filter(|revision| *revision > 0);
        let (Some(revision), Some(ret)) = (revision, op.ret.filter(|at| *at >= recorded.start))
        else {
            continue;
        };
        let member = recorded.members.iter().position(|name| *name == op.member);
        if let Some(member) = member {
            seen[member].push((ret, revision));
        }
    }
    let mut curves = Vec::new();
    for (member, mut seen) in seen.into_iter().enumerate() {
        seen.sort_unstable();
        let name = recorded.members[member];
        let events: Vec<_> = recorded
            .run
            .processes()
            .filter(|event| event.member == name)
            .collect();
        let starts: Vec<u64> = events.iter().map(|event| event.at).collect();
        // A response can be recorded just after its member's exit, or just before its start.
        seen.retain(|(at, _)| {
            let last = events[..starts.partition_point(|time| time <= at)].last();
            last.is_none_or(|event| event.event == ProcessEventKind::Started)
        });
        let same_process = |a: &(u64, i64), b: &(u64, i64)| {
            let next = starts.partition_point(|at| *at < a.0);
            starts.get(next).is_none_or(|at| *at >= b.0)
        };
        for life in seen.chunk_by(same_process) {
            curves.push(curve(
                member,
                &downsample(life, interest, recorded.end - recorded.start),
            ));
        }
    }
    curves
}

/// Converts observed revisions to curve points: computes their running maximum and drops redundant points. If too many
/// remain, keeps one per time bucket.
fn downsample(seen: &[(u64, i64)], interest: &[u64], length: u64) -> Vec<(u64, i64)> {
    let bucket = match seen.len() {
        ..=POINTS_MAX => 1,
        _ => length / POINTS_MAX as u64 + 1,
    };
    let near = |at: u64| {
        let next = interest.partition_point(|moment| moment + NEAR < at);
        interest.get(next).is_some_and(|moment| *moment < at + NEAR)
    };
    let mut top = 0;
    let mut points: Vec<(u64, i64)> = Vec::new();
    for &(at, revision) in seen {
        top = top.max(revision);
        if let [.., before, last] = points.as_mut_slice() {
            let flat = before.1 == last.1 && last.1 == top;
            let crowded = last.0 / bucket == at / bucket && !near(at);
            if flat || crowded {
                *last = (at, top);
                continue;
            }
        }
        points.push((at, top));
    }
    points
}

fn curve(member: usize, points: &[(u64, i64)]) -> Curve {
    let mut curve = Curve {
        member,
        ..Curve::default()
    };
    let mut before = (0, 0);
    for &(at, revision) in points {
        curve.at.push(us(at) - before.0);
        curve.revision.push(revision - before.1);
        before = (us(at), revision);
    }
    curve
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downsampling_keeps_both_ends_of_a_flat_stretch() {
        let seen = [(1, 5), (2, 5), (3, 4), (4, 5), (9, 8)];
        assert_eq!(downsample(&seen, &[], 10), [(1, 5), (4, 5), (9, 8)]);
    }

    #[test]
    fn downsampling_keeps_every_point_near_a_time_of_interest() {
        let seen: Vec<_> = (0..100_000).map(|n| (n * 1_000_000, n as i64)).collect();
        let points = downsample(&seen, &[50_000_000_000], 100_000_000_000);
        let inside = points
            .iter()
            .filter(|(at, _)| at.abs_diff(50_000_000_000) < NEAR);
        assert!(inside.count() > 990);
        assert!(points.len() < POINTS_MAX + 1_100, "{}", points.len());
        assert_eq!(points.last(), seen.last());
    }
}
