//! Compares the responses that a hunt has recorded and that the checker has no model for: the members' final states,
//! and the responses to a sequence and its twin.

use checker::history::{Folder, ObservationRecord, ServedState};
use checker::run::Run;
use checker::verdict::{Finding, FindingKind, Guarantee, Kind};
use client::calls::Call;

use super::{expiry, read_optional_json};
use crate::judging::state;
use crate::judging::twin::TwinRecord;
use crate::member_state::{Difference, MemberState};
use crate::system::usage::usage;

/// Violations that the checker does not derive.
pub(super) type Evidence = Vec<(Guarantee, Finding)>;

/// The finished violations of a hunt's run, before format 1.18.
pub const EVIDENCE: &str = "evidence.json";

/// A [`TwinRecord`], which is stored only if it has a difference.
pub const TWIN: &str = "twin.json";

pub(super) fn find_violations(run: &Run<'_>, folder: Folder<'_>) -> anyhow::Result<Evidence> {
    let stored = read_optional_json(folder, EVIDENCE)?.unwrap_or_default();
    let mut evidence = expiry::without_expiry_effects(run, stored);
    let records = run.recorded.observations.list.iter();
    let states = records.filter_map(|record| match record {
        ObservationRecord::ServedState(served) => Some(served),
        _ => None,
    });
    evidence.extend(compare_states(states)?);
    let twin: Option<TwinRecord> = read_optional_json(folder, TWIN)?;
    evidence.extend(twin.and_then(|twin| Some(twin.difference()?.1)));
    Ok(evidence)
}

/// Compares each state with the first. A member is read a second time only after a restart. One bug causes many
/// differences, so each gRPC method gets at most one finding.
fn compare_states<'a>(
    mut states: impl Iterator<Item = &'a ServedState>,
) -> anyhow::Result<Evidence> {
    let read = |served: &ServedState| {
        MemberState::from_pairs(&served.parts).map_err(|error| {
            usage(format!(
                "a served_state record is malformed: {error}; copy the run again"
            ))
        })
    };
    let mut evidence = Evidence::new();
    let Some(first) = states.next() else {
        return Ok(evidence);
    };
    let expected = read(first)?;
    let mut reported = Vec::new();
    for served in states {
        for difference in state::differences(&expected, &read(served)?, served.keys_are_stable) {
            let call = difference.part.call();
            if !reported.contains(&call) {
                reported.push(call);
                evidence.push(describe(&difference, &first.member, served));
            }
        }
    }
    Ok(evidence)
}

fn describe(difference: &Difference, first: &str, served: &ServedState) -> (Guarantee, Finding) {
    let Difference {
        part,
        field,
        one,
        other,
    } = difference;
    let call = part.call();
    let (guarantee, title, labels) = if served.member == first {
        (
            Guarantee::Durable,
            format!("{call} responses differ after a restart: {field}"),
            ["before", "after the restart"],
        )
    } else {
        (
            Guarantee::Converges,
            format!("members' responses to {call} differ: {field}"),
            [first, &served.member],
        )
    };
    let values = labels.into_iter().zip([one, other]);
    let lines = values.map(|(label, value)| format!("{label}: {:.300}", value.to_string()));
    let mut finding = Finding::new(title, lines.collect());
    let kind = match call {
        Call::Range => FindingKind::Revision,
        Call::HashKV => FindingKind::Hash,
        _ => FindingKind::State,
    };
    finding.kind = Some(Kind {
        request: call.to_string(),
        field: field.clone(),
        ..Kind::new(kind)
    });
    finding.at = Some(served.at);
    (guarantee, finding)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::member_state::Part;

    fn served(member: &str, role: &str) -> ServedState {
        let mut state = MemberState::default();
        state.insert(Part::User("alice".into()), json!({"roles": [role]}));
        ServedState {
            at: 1,
            member: member.into(),
            keys_are_stable: true,
            parts: state.to_pairs(),
        }
    }

    #[test]
    fn a_second_read_of_a_member_is_judged_as_a_restart() {
        let first = served("m1", "reader");
        for (later, expected) in [
            (served("m2", "reader"), vec![]),
            (served("m2", "writer"), vec![Guarantee::Converges]),
            (served("m1", "writer"), vec![Guarantee::Durable]),
        ] {
            let evidence = compare_states([&first, &later, &later].into_iter()).unwrap();
            let broken: Vec<_> = evidence.iter().map(|(guarantee, _)| *guarantee).collect();
            assert_eq!(broken, expected);
        }
    }

    #[test]
    fn a_malformed_state_is_an_error() {
        let malformed = ServedState {
            parts: json!([["no such part", 1]]),
            ..served("m2", "")
        };
        assert!(compare_states([&served("m1", ""), &malformed].into_iter()).is_err());
    }
}
