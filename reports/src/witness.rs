//! Renders a run's checks as text, for `gauntlet check` and for `witness.txt`.

use checker::history::words::{Detail, answer};
use checker::verdict::{Finding, Judgement, Verdict};
use scenarios::Comparison;
use scenarios::plan::{Expectation, ExpectedVerdict};

use crate::recorded::{Recorded, asked, who};
use crate::terminal::{Limits, write_steps, write_story};
use crate::text::Text;
use crate::{Report, Story, clock, commands, members};

const LOG: usize = 100;

/// Renders each check's verdict, with the first finding of each violated or inconclusive check.
pub fn checks_text(judgement: &Judgement) -> String {
    let mut text = Text::new(usize::MAX);
    each_check(&mut text, judgement, None);
    text.line(&format!("verdict: {}", judgement.summary));
    for planted in &judgement.planted {
        text.line(&format!("planted in the store for this run: {planted}"));
    }
    if !judgement.complete {
        text.line("the recording is incomplete: the run was cut short");
    }
    text.text(false)
}

fn each_check(text: &mut Text<'_>, judgement: &Judgement, recorded: Option<&Recorded<'_>>) {
    for check in &judgement.checks {
        let (verdict, name) = (check.verdict.name(), check.guarantee.name());
        text.paragraph(&format!("  {verdict:<13} {name:<22} "), &check.summary);
        for off in check
            .coverage
            .rules_off
            .iter()
            .filter(|_| check.verdict != Verdict::NotRun)
        {
            text.paragraph(&" ".repeat(16), &format!("off: {} ({})", off.rule, off.why));
        }
        for change in &check.coverage.changed {
            text.paragraph(&" ".repeat(16), &format!("changed behaviour: {change}"));
        }
        let explains = matches!(check.verdict, Verdict::Violated | Verdict::Inconclusive);
        if let (true, Some(finding)) = (explains, check.findings.first()) {
            if finding.title != check.summary {
                text.paragraph(&" ".repeat(16), &finding.title);
            }
            for line in finding
                .explanation
                .iter()
                .filter(|line| **line != check.summary)
            {
                text.paragraph(&" ".repeat(18), line);
            }
            if let Some(recorded) = recorded {
                requests(text, recorded, finding);
            }
            let more = check.findings.len() as u64 - 1 + check.findings_omitted;
            if more > 0 {
                text.line(&format!("{:16}and {more} more in the report", ""));
            }
        }
    }
}

/// Renders `witness.txt`: the summary, the verdict, the requests that prove it, the members' final state, and the
/// commands that reproduce it. Lines have at most 100 columns, except for single longer words such as URLs.
pub fn witness_text(report: &Report<'_>, story: &Story) -> String {
    let recorded = Recorded::new(report);
    let mut text = Text::of(story, LOG).whole();
    write_story(&mut text, story, &Limits::DETAILED);
    write_steps(&mut text, story, &Limits::DETAILED);
    text.end();
    head(
        &mut text,
        &recorded,
        story.guarantees.operations.unwrap_or(story.requests),
    );
    text.line("Checks");
    each_check(&mut text, report.judgement, Some(&recorded));
    if report.judgement.checks.is_empty() {
        text.line("  none ran");
    }
    for anchor in &story.stale {
        text.paragraph("  stale         ", anchor);
    }
    for gap in &story.not_covered {
        text.paragraph("  not covered   ", gap);
    }
    end_state(&mut text, &recorded);
    if !story.files.is_empty() {
        text.end();
        text.line("Members' files");
        story
            .files
            .iter()
            .for_each(|part| text.paragraph("  ", part));
    }
    text.end();
    text.line("Run it again");
    let from_directory = commands::reproduce(report);
    text.command("  ", story.command.as_ref().unwrap_or(&from_directory));
    text.paragraph("  ", commands::RERUN_CAVEAT);
    text.text(false)
}

fn head(text: &mut Text<'_>, recorded: &Recorded<'_>, requests: u64) {
    let (plan, judgement) = (recorded.report.plan, recorded.report.judgement);
    let verdict = judgement.verdict.name().to_uppercase();
    let of = judgement
        .guarantee
        .map_or(String::new(), |of| format!(" {of}"));
    let comparison = outcome(plan.compare(judgement));
    let exit = judgement.exit;
    text.line(&format!("{verdict}{of} (exit {exit}, {comparison})"));
    if let Some(guarantee) = judgement.guarantee {
        let whose = match judgement.verdict {
            Verdict::Violated => "violated",
            _ => "guarantee",
        };
        text.paragraph("  ", &format!("{whose}: {}", guarantee.promise()));
    }
    if !judgement.known.is_empty() {
        text.paragraph("  ", &judgement.summary);
    }
    if !judgement.complete {
        text.line("  The recording is incomplete: the run was cut short.");
    }
    text.end();
    let mut fact = |name: &str, value: &str| text.paragraph(&format!("{name:<11}"), value);
    match plan.title.as_str() {
        "" => fact("scenario", &plan.scenario),
        title => fact("scenario", &format!("{}: {title}", plan.scenario)),
    }
    if !plan.issue.is_empty() {
        fact("issue", &plan.issue);
    }
    let pin = plan.tested_store();
    let version = Some(pin.version.as_str()).filter(|version| !version.is_empty());
    let version = version.unwrap_or("version unknown");
    let sum = match pin.sha256.as_str() {
        "" => String::new(),
        sum => format!(", sha256 {sum:.12}"),
    };
    fact("store", &format!("{version} ({}{sum})", pin.spec));
    for planted in &judgement.planted {
        fact("planted", planted);
    }
    let started = recorded.run.recorded.started_unix_ns;
    let started = started.map_or(String::new(), |at| format!(", from {}", clock::utc(at)));
    let took = clock::span(recorded.end);
    let seed = format!("{}; {requests} operations in {took}{started}", plan.seed);
    fact("seed", &seed);
    if let Some(number) = recorded.segment {
        let [from, until] = [recorded.start, recorded.end].map(clock::moment);
        fact("segment", &format!("{number}, from {from} to {until}"));
    }
    if let Some(stated) = plan.expected() {
        fact("expected", &format!("{}: {comparison}", expected(stated)));
    }
    fact("run", recorded.report.dir);
    text.end();
}

fn requests(text: &mut Text<'_>, recorded: &Recorded<'_>, finding: &Finding) {
    let (cited, left) = recorded.cited(finding);
    let seconds = |ns: u64| format!("{}.{:06}", ns / 1_000_000_000, ns / 1_000 % 1_000_000);
    let rows = cited.iter().map(|op| {
        vec![
            who(op),
            op.member.to_owned(),
            asked(op),
            answer(op.outcome, Detail::SHORT),
            op.revision()
                .map_or("-".into(), |revision| revision.to_string()),
            seconds(op.call),
            op.ret.map_or("-".into(), seconds),
        ]
    });
    let rows: Vec<_> = rows.collect();
    if !rows.is_empty() {
        let heads = [
            "who", "member", "request", "response", "revision", "start s", "end s",
        ];
        text.table(&heads, &rows, &[2, 3]);
    }
    if left > 0 {
        text.line(&format!(
            "  {left} more cited by the finding, see verdict.json"
        ));
    }
}

fn end_state(text: &mut Text<'_>, recorded: &Recorded<'_>) {
    text.end();
    text.line(&format!("Members at {}", recorded.describe_end()));
    let rows = members::rows(recorded);
    if rows.is_empty() {
        text.line("  The run ended before the final reads.");
        return;
    }
    let mut heads = vec!["member"];
    heads.extend(&members::COLUMNS[1..]);
    let cells: Vec<Vec<String>> = rows
        .iter()
        .map(|row| {
            let cells = row.cells[1..].iter().map(|cell| match &cell.text {
                Some(text) if cell.odd => format!("{text} <"),
                Some(text) => text.clone(),
                None => "-".into(),
            });
            std::iter::once(row.name.to_owned()).chain(cells).collect()
        })
        .collect();
    text.table(&heads, &cells, &[]);
    if rows.iter().any(members::MemberRow::is_odd) {
        text.line("  < differs from most members, or there is no majority");
    }
    for row in rows.iter().filter(|row| !row.note.is_empty()) {
        text.paragraph("  ", &format!("{}: {}", row.name, row.note));
    }
}

fn outcome(comparison: Comparison) -> &'static str {
    match comparison {
        Comparison::AsExpected => "as expected",
        Comparison::NotAsExpected => "not as expected",
        Comparison::Undecided => "expectation not verified",
        Comparison::Unstated => "no expectation stated",
    }
}

/// Formats an expectation, for example `violated (linearizable or converges) in >=3.5.0, <3.5.6`.
fn expected(expectation: &Expectation) -> String {
    let verdict = match expectation.verdict {
        ExpectedVerdict::Holds => "holds",
        ExpectedVerdict::Violated => "violated",
    };
    let guarantees = match expectation.guarantees.as_slice() {
        [] => String::new(),
        names => format!(" ({})", names.join(" or ")),
    };
    let of = match (expectation.bug.as_slice(), expectation.versions.as_str()) {
        ([], "") => "in the embedded store".to_owned(),
        ([], versions) => format!("in {versions}"),
        (bugs, _) => format!("with {}", bugs.join(" or ")),
    };
    format!("{verdict}{guarantees} {of}")
}
