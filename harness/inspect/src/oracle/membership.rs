//! Changes the member list of a running cluster.

use std::path::Path;
use std::time::Duration;

use api::pb::etcdserverpb as pb;
use tonic::Status;

use super::etcd::{Process, Testbed, wait_for};

/// The flag without which etcd rejects changes for five seconds after a member has connected.
pub(super) const LENIENT: &str = "--strict-reconfig-check=false";

pub(super) fn add_member(testbed: &Testbed, member: usize, through: usize, is_learner: bool) {
    let client = testbed.client(through);
    let url = testbed.peer_url(member);
    let request = pb::MemberAddRequest {
        peer_urls: vec![url.clone()],
        is_learner,
    };
    let add = || {
        let response = client.send(client.cluster().member_add(request.clone()));
        response.is_ok() || testbed.lists_peer(&url)
    };
    wait_for(|| add().then_some(())).unwrap();
}

/// Adds a learner to the cluster of these `voters`, which include m1, and starts it.
pub(super) fn join_as_learner(
    testbed: &Testbed,
    dir: &Path,
    member: usize,
    voters: &[usize],
    flags: &[&str],
) -> Process {
    add_member(testbed, member, 0, true);
    // The learner compares its flags with the member list of any voter.
    voters.iter().for_each(|voter| drop(testbed.client(*voter)));
    let identity = testbed.identity(member, &[voters, &[member]].concat());
    let mut flags = [flags, &[LENIENT, "--initial-cluster-state=existing"]].concat();
    flags.extend(identity.iter().map(String::as_str));
    let process = testbed.start(dir, member, member + 1, &flags);
    testbed.wait_for_learner(member);
    process
}

/// Promotes a learner through m1, and returns its ID.
pub(super) fn promote(testbed: &Testbed, member: usize) -> u64 {
    let id = testbed.status(member).header.unwrap().member_id;
    let client = testbed.client(0);
    let attempt = || {
        let _ = client.send(
            client
                .cluster()
                .member_promote(pb::MemberPromoteRequest { id }),
        );
        (!testbed.status(member).is_learner).then_some(())
    };
    wait_for(attempt).unwrap();
    id
}

/// Removes a member through m1, which first becomes the leader: a removed leader may not pass on its removal.
pub(super) fn remove(testbed: &Testbed, id: u64) {
    let client = testbed.client(0);
    let target_id = client.member_id();
    let lead = || {
        for member in 1..3 {
            let other = testbed.anonymous_client(member, Duration::from_secs(1));
            let _ = other.send(
                other
                    .maintenance()
                    .move_leader(pb::MoveLeaderRequest { target_id }),
            );
        }
    };
    let attempt = || {
        if testbed.status(0).leader != target_id {
            lead();
            return None;
        }
        match client.send(
            client
                .cluster()
                .member_remove(pb::MemberRemoveRequest { id }),
        ) {
            Err(status) if !status.message().contains("not found") => None,
            _ => Some(()),
        }
    };
    wait_for(attempt).unwrap();
}

/// Updates a member's peer URL to the one that it has, through m1.
pub(super) fn update(testbed: &Testbed, id: u64, member: usize) {
    let client = testbed.client(0);
    let request = pb::MemberUpdateRequest {
        id,
        peer_urls: vec![testbed.peer_url(member)],
    };
    wait_for(|| {
        client
            .send(client.cluster().member_update(request.clone()))
            .ok()
    })
    .unwrap();
}

/// Repeats a request until etcd rejects it with an error that ends with `error`.
fn expect_rejection<T>(error: &str, send: impl Fn() -> Result<T, Status>) {
    let is_rejected = || send().is_err_and(|status| status.message().ends_with(error));
    wait_for(|| is_rejected().then_some(())).expect(error);
}

/// Requests the promotion of a member that is listed as a voter, through m1.
pub(super) fn fail_to_promote(testbed: &Testbed, id: u64) {
    let client = testbed.client(0);
    expect_rejection("can only promote a learner member", || {
        client.send(
            client
                .cluster()
                .member_promote(pb::MemberPromoteRequest { id }),
        )
    });
}

/// Logs each kind of change that etcd rejects when it applies it. m1 and m2 must be voters, and m3 a learner.
pub(super) fn log_rejected_changes(testbed: &Testbed) {
    const UNKNOWN_ID: u64 = 1;
    const UNUSED_URL: &str = "http://127.0.0.1:1";
    let client = testbed.client(0);
    let voter = testbed.client(1).member_id();
    let add = |url: &str, is_learner| {
        let request = pb::MemberAddRequest {
            peer_urls: vec![url.into()],
            is_learner,
        };
        client.send(client.cluster().member_add(request))
    };
    let update = |id, url: &str| {
        let request = pb::MemberUpdateRequest {
            id,
            peer_urls: vec![url.into()],
        };
        client.send(client.cluster().member_update(request))
    };
    expect_rejection("already exists", || add(&testbed.peer_url(1), false));
    expect_rejection("too many learner members in cluster", || {
        add(UNUSED_URL, true)
    });
    expect_rejection("already exists", || update(voter, &testbed.peer_url(0)));
    expect_rejection("not found", || update(UNKNOWN_ID, UNUSED_URL));
    expect_rejection("not found", || {
        let request = pb::MemberRemoveRequest { id: UNKNOWN_ID };
        client.send(client.cluster().member_remove(request))
    });
    fail_to_promote(testbed, voter);
}
