//! Auth is consistent: credentials and permissions that are valid on one member are valid on all.
//!
//! Evidence: the probes asked after healing of each voter, namely
//! [`Purpose::AuthLogin`] (must succeed), [`Purpose::AuthAllowed`] (must succeed) and
//! [`Purpose::AuthDenied`] (must be refused for want of permission); requests with tokens from before an
//! acknowledged change of password, after a barrier, and with forged ones ([`Purpose::AuthOutdated`]; must be
//! refused); liveness requests that the auth layer refused; and users and roles as each voter lists them.
//! Learners refuse log-ins rightly and are left out.
//!
//! Probes are compared between voters when they agree in purpose, user, kind of request and key
//! range; values may differ. Of each voter the last conclusive answer counts: a success, or a
//! refusal by the auth layer. Anything else (no answer, no leader) is none.
//!
//! - Some voters answer as they must and others do not: violated, and those others are named,
//!   provided that they had caught up; a voter that lags may lack the permission's entry.
//! - All voters answer alike but not as expected: inconclusive. Members agree, so this guarantee is
//!   not broken, but either the set-up is wrong or something is broken everywhere.

use std::collections::BTreeMap;
use std::fmt;

use api::errors::{
    is_auth_failed, is_auth_not_enabled, is_auth_old_revision, is_invalid_auth_token,
    is_permission_denied,
};

use super::at_rest::{CatchUp, catch_up, last_start};
use super::findings::{Findings, Found};
use crate::history::words::{Detail, and, answer, count, ms, request, verb};
use crate::history::{Asked, AuthRequest, Bytes, Outcome, Phase, Purpose, Request, Response};
use crate::run::{Class, Roster, Run, class_of, error_text};
use crate::verdict::{Finding, FindingKind};

pub(super) fn judge(run: &Run<'_>) -> Found {
    let roster = run.roster();
    let probes = last_answers(run, &roster);
    let mut findings = Findings::default();
    for (probe, answers) in &probes {
        compare(run, &roster, probe, answers, &mut findings);
    }
    lists(run, &roster, &mut findings);
    let refused = refused_liveness(run, &roster, &mut findings);
    if probes.is_empty() && !findings.is_broken() {
        if refused == 0 && !run.auth_was_on() {
            return Found::NotRun("auth was off in this run: nobody logged in");
        }
        if refused == 0 && is_switched_off(run) {
            return Found::NotRun(
                "the plan switched auth off: there was nobody to log in at the end",
            );
        }
        findings.undecided(Finding::new(
            "auth was on, but the run ended before any voter was probed with log-ins and requests",
            vec![],
        ));
    }
    let asked: usize = probes.values().map(BTreeMap::len).sum();
    let is_conclusive = |answers: &&BTreeMap<&str, Answer<'_>>| {
        answers.values().any(|answer| answer.conclusive.is_some())
    };
    let judged = probes.values().filter(is_conclusive).count();
    findings.judged(judged, "probe");
    let figures = [
        ("probes", probes.len() as u64),
        ("answers", asked as u64),
        ("voters", roster.voters.len() as u64),
    ];
    let holds = format!(
        "{} sent to {}: every response was the expected one",
        count(judged, "probe"),
        and(&roster.voters),
    );
    findings.found(holds, &figures)
}

/// Whether the last change of auth that a step made was to switch it off.
fn is_switched_off(run: &Run<'_>) -> bool {
    let nemesis = run.asked_for(Purpose::Nemesis);
    let changes = nemesis.filter_map(|asked| match asked.request {
        Request::Auth(AuthRequest::Enable) => Some(false),
        Request::Auth(AuthRequest::Disable) => Some(asked.outcome.response().is_some()),
        _ => None,
    });
    changes.last() == Some(true)
}

fn compare(
    run: &Run<'_>,
    roster: &Roster<'_>,
    probe: &Probe<'_>,
    answers: &BTreeMap<&str, Answer<'_>>,
    findings: &mut Findings,
) {
    // Old tokens are tried while the run goes on, and only of those who answer then.
    if probe.kind == Kind::Outdated {
        let inconclusive = answers
            .values()
            .filter(|answer| answer.conclusive.is_none());
        let why = "neither served nor rejected by the auth layer";
        findings.not_judged(inconclusive.count(), "invalid-token request", why);
    } else {
        without_answer(roster, probe, answers, findings);
    }
    let conclusive = || {
        answers
            .iter()
            .filter_map(|(m, answer)| Some((*m, answer.conclusive?)))
    };
    let (right, wrong): (Vec<_>, Vec<_>) =
        conclusive().partition(|(_, asked)| probe.is_expected(asked));
    match (right.as_slice(), wrong.as_slice()) {
        (_, []) => {}
        ([], wrong) => findings.undecided(all_wrong(probe, wrong)),
        (right, wrong) => {
            for (member, asked) in wrong {
                disagreement(run, probe, member, asked, right, findings);
            }
        }
    }
}

/// Reports which voters did not answer a probe, or not as to decide anything.
fn without_answer(
    roster: &Roster<'_>,
    probe: &Probe<'_>,
    answers: &BTreeMap<&str, Answer<'_>>,
    findings: &mut Findings,
) {
    let unasked: Vec<_> = roster
        .voters
        .iter()
        .copied()
        .filter(|voter| !answers.contains_key(voter))
        .collect();
    if !unasked.is_empty() {
        let title = format!("{probe} was not asked of {}", and(&unasked));
        findings.undecided(Finding::new(title, vec![]).about(&unasked));
    }
    for (voter, answer) in answers
        .iter()
        .filter(|(_, answer)| answer.conclusive.is_none())
    {
        let title = format!(
            "{probe} got no conclusive answer from {voter} in {}: the last was {}",
            count(answer.tries, "try").replace("trys", "tries"),
            error_text(&answer.last.outcome),
        );
        let undecided = Finding::new(title, vec![]).about(&[voter]);
        findings.undecided(undecided.observed([answer.last.id]));
    }
}

fn disagreement(
    run: &Run<'_>,
    probe: &Probe<'_>,
    member: &str,
    asked: &Asked,
    right: &[(&str, &Asked)],
    findings: &mut Findings,
) {
    let others: Vec<_> = right.iter().map(|(other, _)| *other).collect();
    let (usual, error) = (and(&others), error_text(&asked.outcome));
    let verb = |one, many| verb(others.len(), one, many);
    let mut title = match probe.kind {
        Kind::Login | Kind::Allowed => {
            let accept = verb("accepts", "accept");
            format!("{member} refuses what {usual} {accept}: {probe} was answered {error}")
        }
        Kind::Denied | Kind::Outdated if asked.outcome.response().is_some() => {
            let refuse = verb("refuses", "refuse");
            format!("{member} allows what {usual} {refuse}: {probe} was answered with data")
        }
        Kind::Denied | Kind::Outdated => {
            format!("{member} refuses {probe} for another reason than {usual}: {error}")
        }
    };
    let seen = catch_up(run, member);
    let caught_up = matches!(seen, CatchUp::Reached { .. });
    if !caught_up {
        title.push_str(" (but it was not seen to have caught up)");
    }
    let found = Finding::new(title, Vec::new())
        .because(format!(
            "{member} was asked at {} and answered {}.",
            ms(asked.at),
            answer_text(asked)
        ))
        .because(format!(
            "{usual} {} asked the same and answered what was expected: {}.",
            verb("was", "were"),
            probe.expectation(),
        ))
        .because(match seen {
            CatchUp::Reached { .. } => format!(
                "{member} had caught up after healing, so it knew the same users, roles and permissions."
            ),
            CatchUp::Behind { applied, target, .. } => format!(
                "{member} was last seen at applied index {applied} of {target}: it may rightly not know of the permission yet."
            ),
            CatchUp::Unseen => format!(
                "Nothing shows that {member} had caught up: it may rightly not know of the permission yet."
            ),
        });
    let found = cited(found, member, asked, right);
    match caught_up {
        true => findings.broken(FindingKind::Probe, found),
        false => findings.undecided(found),
    }
}

fn all_wrong(probe: &Probe<'_>, wrong: &[(&str, &Asked)]) -> Finding {
    let names: Vec<_> = wrong.iter().map(|(member, _)| *member).collect();
    let title = format!(
        "{probe} was not answered as expected by any voter that answered ({}): {}",
        and(&names),
        wrong
            .first()
            .map_or_else(String::new, |(_, asked)| answer_text(asked)),
    );
    Finding::new(title, vec![format!("Expected was: {}.", probe.expectation())])
        .because("All voters agree, so no member contradicts another; either users and permissions were not set up as the plan says, or the store is wrong everywhere.")
        .about(&names)
        .observed(wrong.iter().map(|(_, asked)| asked.id))
}

fn cited(found: Finding, member: &str, asked: &Asked, right: &[(&str, &Asked)]) -> Finding {
    let others = right.iter().map(|(_, other)| other.id);
    found
        .accusing(&[member])
        .observed([asked.id])
        .observed(others)
        .seen(asked.until)
}

fn answer_text(asked: &Asked) -> String {
    if asked.outcome.response().is_some() {
        "with success".to_owned()
    } else {
        error_text(&asked.outcome)
    }
}

/// Liveness requests whose last answer was a refusal by the auth layer, though the same user was
/// served by another voter and had logged in since the refusing member started and healing ended.
/// Gives the number of voters that refused, with or without a proof.
fn refused_liveness(run: &Run<'_>, roster: &Roster<'_>, findings: &mut Findings) -> usize {
    let healed = run.phase_at(Phase::Liveness).unwrap_or(0);
    let mut refusals = 0;
    for purpose in [Purpose::LivenessWrite, Purpose::LivenessRead] {
        for voter in &roster.voters {
            let own = || {
                run.asked_for(purpose)
                    .filter(|asked| asked.member == *voter)
            };
            let Some(last) = own().last() else { continue };
            let served = own().any(|asked| asked.outcome.response().is_some());
            if served || class_of(&last.request, &last.outcome) != Class::Refused {
                continue;
            }
            refusals += 1;
            let since = healed.max(last_start(run, voter));
            let login = run.asked().find(|asked| {
                matches!(&asked.request, Request::Authenticate { user, .. } if last.user.as_deref() == Some(user))
                    && asked.outcome.response().is_some()
                    && asked.at >= since
                    && asked.until <= last.at
            });
            let accepted: Vec<_> = run
                .asked_for(purpose)
                .filter(|asked| {
                    asked.user == last.user
                        && asked.outcome.response().is_some()
                        && roster.voters.contains(asked.member.as_str())
                })
                .map(|asked| (asked.member.as_str(), asked))
                .collect();
            let caught_up = matches!(catch_up(run, voter), CatchUp::Reached { .. });
            let user = last.user.as_deref().unwrap_or("nobody");
            let title = format!(
                "{voter} refuses {user}'s {} after healing: {}",
                last.request.kind(),
                error_text(&last.outcome)
            );
            if let (Some(login), [(other, _), ..], true) = (login, accepted.as_slice(), caught_up) {
                let explanation = vec![
                    format!(
                        "{user} logged in at {}, after {voter} had started and the faults had been healed.",
                        ms(login.until)
                    ),
                    format!(
                        "{other} served {user}; {voter}, which had caught up, refused until {}.",
                        ms(last.until)
                    ),
                ];
                let first = accepted.get(..1).unwrap_or_default();
                let broken = cited(Finding::new(title, explanation), voter, last, first);
                findings.broken(FindingKind::Login, broken.observed([login.id]));
            } else {
                let why = "This alone proves nothing: it takes a log-in after healing, another voter that serves the same user, and that the member had caught up.";
                let note = Finding::new(title, vec![why.into()]);
                findings.remark(cited(note, voter, last, &[]));
            }
        }
    }
    refusals
}

/// Looks for a voter that lists others than most do. These lists go through the log, so that a member that answers
/// knows every change before.
fn lists(run: &Run<'_>, roster: &Roster<'_>, findings: &mut Findings) {
    let mut questions: BTreeMap<String, BTreeMap<&str, (&[String], &Asked)>> = BTreeMap::new();
    for asked in run.asked_for(Purpose::Accounts) {
        if let Some(Response::Accounts { listed, .. }) = asked.outcome.response()
            && roster.voters.contains(asked.member.as_str())
        {
            let question = request(&asked.request, Detail::SHORT);
            let answers = questions.entry(question).or_default();
            answers.insert(&asked.member, (listed, asked));
        } else if asked.outcome.response().is_none() {
            findings.not_judged(1, "account list", "the request failed");
        }
    }
    for (question, answers) in &questions {
        if answers.len() > 1 {
            findings.judged(answers.len(), "account list");
        } else {
            findings.not_judged(1, "account list", "no other voter returned it");
        }
        let alike = |listed: &[String]| {
            let same = answers.values().filter(|(other, _)| *other == listed);
            same.count()
        };
        let most = answers.values().max_by_key(|(listed, _)| alike(listed));
        let Some((usual, _)) = most else { continue };
        let (right, odd): (Vec<_>, Vec<_>) =
            answers.iter().partition(|(_, (listed, _))| listed == usual);
        let right: Vec<_> = right
            .iter()
            .map(|(member, (_, asked))| (**member, *asked))
            .collect();
        let others: Vec<_> = right.iter().map(|(member, _)| *member).collect();
        for (member, (_, asked)) in odd {
            let words = |asked: &Asked| answer(Some(&asked.outcome), Detail::SHORT);
            let title = format!("{member} lists other {question} than {}", and(&others));
            let mut explanation = vec![format!("{member} lists: {}.", words(asked))];
            explanation.extend(
                right
                    .first()
                    .map(|(other, asked)| format!("{other} lists: {}.", words(asked))),
            );
            let found = cited(Finding::new(title, explanation), member, asked, &right);
            match catch_up(run, member) {
                CatchUp::Reached { .. } => findings.broken(FindingKind::Accounts, found),
                _ => findings.undecided(found),
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// A log-in, which must succeed.
    Login,
    /// A request that the user may make.
    Allowed,
    /// A request that the user may not make, or a log-in with a wrong password.
    Denied,
    /// A request with a token from before the user's password was changed, or with a forged one.
    Outdated,
}

/// The same question to several voters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Probe<'a> {
    kind: Kind,
    user: &'a str,
    request: &'static str,
    key: &'a [u8],
    end: &'a [u8],
}

impl<'a> Probe<'a> {
    fn of(asked: &'a Asked) -> Option<Self> {
        let kind = match asked.purpose {
            Purpose::AuthLogin => Kind::Login,
            Purpose::AuthAllowed => Kind::Allowed,
            Purpose::AuthDenied => Kind::Denied,
            Purpose::AuthOutdated => Kind::Outdated,
            _ => return None,
        };
        let mut user = asked.user.as_deref().unwrap_or("nobody");
        let (key, end) = match &asked.request {
            Request::Range(range) => (range.key.as_slice(), range.range_end.as_slice()),
            Request::Put(put) => (put.key.as_slice(), [].as_slice()),
            Request::Delete(delete) => (delete.key.as_slice(), delete.range_end.as_slice()),
            Request::Authenticate { user: named, .. } => {
                user = named;
                ([].as_slice(), [].as_slice())
            }
            _ => ([].as_slice(), [].as_slice()),
        };
        Some(Self {
            kind,
            user,
            request: asked.request.kind(),
            key,
            end,
        })
    }

    fn is_expected(&self, asked: &Asked) -> bool {
        match (self.kind, &asked.outcome) {
            (Kind::Login | Kind::Allowed, outcome) => outcome.response().is_some(),
            (Kind::Denied, Outcome::Error { code, message, .. }) => match asked.request {
                Request::Authenticate { .. } => is_auth_failed(*code, message),
                _ => is_permission_denied(*code, message),
            },
            (Kind::Outdated, Outcome::Error { code, message, .. }) => {
                is_invalid_auth_token(*code, message) || is_auth_old_revision(*code, message)
            }
            (Kind::Denied | Kind::Outdated, Outcome::Ok { .. }) => false,
        }
    }

    /// The answer of a sound member.
    fn expectation(&self) -> &'static str {
        match self.kind {
            Kind::Login | Kind::Allowed => "success",
            Kind::Denied if self.request == "authenticate" => "no such user or password",
            Kind::Denied => "permission denied",
            Kind::Outdated => "invalid auth token",
        }
    }
}

impl fmt::Display for Probe<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            kind,
            user,
            request,
            key,
            end,
        } = self;
        let key = Bytes::from(*key);
        match kind {
            Kind::Login => write!(f, "the log-in of {user}"),
            Kind::Denied if *request == "authenticate" => {
                write!(f, "the log-in of {user} with a wrong password")
            }
            Kind::Allowed | Kind::Denied | Kind::Outdated => {
                let which = match kind {
                    Kind::Allowed => "permitted ",
                    Kind::Denied => "forbidden ",
                    _ => "",
                };
                write!(f, "{user}'s {which}{request} of {key}")?;
                if !end.is_empty() {
                    write!(f, " to {}", Bytes::from(*end))?;
                }
                match kind {
                    Kind::Outdated => f.write_str(" with a worthless token"),
                    _ => Ok(()),
                }
            }
        }
    }
}

/// The answers of one voter to a probe.
#[derive(Clone, Copy, Debug)]
struct Answer<'a> {
    /// The last success or refusal by the auth layer.
    conclusive: Option<&'a Asked>,
    last: &'a Asked,
    tries: usize,
}

fn last_answers<'a>(
    run: &Run<'a>,
    roster: &Roster<'a>,
) -> BTreeMap<Probe<'a>, BTreeMap<&'a str, Answer<'a>>> {
    let mut probes: BTreeMap<Probe<'a>, BTreeMap<&'a str, Answer<'a>>> = BTreeMap::new();
    for asked in run
        .asked()
        .filter(|asked| roster.voters.contains(asked.member.as_str()))
    {
        let Some(probe) = Probe::of(asked) else {
            continue;
        };
        let answers = probes.entry(probe).or_default();
        let fresh = Answer {
            conclusive: None,
            last: asked,
            tries: 0,
        };
        let answer = answers.entry(&asked.member).or_insert(fresh);
        answer.last = asked;
        answer.tries += 1;
        if is_conclusive(asked) {
            answer.conclusive = Some(asked);
        }
    }
    probes
}

fn is_conclusive(asked: &Asked) -> bool {
    match class_of(&asked.request, &asked.outcome) {
        Class::Ok | Class::Refused => true,
        Class::Unknown => false,
        Class::Definite => match &asked.outcome {
            Outcome::Error { code, message, .. } => {
                is_auth_failed(*code, message)
                    || is_auth_not_enabled(*code, message)
                    || is_auth_old_revision(*code, message)
            }
            Outcome::Ok { .. } => false,
        },
    }
}
