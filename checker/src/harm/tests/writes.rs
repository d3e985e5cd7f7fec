use super::NOTHING;
use super::script::{Script, delete, if_created_at, leased_put, put};

#[test]
fn a_retry_is_harm_only_if_it_undid_another_write() {
    for (is_applied, is_overwritten, expected) in [
        (true, true, vec!["A write of order took effect twice"]),
        (
            true,
            false,
            vec!["Note: A write of order took effect twice"],
        ),
        (false, true, vec![]),
    ] {
        let mut script = Script::default();
        let client = script.connect(1, "m1");
        if is_applied {
            script.lose_response(client, put("order", "17"));
        } else {
            script.lose_request(client, put("order", "17"));
        }
        if is_overwritten {
            let other = script.connect(2, "m2");
            script.send(other, put("order", "18"));
        }
        script.send(client, put("order", "17"));
        assert_eq!(script.titles(), expected);
    }
}

#[test]
fn a_retry_is_not_blamed_for_a_revision_that_another_write_may_have_created() {
    let mut script = Script::default();
    let (client, other) = (script.connect(1, "m1"), script.connect(2, "m2"));
    script.lose_request(client, put("order", "17"));
    script.lose_response(other, put("order", "18"));
    script.send(client, put("order", "17"));
    assert_eq!(script.titles(), NOTHING);
}

#[test]
fn heartbeats_other_processes_and_guarded_retries_are_not_duplicates() {
    let mut script = Script::default();
    let (client, other) = (script.connect(1, "m1"), script.connect(2, "m2"));
    script.lose_response(client, put("alive", "yes"));
    script.send(client, put("alive", "yes"));
    script.send(client, put("alive", "yes"));

    script.lose_response(client, put("shared", "same"));
    script.send(other, put("shared", "same"));

    script.lose_response(client, if_created_at("once", 0, put("once", "1")));
    script.send(client, if_created_at("once", 0, put("once", "1")));

    script.lose_response(client, delete("once"));
    script.send(client, delete("once"));
    assert_eq!(script.titles(), NOTHING);
}

#[test]
fn a_repeated_unlock_is_harm_if_the_client_still_relies_on_the_lock() {
    for (relies, expected) in [
        (
            true,
            vec!["A repeated delete of mutex/a removed a newer lock"],
        ),
        (false, vec![]),
    ] {
        let mut script = Script::default();
        let client = script.connect(1, "m1");
        let lock = || if_created_at("mutex/a", 0, leased_put("mutex/a", 10));
        script.grant(client, 10);
        script.send(client, lock());
        script.lose_response(client, delete("mutex/a"));
        let locked_at = script.send(client, lock());
        script.send(client, delete("mutex/a"));
        script.send(
            client,
            if relies {
                if_created_at("mutex/a", locked_at, put("data", "1"))
            } else {
                lock()
            },
        );
        assert_eq!(script.titles(), expected);
    }
}

#[test]
fn an_unlock_whose_first_attempt_never_arrived_is_a_note() {
    let mut script = Script::default();
    let client = script.connect(1, "m1");
    let lock = || if_created_at("mutex/a", 0, leased_put("mutex/a", 10));
    script.grant(client, 10);
    let locked_at = script.send(client, lock());
    script.send(client, lock());
    script.send(client, delete("mutex/a"));
    script.send(
        client,
        if_created_at("mutex/a", locked_at, put("data", "1")),
    );
    let note = "Note: A delete of mutex/a removed a lock that the client still relied on";
    assert_eq!(script.titles(), [note]);
}
