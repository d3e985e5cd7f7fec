//! Says what a verdict does not cover. The summaries of runs, suites and comparisons all take their notes from here.

use checker::history::words::{count, printable};
use checker::verdict::{CheckReport, Exit, Guarantee, Judgement, Verdict};

/// What a run with a conclusive verdict did not check, each with the reason: `2 limits (only for other releases or
/// stores)`. Equal notes of different runs are listed once, so they should not name members or times.
pub fn not_checked(judgement: &Judgement) -> Vec<String> {
    let mut notes = Vec::new();
    if !matches!(judgement.verdict, Verdict::Holds | Verdict::Violated) {
        return notes;
    }
    for check in &judgement.checks {
        if check.verdict == Verdict::Inconclusive {
            notes.extend(describe_inconclusive(check, Exit::of(judgement.exit)));
        } else if check.guarantee == Guarantee::Limits {
            notes.extend(check.coverage.not_judged.iter().map(|cases| {
                format!(
                    "{} ({})",
                    count(cases.count as usize, &cases.what),
                    cases.why
                )
            }));
        }
    }
    for check in judgement
        .checks
        .iter()
        .filter(|check| check.verdict != Verdict::NotRun)
    {
        let avoidable = check.coverage.rules_off.iter().filter(|off| off.avoidable);
        notes.extend(
            avoidable.map(|off| format!("{}: {} ({})", check.guarantee, off.rule, off.why)),
        );
    }
    notes
}

/// The stale anchors that a run went on without, each as `what (why)`.
pub fn stale_anchors(judgement: &Judgement) -> Vec<String> {
    let anchors = checker::judge::stale_anchors(judgement);
    anchors
        .map(|(anchor, why)| printable(&format!("{anchor} ({why})")))
        .collect()
}

/// `None` if the check found only possible effects of a violation that fails the run anyway.
fn describe_inconclusive(check: &CheckReport, exit: Exit) -> Option<String> {
    let why = match &check.findings[..] {
        [reason] if reason.facts.follows_violation => {
            if exit == Exit::Violated {
                return None;
            }
            "the known bug may have caused what it found"
        }
        _ => "inconclusive",
    };
    Some(format!("the `{}` check ({why})", check.guarantee))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_violation_does_not_hide_what_else_was_not_checked() {
        let skipped = json!({"not_judged": [{"count": 2, "what": "limit", "why": "too old"}]});
        let checks = [("durable", "violated"), ("watch", "inconclusive"), ("limits", "holds")].map(|(guarantee, verdict)| {
            json!({"guarantee": guarantee, "verdict": verdict, "engine": "", "summary": "", "findings": [], "coverage": skipped})
        });
        let judgement = json!({
            "major": 1, "minor": 9, "build": "", "options": [], "complete": true, "verdict": "violated", "exit": 5,
            "new": 0, "guarantee": null, "operations": [], "checks": checks,
        });
        let mut judgement = Judgement::read(judgement.to_string().as_bytes()).unwrap();
        assert_eq!(
            not_checked(&judgement),
            ["the `watch` check (inconclusive)", "2 limits (too old)"]
        );

        let mut reason = checker::verdict::Finding::default();
        reason.facts.follows_violation = true;
        judgement.checks[1].findings.push(reason);
        assert_eq!(
            not_checked(&judgement)[0],
            "the `watch` check (the known bug may have caused what it found)"
        );
        judgement.exit = Exit::Violated.code();
        assert_eq!(not_checked(&judgement), ["2 limits (too old)"]);
    }
}
