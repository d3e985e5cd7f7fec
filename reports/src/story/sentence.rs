//! Makes the sentence that says what is wrong, and on which member.

use std::collections::BTreeSet;

use checker::history::words::{and, printable, verb};
use checker::history::{self, AuthRequest, EventKind, ProcessEventKind, Purpose};
use checker::run::Op;
use checker::verdict::{CheckReport, Finding, FindingKind, Guarantee, Judgement, Verdict};

use super::proof::user_of;
use crate::capital;
use crate::recorded::Recorded;

/// The guarantees, the one first whose breach says most to a user.
const BY_RELEVANCE: [Guarantee; Guarantee::ALL.len()] = [
    Guarantee::ProcessStaysUp,
    Guarantee::Live,
    Guarantee::AuthConsistent,
    Guarantee::Permitted,
    Guarantee::Converges,
    Guarantee::Lease,
    Guarantee::Durable,
    Guarantee::Linearizable,
    Guarantee::RefusedHasNoEffect,
    Guarantee::Watch,
    Guarantee::Serializable,
    Guarantee::Membership,
    Guarantee::Quota,
];

/// The check and the finding to report: what is new before what is known, what is broken before what
/// is undecided.
pub(super) fn leading(judgement: &Judgement) -> Option<(&CheckReport, &Finding)> {
    let of = |verdict| {
        judgement
            .checks
            .iter()
            .filter(move |check| check.verdict == verdict)
    };
    let first = |check: &&CheckReport| {
        let finding = check.findings.first();
        let known = finding.is_some_and(|finding| finding.issue.is_some());
        let rank = BY_RELEVANCE.iter().position(|one| *one == check.guarantee);
        let rank = rank.unwrap_or(usize::MAX);
        (finding.is_none(), known, rank)
    };
    let broken = of(Verdict::Violated).min_by_key(first);
    let check = broken.or_else(|| of(Verdict::Inconclusive).min_by_key(first))?;
    Some((check, check.findings.first()?))
}

/// Describes a violation in one sentence. A kind without a sentence of its own uses the finding's title.
pub(super) fn broken(recorded: &Recorded<'_>, check: &CheckReport, finding: &Finding) -> String {
    finding
        .finding_kind()
        .and_then(|kind| {
            of_object(check.guarantee, finding, kind)
                .or_else(|| of_kind(recorded, check, finding, kind))
        })
        .unwrap_or_else(|| capital(&printable(&finding.title)) + ".")
}

fn of_kind(
    recorded: &Recorded<'_>,
    check: &CheckReport,
    finding: &Finding,
    kind: FindingKind,
) -> Option<String> {
    match check.guarantee {
        Guarantee::ProcessStaysUp if kind == FindingKind::NoExit => None,
        Guarantee::ProcessStaysUp => ended(recorded, finding),
        Guarantee::Live => not_back(recorded, check),
        Guarantee::AuthConsistent => auth(recorded, finding),
        Guarantee::Converges => differ(recorded, check, finding),
        Guarantee::Durable => lost(finding, kind),
        Guarantee::Linearizable => answers(recorded, finding, kind),
        Guarantee::RefusedHasNoEffect => refused(finding),
        // Verdicts before format 1.6 do not say what is missing.
        Guarantee::Watch if finding.facts.watch.is_empty() => None,
        Guarantee::Watch => watch(check, finding, kind),
        Guarantee::Serializable => {
            one(finding).map(|member| format!("{member} went back to older data while it ran."))
        }
        Guarantee::Lease | Guarantee::Quota => Some(
            match kind {
                FindingKind::RenewedWhenGone => "A lease was renewed after it had been revoked.",
                FindingKind::ShownWhenGone => "A lease is shown as alive after it was revoked.",
                FindingKind::EndedEarly => "A lease ended before its time was over.",
                FindingKind::Outlived => "A lease that nobody renewed did not end.",
                FindingKind::UntrueTimeLeft => "A member reported an impossible TTL for a lease.",
                FindingKind::Refused => "Out of space, the store refused what adds nothing.",
                FindingKind::Added | FindingKind::AddedByNestedTxn | FindingKind::LeaseGranted => {
                    "Out of space, the store took more data."
                }
                _ => return None,
            }
            .into(),
        ),
        Guarantee::Permitted | Guarantee::Membership => None,
    }
}

/// Whether the finding is of one of these kinds.
fn is_any_of(finding: &Finding, kinds: &[FindingKind]) -> bool {
    finding
        .finding_kind()
        .is_some_and(|kind| kinds.contains(&kind))
}

/// The one member that a finding is about.
fn one(finding: &Finding) -> Option<&str> {
    match finding.members.as_slice() {
        [only] => Some(only),
        _ => None,
    }
}

fn ended(recorded: &Recorded<'_>, finding: &Finding) -> Option<String> {
    let member = one(finding)?;
    let end = recorded
        .unplanned_ends()
        .find(|event| event.member == member && Some(event.at) == finding.at);
    Some(match end.map(|event| event.event) {
        _ if finding.facts.data_race => format!("{member} has a data race."),
        Some(ProcessEventKind::Exited { code: 0 }) => format!("{member} ended by itself."),
        Some(_) => format!("{member} crashed."),
        None => format!("{member} logged a fatal error."),
    })
}

/// Who does not serve again after all faults are healed.
fn not_back(recorded: &Recorded<'_>, check: &CheckReport) -> Option<String> {
    let of = |kinds: &[FindingKind]| {
        let is_it = |finding: &&Finding| is_any_of(finding, kinds);
        let findings = check.findings.iter().filter(is_it);
        BTreeSet::from_iter(findings.flat_map(|one| &one.members))
    };
    let (silent, late) = (
        of(&[FindingKind::Unserved]),
        of(&[FindingKind::Late, FindingKind::Behind]),
    );
    let (names, one, many) = match silent.is_empty() {
        true => (late, "has not caught up", "have not caught up"),
        false => (silent, "does not serve again", "do not serve again"),
    };
    let healed = match recorded.run.about.undisturbed {
        true => "traffic",
        false => "every fault was healed",
    };
    let did = verb(names.len(), one, many);
    (!names.is_empty()).then(|| format!("{} {did} 30 s after {healed}.", and(names)))
}

fn auth(recorded: &Recorded<'_>, finding: &Finding) -> Option<String> {
    let member = one(finding)?;
    let asked = finding.observations.first()?;
    let asked = recorded.run.asked().find(|one| one.id == *asked)?;
    let user = user_of(asked)?;
    let whose = printable(user);
    let others = others(recorded, &finding.odd);
    let refusal = super::proof::refusal(&asked.outcome);
    Some(match asked.purpose {
        _ if refusal.contains("invalid auth token") => {
            format!("{member} refuses the tokens that it gives {whose}.")
        }
        Purpose::Accounts => format!("{member} lists other users or roles than {others}."),
        Purpose::AuthLogin => {
            format!("{member} does not let {whose} log in, as {others} do.")
        }
        Purpose::AuthOutdated => {
            format!("{member} still takes tokens that {whose} had before the password was changed.")
        }
        _ if changed(recorded, user).is_some() => {
            format!("{member} still goes by {whose}'s old permissions.")
        }
        Purpose::AuthDenied => format!("{member} allows {whose} what {others} forbid."),
        _ => format!("{member} refuses {whose} what {others} allow."),
    })
}

/// When a user's permissions were changed during traffic, the last time.
pub(super) fn changed<'a>(recorded: &Recorded<'a>, user: &str) -> Option<&'a history::Asked> {
    let nemesis = recorded.run.asked_for(Purpose::Nemesis);
    let of_user = nemesis.filter(|asked| match &asked.request {
        history::Request::Auth(
            AuthRequest::RoleGrantPermission { role, .. }
            | AuthRequest::RoleRevokePermission { role, .. },
        ) => role == user && asked.outcome.response().is_some(),
        _ => false,
    });
    of_user.last()
}

/// The members that are not among these.
pub(super) fn others(recorded: &Recorded<'_>, odd: &[String]) -> String {
    let roster = recorded.run.roster();
    and(roster
        .members()
        .into_iter()
        .filter(|name| !odd.iter().any(|odd| odd == name)))
}

fn differ(recorded: &Recorded<'_>, check: &CheckReport, finding: &Finding) -> Option<String> {
    let has = |kinds: &[FindingKind]| {
        check
            .findings
            .iter()
            .any(|finding| is_any_of(finding, kinds))
    };
    let others = others(recorded, &finding.odd);
    let data = has(&[FindingKind::Revision, FindingKind::Content]);
    if finding.odd.is_empty() {
        return data.then(|| format!("{others} have different data."));
    }
    let odd = and(&finding.odd);
    let verb = |one, many| verb(finding.odd.len(), one, many);
    let (has_one, is) = (verb("has", "have"), verb("is", "are"));
    Some(match data {
        true => format!("{odd} {has_one} different data from {others}."),
        false if has(&[FindingKind::Hash]) => {
            format!("{odd} {has_one} another hash than {others}, though the same keys and values.")
        }
        false if has(&[FindingKind::Compaction]) => {
            format!("{odd} {is} not compacted as far as {others}.")
        }
        false => return None,
    })
}

fn lost(finding: &Finding, kind: FindingKind) -> Option<String> {
    let odd = and(&finding.odd);
    let has = verb(finding.odd.len(), "has", "have");
    Some(match (kind, finding.odd.len(), finding.keys.len()) {
        (FindingKind::Lost, 0, 1) => "An acknowledged write is lost.".into(),
        (FindingKind::Lost, 0, _) => "Acknowledged writes are lost.".into(),
        (FindingKind::Lost, ..) => format!("{odd} {has} lost acknowledged writes."),
        (FindingKind::Undeleted, 0, 1) => "A deleted key is back.".into(),
        (FindingKind::Undeleted, 0, _) => "Deleted keys are back.".into(),
        (FindingKind::Undeleted, ..) => format!("Deleted keys are back on {odd}."),
        (FindingKind::FromNowhere, 0, _) => "Keys hold values that nobody wrote.".into(),
        (FindingKind::FromNowhere, 1, _) => format!("{odd} holds a value that nobody wrote."),
        _ => return None,
    })
}

fn answers(recorded: &Recorded<'_>, finding: &Finding, kind: FindingKind) -> Option<String> {
    if !finding.odd.is_empty() {
        let others = others(recorded, &finding.odd);
        return Some(format!(
            "{} answers otherwise than {others}.",
            and(&finding.odd)
        ));
    }
    let last = finding
        .operations
        .last()
        .copied()
        .map(checker::run::OperationId::History);
    let last = last.and_then(|id| recorded.run.op(id));
    let reads = |op: &Op<'_>| matches!(op.request, history::Request::Range(_));
    let field = finding.kind.as_ref().map_or("", |kind| kind.field.as_str());
    Some(match kind {
        FindingKind::DuplicateRevision => "Two different writes made the same revision.".into(),
        FindingKind::Inversion if last.is_some_and(reads) => {
            "A read missed a write that was acknowledged before.".into()
        }
        FindingKind::Inversion => "The revision went back.".into(),
        FindingKind::NotWritten | FindingKind::LostWrite => {
            "An acknowledged write is not seen.".into()
        }
        FindingKind::NobodyWrote => "A read shows a value that nobody wrote.".into(),
        FindingKind::PhantomRevision => "The revision rose though nobody wrote.".into(),
        FindingKind::Previous => "An answer shows a wrong previous value.".into(),
        FindingKind::Content if field == "lease" => "Answers name the wrong lease.".into(),
        _ => return None,
    })
}

fn refused(finding: &Finding) -> Option<String> {
    let (refused, applied) = finding.members.split_first()?;
    let applied = match applied {
        [] => "applied it".into(),
        others => format!("{} applied it", and(others)),
    };
    Some(format!("{refused} refused a write, and {applied}."))
}

/// How watches went wrong; where, if it was on one member alone.
fn watch(check: &CheckReport, finding: &Finding, kind: FindingKind) -> Option<String> {
    let alike = check.findings.iter().filter(|one| one.kind == finding.kind);
    let members = BTreeSet::from_iter(alike.clone().flat_map(|one| &one.members));
    let place = match (members.len(), members.first()) {
        (1, Some(only)) => format!(" on {only}"),
        _ => String::new(),
    };
    let did = match kind {
        FindingKind::Filtered => "got events that nobody had asked for",
        FindingKind::Ordered => "got events out of order",
        FindingKind::Unique => "got events twice",
        FindingKind::Atomic => "got the events of one revision in pieces",
        FindingKind::Bookmarkable => "received progress ahead of the events",
        FindingKind::Prompt => "received nothing for seconds",
        FindingKind::ProgressIgnored => "got no response to any progress request",
        FindingKind::CanceledTwice => "were canceled more than once",
        FindingKind::AfterCancel => "received messages after the cancellation",
        FindingKind::UnknownWatch => "received messages for an unknown watch ID",
        FindingKind::PrevKv => "got a wrong previous value",
        FindingKind::IsCreate => "received wrong marks of which keys are new",
        FindingKind::Reliable if finding.facts.missing.is_none() => {
            "got events that never happened"
        }
        FindingKind::Reliable | FindingKind::Resumable => "silently missed events",
        _ => return None,
    };
    Some(match alike.count() {
        1 => format!("A watch{place} {}.", did.replace("were ", "was ")),
        _ => format!("Watches{place} {did}."),
    })
}

/// The sentence of a guarantee that was broken about an object of Kubernetes', for those who run that on the store.
fn of_object(guarantee: Guarantee, finding: &Finding, kind: FindingKind) -> Option<String> {
    let key = finding.keys.first()?;
    let object = object(key)?;
    let missing = finding.facts.missing;
    Some(match (guarantee, kind) {
        (Guarantee::Watch, _) if missing == Some(EventKind::Delete) => {
            format!("A controller's cache keeps {object} for ever, though it was deleted.")
        }
        (Guarantee::Watch, _) if missing == Some(EventKind::Put) => {
            format!("A controller's cache misses {object} as it was written, without an error.")
        }
        (Guarantee::Watch, FindingKind::Bookmarkable) => {
            format!(
                "A controller's cache takes itself for up to date, and lacks a change of {object}."
            )
        }
        (Guarantee::Watch, FindingKind::Ordered | FindingKind::Unique) => {
            format!("A controller's cache goes back to an older {object}.")
        }
        (Guarantee::Watch, FindingKind::Prompt) => {
            format!("Controllers hear nothing of {object} for seconds.")
        }
        (Guarantee::Linearizable, FindingKind::DuplicateRevision) => match finding.keys.get(1) {
            Some(other) => {
                let (object, other) = (capital(&object), self::object(other)?);
                format!("{object} and {other} got the same resourceVersion.")
            }
            None => format!("Two changes of {object} got the same resourceVersion."),
        },
        (Guarantee::Linearizable, FindingKind::LostWrite) => {
            format!("An answer shows an older {object} than was acknowledged before.")
        }
        (Guarantee::Linearizable, FindingKind::Presence) if finding.facts.missing.is_some() => {
            format!("An answer lacks {object}, which was there by then.")
        }
        (Guarantee::Durable, FindingKind::Lost) => {
            format!("An acknowledged change of {object} is lost.")
        }
        (Guarantee::Durable, FindingKind::Undeleted) => {
            format!("A deleted object is back: {object}.")
        }
        _ => return None,
    })
}

/// An object by its key: `pod default/web` is at `/registry/pods/default/web`, and a custom one behind the name
/// of its group.
fn object(key: &str) -> Option<String> {
    let path = key.strip_prefix("/registry/")?;
    let (first, rest) = path.split_once('/')?;
    let (kind, name) = match first.contains('.') {
        true => rest.split_once('/')?,
        false => (first, rest),
    };
    let one = match kind {
        _ if kind.ends_with("sses") => kind.strip_suffix("es"),
        _ => kind.strip_suffix('s'),
    };
    let one = one.filter(|one| !one.is_empty() && !name.is_empty())?;
    Some(printable(&format!("{one} {name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_named_as_people_name_them() {
        for (key, named) in [
            ("/registry/pods/default/web", Some("pod default/web")),
            ("/registry/nodes/n1", Some("node n1")),
            ("/registry/ingresses/default/a", Some("ingress default/a")),
            (
                "/registry/example.com/widgets/default/a",
                Some("widget default/a"),
            ),
            ("/registry/pods/", None),
            ("/registry/health", None),
            ("k/1", None),
        ] {
            assert_eq!(object(key).as_deref(), named, "{key}");
        }
    }

    #[test]
    fn a_cache_that_misses_a_delete_is_reported_as_such() {
        let key = "/registry/pods/default/3";
        let mut finding = Finding::default();
        finding.facts.missing = Some(EventKind::Delete);
        assert_eq!(
            of_object(Guarantee::Watch, &finding, FindingKind::Reliable),
            None
        );
        finding.keys = vec![key.into()];
        assert_eq!(
            of_object(Guarantee::Watch, &finding, FindingKind::Reliable).as_deref(),
            Some("A controller's cache keeps pod default/3 for ever, though it was deleted.")
        );
        assert_eq!(
            of_object(Guarantee::Lease, &finding, FindingKind::Outlived),
            None
        );
    }
}
