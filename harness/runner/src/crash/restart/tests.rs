use api::pb::storagepb::Entry;
use checker::history::KeyValue;

use super::*;
use crate::crash::leader::Position;

fn served(revision: u64, keys: usize) -> Served {
    Served::of_digest(
        revision.cast_signed(),
        vec![KeyValue::default(); keys].iter(),
    )
}

fn restarted(position: u64, keys: usize) -> Restarted {
    Restarted {
        served: vec![(position, served(position, keys))],
        ..Restarted::default()
    }
}

#[test]
fn an_etcd_member_is_good_or_bad_only_where_the_reference_was_read() {
    let reference = BTreeMap::from([(5, served(5, 1))]);
    let compare = |restarted| etcd::compare(restarted, &reference);
    let no_reference = StateResult::Uncompared(Uncompared::NoReference);
    assert_eq!(compare(restarted(5, 1)), StateResult::Good);
    assert!(compare(restarted(5, 2)).is_bad());
    assert_eq!(compare(restarted(6, 1)), no_reference);
    let exited_before = |index| Restarted {
        heading_for: Some(index),
        result: Some(StateResult::Bad(CrashProblem::default())),
        ..Restarted::default()
    };
    assert!(compare(exited_before(5)).is_bad());
    assert_eq!(compare(exited_before(6)), no_reference);
}

#[test]
fn other_keys_are_bad_unless_the_history_or_an_expiry_can_explain_them() {
    let expectations = Expectations {
        by_revision: [
            (5, served(5, 1)),
            (6, served(6, 1)),
            (u64::MAX, served(6, 1)),
        ]
        .into(),
        ambiguous: [6].into(),
        ..Expectations::default()
    };
    let compare = |restarted| other_store::compare(restarted, &expectations);
    assert_eq!(compare(restarted(6, 1)), StateResult::Good);
    assert!(compare(restarted(5, 2)).is_bad());
    assert!(compare(restarted(7, 1)).is_bad());
    assert_eq!(
        compare(restarted(6, 2)),
        StateResult::Uncompared(Uncompared::KeysAmbiguous)
    );
    assert!(
        compare(Restarted {
            is_late: true,
            ..restarted(5, 2)
        })
        .deserves_retry()
    );
}

#[test]
fn a_member_may_start_afresh_only_if_nobody_relies_on_it() {
    let nothing = Promised::default();
    assert!(StateResult::started_afresh(nothing).has_started());
    for promised in [
        Promised { term: 2, ..nothing },
        Promised {
            write: 2,
            ..nothing
        },
        Promised {
            has_served: true,
            ..nothing
        },
    ] {
        let result = StateResult::started_afresh(promised);
        assert!(result.is_bad() && !result.deserves_retry());
    }
}

#[test]
fn a_restarted_member_must_have_its_vote_its_entries_and_its_writes() {
    let entries = (1..=9).map(|index| Entry {
        index,
        term: 2,
        ..Entry::default()
    });
    let log = ClusterLog::new(entries.collect(), BTreeMap::new());
    let promised = Promised {
        term: 2,
        has_voted: true,
        index: 5,
        write: 7,
        ..Promised::default()
    };
    for (term, has_voted_again, matched, expected) in [
        (2, false, 7, None),
        (2, true, 7, Some("lost-vote")),
        (1, false, 7, Some("lost-vote")),
        (2, false, 4, Some("lost-entries")),
        (2, false, 6, Some("early-response")),
    ] {
        let position = Position {
            term,
            has_voted_again,
            matched,
        };
        let problem = etcd::find_broken_promise(promised, &position, matched, &log);
        assert_eq!(problem.map(|problem| problem.kind).as_deref(), expected);
    }
}

#[test]
fn a_member_skips_the_entries_that_a_received_database_has_beyond_its_snapshot() {
    let mut found = etcd::FoundFiles::default();
    found.received.insert(765, 766);
    assert_eq!([764, 765].map(|last| found.skips_until(last)), [0, 766]);
}
