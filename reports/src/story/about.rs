//! Builds the text below the headline: whether the bug is known, when it began, and how it affects clients.

use std::collections::BTreeSet;

use checker::history::words::{and, count, printable, range, verb};
use checker::history::{
    self, AuthRequest, FaultAction, How, ObservationRecord, ProcessEvent, ProcessEventKind,
};
use checker::run::Class;
use checker::verdict::{CheckReport, Finding, FindingKind, Guarantee, Verdict};
use scenarios::bugs;
use scenarios::plan::about;

use super::proof::user_of;
use super::requests::SHORT;
use super::sentence::{changed, leading, others};
use super::{Bug, is_about_outage};
use crate::faults::{FaultSpan, FaultState};
use crate::recorded::Recorded;
use crate::{Report, capital, clip, clock};

/// Builds the paragraph below the headline. Empty if there is nothing to add.
pub(super) fn of(
    recorded: &Recorded<'_>,
    check: &CheckReport,
    finding: &Finding,
    since: Option<u64>,
) -> String {
    let mut sentences = Vec::new();
    let member = match finding.odd.as_slice() {
        [only] => Some(only.as_str()),
        _ => None,
    };
    if let Some(window) = recorded
        .run
        .crash_states()
        .and_then(|record| finding.crash_window(record))
    {
        sentences.push(crate::crash_states::about(window));
    } else if let (Some(member), Some(since)) = (member, since.or(finding.at)) {
        sentences.extend(last_fault(recorded, member, since));
    }
    match check.guarantee {
        Guarantee::AuthConsistent => {
            sentences.extend(member.and_then(|member| describe_denials(recorded, member, finding)))
        }
        Guarantee::ProcessStaysUp => {
            sentences.extend(fatal_message(finding));
            sentences.extend(describe_other_exits(recorded, check, finding));
        }
        _ => {}
    }
    if let (Some(member), Some(since)) = (member, since)
        && matches!(
            check.guarantee,
            Guarantee::Converges | Guarantee::Durable | Guarantee::Linearizable
        )
    {
        let others = others(recorded, &finding.odd);
        sentences.push(format!(
            "By {}, {member}'s responses differed from those of {others}.",
            clock::moment(since)
        ));
    }
    if check.guarantee != Guarantee::Durable {
        sentences.extend(describe_lost_writes(recorded, &finding.odd));
    }
    if is_about_outage(recorded.report.judgement) {
        sentences.extend(describe_safety_violation(recorded));
    }
    sentences.extend(costs(recorded));
    sentences.join(" ")
}

/// Describes the last fault on a member before it diverged: "m3 was killed at 1.89 s while it was defragmented, and
/// was started again at 2.04 s."
fn last_fault(recorded: &Recorded<'_>, member: &str, since: u64) -> Option<String> {
    let hits = |span: &&FaultSpan<'_>| {
        span.from <= since && span.targets.iter().any(|target| target == member)
    };
    let word = |action: &str| {
        about(action)
            .map(|row| row.effect)
            .filter(|sentences| !sentences.is_empty())
    };
    let spans: Vec<_> = recorded.faults.iter().filter(hits).collect();
    let ends = recorded
        .run
        .processes()
        .filter(|event| event.member == member && event.at <= since);
    let end = ends
        .filter(|event| event.event != ProcessEventKind::Started && event.is_planned())
        .last();
    let last = spans
        .iter()
        .rev()
        .find(|span| span.state != FaultState::Skipped && word(span.action).is_some());
    let at = |ns| clock::moment(ns);
    let (sentences, from) = match (end, last) {
        // An armed fault kills without a step of its own.
        (Some(end), last) if last.is_none_or(|last| last.from < end.at) => {
            let by_step = last.filter(|last| {
                last.until >= end.at && last.kind() != Some(FaultAction::Defragment)
            });
            (
                by_step
                    .and_then(|last| word(last.action))
                    .unwrap_or_else(|| ended(end)),
                end.at,
            )
        }
        (_, Some(last)) => (effect_at_start(last.action, word(last.action)?), last.from),
        _ => return None,
    };
    let during = spans.iter().find(|span| {
        let own = word(span.action) == Some(sentences);
        !own && span.from <= from
            && span.ended.is_none_or(|ended| ended >= from)
            && span.kind().is_some_and(is_circumstance)
    });
    let during = during.and_then(|span| word(span.action));
    let during = during.map_or_else(String::new, |during| format!(" while it {during}"));
    let back = recorded.run.processes().find(|event| {
        event.member == member && event.event == ProcessEventKind::Started && event.at > from
    });
    let back = match (back, end) {
        (Some(back), Some(end)) if end.at >= from && sentences != "was restarted" => {
            format!(", and was started again at {}", at(back.at))
        }
        _ => String::new(),
    };
    Some(format!(
        "{member} {sentences} at {}{during}{back}.",
        at(from)
    ))
}

/// Words a step's effect for the time at which the step began. A member joins seconds later.
pub(super) fn effect_at_start<'a>(action: &str, effect: &'a str) -> &'a str {
    if action == "member_add" {
        "began to join the cluster"
    } else {
        effect
    }
}

/// Says what became of the members whose files a step has altered, and that a restore has discarded requests.
pub(super) fn alterations(recorded: &Recorded<'_>) -> Option<String> {
    let checks = &recorded.report.judgement.checks;
    let exits = checks
        .iter()
        .filter(|check| check.guarantee == Guarantee::ProcessStaysUp)
        .flat_map(|check| &check.findings);
    let mut seen = BTreeSet::new();
    let first_exits = exits
        .filter(|exit| exit.kind.is_none() && !exit.says.is_empty() && seen.insert(&exit.members));
    let mut sentences = Vec::from_iter(
        first_exits.map(|exit| format!("{}: \"{}\".", exit.title, printable(&exit.says))),
    );
    for record in &recorded.run.recorded.observations.list {
        if let ObservationRecord::Note { text, .. } = record
            && text.contains("on its altered files")
        {
            sentences.push(format!("{}.", printable(text)));
        }
    }
    if checks
        .iter()
        .flat_map(|check| &check.coverage.judged)
        .any(|cases| cases.what.starts_with("discarded histor"))
    {
        sentences.push(
            "The requests that the restore discarded were checked separately, and are not shown."
                .into(),
        );
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

/// Whether an action is mentioned if another fault happens during it.
fn is_circumstance(action: FaultAction) -> bool {
    matches!(
        action,
        FaultAction::Defragment
            | FaultAction::Kill
            | FaultAction::Terminate
            | FaultAction::Pause
            | FaultAction::Cut
            | FaultAction::CompactPastWatches
            | FaultAction::BlackholeMember
            | FaultAction::ExpireLeases
            | FaultAction::PowerCycle
            | FaultAction::ForceNewCluster
            | FaultAction::RollingRestart
            | FaultAction::Restore
    )
}

/// Describes a process exit that a fault caused, but that is not a nemesis step itself: "panicked at a failpoint".
fn ended(end: &ProcessEvent) -> &'static str {
    match end.excuse().map(|cause| cause.how) {
        Some(How::Failed) => "exited after injected system call failures",
        Some(How::Damaged | How::FilesDamaged | How::RolledBack) => {
            "exited after its files were damaged"
        }
        Some(How::StartedAfterRemoval) => "exited after its removal",
        Some(How::Unheard) => "could not join",
        Some(How::Panicked) => "panicked at a failpoint",
        Some(How::Killed | How::Stopped | How::Untraced | How::Removed) | None => "was killed",
    }
}

/// Describes the last change to a user's permissions, and how many requests `member` has rejected since.
fn describe_denials(recorded: &Recorded<'_>, member: &str, finding: &Finding) -> Option<String> {
    let asked = finding.observations.first()?;
    let asked = recorded.run.asked().find(|request| request.id == *asked)?;
    let user = user_of(asked)?;
    let name = printable(user);
    let change = changed(recorded, user);
    let since = change.map_or(0, |change| change.until);
    let (at, keys) = (clock::moment(since), |key, end| range(key, end, SHORT));
    let changed = change.and_then(|change| match &change.request {
        history::Request::Auth(AuthRequest::RoleGrantPermission { key, range_end, .. }) => Some(
            format!("{name} was granted {} at {at}.", keys(key, range_end)),
        ),
        history::Request::Auth(AuthRequest::RoleRevokePermission { key, range_end, .. }) => Some(
            format!("{name} lost access to {} at {at}.", keys(key, range_end)),
        ),
        _ => None,
    });
    let refused = recorded.run.traffic().iter().filter(|op| {
        let is_theirs = op.member == member && op.user == Some(user);
        is_theirs && op.class == Class::Refused && op.call > since
    });
    let changed = changed?;
    Some(match refused.count() {
        0 => changed,
        number => {
            format!("{changed} {member} has rejected {number} of {name}'s requests since.")
        }
    })
}

/// Quotes the message of a crash, which other log lines can follow.
fn fatal_message(finding: &Finding) -> Option<String> {
    (!finding.says.is_empty()).then(|| format!("It logged: \"{}\".", clip(&finding.says)))
}

/// Names the first unplanned exit of each member that the headline is not about.
fn describe_other_exits(
    recorded: &Recorded<'_>,
    check: &CheckReport,
    leading: &Finding,
) -> Option<String> {
    let is_violation = |exit: &&ProcessEvent| {
        check.findings.iter().any(|finding| {
            finding.kind.is_some()
                && finding.at == Some(exit.at)
                && finding.members.contains(&exit.member)
        })
    };
    let mut named = BTreeSet::from_iter(&leading.members);
    let exits = recorded.unplanned_ends().filter(is_violation);
    let others = exits.filter(|exit| named.insert(&exit.member)).map(|exit| {
        let (member, at) = (&exit.member, clock::moment(exit.at));
        format!("{member} exited unexpectedly at {at}.")
    });
    others.reduce(|text, next| format!("{text} {next}"))
}

/// Quotes a violation that the headline about an outage would hide. Lost writes have their own sentence.
fn describe_safety_violation(recorded: &Recorded<'_>) -> Option<String> {
    use Guarantee::{Durable, Limits, Live, ProcessStaysUp};
    let check = recorded.report.judgement.checks.iter().find(|check| {
        check.verdict == Verdict::Violated
            && !matches!(check.guarantee, Durable | Limits | Live | ProcessStaysUp)
    })?;
    let title = clip(&check.findings.first()?.title);
    Some(format!(
        "The run also violates {}: {title}.",
        check.guarantee
    ))
}

/// Describes the writes that the faulty members lost. The others may lack a write that only a diverged member made.
fn describe_lost_writes(recorded: &Recorded<'_>, odd: &[String]) -> Option<String> {
    let mut checks = recorded.report.judgement.checks.iter();
    let durable = checks.find(|check| {
        check.guarantee == Guarantee::Durable && check.verdict == Verdict::Violated
    })?;
    let is_theirs =
        |lost: &&Finding| odd.is_empty() || lost.members.iter().any(|name| odd.contains(name));
    let first = durable.findings.iter().find(is_theirs)?;
    let (facts, members) = (&first.facts, and(&first.members));
    let (keys, is) = (count(facts.keys, "key"), |one, many| {
        verb(facts.keys, one, many)
    });
    Some(match first.finding_kind()? {
        _ if facts.keys == 0 => return None,
        FindingKind::Lost => {
            let (writes, are) = (facts.writes, verb(facts.writes, "is", "are"));
            let writes = count(writes, "acknowledged write");
            format!("{writes} of {keys} {are} gone on {members}.")
        }
        FindingKind::Undeleted => {
            let keys = count(facts.keys, "deleted key");
            format!("{keys} {} back on {members}.", is("is", "are"))
        }
        FindingKind::FromNowhere => {
            let has = is("has", "have");
            format!("{keys} on {members} {has} a value that no successful put wrote.")
        }
        _ => return None,
    })
}

/// Describes the known bug, its impact, and the evidence that identifies it, if there is any.
fn costs(recorded: &Recorded<'_>) -> Option<String> {
    let judgement = recorded.report.judgement;
    let ([known], 0) = (judgement.known.as_slice(), judgement.new) else {
        return None;
    };
    let bug = bugs::record()
        .iter()
        .find(|bug| bug.name() == known.issue)?;
    let sentences = format!("The bug: {}. {}.", bug.title, capital(&bug.costs));
    Some(if known.likely || known.by.is_empty() {
        sentences
    } else {
        format!("{sentences} It is identified by {}.", printable(&known.by))
    })
}

const ETCD: &str = "https://github.com/etcd-io/etcd";

/// Says whether the violation is a known bug and which release fixes it. Also returns the bugs mentioned.
pub(super) fn fix(report: &Report<'_>) -> (String, Vec<Bug>) {
    let judgement = report.judgement;
    if judgement.broken().next().is_none() {
        return (String::new(), Vec::new());
    }
    let planted = report.plan.planted.as_ref();
    let planted = planted.map(|planted| bug(report, &bugs::named(&planted.issue)));
    let known = judgement
        .known
        .iter()
        .map(|known| bug(report, &known.issue));
    let known: Vec<_> = known.filter(|bug| Some(bug) != planted.as_ref()).collect();
    let explained = judgement.new == 0 || !known.is_empty();
    let possible = judgement
        .possible
        .iter()
        .filter(|_| !explained && planted.is_none());
    let possible: Vec<_> = possible.map(|name| bug(report, name)).collect();

    let mut text = Vec::new();
    if let Some(bug) = &planted {
        let but = if explained {
            ""
        } else {
            ", but does not explain this violation"
        };
        text.push(format!("{} was planted for this run{but}.", bug.name));
    }
    match known.as_slice() {
        [] => {}
        // The first sentence may be about the violation that is new.
        some if judgement.new > 0 => {
            let some = list(some, "; ");
            text.push(format!(
                "Some of these violations are new. Known bugs in this run: {some}."
            ));
        }
        [only] => text.push(format!("A known bug, {}: {}.", only.fixed(), only.name)),
        several if judgement.known.iter().all(|known| known.ambiguous) => {
            text.push(format!("A known bug: {}.", list(several, " or ")));
        }
        several => {
            let number = several.len();
            text.push(format!("{number} known bugs: {}.", list(several, "; ")));
        }
    }
    match possible.as_slice() {
        _ if explained || planted.is_some() => {}
        [] => text.push("Not a known bug.".into()),
        some => {
            let bugs = verb(some.len(), "bug", "bugs");
            text.push(format!(
                "Known {bugs} can occasionally cause this: {}.",
                list(some, " or ")
            ));
        }
    }
    if let Some((_, finding)) = leading(judgement)
        && !finding.facts.releases.is_empty()
    {
        let releases = printable(&and(&finding.facts.releases));
        text.push(format!("Seen on {releases}."));
    }
    let named = planted.into_iter().chain(known).chain(possible);
    (text.join(" "), named.collect())
}

fn list(bugs: &[Bug], between: &str) -> String {
    let each = bugs
        .iter()
        .map(|bug| format!("{}, {}", bug.name, bug.fixed()));
    each.collect::<Vec<_>>().join(between)
}

impl Bug {
    fn fixed(&self) -> String {
        match &self.fixed_in {
            Some(release) => format!("fixed in etcd {release}"),
            None => "not fixed yet".into(),
        }
    }
}

fn bug(report: &Report<'_>, name: &str) -> Bug {
    let known = report
        .judgement
        .known
        .iter()
        .find(|known| known.issue == name);
    let seen_on = std::iter::once(&report.plan.store)
        .chain(&report.plan.swaps)
        .find(|store| known.is_some_and(|known| known.release == store.version));
    let of_release = seen_on.map_or_else(|| bugs::of(report.plan), bugs::of_store);
    let range = of_release.iter().find(|(bug, _)| bug.name() == name);
    let fixed_in = range.and_then(|(_, range)| range.to.as_ref());
    let short = name.trim_start_matches("etcd ");
    let number = |text: &str| text.parse::<u32>().ok();
    let issue = short.strip_prefix('#').and_then(number);
    let pull = short.strip_prefix("PR ").and_then(number);
    let url = issue.map(|issue| format!("{ETCD}/issues/{issue}"));
    Bug {
        name: short.into(),
        url: url.or(pull.map(|pull| format!("{ETCD}/pull/{pull}"))),
        fixed_in: fixed_in.map(ToString::to_string),
    }
}
