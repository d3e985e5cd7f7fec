//! Auth is consistent: credentials and permissions that are valid on one member are valid on all.
//!
//! Evidence: the probes sent to each voter after healing, namely [`Purpose::AuthLogin`] and [`Purpose::AuthAllowed`]
//! (must succeed) and [`Purpose::AuthDenied`] (must be denied); requests with forged tokens or, after a barrier, tokens
//! older than an acknowledged password change ([`Purpose::AuthOutdated`]; must be rejected); liveness requests that the
//! auth layer rejected; and each voter's lists of users and roles. Learners always reject logins and are ignored.
//!
//! Probes are compared between voters if they have the same purpose, user, request kind and key range; values may
//! differ. Each voter's last conclusive response counts: a success, or a rejection by the auth layer. Other results,
//! such as a timeout or "no leader", are not conclusive.
//!
//! - If only some voters respond as expected, the others violate the guarantee, provided that they had caught up. A
//!   lagging voter may not have applied the permission yet.
//! - If all voters give the same unexpected response, the result is inconclusive: the members are consistent, but
//!   either the setup is wrong or all of them are.
//!
//! A restart can cure a member before the probes, so [`tokens`] judges the whole history. `permitted` does that for permissions.

mod tokens;

use std::collections::BTreeMap;
use std::fmt;

use api::errors::{
    is_auth_failed, is_auth_not_enabled, is_auth_old_revision, is_invalid_auth_token,
    is_permission_denied,
};

use super::at_rest::{CatchUp, catch_up, last_start};
use super::findings::Findings;
use crate::history::words::{Detail, and, answer, count, request, timestamp, verb};
use crate::history::{Asked, AuthRequest, Bytes, Outcome, Phase, Purpose, Request, Response};
use crate::run::{Class, Roster, Run, class_of, error_text};
use crate::verdict::{Finding, FindingKind, Gap};

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let roster = run.judged_roster();
    let probes = last_responses(run, &roster);
    for (probe, responses) in &probes {
        compare(run, &roster, probe, responses, findings);
    }
    lists(run, &roster, findings);
    let refused = check_rejected_liveness(run, &roster, findings);
    tokens::check(run, findings);
    if probes.is_empty() && !findings.has_violation() {
        if refused == 0 && !run.auth_was_on() {
            return findings.not_run("auth was off in this run: no user logged in");
        }
        if run.ends_unhealed() {
            return findings.not_run("faults were active at the end of this segment");
        }
        if run.has_external_clients() {
            return findings.not_run("the command manages its own users, so none was probed");
        }
        if refused == 0 && is_switched_off(run) {
            return findings
                .not_run("the plan switched auth off: logins could not be tested at the end");
        }
        findings.inconclusive(Finding::new(
            "auth was on, but the run ended before any voter was probed with logins and permission checks",
            vec![],
        ));
    }
    let asked: usize = probes.values().map(BTreeMap::len).sum();
    let is_conclusive = |responses: &&BTreeMap<&str, ProbeResponses<'_>>| {
        responses.values().any(|answer| answer.conclusive.is_some())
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
    findings.finish(holds, &figures)
}

/// Whether the last step or generated request that enables or disables auth disabled it.
fn is_switched_off(run: &Run<'_>) -> bool {
    let planned = run
        .all_ops()
        .filter(|op| matches!(op.purpose, None | Some(Purpose::Nemesis)));
    let mut changes = planned.filter_map(|op| match op.request {
        Request::Auth(AuthRequest::Enable) => Some(false),
        Request::Auth(AuthRequest::Disable) => Some(op.response().is_some()),
        _ => None,
    });
    changes.next_back() == Some(true)
}

fn compare(
    run: &Run<'_>,
    roster: &Roster<'_>,
    probe: &Probe<'_>,
    responses: &BTreeMap<&str, ProbeResponses<'_>>,
    findings: &mut Findings,
) {
    // Outdated tokens are tested during the run, and only on members that are available at the time.
    if probe.kind == ProbeKind::Outdated {
        let inconclusive = responses
            .values()
            .filter(|answer| answer.conclusive.is_none());
        let why = "neither served nor rejected by the auth layer";
        findings.not_judged(
            Gap::Ambiguous,
            inconclusive.count(),
            "invalid-token request",
            why,
        );
    } else if !run.ends_unhealed() {
        report_missing_responses(roster, probe, responses, findings);
    }
    let conclusive = || {
        responses
            .iter()
            .filter_map(|(m, answer)| Some((*m, answer.conclusive?)))
    };
    let (right, wrong): (Vec<_>, Vec<_>) =
        conclusive().partition(|(_, asked)| probe.is_expected(asked));
    match (right.as_slice(), wrong.as_slice()) {
        (_, []) => {}
        ([], wrong) => findings.inconclusive(all_wrong(probe, wrong)),
        (right, wrong) => {
            for (member, asked) in wrong {
                disagreement(run, probe, member, asked, right, findings);
            }
        }
    }
}

/// Reports the voters that gave no conclusive response to a probe.
fn report_missing_responses(
    roster: &Roster<'_>,
    probe: &Probe<'_>,
    responses: &BTreeMap<&str, ProbeResponses<'_>>,
    findings: &mut Findings,
) {
    let unasked: Vec<_> = roster
        .voters
        .iter()
        .copied()
        .filter(|voter| !responses.contains_key(voter))
        .collect();
    if !unasked.is_empty() {
        let title = format!("{probe} was not sent to {}", and(&unasked));
        findings.inconclusive(Finding::new(title, vec![]).about(&unasked));
    }
    for (voter, answer) in responses
        .iter()
        .filter(|(_, answer)| answer.conclusive.is_none())
    {
        let title = format!(
            "{probe} got no conclusive response from {voter} in {}: the last was {}",
            count(answer.tries, "try").replace("trys", "tries"),
            error_text(&answer.last.outcome),
        );
        let inconclusive = Finding::new(title, vec![]).about(&[voter]);
        findings.inconclusive(inconclusive.observed([answer.last.id]));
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
        ProbeKind::Login | ProbeKind::Allowed => {
            let accept = verb("accepts", "accept");
            format!("{member} rejects what {usual} {accept}: {probe} failed with {error}")
        }
        ProbeKind::Denied | ProbeKind::Outdated if asked.outcome.response().is_some() => {
            let refuse = verb("rejects", "reject");
            format!("{member} allows what {usual} {refuse}: {probe} returned data")
        }
        ProbeKind::Denied | ProbeKind::Outdated => {
            format!("{member} rejects {probe} for a different reason than {usual}: {error}")
        }
    };
    let seen = catch_up(run, member);
    let caught_up = matches!(seen, CatchUp::Reached { .. });
    if !caught_up {
        title.push_str(" (but it was not seen to have caught up)");
    }
    let found = Finding::new(title, Vec::new())
        .because(format!(
            "{member} was queried at {} and responded with {}.",
            timestamp(asked.at),
            response_text(asked)
        ))
        .because(format!(
            "{usual} {} sent the same request and responded as expected: {}.",
            verb("was", "were"),
            probe.expectation(),
        ))
        .because(match seen {
            CatchUp::Reached { .. } => format!(
                "{member} had caught up after healing, so it knew the same users, roles and permissions."
            ),
            CatchUp::Behind { applied, target, .. } => format!(
                "{member} was last seen at applied index {applied} of {target}: it may not have applied the permission yet."
            ),
            CatchUp::Unseen => format!(
                "Nothing shows that {member} had caught up: it may not have applied the permission yet."
            ),
        });
    let found = cite_requests(found, member, asked, right);
    if caught_up {
        findings.add_violation(FindingKind::Probe, found);
    } else {
        findings.inconclusive(found);
    }
}

fn all_wrong(probe: &Probe<'_>, wrong: &[(&str, &Asked)]) -> Finding {
    let names: Vec<_> = wrong.iter().map(|(member, _)| *member).collect();
    let title = format!(
        "{probe} got an unexpected response from every voter that responded ({}): {}",
        and(&names),
        wrong
            .first()
            .map_or_else(String::new, |(_, asked)| response_text(asked)),
    );
    Finding::new(title, vec![format!("Expected: {}.", probe.expectation())])
        .because("All voters agree, so no member contradicts another; either users and permissions were not set up as the plan says, or the store is wrong everywhere.")
        .about(&names)
        .observed(wrong.iter().map(|(_, asked)| asked.id))
}

fn cite_requests(found: Finding, member: &str, asked: &Asked, right: &[(&str, &Asked)]) -> Finding {
    let others = right.iter().map(|(_, other)| other.id);
    found
        .accusing(&[member])
        .observed([asked.id])
        .observed(others)
        .seen(asked.until)
}

fn response_text(asked: &Asked) -> String {
    if asked.outcome.response().is_some() {
        "success".to_owned()
    } else {
        error_text(&asked.outcome)
    }
}

/// Reports voters that rejected their last liveness request with an auth error. This is a violation if the voter had
/// caught up, another voter served the same user, and the user logged in after both healing and the voter's last start.
/// Returns the number of rejections, whether or not they are violations.
fn check_rejected_liveness(run: &Run<'_>, roster: &Roster<'_>, findings: &mut Findings) -> usize {
    let healed = run.phase_at(Phase::Liveness).unwrap_or(0);
    let mut refusals = 0;
    for purpose in [Purpose::LivenessWrite, Purpose::LivenessRead] {
        for voter in &roster.voters {
            let own = || {
                run.asked_for(purpose)
                    .filter(|asked| asked.member == *voter && asked.until >= run.segment_start())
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
                "{voter} rejects {user}'s {} after healing: {}",
                last.request.kind(),
                error_text(&last.outcome)
            );
            if let (Some(login), [(other, _), ..], true) = (login, accepted.as_slice(), caught_up) {
                let explanation = vec![
                    format!(
                        "{user} logged in at {}, after {voter} had started and the faults had been healed.",
                        timestamp(login.until)
                    ),
                    format!(
                        "{other} served {user}; {voter}, which had caught up, rejected the user until {}.",
                        timestamp(last.until)
                    ),
                ];
                let first = accepted.get(..1).unwrap_or_default();
                let broken = cite_requests(Finding::new(title, explanation), voter, last, first);
                findings.add_violation(FindingKind::Login, broken.observed([login.id]));
            } else {
                let why = "This alone proves nothing: a violation requires a login after healing, another voter that serves the same user, and evidence that the member had caught up.";
                let note = Finding::new(title, vec![why.into()]);
                findings.remark(cite_requests(note, voter, last, &[]));
            }
        }
    }
    refusals
}

/// Finds voters whose users or roles differ from the majority's. These lists go through Raft, so a member that responds
/// has applied all earlier changes.
fn lists(run: &Run<'_>, roster: &Roster<'_>, findings: &mut Findings) {
    let mut questions: BTreeMap<String, BTreeMap<&str, (&[String], &Asked)>> = BTreeMap::new();
    let is_judged = |asked: &&Asked| !run.unjudged_members.contains(&asked.member);
    for asked in run.asked_for(Purpose::Accounts).filter(is_judged) {
        if let Some(Response::Accounts { listed, .. }) = asked.outcome.response()
            && roster.voters.contains(asked.member.as_str())
        {
            let question = request(&asked.request, Detail::SHORT);
            let responses = questions.entry(question).or_default();
            responses.insert(&asked.member, (listed, asked));
        } else if asked.outcome.response().is_none() {
            findings.request_failed(run, asked, "account list");
        }
    }
    for (question, responses) in &questions {
        if responses.len() > 1 {
            findings.judged(responses.len(), "account list");
        } else {
            findings.not_judged(
                Gap::NothingToJudge,
                1,
                "account list",
                "no other voter returned it",
            );
        }
        let alike = |listed: &[String]| {
            let same = responses.values().filter(|(other, _)| *other == listed);
            same.count()
        };
        let most = responses.values().max_by_key(|(listed, _)| alike(listed));
        let Some((usual, _)) = most else { continue };
        let (right, odd): (Vec<_>, Vec<_>) = responses
            .iter()
            .partition(|(_, (listed, _))| listed == usual);
        let right: Vec<_> = right
            .iter()
            .map(|(member, (_, asked))| (**member, *asked))
            .collect();
        let others: Vec<_> = right.iter().map(|(member, _)| *member).collect();
        for (member, (_, asked)) in odd {
            let words = |asked: &Asked| answer(Some(&asked.outcome), Detail::SHORT);
            let title = format!("{member} lists different {question} than {}", and(&others));
            let mut explanation = vec![format!("{member} lists: {}.", words(asked))];
            explanation.extend(
                right
                    .first()
                    .map(|(other, asked)| format!("{other} lists: {}.", words(asked))),
            );
            let found = cite_requests(Finding::new(title, explanation), member, asked, &right);
            match catch_up(run, member) {
                CatchUp::Reached { .. } => findings.add_violation(FindingKind::Accounts, found),
                _ => findings.inconclusive(found),
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ProbeKind {
    Login,
    Allowed,
    /// A request that the user may not make, or a login with a wrong password.
    Denied,
    /// A request with a token from before the user's password was changed, or with a forged one.
    Outdated,
}

/// A request that is sent to several voters, whose responses are compared.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Probe<'a> {
    kind: ProbeKind,
    user: &'a str,
    request: &'static str,
    key: &'a [u8],
    end: &'a [u8],
}

impl<'a> Probe<'a> {
    fn of(asked: &'a Asked) -> Option<Self> {
        let kind = match asked.purpose {
            Purpose::AuthLogin => ProbeKind::Login,
            Purpose::AuthAllowed => ProbeKind::Allowed,
            Purpose::AuthDenied => ProbeKind::Denied,
            Purpose::AuthOutdated => ProbeKind::Outdated,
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
            (ProbeKind::Login | ProbeKind::Allowed, outcome) => outcome.response().is_some(),
            (ProbeKind::Denied, Outcome::Error { code, message, .. }) => match asked.request {
                Request::Authenticate { .. } => is_auth_failed(*code, message),
                _ => is_permission_denied(*code, message),
            },
            (ProbeKind::Outdated, Outcome::Error { code, message, .. }) => {
                is_invalid_auth_token(*code, message) || is_auth_old_revision(*code, message)
            }
            (ProbeKind::Denied | ProbeKind::Outdated, Outcome::Ok { .. }) => false,
        }
    }

    /// Describes how a correct member responds to this probe.
    fn expectation(&self) -> &'static str {
        match self.kind {
            ProbeKind::Login | ProbeKind::Allowed => "success",
            ProbeKind::Denied if self.request == "authenticate" => "no such user or password",
            ProbeKind::Denied => "permission denied",
            ProbeKind::Outdated => "invalid auth token",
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
            ProbeKind::Login => write!(f, "the login of {user}"),
            ProbeKind::Denied if *request == "authenticate" => {
                write!(f, "the login of {user} with a wrong password")
            }
            ProbeKind::Allowed | ProbeKind::Denied | ProbeKind::Outdated => {
                let which = match kind {
                    ProbeKind::Allowed => "permitted ",
                    ProbeKind::Denied => "forbidden ",
                    _ => "",
                };
                write!(f, "{user}'s {which}{request} of {key}")?;
                if !end.is_empty() {
                    write!(f, " to {}", Bytes::from(*end))?;
                }
                match kind {
                    ProbeKind::Outdated => f.write_str(" with an invalid token"),
                    _ => Ok(()),
                }
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct ProbeResponses<'a> {
    /// The voter's last response to the probe that was a success or a rejection by the auth layer.
    conclusive: Option<&'a Asked>,
    last: &'a Asked,
    tries: usize,
}

fn last_responses<'a>(
    run: &Run<'a>,
    roster: &Roster<'a>,
) -> BTreeMap<Probe<'a>, BTreeMap<&'a str, ProbeResponses<'a>>> {
    let mut probes: BTreeMap<Probe<'a>, BTreeMap<&'a str, ProbeResponses<'a>>> = BTreeMap::new();
    for asked in run
        .asked()
        .filter(|asked| roster.voters.contains(asked.member.as_str()))
        .filter(|asked| asked.until >= run.segment_start())
    {
        let Some(probe) = Probe::of(asked) else {
            continue;
        };
        let responses = probes.entry(probe).or_default();
        let fresh = ProbeResponses {
            conclusive: None,
            last: asked,
            tries: 0,
        };
        let answer = responses.entry(&asked.member).or_insert(fresh);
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
