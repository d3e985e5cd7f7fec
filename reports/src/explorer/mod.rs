//! The rows that the report's explorer lists and its timeline draws: requests, watch messages, log lines, faults,
//! findings and Raft entries, on the run's clock.
//!
//! Each source is converted to [`Row`]s, as many as its [`Limit`] allows, and [`Table`] stores them as columns.
//! `assets/viewer/data.js` decodes them.

mod disputes;
mod events;
mod findings;
mod limit;
mod merged;
mod operations;
mod repeats;
mod requests;
mod row;
mod table;
mod watches;

use std::collections::HashSet;

use checker::history::Request;
use checker::run::Op;

use crate::recorded::Recorded;
use crate::{MemberFiles, Story};
use limit::{Limit, distance};
use row::{Row, RowId, Severity};
pub(crate) use table::Table;

const REQUESTS: Limit = Limit::new(120_000, 24_000_000);
const WATCH_MESSAGES: Limit = Limit::new(30_000, 8_000_000);
const LOG_LINES: Limit = Limit::new(30_000, 8_000_000);
const EVENTS: Limit = Limit::new(10_000, 2_000_000);

/// The number of characters shown of a key or value.
const VALUE_CHARS: usize = 256;
/// The same for the values of users' own clients, which may be confidential.
const EXTERNAL_VALUE_CHARS: usize = 32;

/// The number of records of each kind that the size limit excluded, with the kind's name.
pub(crate) type Omitted = [(usize, &'static str); 4];

pub(crate) struct Explorer<'a> {
    recorded: &'a Recorded<'a>,
    story: &'a Story,
    files: &'a MemberFiles,
    findings: Vec<Row<'a>>,
    cited: HashSet<RowId>,
    /// The sorted times around which all records are kept.
    pub(crate) interest: Vec<u64>,
    /// The time of the violation, if there is one.
    pub(crate) moment: Option<u64>,
    /// The number of the finding on which the timeline opens.
    pub(crate) opening: Option<u64>,
}

impl<'a> Explorer<'a> {
    pub(crate) fn new(
        recorded: &'a Recorded<'a>,
        story: &'a Story,
        files: &'a MemberFiles,
    ) -> Self {
        let (findings, opening) = findings::rows(recorded, story);
        let proof = story.proofs().flat_map(|(_, proof)| &proof.requests);
        let proof = proof.filter_map(|request| request.record(recorded.run).map(RowId::from));
        let cited = findings.iter().flat_map(Row::cites).copied();
        let violations = findings
            .iter()
            .filter(|row| row.severity == Severity::Error);
        let mut interest: Vec<_> = violations.map(|row| row.at).chain(story.since).collect();
        let moment = story.since.or(interest.iter().copied().min());
        let moment = moment.filter(|at| *at >= recorded.start);
        if interest.is_empty() {
            interest.extend(recorded.faults.iter().map(|fault| fault.from));
        }
        if interest.is_empty() {
            interest.push(recorded.end);
        }
        interest.sort_unstable();
        Self {
            recorded,
            story,
            files,
            cited: cited.chain(proof).collect(),
            findings,
            interest,
            moment,
            opening,
        }
    }

    /// The requests whose responses any finding marks as wrong. A watch has no single response.
    pub(crate) fn wrong_responses(&self) -> Vec<&'a Op<'a>> {
        let findings = self.findings.iter().filter_map(|row| row.extra.as_ref());
        findings
            .flat_map(|finding| finding.wrong.iter().chain(&finding.repeats))
            .filter_map(|row| self.recorded.run.op(row.operation()?))
            .filter(|op| !matches!(op.request, Request::Watch(_)))
            .collect()
    }

    /// Builds the table, with every limit divided by `divisor`.
    pub(crate) fn table(&self, divisor: usize) -> (Table<'a>, Omitted) {
        let run = self.recorded.run;
        let chars = if run.has_external_clients() {
            EXTERNAL_VALUE_CHARS
        } else {
            VALUE_CHARS
        };
        let mut rows = self.findings.clone();

        let requests = (REQUESTS / divisor).fill(
            &mut rows,
            &run.ops,
            |op| self.rank(op.id.into(), op.call, op.ret),
            |op| requests::row(op, chars),
        );
        let unlisted: Vec<&Op<'_>> = requests.iter().map(|index| &run.ops[*index]).collect();
        rows.extend(merged::rows(
            &unlisted,
            self.recorded.end - self.recorded.start,
        ));

        let numbered: Vec<_> = (0..)
            .map(RowId::request)
            .zip(self.recorded.operations())
            .collect();
        let operations = (REQUESTS / divisor).fill(
            &mut rows,
            &numbered,
            |(id, operation)| self.rank(*id, operation.call, operation.ret),
            |(id, operation)| operations::row(*id, operation),
        );

        let messages = (WATCH_MESSAGES / divisor).fill(
            &mut rows,
            &watches::messages(run),
            |message| self.rank(message.id, message.delivery.at, None),
            watches::Message::row,
        );
        let lines = (LOG_LINES / divisor).fill(
            &mut rows,
            &Vec::from_iter(self.files.logs.iter().enumerate()),
            |(_, line)| distance(line.at, line.at, &self.interest),
            |(index, line)| events::log_row(*index, line),
        );
        let mut events = events::fault_rows(self.recorded);
        let fallback = self.moment.unwrap_or(self.recorded.end);
        events.extend(events::raft_rows(&self.files.raft_entries, fallback));
        let rank = |row: &Row<'_>| self.rank(row.id, row.at, row.until);
        let events = (EVENTS / divisor).fill(&mut rows, &events, rank, Row::clone);

        let omitted = [
            (requests.len() + operations.len(), "request"),
            (messages.len(), "watch message"),
            (lines.len() + self.files.omitted_log_lines, "log line"),
            (events.len(), "other event"),
        ];
        let disputes = disputes::find(self.recorded, self.story, &rows);
        (Table::new(rows, &self.cited, disputes, chars), omitted)
    }

    /// Cited records come first, and then those nearest to a time of interest.
    fn rank(&self, id: RowId, from: u64, until: Option<u64>) -> u64 {
        if self.cited.contains(&id) {
            return 0;
        }
        distance(from, until.unwrap_or(from), &self.interest).saturating_add(1)
    }
}
