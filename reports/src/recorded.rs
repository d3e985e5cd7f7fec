//! Looks up members, requests and times in a recorded run, for all sections of the report.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::Effect;
use checker::history::words::{Detail, printable, request};
use checker::history::{
    MemberInfo, ObservationRecord, Phase, ProcessEvent, ProcessEventKind, Purpose,
};
use checker::run::RecordedStep;
use checker::run::{Op, Run};
use checker::verdict::Finding;

use crate::Report;
use crate::faults::FaultSpan;
use crate::imported::{EVENT_NS, History, Operation, PROCESSES};

/// The most requests that a report shows of one finding.
pub(crate) const CITED_MAX: usize = 24;

#[derive(Debug)]
pub(crate) struct Recorded<'a> {
    pub(crate) report: Report<'a>,
    pub(crate) run: &'a Run<'a>,
    pub(crate) faults: Vec<FaultSpan<'a>>,
    pub(crate) phases: Vec<(u64, Phase)>,
    /// The latest membership information on each member.
    pub(crate) known: BTreeMap<&'a str, &'a MemberInfo>,
    pub(crate) notes: Vec<(u64, &'a str)>,
    pub(crate) effects: Vec<&'a Effect>,
    pub(crate) members: Vec<&'a str>,
    /// The number of this segment, if the run has several.
    pub(crate) segment: Option<u32>,
    /// The start of this segment.
    pub(crate) start: u64,
    /// The latest timestamp in any record.
    pub(crate) end: u64,
    /// Set if another tool recorded the history.
    pub(crate) import: Option<&'a History>,
    /// False if the timestamps give only the order of the events.
    pub(crate) has_times: bool,
}

impl<'a> Recorded<'a> {
    pub(crate) fn new(report: &Report<'a>) -> Self {
        let run = report.run;
        let mut recorded = Self {
            report: *report,
            run,
            faults: Vec::new(),
            phases: Vec::new(),
            known: BTreeMap::new(),
            notes: Vec::new(),
            effects: Vec::new(),
            members: Vec::new(),
            segment: checker::measure::segment_number(run),
            start: checker::measure::segment_start(run),
            end: 0,
            import: None,
            has_times: true,
        };
        for record in &run.recorded.observations.list {
            match record {
                ObservationRecord::Phase { at, phase } => recorded.phases.push((*at, *phase)),
                ObservationRecord::Membership { members, .. } => {
                    let members = members.iter().map(|info| (info.name.as_str(), info));
                    recorded.known.extend(members);
                }
                ObservationRecord::Note { at, text } => recorded.notes.push((*at, text)),
                ObservationRecord::Effect(effect) => recorded.effects.push(effect),
                _ => {}
            }
        }
        recorded.end = recorded.last_moment();
        let healed = run.phase_at(Phase::Heal).unwrap_or(recorded.end);
        recorded.faults = crate::faults::spans(Some(report.plan), run.steps(), healed);
        crate::faults::mark_interrupted(&mut recorded.faults, run);
        recorded.members = recorded.member_names();
        recorded
    }

    pub(crate) fn of_import(report: &Report<'a>, history: &'a History, has_times: bool) -> Self {
        let mut recorded = Self {
            import: Some(history),
            has_times,
            ..Self::new(report)
        };
        let ends = history
            .operations
            .iter()
            .map(|operation| operation.ret.unwrap_or(operation.call));
        if let Some(last) = ends.max() {
            recorded.end = last + EVENT_NS;
            recorded.members = vec![PROCESSES];
        }
        recorded
    }

    /// The operations of a history that is not etcd's.
    pub(crate) fn operations(&self) -> &'a [Operation] {
        self.import.map_or(&[], |history| &history.operations)
    }

    /// The lines of an imported operation, and their file if the history has several.
    pub(crate) fn place_in_file(&self, id: u64) -> Option<&'a str> {
        match self.operations().get(id as usize) {
            Some(operation) => Some(&operation.lines),
            None => self.import?.places.get(&id).map(String::as_str),
        }
    }

    /// The text before the number in a client's name.
    pub(crate) fn client_prefix(&self) -> &'static str {
        match self.import {
            Some(history) if history.has_client_dirs => "client-",
            _ if !self.operations().is_empty() => "p",
            _ => "c",
        }
    }

    /// Renames the client with which `text` starts, such as `c3`, as the history's files name it.
    pub(crate) fn name_client(&self, text: &str) -> String {
        match text.strip_prefix('c') {
            Some(rest) if rest.starts_with(|first: char| first.is_ascii_digit()) => {
                format!("{}{rest}", self.client_prefix())
            }
            _ => text.to_owned(),
        }
    }

    /// Formats a time, with enough digits to distinguish times that are `apart` nanoseconds apart.
    pub(crate) fn describe_time(&self, at: u64, apart: u64) -> String {
        if self.has_times {
            crate::clock::moment_to(at, apart)
        } else {
            format!("#{}", at / EVENT_NS)
        }
    }

    fn last_moment(&self) -> u64 {
        let run = self.run;
        let ops = run.ops.iter().map(|op| op.ret.unwrap_or(op.call));
        let messages = run.watches.iter().flat_map(|watch| &watch.messages);
        let faults = run.steps().iter().map(RecordedStep::last_at);
        let phases = self.phases.iter().map(|(at, _)| *at);
        ops.chain(messages.map(|message| message.at))
            .chain(faults)
            .chain(phases)
            .chain(run.processes().map(|event| event.at))
            .chain(run.boundary().map(|boundary| boundary.at))
            .fold(self.start.saturating_add(1), u64::max)
    }

    fn member_names(&self) -> Vec<&'a str> {
        let clients = self.report.plan.traffic.clients.iter();
        // A long run's plan also has the clients of members that left in earlier segments, or have yet to join.
        let all = clients
            .filter(|_| self.segment.is_none())
            .map(|client| client.member.as_str())
            .chain(self.run.processes().map(|event| event.member.as_str()))
            .chain(self.known.keys().copied())
            .chain(self.run.ops.iter().map(|op| op.member))
            .filter(|name| !name.is_empty());
        // Inserted one by one: a few names repeat a million times, and `collect` would sort them all.
        let mut names = BTreeSet::new();
        all.for_each(|name| _ = names.insert(name));
        let mut names: Vec<_> = names.into_iter().collect();
        names.sort_by_key(|name| (name.len(), *name));
        names
    }

    /// When the members were compared: `the end`, or `the end of segment 3, at revision 1,200`.
    pub(crate) fn describe_end(&self) -> String {
        match self
            .segment
            .zip(self.run.boundary().and_then(|boundary| boundary.revision))
        {
            Some((number, revision)) => format!(
                "the end of segment {number}, at revision {}",
                crate::grouped(revision.unsigned_abs())
            ),
            None => "the end".to_owned(),
        }
    }

    /// Whether the named process is a supporting service, such as a database, that the store's definition file
    /// declares, rather than a member.
    pub(crate) fn is_service(&self, name: &str) -> bool {
        let number = name.strip_prefix('m').map(str::parse::<u32>);
        !self.report.plan.store.name.is_empty() && !matches!(number, Some(Ok(_)))
    }

    pub(crate) fn unplanned_ends(&self) -> impl Iterator<Item = &'a ProcessEvent> {
        self.run
            .processes()
            .filter(|event| !event.is_planned() && event.event != ProcessEventKind::Started)
    }

    /// The requests that a finding cites, and the number of further ones that are omitted because there are too many or
    /// they were not recorded.
    pub(crate) fn cited(&self, finding: &Finding) -> (Vec<&'a Op<'a>>, usize) {
        let found: Vec<_> = finding
            .cited()
            .filter_map(|id| self.run.op(id))
            .take(CITED_MAX)
            .collect();
        let left = finding.cited().count() - found.len();
        (found, left)
    }
}

/// Names the sender of a request: `c3`, `c3 (alice)` or `harness`.
pub(crate) fn who(op: &Op<'_>) -> String {
    let who = op
        .client
        .map_or("harness".into(), |client| format!("c{client}"));
    match op.user {
        Some(user) => format!("{who} ({})", printable(user)),
        None => who,
    }
}

/// Describes a request, with its purpose if the harness sent it.
pub(crate) fn asked(op: &Op<'_>) -> String {
    let asked = request(op.request, Detail::SHORT);
    match op.purpose {
        Some(for_what) => format!("{asked} [{}]", purpose(for_what)),
        None => asked,
    }
}

pub(crate) fn purpose(purpose: Purpose) -> &'static str {
    match purpose {
        Purpose::Setup => "setup",
        Purpose::Ready => "ready",
        Purpose::Watchdog => "watchdog",
        Purpose::Nemesis => "nemesis",
        Purpose::LivenessWrite => "liveness write",
        Purpose::LivenessRead => "liveness read",
        Purpose::LivenessCatchUp => "catch-up",
        Purpose::AuthLogin => "auth: log-in",
        Purpose::AuthAllowed => "auth: allowed",
        Purpose::AuthDenied => "auth: denied",
        Purpose::AuthOutdated => "auth: old token",
        Purpose::Accounts => "auth: lists",
        Purpose::Boundary => "end of a segment",
        Purpose::Implied => "part of a Lock or Election call",
        Purpose::MemberLists => "final member list",
        Purpose::WindDown => "wind-down",
        Purpose::ConvergenceStatus => "final status",
        Purpose::ConvergenceHash => "final hash",
        Purpose::Comparison => "comparison of members",
        Purpose::List => "list of preloaded keys",
        Purpose::ConvergenceContent => "final content",
    }
}
