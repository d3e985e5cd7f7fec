//! The list of findings that etcd produces on purpose: `scenarios/bugs/by-design.toml`.

use std::sync::LazyLock;

use checker::known::Signature;
use checker::verdict::{Finding, Guarantee};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Behavior {
    guarantee: Guarantee,
    reason: String,
    #[serde(deserialize_with = "super::read::signatures")]
    pub(super) shows: Vec<Signature>,
}

pub(super) static BEHAVIORS: LazyLock<Vec<Behavior>> = LazyLock::new(|| {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct File {
        behavior: Vec<Behavior>,
    }
    match toml::from_str::<File>(include_str!("../../bugs/by-design.toml")) {
        Ok(file) => file.behavior,
        Err(error) => panic!("by-design.toml is invalid:\n{error}"),
    }
});

/// If a finding of `gauntlet hunt` is on the list of etcd's intended behaviours, returns the explanation from that
/// list.
pub fn by_design(guarantee: Guarantee, finding: &Finding) -> Option<&'static str> {
    BEHAVIORS
        .iter()
        .filter(|behavior| behavior.guarantee == guarantee)
        .find(|behavior| {
            behavior
                .shows
                .iter()
                .any(|signature| signature.describes(finding))
        })
        .map(|behavior| behavior.reason.as_str())
}

#[cfg(test)]
mod tests {
    use checker::verdict::AFTER_MEMBERSHIP_CHANGE;
    use checker::verdict::{FindingKind, Kind};

    use super::*;

    #[test]
    fn only_a_membership_change_after_another_may_hang() {
        for (request, follows_change, is_excused) in [
            ("Cluster/MemberRemove", true, true),
            ("Cluster/MemberRemove", false, false),
            ("Cluster/MemberList", true, false),
        ] {
            let finding = Finding {
                kind: Some(Kind {
                    request: request.into(),
                    options: Vec::from_iter(follows_change.then(|| AFTER_MEMBERSHIP_CHANGE.into())),
                    ..Kind::new(FindingKind::Hangs)
                }),
                ..Finding::default()
            };
            let reason = by_design(Guarantee::Live, &finding);
            assert_eq!(reason.is_some(), is_excused, "{request} {follows_change}");
        }
    }

    #[test]
    fn signatures_of_intended_behaviors_have_no_preconditions() {
        let mut signatures = BEHAVIORS.iter().flat_map(|behavior| &behavior.shows);
        assert!(signatures.all(|signature| signature.after.is_empty()));
    }
}
