//! Live: after healing, every voter serves again and every member catches up. Before that, no kind of request
//! [always fails](super::request_kinds) on a healthy cluster.
//!
//! Evidence: [`Purpose::LivenessWrite`] and [`Purpose::LivenessRead`] on each voter and [`Purpose::LivenessCatchUp`] on
//! each member, within [`LIMIT_NS`] of the start of [`Phase::Liveness`].
//!
//! A rejection by the auth layer counts as serving; [`auth_consistent`](super::auth_consistent) judges whether it is
//! correct. A member has caught up if Status shows that, or if it served a write, linearizable read or login, for which
//! it must first apply all earlier entries.
//!
//! With auth on, a probe is sent only after a login. A voter that serves no login has therefore failed its probes. One
//! that rejects the password has not been tested.
//!
//! A member is not judged if the plan causes it to reject requests ([`refusal`]) or never restarted it. If it is
//! starved of CPU time, or waits for a member that is, a missed deadline proves nothing.
//!
//! The limit is wall-clock time. A member is starved if its threads waited for a CPU for three quarters of that time,
//! and ran for less than an eighth of it.

use std::collections::BTreeSet;

use api::errors::{
    is_auth_old_revision, is_corrupt, is_invalid_auth_token, is_learner, is_no_space,
};

use super::at_rest::{CatchUp, catch_up};
use super::findings::Findings;
use crate::history::words::{and, count, moment, ms};
use crate::history::{
    Asked, EffectKind, ErrorOrigin, HangStage, MaintenanceRequest, ObservationRecord, Outcome,
    Phase, ProcessEventKind, Purpose, Request, Response, StallCause, StalledRequest,
    time_allowance,
};
use crate::run::{Class, OptionalRule, Run, class_of, error_text};
use crate::verdict::{AFTER_MEMBERSHIP_CHANGE, Finding, FindingKind, Kind};

/// The time that a cluster has to serve again after healing, unless its data is large.
const LIMIT_NS: u64 = 30_000_000_000;
/// If the harness stopped retrying this close to the liveness deadline, it counts as having tried until the deadline:
/// another attempt would have ended too late.
const SLACK_NS: u64 = 2_000_000_000;

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let roster = run.judged_roster();
    add_hangs(run, findings);
    add_stalls(run, findings);
    add_repeated_deadlocks(run, findings);
    super::request_kinds::add_violations(run, findings);
    if run.ends_unhealed() {
        return if findings.has_violation() {
            findings.finish(String::new(), &[])
        } else {
            findings.not_run("faults were active at the end of this segment")
        };
    }
    let Some(began) = run.phase_at(Phase::Liveness) else {
        findings.inconclusive(Finding::new(
            "the run ended before liveness was judged: its faults were never all healed, or no request was sent after that",
            vec![],
        ));
        return findings.finish(String::new(), &[]);
    };
    if roster.voters.is_empty() {
        findings.inconclusive(Finding::new(
            "the run recorded no voter, so liveness could not be probed",
            vec![],
        ));
    }
    let allowance = time_allowance(run.data_bytes(began)).as_nanos() as u64;
    let deadline = began.saturating_add(LIMIT_NS + allowance);
    let mut slowest = 0;
    for voter in &roster.voters {
        let logins = unserved_logins(run, voter, began);
        for (purpose, what) in [
            (Purpose::LivenessWrite, "write"),
            (Purpose::LivenessRead, "linearizable read"),
        ] {
            let mut asks: Vec<_> = run
                .asked_for(purpose)
                .filter(|asked| asked.member == *voter && !is_serializable(asked))
                .filter(|asked| asked.until >= run.segment_start())
                .collect();
            if !logins.is_empty() {
                // A member needs no quorum to reject a token, and the login that followed went unserved.
                asks.retain(|asked| !is_token_rejected(&asked.outcome));
                let last = asks.last().map_or(0, |asked| asked.until);
                asks.extend(logins.iter().filter(|login| login.until > last));
            }
            if let Some(served) = serves(run, voter, what, began, deadline, &asks, findings) {
                slowest = slowest.max(served.saturating_sub(began));
            }
        }
    }
    // A voter that crashed has already been reported as not serving.
    let is_known_gone =
        |member: &str| roster.voters.contains(member) && gone(run, member).is_some();
    for member in roster
        .members()
        .into_iter()
        .filter(|member| !is_known_gone(member))
    {
        catches_up(run, member, began, deadline, findings);
    }
    findings.judged(roster.members().len(), "member");
    let figures = [
        ("voters", roster.voters.len() as u64),
        ("members", roster.members().len() as u64),
        ("slowest_ms", slowest / 1_000_000),
    ];
    let holds = format!(
        "{} served again and every member caught up; the slowest took {}",
        and(&roster.voters),
        ms(slowest),
    );
    findings.finish(holds, &figures)
}

/// Reports the members that hung at startup or after SIGTERM.
fn add_hangs(run: &Run<'_>, findings: &mut Findings) {
    for record in &run.recorded.observations.list {
        let ObservationRecord::Hang(hang) = record else {
            continue;
        };
        let member = &hang.member;
        let seconds = hang.at.saturating_sub(hang.since) / 1_000_000_000;
        let (kind, title) = match hang.during {
            HangStage::Startup => (
                FindingKind::StartupHang,
                format!("{member} of the new cluster did not serve for {seconds} s"),
            ),
            HangStage::Shutdown => (
                FindingKind::ShutdownHang,
                format!("{member} did not exit within {seconds} s of SIGTERM"),
            ),
        };
        let why = "No fault was active, and the member was not waiting for a CPU or a disk.";
        let finding = Finding::new(title, vec![why.into()]);
        findings.add_violation(kind, finding.accusing(&[member]).seen(hang.at));
    }
}

/// Reports the generated requests that got no response, and the members that did not recover between them.
fn add_stalls(run: &Run<'_>, findings: &mut Findings) {
    for record in &run.recorded.observations.list {
        let ObservationRecord::Stall(stall) = record else {
            continue;
        };
        let (kind, title) = match &stall.cause {
            StallCause::Request(request) => (
                kind_of_stall(FindingKind::Hangs, request),
                format!(
                    "{} gets no response, although the members serve other requests",
                    request.call
                ),
            ),
            StallCause::AfterRequest(request) => (
                kind_of_stall(FindingKind::Unserved, request),
                format!("the cluster stops responding after {}", request.call),
            ),
            StallCause::Recovery(member) => (
                Kind::new(FindingKind::Unserved),
                format!("{member} does not serve after a restart"),
            ),
        };
        findings.add_classified(Finding {
            kind: Some(kind),
            ..Finding::new(title, Vec::new()).seen(stall.at)
        });
    }
}

fn kind_of_stall(kind: FindingKind, request: &StalledRequest) -> Kind {
    let mut kind = Kind::new(kind);
    kind.request.clone_from(&request.call);
    if request.follows_membership_change {
        kind.options.push(AFTER_MEMBERSHIP_CHANGE.to_owned());
    }
    kind
}

fn add_repeated_deadlocks(run: &Run<'_>, findings: &mut Findings) {
    for record in &run.recorded.observations.list {
        if let ObservationRecord::Effect(effect) = record
            && effect.effect == EffectKind::RepeatedDeadlock
        {
            let member = &effect.member;
            let title = format!("{member} stopped serving, with the deadlock of the original run");
            let why = "Its goroutines were waiting for locks in the same functions, and none was waiting for a CPU or a disk.";
            let finding = Finding::new(title, vec![why.into()]);
            findings.add_violation(
                FindingKind::Unserved,
                finding.accusing(&[member]).seen(effect.at),
            );
        }
    }
}

fn is_serializable(asked: &Asked) -> bool {
    matches!(&asked.request, Request::Range(range) if range.serializable)
}

/// The harness's logins on a voter during the liveness phase.
fn logins<'a>(run: &Run<'a>, voter: &str, began: u64) -> Vec<&'a Asked> {
    let phase = began.max(run.segment_start())..next_phase(run).unwrap_or(u64::MAX);
    run.asked_for(Purpose::Watchdog)
        .filter(|asked| asked.member == voter && phase.contains(&asked.at))
        .filter(|asked| matches!(asked.request, Request::Authenticate { .. }))
        .collect()
}

/// The same logins, if the voter neither accepted nor rejected any of them.
fn unserved_logins<'a>(run: &Run<'a>, voter: &str, began: u64) -> Vec<&'a Asked> {
    let logins = logins(run, voter, began);
    if logins.iter().all(|login| is_unavailable(&login.outcome)) {
        logins
    } else {
        Vec::new()
    }
}

/// Whether a request got no response, or an error that says only that the member cannot serve now.
fn is_unavailable(outcome: &Outcome) -> bool {
    const DEADLINE_EXCEEDED: i32 = 4;
    const UNAVAILABLE: i32 = 14;
    let Outcome::Error {
        code,
        message,
        origin,
    } = outcome
    else {
        return false;
    };
    *origin != ErrorOrigin::Server
        || message == "context deadline exceeded"
        || matches!(*code, DEADLINE_EXCEEDED | UNAVAILABLE) && !is_learner(*code, message)
}

fn is_token_rejected(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Error { code, message, .. }
        if is_invalid_auth_token(*code, message) || is_auth_old_revision(*code, message))
}

/// Checks that a voter served a liveness write or read after healing. Returns the time of the first success.
fn serves(
    run: &Run<'_>,
    voter: &str,
    what: &str,
    began: u64,
    deadline: u64,
    asks: &[&Asked],
    findings: &mut Findings,
) -> Option<u64> {
    let served = asks.iter().find(|asked| asked.outcome.response().is_some());
    if let Some(served) = served.filter(|asked| asked.until <= deadline) {
        return Some(served.until);
    }
    let refused = asks.iter().find(|asked| {
        asked.until <= deadline && class_of(&asked.request, &asked.outcome) == Class::Refused
    });
    if let Some(refused) = refused {
        let title = format!(
            "{voter}'s auth layer rejected a {what} after healing, which counts as serving here: {}",
            error_text(&refused.outcome)
        );
        let why = "The auth-consistent check judges whether the rejection is correct.";
        let note = Finding::new(title, vec![why.into()]).about(&[voter]);
        findings.remark(note.observed([refused.id]));
        return Some(refused.until);
    }
    let Some(last) = asks.last() else {
        let mut title = format!("whether {voter} serves a {what} was not tested");
        let logins = logins(run, voter, began);
        if let Some(login) = logins
            .last()
            .filter(|login| login.outcome.response().is_none())
        {
            title += &format!(
                ", since it rejected the login: {}",
                error_text(&login.outcome)
            );
        }
        findings.inconclusive(Finding::new(title, vec![]).about(&[voter]));
        return None;
    };
    let after = if run.about.undisturbed {
        "after traffic"
    } else {
        "of healing"
    };
    let tried_until = watched_until(run, last.until);
    let gone = gone(run, voter);
    let found = |title: String, explanation| {
        let found = Finding::new(title, explanation).accusing(&[voter]);
        found.observed([last.id]).seen(last.until)
    };
    let mut answer = error_text(&last.outcome);
    if matches!(last.request, Request::Authenticate { .. }) {
        answer.push_str(", at the login");
    }
    let asked = format!(
        "was asked {} between {} and {}; the last result was {answer}.",
        count(asks.len(), "time"),
        moment(began),
        moment(last.until)
    );
    let limit = (deadline - began) / 1_000_000_000;
    let ordered = if is_left_down(run, voter) {
        Some("the plan stopped it and never restarted it".to_owned())
    } else {
        refusal(run, voter, &last.outcome)
    };
    if let (None, Some(why)) = (served, ordered) {
        let title = format!("{voter} serves no {what}: {why}");
        findings.inconclusive(found(title, vec![format!("It {asked}")]));
        return None;
    }
    if gone.is_none() && served.is_none() && is_quorum_gone(run) {
        // The voters that exited have findings of their own, and this one is not to blame.
        let title = format!(
            "whether {voter} serves a {what} could not be judged: most voters had exited unexpectedly"
        );
        findings.inconclusive(found(title, vec![format!("It {asked}")]));
        return None;
    }
    if gone.is_none() && tried_until + SLACK_NS < deadline {
        let title = format!(
            "whether {voter} serves a {what} within {limit} s {after} could not be judged: the harness stopped retrying after {}",
            ms(tried_until.saturating_sub(began)),
        );
        findings.inconclusive(found(title, vec![format!("It {asked}")]));
        return None;
    }
    let why = match (served, gone) {
        (Some(late), _) => format!(
            "the first arrived after {}",
            ms(late.until.saturating_sub(began))
        ),
        (None, Some(at)) => format!("its process exited unexpectedly at {}", moment(at)),
        (None, None) => format!("the last result was {answer}"),
    };
    // The harness does not wait until the deadline for a member that has exited.
    let period = if served.is_some() || gone.is_none() {
        format!("within {limit} s {after}")
    } else if run.about.undisturbed {
        after.into()
    } else {
        "after healing".into()
    };
    let title = format!("{voter} served no {what} {period}: {why}");
    let healed = if run.about.undisturbed {
        "There was no fault to heal; traffic had ended"
    } else {
        "Every fault was healed"
    };
    let explanation = vec![
        format!("{healed} by {}.", moment(began)),
        format!("{voter} {asked}"),
    ];
    let unserved = Finding {
        since: gone
            .into_iter()
            .chain(asks.iter().map(|asked| asked.until))
            .min(),
        ..found(title, explanation)
    };
    let is_alarm = matches!(&last.outcome, Outcome::Error { code, message, .. }
        if is_no_space(*code, message) || is_corrupt(*code, message));
    if gone.is_some() || is_alarm {
        findings.add_violation(FindingKind::Unserved, unserved);
    } else {
        too_slow(run, FindingKind::Unserved, unserved, findings);
    }
    served.map(|late| late.until)
}

/// Adds a finding for a missed liveness deadline. The finding is inconclusive if its member was starved of CPU time, or one that
/// it had to wait for: the leader, if it had to catch up, and any member, if the cluster served no write at all.
fn too_slow(run: &Run<'_>, kind: FindingKind, mut finding: Finding, findings: &mut Findings) {
    let mut writes = run.asked_for(Purpose::LivenessWrite);
    let is_cluster_serving = writes.any(|write| write.outcome.response().is_some());
    let is_to_blame = |member: &&String| {
        !is_cluster_serving
            || finding.members.contains(member)
            || kind != FindingKind::Unserved && run.leader_at(u64::MAX) == Some(member)
    };
    let mut starved = Vec::new();
    for record in &run.recorded.observations.list {
        if let ObservationRecord::Starved { members, .. } = record {
            starved.extend(members.iter().filter(is_to_blame));
        }
    }
    if starved.is_empty() {
        return findings.add_violation(kind, finding);
    }
    finding.title = format!(
        "the machine gave {} too little processor time to judge liveness: {}",
        and(starved),
        finding.title
    );
    findings.inconclusive(finding);
}

/// The time until which the harness kept retrying: its last attempt, or the start of the next phase if that is later.
fn watched_until(run: &Run<'_>, last: u64) -> u64 {
    last.max(next_phase(run).unwrap_or(0))
}

/// The time at which the liveness phase ended.
fn next_phase(run: &Run<'_>) -> Option<u64> {
    run.phase_at(Phase::Final).or(run.phase_at(Phase::Stop))
}

/// Whether the plan stopped the member and did not restart it.
fn is_left_down(run: &Run<'_>, member: &str) -> bool {
    let began = run.phase_at(Phase::Liveness).unwrap_or(u64::MAX);
    let events = run.processes();
    let before = events.filter(|event| event.member == member && event.at < began);
    let last = before.last();
    last.is_some_and(|event| event.event != ProcessEventKind::Started && event.is_planned())
}

/// The time of the member's unplanned exit, if it was not restarted. The harness does not wait for such a member.
fn gone(run: &Run<'_>, member: &str) -> Option<u64> {
    let last = run
        .processes()
        .filter(|event| event.member == member)
        .last()?;
    let ended = last.event != ProcessEventKind::Started && !last.is_planned();
    ended.then_some(last.at)
}

/// Whether too few voters are left for a quorum.
fn is_quorum_gone(run: &Run<'_>) -> bool {
    let voters = run.roster().voters;
    let left = voters.iter().filter(|voter| gone(run, voter).is_none());
    2 * left.count() <= voters.len()
}

fn catches_up(run: &Run<'_>, member: &str, began: u64, deadline: u64, findings: &mut Findings) {
    let limit = (deadline - began) / 1_000_000_000;
    match catch_up(run, member) {
        CatchUp::Reached { at, .. } if at <= deadline => {}
        CatchUp::Reached { at, behind } => {
            let after = ms(at.saturating_sub(began));
            let late = |title: String| Finding::new(title, vec![]).accusing(&[member]).seen(at);
            if behind.is_some_and(|behind| behind + SLACK_NS >= deadline) {
                let title =
                    format!("{member} caught up only {after} after healing, later than {limit} s");
                too_slow(run, FindingKind::Late, late(title), findings);
            } else {
                findings.inconclusive(late(format!(
                    "{member} had caught up {after} after healing, but was not polled earlier"
                )));
            }
        }
        CatchUp::Behind {
            applied,
            target,
            at,
            observation,
        } => {
            let unwatched = watched_until(run, at) + SLACK_NS < deadline;
            let watched = if unwatched {
                format!(", and it was not polled for the full {limit} s")
            } else {
                format!(", {limit} s after healing")
            };
            let title = format!(
                "{member} had not caught up at {}: it had applied up to {applied}, the leader up to {target}{watched}",
                moment(at)
            );
            let behind = Finding::new(title, vec![]).accusing(&[member]);
            let behind = behind.observed([observation]).seen(at);
            if unwatched {
                findings.inconclusive(behind);
            } else {
                too_slow(run, FindingKind::Behind, behind, findings);
            }
        }
        CatchUp::Unseen => {
            let title = format!(
                "whether {member} caught up after healing could not be judged: it responded to no Status request"
            );
            findings.inconclusive(Finding::new(title, vec![]).about(&[member]));
        }
    }
}

/// The amount by which one write can grow a database: one page.
const PAGE: i64 = 4096;

/// Explains why a member was right to reject its last request: the plan raised an alarm, or the database is full.
/// `None` if there is no such reason.
fn refusal(run: &Run<'_>, member: &str, last: &Outcome) -> Option<String> {
    let Outcome::Error { code, message, .. } = last else {
        return None;
    };
    let (full, corrupt) = (is_no_space(*code, message), is_corrupt(*code, message));
    if (full || corrupt) && may_be_raised(run, corrupt) {
        return Some("an alarm that the plan raised was not cleared".into());
    }
    if full && !run.applies(OptionalRule::QuotaSize) {
        return Some("the store may be full, and its quota is not known".into());
    }
    if !full {
        return None;
    }
    // A member with another quota raises the alarm for the whole cluster.
    let mut others: BTreeSet<_> = run.ops.iter().map(|op| op.member).collect();
    others.retain(|other| run.quota_of(other) != run.quota_of(member));
    let subject = if others.is_empty() {
        "the store"
    } else {
        member
    };
    describe_full_database(run, member, subject).or_else(|| {
        others
            .iter()
            .find_map(|other| describe_full_database(run, other, other))
    })
}

/// Says that `subject` is full if the member's last Status leaves no room within its quota.
fn describe_full_database(run: &Run<'_>, member: &str, subject: &str) -> Option<String> {
    let quota = run.quota_of(member)?;
    let sizes = run
        .ops
        .iter()
        .filter(|op| op.member == member)
        .filter_map(|op| match op.response() {
            Some(Response::Status(status)) => Some((op.ret, status.db_size)),
            _ => None,
        });
    let (_, size) = sizes.max_by_key(|(at, _)| *at)?;
    (size + PAGE > quota).then(|| {
        format!("{subject} is full, since its database has {size} bytes and its quota is {quota}")
    })
}

/// Whether an alarm that the harness raised may still be active: it was not cleared, or a request with an unknown
/// outcome may have raised it again. `wanted` is true for CORRUPT and false for NOSPACE.
fn may_be_raised(run: &Run<'_>, wanted: bool) -> bool {
    let mut raised = BTreeSet::new();
    for op in run.all_ops().filter(|op| op.client.is_none()) {
        let Request::Maintenance(request) = op.request else {
            continue;
        };
        match (request, op.class) {
            (MaintenanceRequest::AlarmRaise { corrupt, .. }, Class::Unknown)
                if *corrupt == wanted =>
            {
                return true;
            }
            (MaintenanceRequest::AlarmRaise { corrupt, member }, Class::Ok)
                if *corrupt == wanted =>
            {
                raised.insert(member);
            }
            (MaintenanceRequest::AlarmClear { corrupt, member }, Class::Ok)
                if *corrupt == wanted =>
            {
                raised.remove(member);
            }
            _ => {}
        }
    }
    !raised.is_empty()
}
