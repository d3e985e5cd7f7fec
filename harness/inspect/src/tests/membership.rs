//! Membership changes that etcd logs, but rejects.

use super::*;

#[derive(prost::Message)]
struct ConfChange {
    #[prost(uint64, tag = "1")]
    request_id: u64,
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    id: u64,
    #[prost(string, tag = "4")]
    context: String,
}

type Change = (bool, Vec<u8>);

fn change(kind: i32, id: u64, context: String) -> Change {
    let change = ConfChange {
        request_id: 1,
        kind,
        id,
        context,
    };
    (true, change.encode_to_vec())
}

fn record(id: u64, host: u64, is_learner: bool) -> String {
    format!(
        r#"{{"id":{id},"name":"m{id}","peerURLs":["http://h{host}:2380"],"isLearner":{is_learner}}}"#
    )
}

pub(super) fn add(id: u64, host: u64, is_learner: bool) -> Change {
    change(
        if is_learner { 3 } else { 0 },
        id,
        record(id, host, is_learner),
    )
}

fn remove(id: u64) -> Change {
    change(1, id, String::new())
}

fn update(id: u64, host: u64) -> Change {
    change(2, id, record(id, host, false))
}

fn promote(id: u64) -> Change {
    change(
        0,
        id,
        format!(r#"{{"id":{id},"peerURLs":null,"isPromote":true}}"#),
    )
}

/// The voters m1 and m2 and the learner m3, after these changes. The database's member list has none of them.
fn cluster(changes: &[Change]) -> RawFiles {
    let entries = [
        &[add(1, 1, false), add(2, 2, false), add(3, 3, true)],
        changes,
    ]
    .concat();
    RawFiles {
        version: "3.5.0",
        applied: entries.len() as u64,
        entries,
        ..RawFiles::default()
    }
}

#[test]
fn a_removed_member_is_not_mistaken_for_its_successor() {
    let files = cluster(&[remove(2), add(4, 2, false)]);
    let found = files.inspect(&[1, 2, 3, 4], None);
    let names: Vec<_> = found.members.iter().map(|member| &member.name).collect();
    assert_eq!(names, ["m1", "m3", "m4"]);
    assert_eq!(found.verdict, Verdict::Same, "{found:?}");
    assert!(found.missing[0].starts_with("m2 was not checked"));

    let without_successor = files.inspect(&[1, 2, 3], None);
    assert_eq!(without_successor.verdict, Verdict::Damaged);
}

#[test]
fn a_repair_includes_a_replaced_member_only_to_keep_its_data() {
    let files = cluster(&[remove(2), add(4, 2, false)]);
    let dir = tempfile::tempdir().unwrap();
    let paths = [1, 2, 3, 4].map(|id| files.write(dir.path(), id));
    for (kept, is_included) in [("m1", false), ("m2", true)] {
        let found = super::repair::repair_from(&paths, kept).unwrap();
        let has_replaced = found.members.iter().any(|member| member.name == "m2");
        assert_eq!(has_replaced, is_included, "{found:?}");
    }
}

#[test]
fn rejected_changes_leave_the_voters_as_they_are() {
    for (changes, voters) in [
        (vec![add(4, 2, false)], 2),
        (vec![add(3, 4, false)], 2),
        (vec![remove(9)], 2),
        (vec![update(9, 9)], 2),
        (vec![promote(2), promote(9)], 2),
        (vec![remove(2), add(2, 2, false)], 1),
        // The rejected update leaves a learner that can be promoted.
        (vec![update(3, 1), promote(3)], 3),
        // The second learner is rejected, so its URL is free.
        (vec![add(4, 4, true), add(5, 4, false)], 3),
    ] {
        let found = cluster(&changes).inspect(&[1], Some("3.5.16"));
        assert_eq!(
            (found.verdict, found.coverage.voters),
            (Verdict::Same, voters),
            "{found:?}"
        );
    }
}

#[test]
fn a_second_learner_counts_if_the_files_show_that_it_was_added() {
    let found = cluster(&[add(4, 4, true), promote(4)]).inspect(&[1], Some("3.6.17"));
    assert_eq!(found.coverage.voters, 3, "{found:?}");
}

#[test]
fn an_updated_learner_votes_only_if_the_release_can_promote_it() {
    let mut files = cluster(&[update(3, 3), promote(3)]);
    for uncommitted in [0, 1] {
        files.uncommitted = uncommitted;
        files.applied = 5 - uncommitted;
        for (release, verdict, voters) in [
            (Some("3.5.16"), Verdict::Damaged, 2),
            (Some("3.5.37"), Verdict::Same, 3),
            (None, Verdict::Unknown, 3),
        ] {
            let found = files.inspect(&[1, 2], release);
            assert_eq!(
                (found.verdict, found.coverage.voters),
                (verdict, voters),
                "{found:?}"
            );
        }
    }
}

#[test]
fn without_a_release_the_saved_raft_state_shows_whether_a_promotion_was_rejected() {
    for (state, verdict, voters) in [
        (r#"{"voters":[1,2],"learners":[3]}"#, Verdict::Damaged, 2),
        (r#"{"voters":[1,2,3]}"#, Verdict::Same, 3),
    ] {
        let mut files = cluster(&[update(3, 3), promote(3)]);
        files.rows.push(("meta", "confState".into(), state.into()));
        let found = files.inspect(&[1, 2], None);
        assert_eq!(
            (found.verdict, found.coverage.voters),
            (verdict, voters),
            "{found:?}"
        );
    }
}

#[test]
fn a_promotion_that_3_6_rejects_in_a_replay_costs_the_vote() {
    let mut files = cluster(&[update(3, 3), promote(3)]);
    files
        .rows
        .push(("members", "3".into(), record(3, 3, false).into()));
    for (release, voters) in [("3.5.37", 3), ("3.6.17", 2)] {
        let found = files.inspect(&[1, 2], Some(release));
        assert_eq!(found.coverage.voters, voters, "{found:?}");
    }
}

#[test]
fn a_learner_that_is_listed_as_a_voter_is_reported_and_replaced() {
    for ids in [&[1, 2][..], &[1, 2, 3]] {
        let found = cluster(&[update(3, 3)]).inspect(ids, Some("3.5.16"));
        let finding = &found.members[0].findings[0];
        assert!(
            finding
                .text
                .contains("m3 is a voter in the list, but a learner in Raft"),
            "{found:?}"
        );
        assert_eq!(found.members[0].answers.takes_writes, Answer::Yes);
        let titles: Vec<_> = found.advice.iter().map(|advice| &advice.title).collect();
        assert_eq!(titles, ["Replace m3"]);
        assert!(
            commands(&found).contains(&"etcdctl member remove 3"),
            "{found:?}"
        );
    }
}
