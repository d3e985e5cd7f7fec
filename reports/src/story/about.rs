//! Builds the text below the headline: whether the bug is known, after which event it appeared, and what went wrong.

use std::collections::BTreeSet;

use checker::history::EffectKind;
use checker::history::words::{and, count, printable, range, verb};
use checker::history::{self, AuthRequest, ProcessEvent};
use checker::known::{KnownBug, fixed};
use checker::run::released;
use checker::verdict::{CheckReport, Exit, Finding, FindingKind, Guarantee, Judgement, Verdict};
use scenarios::bugs;

use super::guarantees::violations;
use super::own_doing::blame_no_fsync;
use super::proof::user_of;
use super::requests::SHORT;
use super::sentence::{changed, has_corrupt_alarm, leading};
use super::violation::{Violation, is_different_data, precedes_final_reads};
use super::{Bug, Proof, Story, event, is_word_at, panics};
use crate::crash_states::first_wrong_rows;
use crate::focus;
use crate::recorded::Recorded;
use crate::{LogEntry, Report, capital, clip, clock};

const SENTENCES_MAX: usize = 3;

/// A long run can have any number of members.
const ALLOWED_EXITS_MAX: usize = 5;

/// Sets the paragraph below the story's headline. It is empty if there is nothing to add.
pub(super) fn explain(
    story: &mut Story,
    recorded: &Recorded<'_>,
    violation: &Violation<'_>,
    logs: &[LogEntry],
) {
    let mut sentences = Vec::new();
    if let Some(window) = violation.crash_window {
        sentences.push(crate::crash_states::about(
            window,
            recorded.run.crash_states(),
        ));
        // The restarts had no part in this finding, so their result is news.
        if violation.finding.finding_kind() == Some(FindingKind::MissingSync) {
            let record = recorded.run.crash_states();
            sentences.extend(record.map(crate::crash_states::summary));
        }
    } else {
        if let Some((trigger, sentence)) = event::before(recorded, violation, logs) {
            story.guarantees.trigger = Some(trigger);
            sentences.push(sentence);
        }
        if violation.check.guarantee != Guarantee::Live && has_corrupt_alarm(recorded) {
            sentences.push("etcd raised the CORRUPT alarm, so members reject requests.".into());
        }
        let record = recorded.run.crash_states();
        sentences.extend(record.and_then(|record| first_wrong_rows(record, &violation.members)));
        sentences.extend(refused_start(recorded, violation));
        sentences.extend(locate(recorded, violation, story));
        sentences.extend(details(recorded, violation));
        sentences.extend(describe_members_alike(violation));
        sentences.extend(alterations(recorded));
    }
    if let Some(bug) = known_bug(recorded.report.judgement) {
        sentences.truncate(SENTENCES_MAX - 1);
        story.guarantees.before_cause = sentences.join(" ");
        let cause = format!("The bug: {}.", bug.title);
        story.guarantees.cause = Some(cause.clone());
        sentences.push(cause);
        if violation.crash_window.is_none() {
            sentences.push(format!("{}.", capital(&bug.costs)));
        }
    }
    sentences.truncate(SENTENCES_MAX);
    story.about = sentences.join(" ");
}

/// Names a member that exited because its initial check detected the divergence. It may be a sound one.
fn refused_start(recorded: &Recorded<'_>, violation: &Violation<'_>) -> Option<String> {
    let exit = violations(recorded.report.judgement, Guarantee::ProcessStaysUp)
        .find(|exit| exit.facts.follows_violation)
        .filter(|_| violation.check.guarantee != Guarantee::ProcessStaysUp)?;
    let member = exit.members.first()?;
    Some(format!(
        "{member} then refused to start, since etcd's initial corruption check found the difference."
    ))
}

/// Names the member if the headline does not, and says if no fault preceded the violation.
fn locate(recorded: &Recorded<'_>, violation: &Violation<'_>, story: &Story) -> Option<String> {
    let headline = &story.sentence;
    if let Some(leader) = violation.leader {
        return Some(format!(
            "{leader} was the leader, and only the leader expires leases."
        ));
    }
    if matches!(
        violation.check.guarantee,
        Guarantee::Limits | Guarantee::Live | Guarantee::ProcessStaysUp
    ) {
        return None;
    }
    let is_named = |member: &String| {
        member.is_empty()
            || headline
                .char_indices()
                .any(|(at, _)| is_word_at(headline, at, member))
    };
    let requests = violation.proof.iter().flat_map(|proof| &proof.requests);
    let end = requests
        .filter_map(|request| request.until)
        .chain(violation.since)
        .max()?;
    let is_undisturbed = story.guarantees.trigger.is_none()
        && recorded.run.carryover().is_none()
        && !recorded
            .faults
            .iter()
            .any(|span| span.was_done() && span.from <= end);
    let members = and(&violation.members);
    let place = match violation.proof.as_ref().and_then(Proof::wrong_response) {
        Some(_)
            if violation.check.guarantee == Guarantee::Watch && violation.damaged_at.is_none() =>
        {
            format!("One such watch was on {members}")
        }
        Some(_) if violation.revocation.is_some() => format!("{members} proposed the revocation"),
        Some(request) => format!("The wrong response came from {}", request.member),
        None if violation.proof.is_some() => format!("The responses came from {members}"),
        None => format!("The violation was seen on {members}"),
    };
    match (violation.members.iter().all(is_named), is_undisturbed) {
        (true, false) => None,
        (true, true) => Some("No fault had been injected.".into()),
        (false, false) => Some(format!("{place}.")),
        (false, true) => Some(format!("{place}, and no fault had been injected.")),
    }
}

/// What the headline omits, most important first.
fn details<'a>(recorded: &Recorded<'a>, violation: &Violation<'a>) -> Vec<String> {
    let Violation { check, finding, .. } = violation;
    let mut sentences = Vec::new();
    match check.guarantee {
        Guarantee::Converges if precedes_final_reads(recorded, finding) => {}
        Guarantee::Converges if violation.odd == finding.odd => {
            sentences.extend(describe_revisions(finding))
        }
        Guarantee::Durable => sentences.extend(describe_lost_writes(finding)),
        Guarantee::Watch => {
            sentences.extend(describe_wrong_event(finding));
            sentences.extend(describe_new_watch(recorded, finding));
        }
        Guarantee::AuthConsistent => {
            sentences.extend(describe_permission_change(recorded, finding))
        }
        Guarantee::ProcessStaysUp => {
            if finding.facts.data_race {
                sentences.extend(finding.explanation.first().map(|text| printable(text)));
            } else {
                sentences.extend(fatal_message(finding));
            }
            sentences.extend(describe_other_exits(recorded, check, finding));
        }
        Guarantee::Limits => {
            if finding.finding_kind() == Some(FindingKind::LogLine) {
                let example = finding
                    .explanation
                    .iter()
                    .find(|line| line.contains(" logged: "));
                sentences.extend(example.map(|line| clip(line)));
            }
            let others = check.findings[1..]
                .iter()
                .filter(|other| other.kind.is_some())
                .count();
            if others > 0 {
                let more = count(others, "more finding");
                sentences.push(format!("The report has {more} about limits."));
            }
        }
        _ => {}
    }
    sentences
}

/// What a watch received and what was right, if an event has a wrong field. The proof has room for neither.
fn describe_wrong_event(finding: &Finding) -> Option<String> {
    use FindingKind::{IsCreate, PrevKv, Reliable};
    let has_wrong_field = matches!(finding.finding_kind()?, IsCreate | PrevKv | Reliable);
    if !has_wrong_field || finding.facts.missing.is_some() {
        return None;
    }
    let lines = finding.explanation.get(..finding.facts.rule?)?;
    (!lines.is_empty()).then(|| printable(&lines.join(" ")))
}

/// Says that a watch had only just been created, which suggests a race with its creation.
fn describe_new_watch(recorded: &Recorded<'_>, finding: &Finding) -> Option<String> {
    const NEW_NS: u64 = 10_000_000;
    // A filter applies to every event, so the first is no more likely to be a race.
    if finding.finding_kind() == Some(FindingKind::Filtered) {
        return None;
    }
    let find_watch = |id| recorded.run.watches.iter().find(|watch| watch.op.id == id);
    let watch = finding.cited().find_map(find_watch)?;
    let created = watch
        .messages
        .iter()
        .find(|message| message.response.created)?;
    let age = finding.at?.checked_sub(created.at)?;
    (1..NEW_NS).contains(&age).then(|| {
        format!(
            "The watch went wrong only {} after its creation.",
            clock::span(age)
        )
    })
}

/// Names the other members that broke the same rule, if the headline does not.
fn describe_members_alike(violation: &Violation<'_>) -> Option<String> {
    use Guarantee as G;
    let Violation { check, finding, .. } = violation;
    // The findings of the other guarantees also cite sound members.
    let is_about_one_member = matches!(
        check.guarantee,
        G::Lease | G::Locks | G::Permitted | G::Serializable | G::Errors | G::Headers
    ) || check.guarantee == G::Linearizable && finding.members.len() == 1;
    if !is_about_one_member || violation.leader.is_some() {
        return None;
    }
    let alike = check.findings.iter().filter(|other| {
        other.kind == finding.kind && other.issue == finding.issue && other.members.len() == 1
    });
    let others: BTreeSet<_> = alike
        .flat_map(|other| &other.members)
        .filter(|member| !finding.members.contains(member))
        .collect();
    (!others.is_empty()).then(|| format!("The same was seen on {}.", and(others)))
}

/// How many cases the run's generated requests covered.
pub(super) fn covered_cases(recorded: &Recorded<'_>) -> Option<String> {
    let records = recorded.run.recorded.observations.list.iter();
    let counts: Vec<_> = records
        .filter_map(|record| match record {
            checker::history::ObservationRecord::CoveredCases(cases) => {
                Some(format!("{} of {} {}", cases.covered, cases.all, cases.what))
            }
            _ => None,
        })
        .collect();
    (!counts.is_empty()).then(|| format!("The requests covered {}.", and(counts)))
}

fn describe_revisions(finding: &Finding) -> Option<String> {
    let (FindingKind::Revision, [own, usual], [_, ..]) = (
        finding.finding_kind()?,
        finding.revisions.as_slice(),
        finding.odd.as_slice(),
    ) else {
        return None;
    };
    let side = if own > usual { "many" } else { "few" };
    let odd = and(&finding.odd);
    Some(format!(
        "{odd} counted too {side} writes, and ended at revision {own} instead of {usual}."
    ))
}

/// A sentence for each member's first exit that a fault allowed.
pub(super) fn allowed_exits(judgement: &Judgement) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let describe = |exit: &Finding| {
        if exit.says.is_empty() {
            format!("{}.", exit.title)
        } else {
            format!("{}: \"{}\".", exit.title, printable(&exit.says))
        }
    };
    judgement
        .allowed_exits()
        .filter(|exit| seen.insert(&exit.members))
        .take(ALLOWED_EXITS_MAX)
        .map(describe)
        .collect()
}

/// Says which members exited after a fault, what became of those whose files a step has altered, and that a step has
/// discarded requests.
pub(super) fn alterations(recorded: &Recorded<'_>) -> Vec<String> {
    let checks = &recorded.report.judgement.checks;
    let mut sentences = allowed_exits(recorded.report.judgement);
    let recorded_repairs = recorded
        .effects
        .iter()
        .filter_map(|effect| match &effect.effect {
            EffectKind::NotServedOnAlteredFiles { repair } => {
                Some((effect.member.as_str(), repair.as_str()))
            }
            _ => None,
        });
    let noted_repairs = recorded
        .notes
        .iter()
        .filter_map(|(_, note)| released::repair_of_altered_files(note));
    for (member, repair) in recorded_repairs.chain(noted_repairs) {
        sentences.push(printable(&format!(
            "{member} did not serve on its altered files, and {repair}."
        )));
    }
    if checks
        .iter()
        .flat_map(|check| &check.coverage.judged)
        .any(|cases| cases.what == checker::judge::DISCARDED_HISTORY)
    {
        let mut steps = recorded.run.steps().iter();
        let (source, step) =
            if steps.any(|step| step.kind() == Some(history::FaultAction::RestoreBackup)) {
                ("backup", "restore")
            } else {
                ("forced member", "forced start")
            };
        sentences.push(format!(
            "The data went back to that of the {source}. The requests that the {step} discarded were checked separately, and are not shown."
        ));
    }
    sentences
}

/// Describes the last change to a user's permissions.
fn describe_permission_change(recorded: &Recorded<'_>, finding: &Finding) -> Option<String> {
    let asked = finding.observations.first()?;
    let asked = recorded.run.asked().find(|request| request.id == *asked)?;
    let user = user_of(asked)?;
    let name = printable(user);
    let change = changed(recorded, user)?;
    let at = clock::moment(change.until);
    let keys = |key, end| range(key, end, SHORT);
    match &change.request {
        history::Request::Auth(AuthRequest::RoleGrantPermission { key, range_end, .. }) => Some(
            format!("{name} was granted {} at {at}.", keys(key, range_end)),
        ),
        history::Request::Auth(AuthRequest::RoleRevokePermission { key, range_end, .. }) => Some(
            format!("{name} lost access to {} at {at}.", keys(key, range_end)),
        ),
        _ => None,
    }
}

/// Quotes the message of a crash, which other log lines can follow.
fn fatal_message(finding: &Finding) -> Option<String> {
    let message = clip(&super::context::shorten_paths(&finding.says));
    let at = finding
        .at
        .map(|at| format!(" at {}", clock::moment(at)))
        .unwrap_or_default();
    (!message.is_empty()).then(|| format!("It logged{at}: \"{message}\"."))
}

/// Names the first unplanned exit of each member that the headline is not about.
fn describe_other_exits<'a>(
    recorded: &Recorded<'a>,
    check: &'a CheckReport,
    leading: &'a Finding,
) -> Vec<String> {
    let mut named: BTreeSet<_> = leading.members.iter().collect();
    named.extend(panics::members_alike(recorded, check, leading));
    let describe = |exit: &'a ProcessEvent| {
        let finding = check.findings.iter().find(|finding| {
            finding.kind.is_some()
                && finding.at == Some(exit.at)
                && finding.members.contains(&exit.member)
        })?;
        let frames = panics::frames_of(recorded, check.guarantee, finding);
        let (member, at) = (&exit.member, clock::moment(exit.at));
        named
            .insert(member)
            .then(|| match panics::function(&frames) {
                Some(function) => format!("{member} crashed at {at} in {}.", printable(&function)),
                None => format!("{member} exited unexpectedly at {at}."),
            })
    };
    recorded.unplanned_ends().filter_map(describe).collect()
}

fn describe_lost_writes(finding: &Finding) -> Option<String> {
    let facts = &finding.facts;
    let members = and(&finding.members);
    let (keys, is) = (count(facts.keys, "key"), |one, many| {
        verb(facts.keys, one, many)
    });
    Some(match finding.finding_kind()? {
        _ if facts.keys == 0 => return None,
        FindingKind::Lost => {
            let (writes, are) = (facts.writes, verb(facts.writes, "is", "are"));
            let writes = count(writes, "acknowledged write");
            format!("At least {writes} of {keys} {are} gone on {members}.")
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

/// The one known bug that explains the headline's violation and all others.
fn known_bug(judgement: &Judgement) -> Option<&'static bugs::Bug> {
    let judgement = focus::without_other_bugs(judgement);
    let ([known], 0) = (judgement.known.as_slice(), judgement.new) else {
        return None;
    };
    if focus::regression(&judgement).is_some() || known.only_resembles {
        return None;
    }
    bugs::find_by_name(&known.issue)
}

const ETCD: &str = "https://github.com/etcd-io/etcd";

/// Says whether the violation is a known bug and which release fixes it. Also returns the bugs mentioned.
pub(super) fn fix(report: &Report<'_>) -> (String, Vec<Bug>) {
    let judgement = &*focus::without_other_bugs(report.judgement);
    if judgement.broken().next().is_none() {
        return (String::new(), Vec::new());
    }
    if let Some(text) = blame_no_fsync(report, judgement) {
        return (text, Vec::new());
    }
    let planted = report.plan.planted.as_ref();
    let planted = planted.map(|planted| bug(report, &bugs::named(&planted.issue)));
    let known = judgement
        .known
        .iter()
        .map(|known| bug(report, &known.issue));
    let known: Vec<_> = known.filter(|bug| Some(bug) != planted.as_ref()).collect();
    if let Some(reason) = focus::regression(judgement)
        && judgement.new == 0
        && !known.is_empty()
    {
        let names: Vec<_> = known.iter().map(|bug| bug.name.as_str()).collect();
        let text = format!("Treated as new: it resembles {}, but {reason}.", and(names));
        return (text, known);
    }
    let explained = judgement.new == 0 || !known.is_empty();
    let fixed = matching_fixed_bugs(report, judgement);
    let possible = judgement
        .possible
        .iter()
        .filter(|_| !explained && planted.is_none() && fixed.is_empty());
    let possible: Vec<_> = possible.map(|name| bug(report, name)).collect();

    let mut text = Vec::new();
    if let Some(bug) = &planted {
        let but = if explained {
            ""
        } else {
            ", but nothing shows that it caused this violation"
        };
        text.push(format!("{} was planted for this run{but}.", bug.name));
    }
    match known.as_slice() {
        [] => {}
        // The headline is about a violation that is new.
        some if judgement.new > 0 => {
            let some = list(some, "; ");
            text.push(format!(
                "{} Other violations in this run are known: {some}.",
                describe_new(report, judgement, &fixed)
            ));
        }
        some if judgement.known.iter().any(|known| known.only_resembles) => {
            let bugs = verb(some.len(), "a known bug", "known bugs");
            text.push(format!(
                "It resembles {bugs}: {}. One run cannot rule out a regression, so a job repeats it.",
                list(some, "; ")
            ));
        }
        [only] => text.push(format!("A known bug, {}: {}.", only.fixed(), only.name)),
        several => {
            let number = several.len();
            text.push(format!("{number} known bugs: {}.", list(several, "; ")));
        }
    }
    match possible.as_slice() {
        _ if explained || planted.is_some() => {}
        [] => text.push(describe_new(report, judgement, &fixed)),
        some => {
            text.extend(describe_resemblance(judgement));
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
        text.push(describe_releases(judgement, finding));
    }
    if planted.is_none() && !known.is_empty() {
        text.extend(checker::judge::damaged_members(judgement).map(printable));
    }
    // Hunts and comparisons do not take their result from the run's exit code.
    if !report.plan.is_hunt() && focus::chosen(judgement).is_none() {
        text.extend(describe_doubt(judgement));
    }
    let named = planted
        .into_iter()
        .chain(known)
        .chain(possible)
        .chain(fixed);
    (text.join(" "), named.collect())
}

/// A key that runs with the same bug share: its name if it has one, or else the kind of the headline's violation.
pub(super) fn identify(report: &Report<'_>, violation: &Violation<'_>) -> String {
    let Violation { check, finding, .. } = violation;
    if let Some(issue) = &finding.issue {
        return issue.clone();
    }
    if let [fixed] = &matching_fixed_bugs(report, report.judgement)[..] {
        return fixed.name.clone();
    }
    if is_different_data(check.guarantee, finding) {
        return check.guarantee.to_string();
    }
    let kind = finding.finding_kind().map_or("", FindingKind::name);
    let identity = panics::identify(&violation.frames, finding);
    format!("{} {kind} {identity}", check.guarantee)
        .trim_end()
        .to_owned()
}

/// The bugs that the tested store should no longer have, and whose evidence the headline's new violation has.
fn matching_fixed_bugs(report: &Report<'_>, judgement: &Judgement) -> Vec<Bug> {
    let Some((check, finding)) = leading(judgement) else {
        return Vec::new();
    };
    if judgement.new == 0 || finding.issue.is_some() || report.plan.planted.is_some() {
        return Vec::new();
    }
    let candidates = bugs::fixed_in_store(report.plan);
    let describe = |matched: &KnownBug| Bug {
        fixed_in: Some(matched.state.clone()),
        ..bug(report, &matched.name)
    };
    let matches = fixed::matching(
        report.run,
        report.judgement,
        check.guarantee,
        finding,
        &candidates,
    );
    matches.into_iter().map(describe).collect()
}

fn describe_resemblance(judgement: &Judgement) -> Option<String> {
    let resemblance = leading(judgement)?.1.resemblance()?;
    Some(format!(
        "Treated as new: it {resemblance}, but the run has no evidence of the cause."
    ))
}

/// Says how the headline's violation compares with the known bugs. Those without a signature cannot be ruled out.
fn describe_new(report: &Report<'_>, judgement: &Judgement, fixed: &[Bug]) -> String {
    if !fixed.is_empty() {
        let describe =
            |bug: &Bug| Some(format!("{}, fixed in {}", bug.name, bug.fixed_in.as_ref()?));
        let bugs: Vec<_> = fixed.iter().filter_map(describe).collect();
        return format!(
            "This resembles {}. The build may lack the fix.",
            bugs.join(", or ")
        );
    }
    if let Some(text) = describe_resemblance(judgement) {
        return text;
    }
    let listed = bugs::of(report.plan);
    if listed.iter().all(|(bug, _)| bug.is_recognisable()) {
        "Not a known bug.".into()
    } else {
        "Matches no known bug's signature.".into()
    }
}

/// Names the releases behind a finding, in a run with several. Damage survives an upgrade.
fn describe_releases(judgement: &Judgement, finding: &Finding) -> String {
    let seen_on = &finding.facts.releases;
    let origin = judgement
        .known
        .iter()
        .filter(|known| Some(&known.issue) == finding.issue.as_ref())
        .map(|known| &known.release)
        .find(|release| !release.is_empty() && !seen_on.contains(release));
    printable(&match origin {
        Some(release) => format!("It arose on {release}."),
        None => format!("Seen on {}.", and(seen_on)),
    })
}

/// Says why a run with only known bugs is inconclusive. The reason that most checks share is the likeliest cause.
fn describe_doubt(judgement: &Judgement) -> Option<String> {
    if Exit::of(judgement.exit) != Exit::Inconclusive {
        return None;
    }
    if let Some(why) = checker::judge::early_end(judgement) {
        return Some(format!("The rest is inconclusive: {}.", clip(why)));
    }
    let reasons: Vec<_> = judgement
        .checks
        .iter()
        .filter(|check| check.rest.unwrap_or(check.verdict) == Verdict::Inconclusive)
        .filter_map(|check| check.findings.iter().find(|finding| finding.kind.is_none()))
        .map(|finding| &finding.title)
        .collect();
    let reason = reasons
        .iter()
        .max_by_key(|reason| reasons.iter().filter(|other| other == reason).count())?;
    Some(format!("The rest is inconclusive: {}.", clip(reason)))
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
