//! All members list the same members.

use checker::history::{
    ClusterRequest, Member, ObservationRecord, Outcome, Purpose, Request, Response,
};
use checker::verdict::Guarantee::Membership;
use checker::verdict::Verdict::{Holds, NotRun, Violated};

use super::{expect, says};
use testkit::cluster::{ALL, Sim, id};

/// Asks each for its list, in which these are.
fn lists(sim: &mut Sim, mut of: impl FnMut(&str) -> Vec<Member>) {
    for member in ALL {
        let request = Request::Cluster(ClusterRequest::List { linearizable: true });
        let header = sim.header(member);
        let members = of(member);
        let outcome = Outcome::Ok {
            response: Response::Cluster { header, members },
        };
        sim.record(Purpose::MemberLists, 0, member, None, request, outcome);
    }
}

fn all() -> Vec<Member> {
    let member = |name: &&str| Member {
        id: id(name),
        name: (*name).to_owned(),
        peer_urls: vec![format!("http://{name}")],
        learner: false,
    };
    ALL.iter().map(member).collect()
}

#[test]
fn equal_lists_of_those_who_are_there_hold() {
    expect(&Sim::new().finish(), Membership, NotRun);
    let mut sim = Sim::new();
    lists(&mut sim, |_| all());
    expect(&sim.finish(), Membership, Holds);
}

/// m3 is a learner for m2 alone.
pub(crate) fn lists_that_differ(sim: &mut Sim) {
    lists(sim, |member| {
        let mut members = all();
        members[2].learner = member == "m2";
        members
    });
}

#[test]
fn a_voter_that_one_lists_as_a_learner_is_reported() {
    let mut sim = Sim::new();
    lists_that_differ(&mut sim);
    let report = expect(&sim.finish(), Membership, Violated);
    says(&report, &["m1 and m2", "m3 is a voter", "a learner"]);
}

#[test]
fn a_member_whose_name_one_has_not_noticed_is_reported() {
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
fn all_may_be_wrong_together() {
    let mut lacking = Sim::new();
    lists(&mut lacking, |_| all()[..2].to_vec());
    let report = expect(&lacking.finish(), Membership, Violated);
    says(&report, &["m1 does not list m3"]);

    let mut removed = Sim::new();
    removed.stores.remove("m3");
    removed.membership();
    lists(&mut removed, |_| all());
    let report = expect(&removed.finish(), Membership, Violated);
    says(&report, &["m1 lists m3, which was removed"]);
}

/// The harness learns IDs from a list, so it has none for members that the list lacks.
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
fn a_list_that_never_had_the_members_does_not_hold() {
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
