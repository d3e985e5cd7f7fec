//! Live: after healing, every voter serves again and every member catches up.
//!
//! Evidence: [`Purpose::LivenessWrite`] and [`Purpose::LivenessRead`] of each voter and
//! [`Purpose::LivenessCatchUp`] of each member, within [`LIMIT_NS`] of the begin of
//! [`Phase::Liveness`].
//!
//! A member that answers with a refusal of the auth layer serves: it is alive and decides. Whether
//! it decides rightly is [`auth_consistent`](super::auth_consistent)'s to say, which reads the same
//! answers. Catching up is shown by Status, or by an answered write, linearizable read or
//! log-in, which a member can only give once it has applied its log up to there.
//!
//! A member that refuses by order of the plan ([`refusal`]) is not judged, nor is one that was never started
//! again. While any member is starved of processor time, being late proves nothing.

use api::errors::{is_corrupt, is_no_space};

use super::at_rest::{CatchUp, catch_up};
use super::findings::{Findings, Found};
use crate::history::words::{and, count, ms};
use crate::history::{
    Asked, MaintenanceRequest, ObservationRecord, Outcome, Phase, ProcessEventKind, Purpose,
    Request, Response,
};
use crate::run::{Class, Run, class_of, error_text};
use crate::verdict::{Finding, FindingKind};

/// The time that a cluster has to serve again after healing.
const LIMIT_NS: u64 = 30_000_000_000;
/// Trying that ended this little before the limit counts as trying until the limit: the next try
/// would have ended after it.
const SLACK_NS: u64 = 2_000_000_000;

pub(super) fn judge(run: &Run<'_>) -> Found {
    let mut findings = Findings::default();
    let roster = run.roster();
    let Some(began) = run.phase_at(Phase::Liveness) else {
        findings.undecided(Finding::new(
            "the run ended before liveness was judged: its faults were never all healed, or nobody asked after that",
            vec![],
        ));
        return findings.found(String::new(), &[]);
    };
    if roster.voters.is_empty() {
        findings.undecided(Finding::new(
            "no voter is known, so none could be asked to serve",
            vec![],
        ));
    }
    let deadline = began.saturating_add(LIMIT_NS);
    let mut slowest = 0;
    for voter in &roster.voters {
        for (purpose, what) in [
            (Purpose::LivenessWrite, "write"),
            (Purpose::LivenessRead, "linearizable read"),
        ] {
            let asks: Vec<_> = run
                .asked_for(purpose)
                .filter(|asked| asked.member == *voter && !is_serializable(asked))
                .collect();
            if let Some(served) = serves(run, voter, what, began, deadline, &asks, &mut findings) {
                slowest = slowest.max(served.saturating_sub(began));
            }
        }
    }
    // A voter that is gone is reported as serving nothing.
    let is_known_gone =
        |member: &str| roster.voters.contains(member) && gone(run, member).is_some();
    for member in roster
        .members()
        .into_iter()
        .filter(|member| !is_known_gone(member))
    {
        catches_up(run, member, began, deadline, &mut findings);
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
    findings.found(holds, &figures)
}

fn is_serializable(asked: &Asked) -> bool {
    matches!(&asked.request, Request::Range(range) if range.serializable)
}

/// Judges one kind of request on one voter. Gives the time at which the first was served.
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
            "{voter} answered a {what} after healing with a refusal of the auth layer, which counts as serving here: {}",
            error_text(&refused.outcome)
        );
        let why = "Whether it refuses rightly is judged as auth-consistent.";
        let note = Finding::new(title, vec![why.into()]).about(&[voter]);
        findings.remark(note.observed([refused.id]));
        return Some(refused.until);
    }
    let Some(last) = asks.last() else {
        let title = format!("whether {voter} serves a {what} was not asked");
        findings.undecided(Finding::new(title, vec![]).about(&[voter]));
        return None;
    };
    let after = match run.about.undisturbed {
        true => "after traffic",
        false => "of healing",
    };
    let tried_until = watched_until(run, last.until);
    let gone = gone(run, voter);
    let lost = is_quorum_gone(run);
    let found = |title: String, explanation| {
        let found = Finding::new(title, explanation).accusing(&[voter]);
        found.observed([last.id]).seen(last.until)
    };
    let answer = error_text(&last.outcome);
    let asked = format!(
        "was asked {} between {} and {}; the last answer was {answer}.",
        count(asks.len(), "time"),
        ms(began),
        ms(last.until)
    );
    let limit = LIMIT_NS / 1_000_000_000;
    let ordered = match is_left_down(run, voter) {
        true => Some("nobody started it again after the plan had ended it".to_owned()),
        false => refusal(run, voter, &last.outcome),
    };
    if let (None, Some(why)) = (served, ordered) {
        let title = format!("{voter} serves no {what}: {why}");
        findings.undecided(found(title, vec![format!("It {asked}")]));
        return None;
    }
    if gone.is_none() && !lost && tried_until + SLACK_NS < deadline {
        let title = format!(
            "whether {voter} serves a {what} within {limit} s {after} could not be judged: trying ended after {}",
            ms(tried_until.saturating_sub(began)),
        );
        findings.undecided(found(title, vec![format!("It {asked}")]));
        return None;
    }
    let why = match (served, gone) {
        (Some(late), _) => format!(
            "the first arrived after {}",
            ms(late.until.saturating_sub(began))
        ),
        (None, Some(at)) => format!("its process ended by itself at {}", ms(at)),
        (None, None) if lost => "most voters had ended by themselves".into(),
        (None, None) => format!("the last answer was {answer}"),
    };
    let title = format!("{voter} served no {what} within {limit} s {after}: {why}");
    let healed = match run.about.undisturbed {
        true => "There was no fault to heal; traffic had ended",
        false => "Every fault was healed",
    };
    let explanation = vec![
        format!("{healed} by {}.", ms(began)),
        format!("{voter} {asked}"),
    ];
    let unserved = found(title, explanation);
    let is_alarm = matches!(&last.outcome, Outcome::Error { code, message, .. }
        if is_no_space(*code, message) || is_corrupt(*code, message));
    match gone.is_some() || lost || is_alarm {
        true => findings.broken(FindingKind::Unserved, unserved),
        false => too_slow(run, FindingKind::Unserved, unserved, findings),
    }
    served.map(|late| late.until)
}

/// Adds a finding that the time ran out. Every member needs the others, so one that was starved excuses all.
fn too_slow(run: &Run<'_>, kind: FindingKind, mut finding: Finding, findings: &mut Findings) {
    let mut observations = run.recorded.observations.list.iter();
    let starved = observations.find_map(|record| match record {
        ObservationRecord::Starved { members, .. } => Some(members),
        _ => None,
    });
    let Some(starved) = starved else {
        return findings.broken(kind, finding);
    };
    finding.title = format!(
        "the machine gave {} too little processor time to judge liveness: {}",
        and(starved),
        finding.title
    );
    findings.undecided(finding);
}

/// The time until which the harness kept trying: its last try, or the next phase, which begins when
/// it gives up.
fn watched_until(run: &Run<'_>, last: u64) -> u64 {
    let next = run.phase_at(Phase::Final).or(run.phase_at(Phase::Stop));
    last.max(next.unwrap_or(0))
}

/// Whether the plan ended the member's process, and nothing started it again.
fn is_left_down(run: &Run<'_>, member: &str) -> bool {
    let began = run.phase_at(Phase::Liveness).unwrap_or(u64::MAX);
    let events = run.processes();
    let before = events.filter(|event| event.member == member && event.at < began);
    let last = before.last();
    last.is_some_and(|event| event.event != ProcessEventKind::Started && event.is_planned())
}

/// When the member's process ended by itself, if nothing started it again: nobody waits for it then.
fn gone(run: &Run<'_>, member: &str) -> Option<u64> {
    let last = run
        .processes()
        .filter(|event| event.member == member)
        .last()?;
    let ended = last.event != ProcessEventKind::Started && !last.is_planned();
    ended.then_some(last.at)
}

/// Whether too few voters are left to agree on anything.
fn is_quorum_gone(run: &Run<'_>) -> bool {
    let voters = run.roster().voters;
    let left = voters.iter().filter(|voter| gone(run, voter).is_none());
    2 * left.count() <= voters.len()
}

fn catches_up(run: &Run<'_>, member: &str, began: u64, deadline: u64, findings: &mut Findings) {
    let limit = LIMIT_NS / 1_000_000_000;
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
                findings.undecided(late(format!(
                    "{member} was seen to have caught up only {after} after healing, and not watched before"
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
            let watched = match unwatched {
                true => format!(", and it was not watched for {limit} s"),
                false => format!(", {limit} s after healing"),
            };
            let title = format!(
                "{member} had not caught up at {}: it had applied up to {applied}, the leader up to {target}{watched}",
                ms(at)
            );
            let behind = Finding::new(title, vec![]).accusing(&[member]);
            let behind = behind.observed([observation]).seen(at);
            match unwatched {
                true => findings.undecided(behind),
                false => too_slow(run, FindingKind::Behind, behind, findings),
            }
        }
        CatchUp::Unseen => {
            let title = format!(
                "whether {member} caught up after healing could not be judged: no Status of it was answered"
            );
            findings.undecided(Finding::new(title, vec![]).about(&[member]));
        }
    }
}

/// What one write may add to a database: a page.
const PAGE: i64 = 4096;

/// Why a member has to refuse, if its last answer is such a refusal.
fn refusal(run: &Run<'_>, member: &str, last: &Outcome) -> Option<String> {
    let Outcome::Error { code, message, .. } = last else {
        return None;
    };
    let (full, corrupt) = (is_no_space(*code, message), is_corrupt(*code, message));
    if (full || corrupt) && may_be_raised(run, corrupt) {
        return Some("an alarm that the plan raised was not taken back".into());
    }
    let quota = run.about.quota.filter(|_| full)?;
    let sizes = run.ops.iter().filter(|op| op.member == member);
    let sizes = sizes.filter_map(|op| match op.response() {
        Some(Response::Status(status)) => Some((op.ret, status.db_size)),
        _ => None,
    });
    let (_, size) = sizes.max_by_key(|(at, _)| *at)?;
    (size + PAGE > quota).then(|| {
        format!("the store is full, since its database has {size} bytes and its quota is {quota}")
    })
}

/// Whether an alarm may be there that the harness raised: it was not taken back, or a request without an
/// answer may have raised it again.
fn may_be_raised(run: &Run<'_>, wanted: bool) -> bool {
    let mut raised = false;
    for op in run.ops.iter().filter(|op| op.client.is_none()) {
        let Request::Maintenance(request) = op.request else {
            continue;
        };
        match (request, op.class) {
            (MaintenanceRequest::AlarmRaise { corrupt, .. }, Class::Unknown)
                if *corrupt == wanted =>
            {
                return true;
            }
            (MaintenanceRequest::AlarmRaise { corrupt, .. }, Class::Ok) if *corrupt == wanted => {
                raised = true;
            }
            (MaintenanceRequest::AlarmClear { corrupt, .. }, Class::Ok) if *corrupt == wanted => {
                raised = false;
            }
            _ => {}
        }
    }
    raised
}
