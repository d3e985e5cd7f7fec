//! Extracts the distinct findings of a session from its verdict.

use std::path::Path;

use checker::known::Failure;
use checker::verdict::Judgement;
use scenarios::bugs;

use crate::hunter::symptom;

#[derive(Clone, Debug)]
pub struct Sighting {
    /// Only the part that a hunt [stores](symptom::stored_part).
    pub(crate) failure: Failure,
    pub(crate) title: String,
    pub(crate) explanation: Vec<String>,
    /// The known bug that the finding is attributed to.
    pub known: Option<String>,
    pub(crate) resemblance: Option<String>,
    /// Why the finding is intended behaviour of etcd, if it is.
    pub by_design: Option<&'static str>,
    /// The releases of the members that produced the finding; empty unless the cluster was mixed.
    pub(crate) releases: Vec<String>,
}

impl Sighting {
    /// The findings of the run in `dir`. Fails if the machine spoiled the run, for example with a full disk.
    pub(crate) fn of_run(dir: &Path, judgement: &Judgement) -> anyhow::Result<Vec<Self>> {
        if let Some(problem) = checker::judge::machine_problem(judgement) {
            anyhow::bail!("run {}: {problem}", dir.display());
        }
        Ok(Self::all_in(judgement, symptom::stored_part))
    }

    /// Extracts a verdict's findings, one per symptom and known bug. If a member crashed, hangs and later findings are
    /// treated as consequences of the crash.
    pub(crate) fn all_in(judgement: &Judgement, part_of: fn(&Failure) -> Failure) -> Vec<Self> {
        let first_crash = Failure::each(judgement)
            .filter(|(failure, _)| failure.is_crash())
            .map(|(_, finding)| finding.at.unwrap_or(0))
            .min();
        let mut all: Vec<Self> = Vec::new();
        for (failure, finding) in Failure::each(judgement) {
            let follows = |crash: u64| failure.is_hang() || finding.at.is_none_or(|at| at >= crash);
            if !failure.is_crash() && first_crash.is_some_and(follows) {
                continue;
            }
            let seen = Self {
                failure: part_of(&failure),
                title: finding.title.clone(),
                explanation: finding.explanation.clone(),
                known: failure.known.first().cloned(),
                resemblance: finding.resemblance(),
                by_design: failure
                    .guarantee
                    .and_then(|guarantee| bugs::by_design(guarantee, finding)),
                releases: finding.facts.releases.clone(),
            };
            match all
                .iter_mut()
                .find(|earlier| earlier.is_duplicate_of(&seen))
            {
                // One member's log may be cut off before the stack trace.
                Some(earlier) if earlier.failure.site < seen.failure.site => *earlier = seen,
                Some(_) => {}
                None => all.push(seen),
            }
        }
        all.sort_by_key(|seen| !seen.failure.is_crash());
        all
    }

    /// Whether this finding repeats another. A new finding is not a duplicate of a known bug with the same symptom,
    /// unless it is a crash without a stack trace, which a signature's `site` could never match.
    fn is_duplicate_of(&self, other: &Self) -> bool {
        let lacks_trace = |seen: &Self| seen.failure.is_crash() && seen.failure.site.is_empty();
        self.failure.is_same_finding(&other.failure)
            && ((&self.known, self.by_design) == (&other.known, other.by_design)
                || lacks_trace(self)
                || lacks_trace(other))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Builds a verdict from the guarantee, kind, time and known bug of each finding.
    fn verdict(findings: &[(&str, &str, u64, Option<&str>)]) -> Judgement {
        let checks: Vec<Value> = findings
            .iter()
            .map(|(guarantee, what, at, issue)| {
                let finding = json!({"title": "", "explanation": [], "kind": {"what": what}, "at": at, "issue": issue});
                json!({"guarantee": guarantee, "verdict": "violated", "engine": "", "summary": "", "findings": [finding]})
            })
            .collect();
        let verdict = json!({"major": 1, "minor": 0, "build": "", "options": [], "complete": true, "verdict": "violated",
            "exit": 1, "new": 1, "guarantee": null, "checks": checks, "operations": []});
        serde_json::from_value(verdict).unwrap()
    }

    /// The kind of each distinct finding, and whether it is known.
    fn seen(findings: &[(&str, &str, u64, Option<&str>)]) -> Vec<(String, bool)> {
        let all = Sighting::all_in(&verdict(findings), symptom::without_details);
        all.into_iter()
            .map(|seen| (seen.failure.kind_with_field(), seen.known.is_some()))
            .collect()
    }

    #[test]
    fn run_with_a_machine_problem_has_no_findings() {
        let mut spoiled = verdict(&[("converges", "hash", 10, None)]);
        spoiled
            .options
            .push(("machine_problem".into(), "the disk is full".into()));
        let error = Sighting::of_run(Path::new("run"), &spoiled).unwrap_err();
        assert!(error.to_string().contains("the disk is full"), "{error}");
    }

    #[test]
    fn a_known_crash_does_not_hide_an_earlier_wrong_response() {
        let found = seen(&[
            ("linearizable", "count", 10, None),
            ("durable", "lost", 30, None),
            ("live", "hangs", 15, None),
            ("process-stays-up", "exit", 20, Some("etcd #1")),
        ]);
        assert_eq!(found, [("exit".into(), true), ("count".into(), false)]);
    }

    #[test]
    fn a_known_finding_does_not_hide_a_new_one_of_its_kind() {
        let found = seen(&[
            ("watch", "prev-kv", 10, Some("etcd #1")),
            ("watch", "prev-kv", 20, None),
        ]);
        assert_eq!(found, [("prev-kv".into(), true), ("prev-kv".into(), false)]);
    }
}
