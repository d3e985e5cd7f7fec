//! Builds the headline, which says what is wrong and on which member.

use std::collections::BTreeSet;

use checker::history::words::{and, printable, verb};
use checker::history::{self, AuthRequest, EventKind, Phase, ProcessEventKind, Purpose};
use checker::run::Op;
use checker::verdict::{CheckReport, Finding, FindingKind, Guarantee, Judgement, Verdict};

use super::blame::involved_members;
use super::guarantees::violations;
use super::panics;
use super::proof::user_of;
use super::revocation::Revocation;
use super::violation::{Violation, is_different_data, precedes_final_reads, removed_member};
use crate::capital;
use crate::focus;
use crate::recorded::Recorded;

/// The guarantees, ordered by how much a violation tells the user.
const BY_RELEVANCE: [Guarantee; Guarantee::ALL.len()] = [
    Guarantee::ProcessStaysUp,
    Guarantee::Live,
    Guarantee::AuthConsistent,
    Guarantee::Permitted,
    Guarantee::Converges,
    Guarantee::Lease,
    Guarantee::Locks,
    Guarantee::Durable,
    Guarantee::Linearizable,
    Guarantee::RefusedHasNoEffect,
    Guarantee::Watch,
    Guarantee::Recovers,
    Guarantee::Serializable,
    Guarantee::Membership,
    Guarantee::Quota,
    Guarantee::Errors,
    Guarantee::Headers,
    Guarantee::Limits,
];

/// A violation of a guarantee with a lower rank makes the better headline.
pub(super) fn rank(guarantee: Guarantee) -> usize {
    let position = BY_RELEVANCE.iter().position(|other| *other == guarantee);
    position.unwrap_or(usize::MAX)
}

/// Selects the finding for the headline: violations before inconclusive results, new ones before known ones, harmful
/// ones before harmless ones, and diverged data before etcd's own detection of it.
pub(super) fn leading(judgement: &Judgement) -> Option<(&CheckReport, &Finding)> {
    if let Some(chosen) = focus::chosen(judgement) {
        return Some(chosen);
    }
    let of = |verdict| {
        judgement
            .checks
            .iter()
            .filter(move |check| check.verdict == verdict)
    };
    let mut divergences = violations(judgement, Guarantee::Converges).peekable();
    let is_culprit_unknown =
        divergences.peek().is_some() && divergences.all(|finding| finding.odd.is_empty());
    let first = |check: &&CheckReport| {
        let finding = check.findings.first();
        let known = finding.is_some_and(|finding| finding.issue.is_some());
        (
            finding.is_none(),
            known,
            finding.is_some_and(Finding::is_harmless),
            // The detection still says more about the damage than the guarantees that rank lower.
            match finding {
                Some(finding) if finding.kind.is_some() && finding.facts.follows_violation => (
                    rank(Guarantee::RefusedHasNoEffect),
                    1 + rank(check.guarantee),
                ),
                // A wrong recovery names its member and its moment, which such a divergence cannot.
                Some(finding)
                    if is_culprit_unknown
                        && finding.finding_kind() == Some(FindingKind::WrongRecovery) =>
                {
                    (rank(Guarantee::Converges) - 1, 1)
                }
                _ => (rank(check.guarantee), 0),
            },
        )
    };
    let broken = of(Verdict::Violated).min_by_key(first);
    let check = broken.or_else(|| of(Verdict::Inconclusive).min_by_key(first))?;
    Some((check, check.findings.first()?))
}

/// Describes a violation in one sentence. That is the finding's title, unless the rest of the run allows a more telling one.
pub(super) fn broken(recorded: &Recorded<'_>, violation: &Violation<'_>) -> String {
    let Violation { check, finding, .. } = violation;
    if let Some(headline) = violation.revocation.as_ref().and_then(Revocation::headline) {
        return headline;
    }
    finding
        .finding_kind()
        .and_then(|kind| {
            of_object(check.guarantee, finding, kind).or_else(|| of_kind(recorded, violation, kind))
        })
        .unwrap_or_else(|| capital(&printable(&finding.title)) + ".")
}

fn of_kind(
    recorded: &Recorded<'_>,
    violation: &Violation<'_>,
    kind: FindingKind,
) -> Option<String> {
    let Violation { check, finding, .. } = violation;
    match check.guarantee {
        Guarantee::ProcessStaysUp if kind == FindingKind::NoExit => None,
        Guarantee::ProcessStaysUp => ended(recorded, violation),
        Guarantee::Live if matches!(kind, FindingKind::StartupHang | FindingKind::ShutdownHang) => {
            None
        }
        Guarantee::Live if kind == FindingKind::NeverSucceeds => Some(format!(
            "No {} request succeeded, although the cluster served writes.",
            printable(&finding.kind.as_ref()?.request)
        )),
        Guarantee::Live => not_recovered(recorded, check),
        Guarantee::AuthConsistent => auth(recorded, finding),
        Guarantee::Converges if precedes_final_reads(recorded, finding) => None,
        Guarantee::Converges => differ(recorded, violation, kind),
        Guarantee::Durable => lost(violation, kind),
        Guarantee::Linearizable => answers(recorded, violation, kind),
        Guarantee::RefusedHasNoEffect => refused(finding),
        // Verdicts before format 1.6 do not say what is missing.
        Guarantee::Watch if finding.facts.watch.is_empty() => None,
        Guarantee::Watch => watch(check, finding, kind),
        // These titles start with the name of a measurement or an action, which is not capitalized.
        Guarantee::Limits if kind != FindingKind::LogLine => Some(printable(&finding.title) + "."),
        Guarantee::Permitted if kind == FindingKind::Unguarded && finding.keys.is_empty() => {
            sole_member(finding)
                .map(|member| format!("{member} served a client that had not logged in."))
        }
        Guarantee::Permitted
        | Guarantee::Serializable
        | Guarantee::Lease
        | Guarantee::Quota
        | Guarantee::Membership
        | Guarantee::Limits
        | Guarantee::Errors
        | Guarantee::Headers
        | Guarantee::Recovers
        | Guarantee::Locks => None,
    }
}

fn is_any_of(finding: &Finding, kinds: &[FindingKind]) -> bool {
    finding
        .finding_kind()
        .is_some_and(|kind| kinds.contains(&kind))
}

fn sole_member(finding: &Finding) -> Option<&str> {
    match finding.members.as_slice() {
        [only] => Some(only),
        _ => None,
    }
}

fn ended(recorded: &Recorded<'_>, violation: &Violation<'_>) -> Option<String> {
    let Violation { check, finding, .. } = violation;
    let member = sole_member(finding)?;
    let members = and(panics::members_alike(recorded, check, finding));
    let function = panics::function(&violation.frames);
    let place = function.map_or_else(String::new, |name| format!(" in {}", printable(&name)));
    let end = recorded
        .unplanned_ends()
        .find(|event| event.member == member && Some(event.at) == finding.at);
    Some(match end.map(|event| event.event) {
        _ if finding.facts.follows_violation => {
            format!("{member} did not start, since its data differs from a peer's.")
        }
        _ if finding.facts.data_race => format!("{member} has a data race."),
        Some(ProcessEventKind::Exited { code: 0 }) => format!("{members} exited unexpectedly."),
        Some(_) => format!("{members} crashed{place}."),
        None => format!("{members} logged a fatal error{place}."),
    })
}

/// Describes the members that did not recover after all faults were healed.
fn not_recovered(recorded: &Recorded<'_>, check: &CheckReport) -> Option<String> {
    /// The harness makes its last attempt up to 2 s before its deadline of 30 s.
    const WAITED_NS: u64 = 28_000_000_000;
    let of = |kinds: &[FindingKind]| {
        Vec::from_iter(
            check
                .findings
                .iter()
                .filter(|finding| is_any_of(finding, kinds)),
        )
    };
    let silent = of(&[FindingKind::Unserved]);
    let (findings, one, many) = if silent.is_empty() {
        let late = of(&[FindingKind::Late, FindingKind::Behind]);
        (late, "has not caught up", "have not caught up")
    } else {
        (silent, "is still unavailable", "are still unavailable")
    };
    let names = BTreeSet::from_iter(findings.iter().flat_map(|finding| &finding.members));
    let healed = if recorded.run.about.undisturbed {
        "traffic"
    } else {
        "every fault was healed"
    };
    let began = recorded.run.phase_at(Phase::Liveness)?;
    let was_tried_late = |name: &&String| {
        findings.iter().any(|finding| {
            finding.members.contains(name) && finding.at >= Some(began.saturating_add(WAITED_NS))
        })
    };
    let wait = if names.iter().all(was_tried_late) {
        " 30 s"
    } else {
        ""
    };
    let did = verb(names.len(), one, many);
    let why = if has_corrupt_alarm(recorded) {
        ", since etcd has raised the CORRUPT alarm"
    } else {
        ""
    };
    (!names.is_empty()).then(|| format!("{} {did}{wait} after {healed}{why}.", and(names)))
}

/// Whether the CORRUPT alarm kept members from serving at the end of the run.
pub(super) fn has_corrupt_alarm(recorded: &Recorded<'_>) -> bool {
    violations(recorded.report.judgement, Guarantee::Live)
        .flat_map(Finding::cited)
        .filter_map(|id| recorded.run.op(id)?.outcome)
        .any(|outcome| matches!(outcome, history::Outcome::Error { message, .. } if message.contains("corrupt cluster")))
}

fn auth(recorded: &Recorded<'_>, finding: &Finding) -> Option<String> {
    let member = sole_member(finding)?;
    let asked = finding.observations.first()?;
    let asked = recorded.run.asked().find(|request| request.id == *asked)?;
    let user = user_of(asked)?;
    let whose = printable(user);
    let others = other_members(recorded, finding, &finding.members);
    let others_verb = |one, many| format!("{} {}", and(&others), verb(others.len(), one, many));
    let refusal = super::requests::refusal(&asked.outcome);
    Some(match asked.purpose {
        _ if refusal.contains("invalid auth token") => {
            format!("{member} rejects the tokens that it issues to {whose}.")
        }
        Purpose::AuthOutdated => {
            format!(
                "{member} still accepts tokens that {whose} had before the password was changed."
            )
        }
        Purpose::AuthAllowed | Purpose::AuthDenied if changed(recorded, user).is_some() => {
            format!("{member} still enforces {whose}'s old permissions.")
        }
        _ if others.is_empty() => return None,
        Purpose::Accounts => format!(
            "{member} lists different users or roles from {}.",
            and(&others)
        ),
        Purpose::AuthLogin => {
            format!(
                "{member} does not let {whose} log in, as {}.",
                others_verb("does", "do")
            )
        }
        Purpose::AuthDenied => {
            format!(
                "{member} accepts a request from {whose} that {}.",
                others_verb("rejects", "reject")
            )
        }
        _ => format!(
            "{member} rejects a request from {whose} that {}.",
            others_verb("accepts", "accept")
        ),
    })
}

/// The last request that changed a user's permissions during traffic.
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

/// The members with which a finding compares the faulty ones.
fn other_members(recorded: &Recorded<'_>, finding: &Finding, odd: &[String]) -> Vec<String> {
    let mut members = involved_members(recorded, finding);
    members.retain(|member| !odd.contains(member));
    members
}

fn differ(recorded: &Recorded<'_>, violation: &Violation<'_>, kind: FindingKind) -> Option<String> {
    let finding = violation.finding;
    let is_data = |finding| is_different_data(Guarantee::Converges, finding);
    // The finding compares its `members` with the others that it cites. Either group may be the faulty one.
    let compared = other_members(recorded, finding, &finding.members);
    let others = if compared.is_empty() {
        return None;
    } else if violation.odd == finding.members {
        and(compared)
    } else if !is_data(finding) {
        return None;
    } else if violation.odd == compared {
        and(&finding.members)
    } else {
        let involved = involved_members(recorded, finding);
        let mut sound = recorded.run.roster().voters;
        sound.retain(|voter| violation.odd.iter().all(|odd| odd != voter));
        if involved != violation.odd || sound.is_empty() {
            return Some(format!("{} have different data.", and(involved)));
        }
        and(sound)
    };
    let odd = and(&violation.odd);
    let has = verb(violation.odd.len(), "has", "have");
    let is = verb(violation.odd.len(), "is", "are");
    let is_removed =
        removed_member(recorded, finding).is_some_and(|member| violation.odd == [member]);
    Some(match kind {
        FindingKind::Revision | FindingKind::Content if is_removed => {
            format!("{odd} had different data from {others} when it was removed.")
        }
        FindingKind::Revision | FindingKind::Content => {
            format!("{odd} {has} different data from {others}.")
        }
        FindingKind::Hash if !violation.check.findings.iter().any(is_data) => {
            format!("{odd} {has} a different hash from {others}, but the same keys and values.")
        }
        FindingKind::Compaction => format!("{odd} {is} not compacted as far as {others}."),
        _ => return None,
    })
}

fn lost(violation: &Violation<'_>, kind: FindingKind) -> Option<String> {
    let finding = violation.finding;
    let mut faulty = finding.odd.clone();
    faulty.retain(|member| violation.odd.contains(member));
    let odd = and(&faulty);
    let has = verb(faulty.len(), "has", "have");
    Some(match (kind, faulty.len(), finding.keys.len()) {
        (FindingKind::Lost, 0, 1) => "An acknowledged write is lost.".into(),
        (FindingKind::Lost, 0, _) => "Acknowledged writes are lost.".into(),
        (FindingKind::Lost, ..) => format!("{odd} {has} lost acknowledged writes."),
        (FindingKind::Undeleted, 0, 1) => "A deleted key is back.".into(),
        (FindingKind::Undeleted, 0, _) => "Deleted keys are back.".into(),
        (FindingKind::Undeleted, ..) => format!("Deleted keys are back on {odd}."),
        (FindingKind::FromNowhere, 0, _) => "Keys hold values that no successful put wrote.".into(),
        (FindingKind::FromNowhere, 1, _) => {
            format!("{odd} holds a value that no successful put wrote.")
        }
        _ => return None,
    })
}

fn answers(
    recorded: &Recorded<'_>,
    violation: &Violation<'_>,
    kind: FindingKind,
) -> Option<String> {
    let finding = violation.finding;
    let last = finding
        .operations
        .last()
        .copied()
        .map(checker::run::OperationId::History);
    let last = last.and_then(|id| recorded.run.op(id));
    let reads = |op: &Op<'_>| matches!(op.request, history::Request::Range(_));
    let field = finding.kind.as_ref().map_or("", |kind| kind.field.as_str());
    let mut options = finding.kind.iter().flat_map(|kind| &kind.options);
    let is_keys_only = options.any(|option| option == "keys_only");
    Some(match kind {
        FindingKind::Inversion if last.is_some_and(reads) => {
            "A read missed a write that was acknowledged before.".into()
        }
        FindingKind::Content if field == "lease" && is_keys_only => {
            "Keys-only reads report the wrong lease.".into()
        }
        _ => return None,
    })
}

fn refused(finding: &Finding) -> Option<String> {
    let (refused, applied) = finding.members.split_first()?;
    let applied = match applied {
        [] => "applied it".into(),
        others => format!("{} applied it", and(others)),
    };
    Some(format!("{refused} rejected a write, and {applied}."))
}

/// Describes a watch violation, naming the member if only one is affected.
fn watch(check: &CheckReport, finding: &Finding, kind: FindingKind) -> Option<String> {
    let alike = check
        .findings
        .iter()
        .filter(|other| other.kind == finding.kind);
    let members = BTreeSet::from_iter(alike.clone().flat_map(|finding| &finding.members));
    let place = if members.is_empty() {
        String::new()
    } else {
        format!(" on {}", and(members))
    };
    let did = match kind {
        FindingKind::Filtered => "got unrequested events",
        FindingKind::Ordered => "got events out of order",
        FindingKind::Unique => "got events twice",
        FindingKind::Atomic => "got the events of one revision in pieces",
        FindingKind::Bookmarkable => "received progress ahead of the events",
        FindingKind::LateProgress => "received progress behind the events",
        FindingKind::WatchHeader => "received a wrong revision in a response header",
        FindingKind::Prompt => "received nothing for seconds",
        FindingKind::ProgressIgnored => "got no response to any progress request",
        FindingKind::CanceledTwice => "were canceled more than once",
        FindingKind::AfterCancel => "received messages after the cancellation",
        FindingKind::UnknownWatch => "received messages for an unknown watch ID",
        FindingKind::NotCreated => "got no creation response",
        FindingKind::CanceledWithoutCause => "were canceled without a cause",
        FindingKind::PrevKv => "got a wrong previous value",
        FindingKind::IsCreate => "got events that confuse creates and updates",
        FindingKind::Reliable if finding.facts.missing.is_none() => {
            "got events that never happened"
        }
        FindingKind::Resumable if finding.facts.missing.is_none() => {
            "were wrongly canceled as compacted"
        }
        FindingKind::Reliable | FindingKind::Resumable => "silently missed events",
        _ => return None,
    };
    Some(match alike.count() {
        1 => format!("A watch{place} {}.", did.replace("were ", "was ")),
        _ => format!("Watches{place} {did}."),
    })
}

/// Describes a violation on a Kubernetes object's key in Kubernetes terms.
fn of_object(guarantee: Guarantee, finding: &Finding, kind: FindingKind) -> Option<String> {
    // A list's own key is a prefix or follows the previous page.
    let is_object = |key: &&String| !key.ends_with(['/', '\0']);
    let object = object(finding.keys.iter().find(is_object)?)?;
    let missing = finding.facts.missing;
    Some(match (guarantee, kind) {
        (Guarantee::Watch, _) if missing == Some(EventKind::Delete) => {
            format!("A controller's cache keeps {object} for ever, though it was deleted.")
        }
        (Guarantee::Watch, _) if missing == Some(EventKind::Put) => {
            format!("A controller's cache misses {object} as it was written, without an error.")
        }
        (Guarantee::Watch, FindingKind::Bookmarkable) => {
            format!("A controller's cache appears up to date, but lacks a change to {object}.")
        }
        (Guarantee::Watch, FindingKind::Ordered | FindingKind::Unique) => {
            format!("A controller's cache goes back to an older {object}.")
        }
        (Guarantee::Watch, FindingKind::Prompt) => {
            format!("Controllers receive no events for {object} for seconds.")
        }
        (Guarantee::Linearizable, FindingKind::DuplicateRevision) => match finding.keys.get(1) {
            Some(other) => {
                let (object, other) = (capital(&object), self::object(other)?);
                format!("{object} and {other} got the same resourceVersion.")
            }
            None => format!("Two changes of {object} got the same resourceVersion."),
        },
        (Guarantee::Linearizable, FindingKind::LostWrite) => {
            format!("A response has an older {object} than existed at its resourceVersion.")
        }
        (Guarantee::Linearizable, FindingKind::WriteRevision) => {
            format!("A write of {object} returned a wrong resourceVersion.")
        }
        (Guarantee::Linearizable, FindingKind::StaleList) => {
            format!(
                "A list lacks a change to {object} below its resourceVersion, so a cache never gets it."
            )
        }
        (Guarantee::Linearizable, FindingKind::Presence) if finding.facts.missing.is_some() => {
            format!("A response lacks {object}, which existed at the time.")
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

/// Names the Kubernetes object at a key: `/registry/pods/default/web` is `pod default/web`. The keys of custom
/// resources have the API group before the kind.
fn object(key: &str) -> Option<String> {
    let path = key.strip_prefix("/registry/")?;
    let (first, rest) = path.split_once('/')?;
    let (kind, name) = if first.contains('.') {
        rest.split_once('/')?
    } else {
        (first, rest)
    };
    let singular = match kind {
        _ if kind.ends_with("sses") => kind.strip_suffix("es"),
        _ => kind.strip_suffix('s'),
    };
    let singular = singular.filter(|kind| !kind.is_empty() && !name.is_empty())?;
    Some(printable(&format!("{singular} {name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_keys_are_named_as_kubernetes_objects() {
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
