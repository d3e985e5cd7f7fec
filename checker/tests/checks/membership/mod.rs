//! The membership guarantee: every member returns the same, correct member list.

mod changes;

use checker::history::{
    ClusterRequest, Member, ObservationRecord, Outcome, Purpose, Request, Response,
};
use checker::verdict::Guarantee::Membership;
use checker::verdict::Verdict::{Holds, NotRun, Violated};

use super::{expect, says};
use testkit::cluster::{ALL, Sim, id};

/// Records a `MemberList` response from each member, with the list that `of` returns for it.
fn lists(sim: &mut Sim, mut of: impl FnMut(&str) -> Vec<Member>) {
    for member in ALL {
        let request = Request::Cluster(ClusterRequest::List { linearizable: true });
        let header = sim.header(member);
        let members = of(member);
        let outcome = Outcome::Ok {
            response: Response::Cluster {
                header,
                members,
                added: None,
            },
        };
        sim.record(Purpose::MemberLists, 0, member, None, request, outcome);
    }
}

fn all() -> Vec<Member> {
    let member = |name: &&str| Member {
        id: id(name),
        name: (*name).to_owned(),
        peer_urls: vec![format!("http://{name}:2380")],
        client_urls: Some(vec![format!("http://{name}:2379")]),
        learner: false,
    };
    ALL.iter().map(member).collect()
}

#[test]
fn equal_and_correct_member_lists_hold() {
    expect(&Sim::new().finish(), Membership, NotRun);
    let mut sim = Sim::new();
    lists(&mut sim, |_| all());
    expect(&sim.finish(), Membership, Holds);
}

/// Only m2 lists m3 as a learner.
pub(crate) fn lists_that_differ(sim: &mut Sim) {
    lists(sim, |member| {
        let mut members = all();
        members[2].learner = member == "m2";
        members
    });
}

#[test]
fn voter_listed_as_a_learner_by_one_member_is_reported() {
    let mut sim = Sim::new();
    lists_that_differ(&mut sim);
    let report = expect(&sim.finish(), Membership, Violated);
    says(&report, &["m1 and m2", "m3 is a voter", "a learner"]);
}

#[test]
fn member_listed_without_its_name_is_reported() {
    let mut sim = Sim::new();
    lists(&mut sim, |member| {
        let mut members = all();
        if member == "m2" {
            members[2].name.clear();
        }
        members
    });
    let report = expect(&sim.finish(), Membership, Violated);
    says(&report, &["m2 has no name for m3"]);
}

#[test]
fn equal_but_wrong_member_lists_are_a_violation() {
    let mut lacking = Sim::new();
    lists(&mut lacking, |_| all()[..2].to_vec());
    let report = expect(&lacking.finish(), Membership, Violated);
    says(&report, &["m1 does not list m3"]);

    let mut removed = Sim::new();
    let request = Request::Cluster(ClusterRequest::Remove { id: id("m3") });
    let response = Response::Cluster {
        header: removed.header("m1"),
        members: all()[..2].to_vec(),
        added: None,
    };
    removed.record(
        Purpose::Nemesis,
        0,
        "m1",
        None,
        request,
        Outcome::Ok { response },
    );
    removed.stores.remove("m3");
    removed.membership();
    lists(&mut removed, |_| all());
    let report = expect(&removed.finish(), Membership, Violated);
    says(&report, &["m1 lists m3, which was removed"]);
}

/// The harness learns member IDs from a member list, so it has no ID for an unlisted member.
fn forget_ids(sim: &mut Sim, names: &[&str]) {
    for record in &mut sim.observations {
        if let ObservationRecord::Membership { members, .. } = record {
            let named = members
                .iter_mut()
                .filter(|member| names.contains(&&*member.name));
            named.for_each(|member| member.id = 0);
        }
    }
}

#[test]
fn member_list_that_never_included_the_members_does_not_hold() {
    let mut partial = Sim::new();
    forget_ids(&mut partial, &["m2", "m3"]);
    lists(&mut partial, |_| all()[..1].to_vec());
    let report = expect(&partial.finish(), Membership, Violated);
    says(&report, &["does not list m2"]);

    let mut proxied = Sim::new();
    forget_ids(&mut proxied, ALL);
    lists(&mut proxied, |_| vec![Member::default()]);
    let report = expect(&proxied.finish(), Membership, NotRun);
    says(&report, &["not judged: 3 member lists"]);
}
