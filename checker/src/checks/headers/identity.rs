//! Cluster IDs and member IDs.
//!
//! Source: `header.fill` in `api/v3rpc/header.go`, `ClusterServer.header` in `member.go`, `newResponseHeader` in
//! `watch.go`, and the applier's `newHeader`. All use the IDs with which the process started.

use std::collections::BTreeMap;
use std::fmt::Arguments;

use super::{Findings, Rule, rules};
use crate::history::{MemberInfo, Response, ResponseHeader, TxnOpResponse, TxnResponse};
use crate::run::Run;
use crate::state::counters::{RaftLog, Reading};

/// The number of headers whose majority decides which ID a finding calls correct.
const VOTES: usize = 100;

rules! {
    "All headers of a cluster have the same cluster ID, which is not 0."
        CLUSTER Identity "cluster_id";
    "A header has the ID of the member that received the request."
        MEMBER Identity "member_id";
    "A header inside a transaction omits the IDs and the term, or repeats the transaction's."
        NESTED Identity "responses", NESTED_RAFT_STATE Identity "responses" as observed;
}

pub(super) fn check(run: &Run<'_>, log: &RaftLog<'_>, findings: &mut Findings) {
    let readings = || {
        log.readings
            .iter()
            .filter(|reading| !reading.omits_header())
    };
    let has_precedent = readings().next().is_some_and(|first| !first.is_new(run));
    let voters = readings().filter(|reading| !has_precedent || !reading.is_new(run));
    let cluster = most_common(voters.map(|reading| reading.header.cluster_id));
    // A restore can give a member another ID.
    let mut ids: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for member in listed_members(run).filter(|member| member.id != 0) {
        ids.entry(&member.name).or_default().push(member.id);
    }
    for &Reading { op, at, header } in readings() {
        let ResponseHeader {
            cluster_id,
            member_id,
            ..
        } = *header;
        let mut wrong = |rule, claim: Arguments<'_>| findings.wrong(rule, op, at, claim);
        if cluster_id == 0 {
            wrong(CLUSTER, format_args!("no cluster ID"));
        } else if cluster_id != cluster {
            wrong(
                CLUSTER,
                format_args!("cluster ID {cluster_id:x} instead of {cluster:x}"),
            );
        }
        let own = ids.entry(op.member).or_insert_with(|| {
            let own = readings().filter(|reading| reading.op.member == op.member);
            vec![most_common(own.map(|reading| reading.header.member_id))]
        });
        if member_id == 0 {
            wrong(MEMBER, format_args!("no member ID"));
        } else if !own.contains(&member_id) {
            wrong(
                MEMBER,
                format_args!("member ID {member_id:x} instead of {:x}", own[0]),
            );
        }
        if let Some(Response::Txn(txn)) = op.response()
            && let Some((field, rule)) = differing_field(txn, header)
        {
            wrong(
                rule,
                format_args!("two different {field}s in one transaction"),
            );
        }
    }
}

/// The entries of all the harness's member lists.
pub(super) fn listed_members<'a>(run: &Run<'a>) -> impl Iterator<Item = &'a MemberInfo> + use<'a> {
    run.rosters().flat_map(|(_, members)| members)
}

fn most_common(ids: impl Iterator<Item = u64>) -> u64 {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    for id in ids.filter(|id| *id != 0).take(VOTES) {
        *counts.entry(id).or_default() += 1;
    }
    counts
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .map_or(0, |(id, _)| id)
}

/// A field other than the revision in which a header inside a transaction contradicts the `outer` one, with its rule.
fn differing_field(txn: &TxnResponse, outer: &ResponseHeader) -> Option<(&'static str, Rule)> {
    txn.responses.iter().find_map(|response| {
        let (header, deeper) = match response {
            TxnOpResponse::Range(range) => (&range.header, None),
            TxnOpResponse::Put(put) => (&put.header, None),
            TxnOpResponse::Delete(delete) => (&delete.header, None),
            TxnOpResponse::Txn(txn) => (&txn.header, differing_field(txn, outer)),
        };
        let fields = [
            ("cluster ID", NESTED, header.cluster_id, outer.cluster_id),
            ("member ID", NESTED, header.member_id, outer.member_id),
            ("term", NESTED_RAFT_STATE, header.raft_term, outer.raft_term),
            (
                "leader",
                NESTED_RAFT_STATE,
                header.leader_id,
                outer.leader_id,
            ),
        ];
        let differing = fields
            .into_iter()
            .find(|(.., inner, outer)| *inner != 0 && inner != outer);
        differing.map(|(name, rule, ..)| (name, rule)).or(deeper)
    })
}
