//! Progress requests on streams that deliver events.

use checker::history::{Meanwhile, Outcome, Request, Response, WatchResponse};
use checker::verdict::Guarantee::Watch;
use checker::verdict::Verdict::{Holds, Inconclusive};

use super::script::{MS, Script, created, header, message, progress, since};
use crate::checks::expect;

/// Adds a watch that requests progress before each of `writes` puts and never gets any. The header of each event is
/// `lag` revisions ahead, as for a watch that is catching up.
pub(super) fn unanswered(script: &mut Script, writes: u64, lag: i64) {
    let id = script.invoke(Request::Watch(since(0)));
    script.deliver(id, vec![created(script.revision)]);
    let first = script.revision + 1;
    for _ in 0..lag {
        script.put("k/3", "v");
    }
    for revision in (first..).take(writes as usize) {
        let at = script.tick();
        script.put("k/3", "v");
        let response = WatchResponse {
            header: header(script.revision),
            meanwhile: Meanwhile {
                asked_first: at,
                asked_last: at,
                ..Meanwhile::default()
            },
            ..message(&script.events(revision, revision))
        };
        script.deliver(id, vec![response]);
        script.now += 100 * MS;
    }
    let response = Response::WatchEnd {
        messages: writes + 1,
        meanwhile: Meanwhile::default(),
    };
    script.end(id, Outcome::Ok { response });
}

#[test]
fn a_member_that_ignores_every_request_of_synced_watches_is_reported() {
    let mut script = Script::usual();
    unanswered(&mut script, 9, 0);
    unanswered(&mut script, 9, 0);
    let report = script.broken(&["progress-ignored"]);
    assert!(report.summary.contains("progress requests"), "{report:#?}");
}

#[test]
fn requests_that_etcd_may_drop_are_not_judged() {
    let mut few = Script::usual();
    unanswered(&mut few, 4, 0);
    let report = expect(&few.records(), Watch, Holds);
    assert!(report.summary.contains("got no response"), "{report:#?}");

    let mut unsynced = Script::usual();
    unanswered(&mut unsynced, 20, 2);
    expect(&unsynced.records(), Watch, Inconclusive);

    let mut responsive = Script::usual();
    responsive.watch(since(0), vec![created(8), progress(8)]);
    unanswered(&mut responsive, 20, 0);
    responsive.holds();
}
