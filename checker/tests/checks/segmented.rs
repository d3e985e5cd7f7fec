//! Ends segments in scripted runs, and compares their verdicts with the whole run's.

use checker::history::ObservationRecord;
use checker::run::{About, Conformance, Recorded, Run};
use checker::segments::Carryover;
use checker::verdict::{CheckReport, Guarantee, Verdict};
pub(super) use testkit::segments::boundary;

fn pair<'a>(records: &'a Recorded, about: &About, store: &Conformance) -> Run<'a> {
    let mut run = Run::of(records, about.clone());
    run.conformance = store.clone();
    run.conformance.records_watch_protocol = true;
    run
}

/// Each segment's report, up to the first violation. The carried state passes through JSON.
pub(super) fn reports(whole: &Recorded, about: &About, guarantee: Guarantee) -> Vec<CheckReport> {
    reports_on(&Conformance::full(), whole, about, guarantee)
}

/// Like [`reports`], for a store with this release and these flags.
pub(super) fn reports_on(
    store: &Conformance,
    whole: &Recorded,
    about: &About,
    guarantee: Guarantee,
) -> Vec<CheckReport> {
    let mut whole = whole.clone();
    whole.observations.list.push(ObservationRecord::Note {
        at: 0,
        text: "the last segment".into(),
    });
    let judgement = super::judge(&Recorded::default());
    let (mut reports, mut json) = (Vec::new(), "null".to_owned());
    for mut segment in testkit::segments::split(&whole) {
        let earlier: Option<Carryover> = serde_json::from_str(&json).unwrap();
        assert_eq!(earlier.is_none(), reports.is_empty());
        segment.add_implied_requests();
        earlier
            .iter()
            .for_each(|earlier| earlier.prepend_to(&mut segment));
        let mut run = pair(&segment, about, store);
        earlier
            .iter()
            .for_each(|earlier| run.continue_from(earlier));
        assert_eq!(run.oddities, Default::default());
        let report = checker::checks::one(&run, guarantee).unwrap();
        let is_violated = report.verdict == Verdict::Violated;
        reports.push(report);
        if is_violated {
            break;
        }
        json = serde_json::to_string(&Carryover::after(&run, &judgement)).unwrap();
    }
    reports
}

/// The kinds of all violations, and `inconclusive` for each report with that verdict.
pub(super) fn problems(reports: &[CheckReport]) -> Vec<&str> {
    let findings = reports.iter().flat_map(|report| &report.findings);
    let kinds = findings.filter_map(|finding| Some(finding.kind.as_ref()?.what.as_str()));
    let inconclusive = reports
        .iter()
        .filter(|report| report.verdict == Verdict::Inconclusive);
    kinds.chain(inconclusive.map(|_| "inconclusive")).collect()
}

/// Asserts that the segments and the whole run have exactly these [`problems`]. Returns the segments' reports.
#[track_caller]
pub(super) fn agree(
    records: &Recorded,
    guarantee: Guarantee,
    expected: &[&str],
) -> Vec<CheckReport> {
    let (mut whole, about) = (records.clone(), About::default());
    whole
        .observations
        .list
        .retain(|record| !matches!(record, ObservationRecord::Boundary(_)));
    let report =
        [checker::checks::one(&pair(&whole, &about, &Conformance::full()), guarantee).unwrap()];
    assert_eq!(problems(&report), expected, "whole: {report:?}");
    let reports = reports(records, &about, guarantee);
    assert_eq!(problems(&reports), expected, "{:?}", reports.last());
    reports
}

/// The total numbers of cases of one kind that were judged, and that were not.
pub(super) fn counted(reports: &[CheckReport], what: &str) -> [u64; 2] {
    let mut counts = [0, 0];
    for CheckReport { coverage, .. } in reports {
        for (count, list) in counts
            .iter_mut()
            .zip([&coverage.judged, &coverage.not_judged])
        {
            *count += list
                .iter()
                .filter(|cases| cases.what == what)
                .map(|cases| cases.count)
                .sum::<u64>();
        }
    }
    counts
}
