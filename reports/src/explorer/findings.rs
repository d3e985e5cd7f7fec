//! Converts findings to rows, and pairs each wrong response with what was expected.

use checker::harm::ClientFinding;
use checker::history::CrashWindow;
use checker::run::Op;
use checker::verdict::{CheckReport, Finding, Guarantee, Verdict};

use super::repeats::Arrivals;
use super::row::{Expected, Kind, Row, RowId, Severity, Tag};
use super::watches::message_at;
use crate::imported::marked_operation;
use crate::recorded::{CITED_MAX, Recorded};
use crate::story::{Blame, DatabaseEvidence, first_finding, wrong_response};
use crate::{Story, capital, clip};

/// The maximum number of lines, keys and revisions kept of one finding.
const ITEMS_MAX: usize = 16;

/// Returns the rows, and the number of the one on which the timeline opens.
pub(super) fn rows<'a>(recorded: &Recorded<'a>, story: &'a Story) -> (Vec<Row<'a>>, Option<u64>) {
    let mut rows = Vec::new();
    let mut opening = None;
    let replay = story.guarantees.replay();
    let first = first_finding(recorded, &replay);
    let arrivals = Arrivals::new(recorded.run);
    let next_id = |rows: &[Row<'_>]| RowId(Kind::Finding, rows.len() as u64);
    for check in &recorded.report.judgement.checks {
        if matches!(check.verdict, Verdict::Violated | Verdict::Inconclusive) {
            for finding in &check.findings {
                let mut row =
                    store_row(next_id(&rows), recorded, check, finding, &replay, &arrivals);
                if first.is_some_and(|first| std::ptr::eq(first, finding)) {
                    opening = Some(row.id.1);
                    cite_proof(&mut row, recorded, story);
                }
                rows.push(row);
            }
        }
    }
    if let Some(test) = &story.test {
        for (findings, severity) in [
            (&test.run.findings, Severity::Error),
            (&test.run.notes, Severity::Warning),
        ] {
            for finding in findings {
                rows.push(Row {
                    severity,
                    ..client_row(next_id(&rows), finding)
                });
            }
        }
    }
    (rows, opening)
}

/// The proof of a single impossible operation also has the operations before it.
fn cite_proof(row: &mut Row<'_>, recorded: &Recorded<'_>, story: &Story) {
    if !recorded.operations().is_empty() && row.cites().len() == 1 {
        let requests = story.proof.iter().flat_map(|proof| &proof.requests);
        let ids = requests.filter_map(|request| request.operation);
        row.extra().cites = ids.map(RowId::request).collect();
    }
}

/// The cited responses that a proof of this finding marks as wrong.
fn wrong_responses(
    recorded: &Recorded<'_>,
    guarantee: Guarantee,
    finding: &Finding,
    blame: &Blame,
    cited: &[&Op<'_>],
) -> Vec<RowId> {
    // These checks compare the members' responses to one probe, and several members can be faulty.
    if matches!(guarantee, Guarantee::Converges | Guarantee::AuthConsistent)
        && cited.iter().all(|op| op.client.is_none())
    {
        let last_of = |member: &String| cited.iter().rfind(|op| op.member == member);
        return blame
            .members
            .iter()
            .filter_map(last_of)
            .map(|op| op.id.into())
            .collect();
    }
    match wrong_response(guarantee, finding, blame, cited) {
        Some(index) => vec![cited[index].id.into()],
        None if guarantee == Guarantee::Linearizable => {
            marked_operation(finding, recorded.operations())
                .map(|index| RowId::request(index as u64))
                .into_iter()
                .collect()
        }
        None => Vec::new(),
    }
}

fn store_row<'a>(
    id: RowId,
    recorded: &Recorded<'a>,
    check: &CheckReport,
    finding: &Finding,
    replay: &DatabaseEvidence,
    arrivals: &Arrivals<'_>,
) -> Row<'a> {
    let (cited, _) = recorded.cited(finding);
    let last_response = cited.iter().filter_map(|op| op.ret).max();
    let window = recorded
        .run
        .crash_states()
        .and_then(|record| finding.crash_window(record));
    let at = window
        .map(CrashWindow::crashed_at)
        .or(finding.at)
        .or(finding.since)
        .or(last_response);
    let blame = Blame::of(recorded, check.guarantee, finding, replay);
    let members = if blame.members.is_empty() {
        &finding.members
    } else {
        &blame.members
    };
    let mut row = Row::new(
        id,
        at.unwrap_or(recorded.end),
        members.join(" "),
        clip(&finding.title),
    );
    row.result = format!("{}: {}", check.guarantee.name(), check.verdict.name());
    let keys = finding
        .keys
        .iter()
        .take(ITEMS_MAX)
        .map(|key| Tag::Key(clip(key)));
    let revisions = finding
        .revisions
        .iter()
        .take(ITEMS_MAX)
        .copied()
        .map(Tag::Revision);
    row.tags = keys.chain(revisions).collect();
    row.severity = Severity::Warning;
    if check.verdict == Verdict::Violated {
        row.severity = Severity::Error;
        let expected = cited
            .iter()
            .filter_map(|op| expected(recorded, check, finding, &blame, &cited, op));
        let extra = row.extra();
        extra.expected = expected.collect();
        let mut blamed = extra.expected.iter().map(|expected| expected.of);
        let message = blamed.find(|id| id.0 == Kind::Watch);
        extra.wrong = match message {
            Some(message) => vec![message],
            None => wrong_responses(recorded, check.guarantee, finding, &blame, &cited),
        };
        if let [wrong] = extra.wrong[..] {
            extra.repeats = arrivals.repeats(check.guarantee, finding, &blame, wrong);
        }
    }
    let extra = row.extra();
    extra.untimed = at.is_none();
    extra.mark = Some(check.guarantee.name().into());
    extra.notes = finding
        .explanation
        .iter()
        .take(ITEMS_MAX)
        .map(|line| clip(line))
        .collect();
    let messages = extra
        .expected
        .iter()
        .map(|expected| expected.of)
        .filter(|id| id.0 == Kind::Watch);
    extra.cites = cited
        .iter()
        .map(|op| op.id.into())
        .chain(messages)
        .collect();
    if !recorded.operations().is_empty() {
        extra.cites = finding
            .operations
            .iter()
            .rev()
            .take(CITED_MAX)
            .rev()
            .copied()
            .map(RowId::request)
            .collect();
    }
    row
}

/// What was expected of `op`, if the finding blames its response or one of its watch messages.
fn expected(
    recorded: &Recorded<'_>,
    check: &CheckReport,
    finding: &Finding,
    blame: &Blame,
    cited: &[&Op<'_>],
    op: &Op<'_>,
) -> Option<Expected> {
    let is_faulty = |op: &Op<'_>| blame.members.iter().any(|name| name == op.member);
    if blame.is_known() && !is_faulty(op) {
        return None;
    }
    // Only the harness's probes are sent to members that must be in the same state.
    let is_same_probe = |other: &Op<'_>| {
        op.purpose.is_some() && (other.purpose, other.user) == (op.purpose, op.user)
    };
    let peer = cited
        .iter()
        .find(|other| is_faulty(op) && !is_faulty(other) && is_same_probe(other));
    let of = if peer.is_some() || op.ret == Some(finding.at?) {
        op.id.into()
    } else {
        message_at(recorded.run, op, finding.at?)?
    };
    let rule = finding
        .facts
        .rule
        .and_then(|line| finding.explanation.get(line));
    Some(Expected {
        of,
        text: rule.map_or_else(
            || capital(check.guarantee.promise()) + ".",
            |rule| clip(rule),
        ),
        peer: peer.map(|peer| peer.id.into()),
    })
}

fn client_row(id: RowId, finding: &ClientFinding) -> Row<'_> {
    let mut row = Row::new(id, finding.from, &finding.member, clip(&finding.title));
    row.until = Some(finding.until);
    row.result = clip(&finding.client);
    let extra = row.extra();
    extra.mark = Some("client".into());
    extra.notes = vec![clip(&finding.detail), clip(&finding.advice)];
    let operations = finding
        .evidence
        .iter()
        .filter_map(|evidence| evidence.operation);
    extra.cites = operations.map(RowId::request).collect();
    row
}
