//! Renders a run as text, for the terminal and for `witness.txt`.

use checker::history::words::{Detail, answer, count, printable};
use checker::verdict::{Finding, Guarantee, Judgement, Verdict};
use scenarios::Comparison;
use scenarios::plan::{Expectation, ExpectedVerdict};

use crate::recorded::{Recorded, asked, who};
use crate::story::NOT_LINEARIZABLE;
use crate::text::{Text, TextStyle};
use crate::{Context, Proof, Report, Story, clock, commands, members, test_result};

const TERMINAL: usize = 80;
const LOG: usize = 100;
/// The terminal has this many rows about a violation's circumstances. `witness.txt` has all of them.
const CONTEXT_ROWS_MAX: usize = 2;

/// Renders the terminal summary: headline, fix, proof, report path and command. An empty path or command is omitted.
pub fn terminal_text<'s>(story: &'s Story, report: &str, again: &str) -> Text<'s> {
    let mut text = Text::of(story, TERMINAL);
    let is_pass = story.verdict == Verdict::Holds && story.test.is_none();
    if is_pass {
        write_pass(&mut text, story);
    } else {
        write_story(&mut text, story);
        text.end();
    }
    write_steps(&mut text, story);
    text.list_row("Not covered", &story.not_covered);
    if !report.is_empty() {
        text.path_row("Report", report);
    }
    if !again.is_empty() && !is_pass {
        let is_failure = !story.fix.is_empty();
        text.command_row(if is_failure { "Reproduce" } else { "Run again" }, again);
    }
    text
}

/// Renders where a run's crashes landed and which step failed, for a run whose summary is not printed.
#[doc(hidden)]
pub fn steps_text(story: &Story) -> Text<'_> {
    let mut text = Text::of(story, TERMINAL);
    write_steps(&mut text, story);
    text
}

fn write_steps(text: &mut Text<'_>, story: &Story) {
    for (index, line) in story.crash_lines().iter().enumerate() {
        text.row(if index == 0 { "Crashes" } else { "" }, line);
    }
    if let Some(line) = story.failed_step_line() {
        text.row("Plan", &line);
    }
}

fn write_pass(text: &mut Text<'_>, story: &Story) {
    let mut extent = Vec::new();
    if story.faults > 0 {
        extent.push(count(story.faults as usize, "fault"));
    }
    if let Some(segments) = story.segments {
        extent.push(count(segments as usize, "segment"));
    }
    extent.push(clock::run_length(story.took));
    text.add(TextStyle::Dim, "✓ ");
    text.add(TextStyle::Plain, &story.sentence);
    text.add(TextStyle::Dim, &format!("   {}", extent.join(", ")));
    text.end();
    write_guarantees(text, story);
    if !story.about.is_empty() {
        text.summary((TextStyle::Plain, "  "), &story.about, &TextStyle::Plain);
    }
}

fn write_guarantees(text: &mut Text<'_>, story: &Story) {
    let line = story.guarantees.line();
    if !line.is_empty() {
        text.paragraph("  ", &line);
    }
}

pub(crate) fn write_story(text: &mut Text<'_>, story: &Story) {
    if let Some(test) = &story.test {
        return test_result::text::write(text, story, test);
    }
    let sign = match story.verdict {
        Verdict::Holds => (TextStyle::Dim, "✓ "),
        _ if !story.fix.is_empty() => (TextStyle::Wrong, "✕ "),
        _ => (TextStyle::Bold, "? "),
    };
    text.summary(sign, &story.sentence, &TextStyle::Bold);
    write_guarantees(text, story);
    if !story.fix.is_empty() {
        text.paragraph("  ", &story.fix);
    }
    if !story.about.is_empty() {
        text.end();
        text.summary((TextStyle::Plain, "  "), &story.about, &TextStyle::Plain);
    }
    let raft = if text.is_whole() {
        story.raft.as_ref()
    } else {
        story.telling_raft_states()
    };
    if let Some(raft) = raft {
        text.end();
        text.paragraph("  ", &raft.quorum);
        for row in
            std::iter::once(crate::RaftStates::HEADINGS.map(str::to_owned)).chain(raft.rows())
        {
            let [member, term, vote, last, commit, view] = row;
            text.line(&printable(&format!(
                "    {member:<10} {term:>5}  {vote:<5} {last:>7} {commit:>7}  {view}"
            )));
        }
    }
    for (guarantee, proof) in story.proofs() {
        text.end();
        write_proof(text, guarantee, proof);
    }
    if let Some(context) = &story.context {
        write_context(text, story, context);
    }
}

/// Writes the short form of what was different about the faulty members.
fn write_context(text: &mut Text<'_>, story: &Story, context: &Context) {
    let requests = story.proof.iter().flat_map(|proof| &proof.requests);
    let proved_at = requests.filter_map(|request| request.until).max();
    let events = context
        .key_events(proved_at.unwrap_or(u64::MAX))
        .into_iter();
    let mut rows = Vec::from_iter(events.map(|event| (clock::moment(event.at), event.summary())));
    let blocked = context.stacks.iter().find(|group| group.is_blocked_on_lock);
    let stacks = match (blocked, context.stacks.first()) {
        (Some(group), _) => Some(format!(
            "{} waits for a lock in {}",
            group.member,
            group.callers()
        )),
        (None, group) => group.map(|group| {
            format!(
                "no goroutine of {} waits for a lock; the report has the stacks",
                group.member
            )
        }),
    };
    if let Some(stacks) = stacks {
        let place = if blocked.is_some() { 0 } else { rows.len() };
        rows.insert(place, ("Stacks".into(), stacks));
    }
    if !text.is_whole() {
        rows.truncate(CONTEXT_ROWS_MAX);
    } else if !context.stored_state.is_empty() {
        rows.push(("At the end".into(), context.stored_state.join(" ")));
    }
    if !rows.is_empty() {
        text.end();
        text.paragraph("  ", &format!("{}:", context.heading));
    }
    for (label, row) in rows {
        text.row(&label, &row);
    }
}

/// Lists the requests that prove a violation, in order. A wrong response has a sign, since logs have no colour.
fn write_proof(text: &mut Text<'_>, guarantee: &str, proof: &Proof) {
    let is_counterexample = guarantee == Guarantee::Linearizable.name();
    let verdict = if is_counterexample {
        NOT_LINEARIZABLE
    } else {
        ""
    };
    let lead = format!("{verdict} {} {}", proof.lead, proof.question);
    if !lead.trim().is_empty() {
        text.paragraph("  ", lead.trim());
    }
    let resolution = crate::page::proof::time_resolution(proof);
    let labels: Vec<_> = proof
        .requests
        .iter()
        .map(|request| {
            let time = clock::moment_to(request.from, resolution);
            format!("{time}  {}", request.member)
        })
        .collect();
    let widths = labels.iter().map(|label| label.chars().count());
    let width = widths.max().unwrap_or(0);
    for (request, label) in proof.requests.iter().zip(labels) {
        let (sign, style) = if request.odd {
            ('✕', TextStyle::Wrong)
        } else {
            (' ', TextStyle::Plain)
        };
        let label = format!("  {sign} {label:>width$}  ");
        text.styled((TextStyle::Plain, &label), &request.text, &style);
    }
}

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
    write_story(&mut text, story);
    write_steps(&mut text, story);
    text.end();
    head(&mut text, &recorded, story.requests);
    text.line("Checks");
    each_check(&mut text, report.judgement, Some(&recorded));
    if report.judgement.checks.is_empty() {
        text.line("  none ran");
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

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(name: &str, codes: bool) -> String {
        let path = format!("{}/src/witness/{name}.json", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        let story: Story = serde_json::from_str(&text).unwrap();
        let again = story.command.clone().unwrap_or_default();
        terminal_text(&story, "runs/latest/report.html", &again).text(codes)
    }

    #[test]
    fn a_story_fits_a_small_terminal() {
        for name in ["defrag-crash", "auth-stale-permissions", "steady"] {
            let text = describe(name, false);
            assert!(text.lines().count() <= 20, "{text}");
            assert!(
                text.lines().all(|line| line.chars().count() <= TERMINAL),
                "{text}"
            );
            insta::assert_snapshot!(name, text);
        }
        // Colour highlights the member's name.
        let coloured = describe("defrag-crash", true);
        assert!(
            coloured.contains("\u{1b}[1;31mm3\u{1b}[0m\u{1b}[1m has different data"),
            "{coloured}"
        );
    }

    #[test]
    fn control_characters_from_a_store_are_escaped() {
        let text = describe("hostile", true);
        assert!(
            !text.contains('\u{7}') && !text.contains("\u{1b}[2J"),
            "{text:?}"
        );
        assert!(text.lines().count() < 60, "{text}");
    }
}
