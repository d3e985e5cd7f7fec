//! Renders a run's summary as text.
//!
//! A failure must fit a terminal of 80 by 24, or its headline scrolls away. [`terminal_text`] tightens its [`Limits`]
//! until the summary fits. Paths and commands are never shortened, and [`detailed_text`] has all that is omitted.

use checker::history::words::{count, printable};
use checker::verdict::{Guarantee, Verdict};

use crate::story::{CRASH_SENTENCES_MAX, DENIED, NOT_LINEARIZABLE, UNREACHED_FAILPOINTS};
use crate::text::{Text, TextStyle, shorten};
use crate::{Context, Proof, RaftStates, Story, clock, test_result};

const TERMINAL: usize = 80;
const ISSUE_WIDTH: usize = 100;
/// Of 24 rows, this leaves one each for the command, its conclusion and the next prompt.
const ROWS_MAX: usize = 21;

/// How much of a summary is written.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Whether to write a second proof, and the circumstances of a known bug.
    is_detailed: bool,
    /// The rows about a violation's circumstances. `witness.txt` has all of them.
    context_rows: usize,
    has_raft_table: bool,
    has_blank_lines: bool,
    /// Whether to name the faults around a violation.
    has_faults: bool,
    crash_sentences: usize,
    /// The lines of the paragraph below the headline.
    about_lines: usize,
    /// The lines of any other paragraph. A request gets one fewer.
    lines: usize,
}

impl Limits {
    pub(crate) const DETAILED: Self = Self {
        is_detailed: true,
        context_rows: 2,
        has_raft_table: true,
        has_blank_lines: true,
        has_faults: true,
        crash_sentences: CRASH_SENTENCES_MAX,
        about_lines: usize::MAX,
        lines: usize::MAX,
    };

    /// The ways to shorten a summary, in the order in which they are tried.
    const CUTS: [fn(&mut Self); 10] = [
        |limits| limits.context_rows = 1,
        |limits| limits.has_raft_table = false,
        |limits| limits.has_blank_lines = false,
        |limits| limits.context_rows = 0,
        |limits| limits.crash_sentences = 3,
        |limits| (limits.about_lines, limits.lines) = (3, 3),
        |limits| limits.crash_sentences = 1,
        |limits| limits.about_lines = 1,
        |limits| limits.lines = 2,
        |limits| limits.has_faults = false,
    ];

    fn shorten(&self, paragraph: &str) -> String {
        shorten(paragraph, TERMINAL - 2, self.lines)
    }

    fn separate(&self, text: &mut Text<'_>) {
        if self.has_blank_lines {
            text.end();
        }
    }

    /// The circumstances help to find a cause, so a known bug does not need them.
    fn has_circumstances(&self, story: &Story) -> bool {
        self.is_detailed || story.guarantees.cause.is_none()
    }
}

/// Renders the terminal summary: headline, fix, proof, report path and command. An empty path or command is omitted.
pub fn terminal_text<'s>(story: &'s Story, report: &str, again: &str) -> Text<'s> {
    fit(story, report, again, ROWS_MAX)
}

/// Like [`terminal_text`] without a command, and leaves room for the text that follows.
pub fn terminal_text_before<'s>(story: &'s Story, report: &str, following: &str) -> Text<'s> {
    fit(
        story,
        report,
        "",
        ROWS_MAX.saturating_sub(count_rows(following)),
    )
}

fn fit<'s>(story: &'s Story, report: &str, again: &str, rows_max: usize) -> Text<'s> {
    let mut limits = Limits {
        is_detailed: false,
        ..Limits::DETAILED
    };
    for cut in Limits::CUTS {
        let text = render(story, report, again, &limits);
        if count_rows(&text.text(false)) <= rows_max {
            return text;
        }
        cut(&mut limits);
    }
    render(story, report, again, &limits)
}

/// Like [`terminal_text`], with both proofs and the circumstances, however many rows they take.
pub fn detailed_text<'s>(story: &'s Story, report: &str, again: &str) -> Text<'s> {
    render(story, report, again, &Limits::DETAILED)
}

/// What went wrong, for an issue: the detailed summary without the rows about the plan.
pub fn violation_text(story: &Story) -> String {
    let mut text = Text::of(story, ISSUE_WIDTH);
    write_story(&mut text, story, &Limits::DETAILED);
    text.text(false)
}

/// A terminal wraps a long path.
fn count_rows(text: &str) -> usize {
    text.lines()
        .map(|line| line.chars().count().div_ceil(TERMINAL).max(1))
        .sum()
}

fn render<'s>(story: &'s Story, report: &str, again: &str, limits: &Limits) -> Text<'s> {
    let mut text = Text::of(story, TERMINAL);
    let is_pass = story.verdict == Verdict::Holds && story.test.is_none();
    if is_pass {
        write_pass(&mut text, story);
    } else {
        write_story(&mut text, story, limits);
        limits.separate(&mut text);
        if story.guarantees.changed_release {
            text.row("Releases", &story.store);
        }
    }
    match story.faults_line() {
        Some(line) if is_pass => text.row("Faults", &line),
        Some(line) if limits.has_faults && !story.guarantees.violated.is_empty() => {
            text.row(story.faults_label(), &limits.shorten(&line))
        }
        _ => {}
    }
    write_steps(&mut text, story, limits);
    text.list_row("Stale", &story.stale);
    for change in &story.changed {
        text.row("Changed", &limits.shorten(&change.to_string()));
    }
    let mut gaps = story.not_covered.clone();
    // A list drops what is in brackets, but these names are what a pass must show.
    for gap in gaps.extract_if(.., |gap| is_pass && gap.starts_with(UNREACHED_FAILPOINTS)) {
        text.row(
            "Not reached",
            gap[UNREACHED_FAILPOINTS.len()..].trim_end_matches(')'),
        );
    }
    let denials: Vec<_> = gaps.extract_if(.., |gap| gap.starts_with(DENIED)).collect();
    text.list_row("Not covered", &gaps);
    for denial in &denials {
        let denial = &denial[DENIED.len()..];
        text.row(
            "Machine",
            &limits.shorten(denial.strip_suffix(')').unwrap_or(denial)),
        );
    }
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
pub fn steps_text(story: &Story) -> Text<'_> {
    let mut text = Text::of(story, TERMINAL);
    write_steps(&mut text, story, &Limits::DETAILED);
    text
}

pub(crate) fn write_steps(text: &mut Text<'_>, story: &Story, limits: &Limits) {
    for (index, line) in story
        .crash_lines_up_to(limits.crash_sentences)
        .iter()
        .enumerate()
    {
        text.row(if index == 0 { "Crashes" } else { "" }, line);
    }
    if let Some(line) = story.observed_line() {
        text.row("Cluster", &line);
    }
    if let Some(line) = story.failed_step_line() {
        text.row("Plan", &limits.shorten(&line));
    }
}

fn write_pass(text: &mut Text<'_>, story: &Story) {
    let mut extent = Vec::new();
    extent.extend(
        story
            .guarantees
            .members
            .map(|members| count(members as usize, "member")),
    );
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

pub(crate) fn write_story(text: &mut Text<'_>, story: &Story, limits: &Limits) {
    if let Some(test) = &story.test {
        return test_result::text::write(text, story, test, limits);
    }
    let sign = match story.verdict {
        Verdict::Holds => (TextStyle::Dim, "✓ "),
        _ if !story.fix.is_empty() => (TextStyle::Wrong, "✕ "),
        _ => (TextStyle::Bold, "? "),
    };
    text.summary(sign, &limits.shorten(&story.sentence), &TextStyle::Bold);
    write_guarantees(text, story);
    if !story.fix.is_empty() {
        text.paragraph("  ", &story.fix);
    }
    let about = explanation(story, limits);
    if !about.is_empty() {
        limits.separate(text);
        text.summary((TextStyle::Plain, "  "), &about, &TextStyle::Plain);
    }
    let frames = if limits.is_detailed {
        &story.guarantees.frames
    } else {
        story.top_frames()
    };
    for frame in frames {
        text.paragraph("    ", &format!("in {frame}"));
    }
    let raft = if text.is_whole() {
        story.raft.as_ref()
    } else {
        story.telling_raft_states()
    };
    if let Some(raft) = raft {
        limits.separate(text);
        text.paragraph("  ", &limits.shorten(&raft.quorum));
        if limits.has_raft_table {
            write_raft_table(text, raft);
        }
    }
    for (guarantee, proof) in story.proofs().take(if limits.is_detailed { 2 } else { 1 }) {
        limits.separate(text);
        write_proof(text, guarantee, proof, limits);
    }
    if let Some(context) = &story.context
        && limits.has_circumstances(story)
    {
        write_context(text, story, context, limits);
    }
}

/// The paragraph below the headline. In short, a known bug gets one sentence, after what led to it.
fn explanation(story: &Story, limits: &Limits) -> String {
    let shorten = |text| shorten(text, TERMINAL - 2, limits.about_lines);
    let guarantees = &story.guarantees;
    let cause = match &guarantees.cause {
        Some(cause) if !limits.is_detailed => cause,
        _ => return shorten(&story.about),
    };

    format!("{} {cause}", shorten(&guarantees.before_cause))
        .trim_start()
        .to_owned()
}

fn write_raft_table(text: &mut Text<'_>, raft: &RaftStates) {
    for row in std::iter::once(RaftStates::HEADINGS.map(str::to_owned)).chain(raft.rows()) {
        let [member, term, vote, last, commit, view] = row;
        text.line(&printable(&format!(
            "    {member:<10} {term:>5}  {vote:<5} {last:>7} {commit:>7}  {view}"
        )));
    }
}

/// Writes the short form of what was different about the faulty members.
fn write_context(text: &mut Text<'_>, story: &Story, context: &Context, limits: &Limits) {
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
        rows.truncate(limits.context_rows);
    } else if !context.stored_state.is_empty() {
        rows.push(("At the end".into(), context.stored_state.join(" ")));
    }
    if !rows.is_empty() {
        limits.separate(text);
        text.paragraph("  ", &format!("{}:", context.heading));
    }
    for (label, row) in rows {
        text.row(&label, &row);
    }
}

/// Lists the requests that prove a violation, in order. A wrong response has a sign, since logs have no colour.
fn write_proof(text: &mut Text<'_>, guarantee: &str, proof: &Proof, limits: &Limits) {
    let is_counterexample = guarantee == Guarantee::Linearizable.name();
    let verdict = if is_counterexample {
        NOT_LINEARIZABLE
    } else {
        ""
    };
    let lead = format!("{verdict} {} {}", proof.lead, proof.question);
    if !lead.trim().is_empty() {
        text.paragraph("  ", &limits.shorten(lead.trim()));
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
        let room = TERMINAL.saturating_sub(label.chars().count());
        let description = shorten(&request.text, room, limits.lines - 1);
        text.styled((TextStyle::Plain, &label), &description, &style);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(name: &str, codes: bool) -> String {
        let path = format!("{}/src/terminal/{name}.json", env!("CARGO_MANIFEST_DIR"));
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
        assert!(
            count_rows(&describe("hostile", false)) <= ROWS_MAX,
            "{text}"
        );
    }
}
