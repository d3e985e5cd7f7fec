//! Membership: member lists, learners and the outcomes of membership changes fit the changes made before.
//!
//! Source: etcd's runtime reconfiguration guide. A membership change goes through Raft like a write. Each rule names
//! its source in etcd's server/etcdserver.
//!
//! * A member list has the current members, sorted by ID, with their roles and peer URLs. The response to a change
//!   includes that change.
//! * A new member has no name or client URLs. Once it serves, it keeps both.
//! * A change fails, with the matching error, for a missing member, a taken peer URL, too many learners, or the
//!   promotion of a voter. These errors need that cause.
//! * MoveLeader succeeds only on the leader, and only to a voter.
//! * Learners, and only they, say so in Status and reject writes and linearizable reads.
//!
//! The errors "unhealthy cluster" and "in sync with leader" depend on connections and replication, so only a step's
//! expectation can judge them. Requests during `restore` and `force_new_cluster`, or after a failed membership step,
//! are not judged. With `--endpoints`, others may change the cluster, so only the final member lists are compared.

mod agreement;
mod learners;
mod lists;
mod outcomes;

use super::findings::{Findings, Rule};
use crate::history::words::{count, verb};
use crate::history::{MaintenanceRequest, Purpose, Request};
use crate::run::{Op, OptionalRule, Run};
use crate::state::Window;
use crate::state::epochs::Epoch;
use crate::state::leaders::Leaders;
use crate::state::members::{Members, listed};
use crate::verdict::{Finding, FindingKind, Gap};

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let lists = run
        .unjudged_ops()
        .filter(|op| matches!(op.request, Request::Cluster(_)) && listed(op).is_some())
        .count();
    if lists == 0
        && run.earlier.end.is_none()
        && run.asked_for(Purpose::MemberLists).next().is_none()
    {
        return findings.not_run("no member list was read in this run");
    }
    let compared = agreement::judge(run, findings);
    super::converges::compare_member_lists(run, findings);
    let leaders = Leaders::of(run);
    let (mut judged, mut is_proxy) = (0, false);
    for epoch in &Epoch::all(run) {
        match Members::of(run, epoch, &leaders) {
            Some(members) => {
                judged += Model {
                    run,
                    epoch,
                    members,
                    leaders: &leaders,
                }
                .judge(findings)
            }
            None => is_proxy = true,
        }
    }
    let holds = if judged > 0 || is_proxy {
        format!(
            "{} {} the membership changes",
            count(judged, "member list"),
            verb(judged, "fits", "fit")
        )
    } else {
        judged = compared;
        format!("{} list the same members", count(compared, "member"))
    };
    findings.judged(judged, "member list");
    findings.not_judged(
        Gap::Ambiguous,
        lists - judged,
        "member list",
        "the records do not determine the correct members",
    );
    findings.finish(holds, &[("lists", judged as u64)])
}

/// The state against which the requests of one epoch are judged.
struct Model<'a> {
    run: &'a Run<'a>,
    epoch: &'a Epoch,
    members: Members<'a>,
    leaders: &'a Leaders<'a>,
}

/// A response that no possible state explains.
struct Mismatch {
    rule: Rule,
    /// What the responding member did, as the predicate of a sentence.
    predicate: String,
    /// The member whose state contradicts the response.
    subject: Option<u64>,
}

impl Mismatch {
    fn new(kind: FindingKind, field: &'static str, predicate: String) -> Self {
        Self {
            rule: Rule::new(kind, field, ""),
            predicate,
            subject: None,
        }
    }

    /// See [`Rule::observed_as`].
    fn observed_if(mut self, is_observed: bool, statement: &'static str) -> Self {
        if is_observed {
            self.rule = self.rule.observed_as(statement);
        }
        self
    }

    fn concerning(self, id: u64) -> Self {
        Self {
            subject: Some(id),
            ..self
        }
    }
}

impl Model<'_> {
    /// Judges the epoch's requests, and returns the number of member lists among them.
    fn judge(&self, findings: &mut Findings) -> usize {
        let mut lists = 0;
        let is_exact = self.is_exact();
        let mut learners = learners::Learners::of(self);
        for op in self.run.unjudged_ops().filter(|op| self.epoch.contains(op)) {
            let mut report = |mismatch: Mismatch| {
                findings.add_response(mismatch.rule, op, || self.describe(op, &mismatch));
            };
            if is_exact && let Some(mismatch) = learners.judge(op).or_else(|| self.judge_error(op))
            {
                report(mismatch);
            }
            if !matches!(
                op.request,
                Request::Cluster(_) | Request::Maintenance(MaintenanceRequest::MoveLeader { .. })
            ) {
                continue;
            }
            if is_exact && let Some(mismatch) = self.judge_success(op) {
                report(mismatch);
            }
            if let Some((list, window)) =
                listed(op).and_then(|list| Some((list, self.list_window(op)?)))
            {
                lists += 1;
                self.judge_list(op, list, window)
                    .into_iter()
                    .for_each(report);
            }
        }
        lists
    }

    /// Whether the store claims to follow etcd in every detail of membership.
    fn is_exact(&self) -> bool {
        self.run.applies(OptionalRule::MemberDetails)
    }

    /// The window of a decision from a member's local state; `None` if that state may be from an earlier epoch.
    fn local_window(&self, op: &Op<'_>) -> Option<Window> {
        Some(self.run.local_windows().window(op)).filter(|window| window.from >= self.epoch.start())
    }

    fn describe(&self, op: &Op<'_>, mismatch: &Mismatch) -> Finding {
        let window = Window::linearizable(op);
        let subject = mismatch.subject.and_then(|id| self.members.by_id.get(&id));
        let changes = subject.into_iter().flat_map(|member| {
            [
                member.presence.visible(window).find_map(|change| change.by),
                member
                    .is_learner
                    .visible(window)
                    .find_map(|change| change.by),
                member
                    .peer_urls
                    .visible(window)
                    .find_map(|change| change.by),
            ]
        });
        Finding::new(format!("{} {}", op.member, mismatch.predicate), Vec::new())
            .because(format!(
                "No possible order of the membership changes explains the response to {}.",
                op.id
            ))
            .citing(changes.flatten().chain([op.id]))
            .about(&[op.member])
            .seen(window.until)
    }
}

fn role(learner: bool) -> &'static str {
    if learner { "a learner" } else { "a voter" }
}
