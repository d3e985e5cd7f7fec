//! Titles an issue by its effect and the faults before it, without the times and IDs of one run.

use checker::history::words::{and, printable};
use checker::run::RecordedStep;
use checker::verdict::{Finding, FindingKind};
use reports::{Story, capital};
use scenarios::plan::{Act, Action, Plan};

use super::actions::{locate_briefly, name_action};

const FAULTS_MAX: usize = 3;

/// GitHub allows 256 characters.
const EFFECT_CHARS_MAX: usize = 120;
const FAULTS_CHARS_MAX: usize = 120;

/// A shorter run of hexadecimal digits may be a word, a count or a revision.
const ID_CHARS_MIN: usize = 7;

/// `finding` is the story's violation, unless a step has failed instead.
pub(super) fn title(
    plan: &Plan,
    steps: &[RecordedStep<'_>],
    story: &Story,
    finding: Option<&Finding>,
) -> String {
    let effect = shorten(&describe_effect(&story.sentence, finding), EFFECT_CHARS_MAX);
    let faults = finding.map_or_else(Vec::new, |finding| name_faults(plan, steps, story, finding));
    if faults.is_empty() {
        return printable(&effect);
    }
    let faults = shorten(&and(faults), FAULTS_CHARS_MAX);
    printable(&format!("{effect}, after {faults}"))
}

fn shorten(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

fn describe_effect(headline: &str, finding: Option<&Finding>) -> String {
    let first = headline.split(". ").next().unwrap_or_default();
    let field = finding.and_then(|finding| Some(finding.kind.as_ref()?.field.as_str()));
    match (finding.and_then(Finding::finding_kind), field) {
        (Some(FindingKind::State), Some("authRevision")) => {
            "Members have different auth revisions".into()
        }
        (Some(FindingKind::State), Some(part @ ("alarms" | "leases"))) => {
            format!("Members have different {part}")
        }
        // The numbers of these are the scenario's own.
        (Some(FindingKind::Expectation | FindingKind::Limit), _) => {
            first.trim_end_matches('.').into()
        }
        (Some(kind), _) if has_id(first) => {
            let meaning = kind.meaning().split(['(', ';']).next().unwrap_or_default();
            capital(meaning.trim_end())
        }
        _ => without_times(
            first
                .trim_start_matches("Inconclusive: ")
                .trim_end_matches('.'),
        ),
    }
}

fn has_id(text: &str) -> bool {
    text.split(|char: char| !char.is_alphanumeric())
        .any(|word| {
            word.len() >= ID_CHARS_MIN
                && word.chars().all(|char| char.is_ascii_hexdigit())
                && word.contains(|char: char| char.is_ascii_digit())
        })
}

/// Removes each "at 1.37 s".
fn without_times(text: &str) -> String {
    let mut words: Vec<_> = text.split(' ').collect();
    let is_time =
        |words: &[&str]| matches!(words, ["at", number, "s"] if number.parse::<f64>().is_ok());
    while let Some(index) = words.windows(3).position(is_time) {
        words.drain(index..index + 3);
    }
    words.join(" ")
}

/// The last faults that took effect before the violation: those on the faulty members, if there are any.
fn name_faults(
    plan: &Plan,
    steps: &[RecordedStep<'_>],
    story: &Story,
    finding: &Finding,
) -> Vec<String> {
    let onset = finding.at.unwrap_or(u64::MAX);
    let mut faults: Vec<_> = steps
        .iter()
        .filter_map(|step| Some((step, &plan.steps.get(step.index)?.action)))
        .filter(|(step, action)| {
            let has_taken_effect = match action {
                Action::Arm(arm) => step.hit.is_some() && arm.act != Act::Report,
                _ => step.began.is_some() && action.traits().is_fault(),
            };
            has_taken_effect && step.first_at() <= onset
        })
        .collect();
    faults.sort_by_key(|(step, _)| step.first_at());
    let faulty = if story.odd.is_empty() {
        &finding.members
    } else {
        &story.odd
    };
    let is_on_faulty =
        |step: &RecordedStep<'_>| faulty.iter().any(|member| step.has_target(member));
    if faults.iter().any(|(step, _)| is_on_faulty(step)) {
        faults.retain(|(step, _)| is_on_faulty(step));
    }
    let mut names = Vec::new();
    for (_, action) in faults {
        let name = match action {
            Action::Arm(arm) => format!("a {} {}", name_action(action), locate_briefly(arm)),
            _ => format!("a {}", name_action(action)),
        };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names.split_off(names.len().saturating_sub(FAULTS_MAX))
}

#[cfg(test)]
mod tests {
    use checker::verdict::Kind;

    use super::*;

    #[test]
    fn an_effect_has_no_times_or_ids() {
        for (kind, field, headline, expected) in [
            (
                "state",
                "leases",
                "m2 has the leases 7 and 8, m1 has 7.",
                "Members have different leases",
            ),
            (
                "ended-early",
                "",
                "Lease 694d8a1c22f0 expired after 1 s.",
                "A lease expired before its TTL had passed",
            ),
            (
                "wrong-recovery",
                "",
                "A kill at 1.37 s would leave m1 behind. It lost a file.",
                "A kill would leave m1 behind",
            ),
            (
                "exit",
                "",
                "m1 crashed in wal.decode.",
                "m1 crashed in wal.decode",
            ),
        ] {
            let finding = Finding {
                kind: Some(Kind {
                    what: kind.into(),
                    field: field.into(),
                    ..Kind::default()
                }),
                ..Finding::default()
            };
            assert_eq!(describe_effect(headline, Some(&finding)), expected);
        }
    }
}
