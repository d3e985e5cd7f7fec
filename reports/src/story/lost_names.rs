//! Names the files that a power loss took from a faulty member, since the store had not synced their directory.

use checker::history::words::{and, printable};
use checker::history::{EffectKind, ObservationRecord};
use checker::verdict::Guarantee;

use super::violation::Violation;
use crate::recorded::Recorded;

const LISTED_MAX: usize = 2;

/// A sentence to append to the headline, with a leading space.
pub(super) fn describe(recorded: &Recorded<'_>, violation: &Violation<'_>) -> Option<String> {
    use Guarantee::{Converges, Durable, Linearizable, Live, ProcessStaysUp};
    if !matches!(
        violation.check.guarantee,
        Converges | Durable | Linearizable | Live | ProcessStaysUp
    ) {
        return None;
    }
    let seen_at = violation.finding.at.unwrap_or(u64::MAX);
    let observations = &recorded.run.recorded.observations.list;
    observations.iter().rev().find_map(|record| {
        let ObservationRecord::Effect(loss) = record else {
            return None;
        };
        let EffectKind::LostPower { names, .. } = &loss.effect else {
            return None;
        };
        let is_faulty = violation.members.is_empty() || violation.members.contains(&loss.member);
        let lost = outermost(names.as_deref()?);
        (is_faulty && loss.at <= seen_at && !lost.is_empty()).then(|| {
            let lost = and(lost.iter().take(LISTED_MAX).map(|path| format!("`{path}`")));
            printable(&format!(" A power loss took {lost} from {}.", loss.member))
        })
    })
}

/// The paths without those in a lost directory, and without the files that stores use only temporarily.
fn outermost(paths: &[String]) -> Vec<&String> {
    let is_temporary = |path: &str| {
        let name = path.rsplit('/').next().unwrap_or_default();
        name.starts_with('.') || name.contains("tmp")
    };
    let mut lost: Vec<_> = paths.iter().filter(|path| !is_temporary(path)).collect();
    let all = lost.clone();
    lost.retain(|path| !all.iter().any(|dir| path.starts_with(&format!("{dir}/"))));
    lost.dedup();
    lost
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_directory_stands_for_its_files() {
        for (paths, expected) in [
            (".touch member member/snap/db member/wal/0.tmp", "member"),
            ("member/snap/db.tmp.1 member/snap/db", "member/snap/db"),
            ("member/wal/1.tmp", "none"),
        ] {
            let paths: Vec<_> = paths.split(' ').map(str::to_owned).collect();
            assert_eq!(and(outermost(&paths)), expected);
        }
    }
}
