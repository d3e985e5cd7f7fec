//! Renders another tool's history with the page of a run.
//!
//! Such a history is a run without a plan, faults, logs or a final state, so the page omits those sections. A history of
//! etcd has the same records as a run. Any other has only [`Operation`]s in words, and an order in place of times.

pub mod index;
pub mod order;
pub(crate) mod own_model;

use std::collections::{BTreeMap, BTreeSet};

use checker::history::{Invoke, Record, Request, SCHEMA_MAJOR, SCHEMA_MINOR};
use checker::run::{self, About, Run};
use checker::verdict::{CheckReport, Exit, Finding, Judgement, Verdict};
use scenarios::plan::Plan;
use scenarios::{Overrides, Scenario};

use crate::recorded::Recorded;
use crate::{Report, page, story};

/// If a history has only an order, its events are this many nanoseconds apart on the timeline.
pub(crate) const EVENT_NS: u64 = 10_000_000;
/// The member of the requests that name none.
pub(crate) const ANY_MEMBER: &str = "etcd";
/// The heading above the lanes of [`Operation`]s.
pub(crate) const PROCESSES: &str = "Processes";

pub(crate) const MEMBERS_NOT_CHECKED: &str =
    "The members' files were not checked. To compare them:";

/// A checked history.
#[derive(Debug)]
pub struct History {
    /// The file, its format and the model that it was checked against.
    pub file: String,
    pub format: &'static str,
    pub model: &'static str,
    pub build: &'static str,
    /// The `gauntlet check` command that gives this verdict. `None` for a user's own model.
    pub command: Option<String>,
    pub verdict: Verdict,
    pub exit: Exit,
    pub checks: Vec<CheckReport>,
    /// The place and cause of a truncation.
    pub cut: Option<String>,
    /// For a log, a sentence that counts the lines that were read as operations.
    pub lines_read: Option<String>,
    /// The command that compares the members' files, if a robustness report has them.
    pub inspect_command: Option<String>,
    /// Whether the clients of `records` have the numbers of a robustness report's directories.
    pub has_client_dirs: bool,
    /// The file and line of each record that a finding cites.
    pub places: BTreeMap<u64, String>,
    /// Empty unless this is a history of etcd.
    pub records: run::Recorded,
    /// Empty for a history of etcd. Findings cite them by index.
    pub operations: Vec<Operation>,
}

#[derive(Debug)]
pub struct Operation {
    pub process: u64,
    pub call: u64,
    /// `None` if the outcome is unknown.
    pub ret: Option<u64>,
    pub has_failed: bool,
    pub keys: Vec<String>,
    pub text: String,
    /// Its place in the file: `lines 5 and 6`.
    pub lines: String,
    /// `None` if it is not in the order that the page draws.
    pub placement: Option<order::Placement>,
}

impl Operation {
    /// `None` for a success.
    pub(crate) fn describe_failure(&self) -> Option<&'static str> {
        match self.ret {
            None => Some("outcome unknown"),
            Some(_) => self.has_failed.then_some("failed"),
        }
    }
}

/// Renders a self-contained page of at most [`crate::PAGE_BYTES_MAX`] bytes.
pub fn html(mut history: History) -> String {
    let has_times = history.has_times();
    if !has_times {
        history.replace_times_by_order();
    }
    history.infer_members();
    history.name_members();
    history.date_findings();
    let report = Report {
        plan: &empty_plan(),
        run: &Run::of(&history.records, About::default()),
        judgement: &history.judgement(),
        dir: "",
    };
    let recorded = Recorded::of_import(&report, &history, has_times);
    page::imported::html(
        &recorded,
        &history,
        &story::imported::of(&recorded, &history),
    )
}

/// The cited operation at which the drawn order ends or, if no order is drawn, the last to return.
pub(crate) fn marked_operation(finding: &Finding, operations: &[Operation]) -> Option<usize> {
    let cited = finding.operations.iter().map(|index| *index as usize);
    let ranked = cited.filter_map(|index| {
        let Operation { placement, ret, .. } = operations.get(index)?;
        let is_end = placement.as_ref().is_some_and(order::Placement::is_end);
        Some((is_end, *ret, index))
    });
    ranked.max().map(|(.., index)| index)
}

/// A plan without clients or steps.
fn empty_plan() -> Plan {
    let scenario = Scenario::parse("history.toml", "name = 'history'\ntitle = 'History'")
        .expect("the scenario is valid");
    let mut plan =
        scenarios::plan(&scenario, 0, &Overrides::default()).expect("the scenario is valid");
    plan.traffic.clients.clear();
    plan
}

impl History {
    fn findings(&mut self) -> impl Iterator<Item = &mut Finding> {
        self.checks.iter_mut().flat_map(|check| &mut check.findings)
    }

    fn times(&mut self) -> impl Iterator<Item = &mut u64> {
        let of_records = self
            .records
            .history
            .list
            .iter_mut()
            .filter_map(|record| match record {
                Record::Invoke(invoke) => Some(&mut invoke.at),
                Record::Return(end) => Some(&mut end.at),
                Record::Watch(delivery) => Some(&mut delivery.at),
                Record::Header(_) | Record::Footer(_) => None,
            });
        let of_operations = self
            .operations
            .iter_mut()
            .flat_map(|operation| std::iter::once(&mut operation.call).chain(&mut operation.ret));
        of_records.chain(of_operations)
    }

    /// Whether the times can be nanoseconds since the start of a test. Small tools write counters or Unix times.
    fn has_times(&mut self) -> bool {
        const MONTH_NS: u64 = 30 * 86_400_000_000_000;
        let events = self.times().count() as u64;
        let last = self.times().map(|at| *at).max().unwrap_or(0);
        self.operations.is_empty() && (events * 1_000..MONTH_NS).contains(&last)
    }

    fn replace_times_by_order(&mut self) {
        let mut times: Vec<u64> = self.times().map(|at| *at).collect();
        times.sort_unstable();
        times.dedup();
        let replace =
            |at: &mut u64| *at = times.partition_point(|other| other <= at) as u64 * EVENT_NS;
        self.times().for_each(replace);
        for finding in self.findings() {
            finding
                .at
                .iter_mut()
                .chain(&mut finding.since)
                .chain(&mut finding.facts.repeats)
                .for_each(replace);
        }
    }

    fn requests(&mut self) -> impl Iterator<Item = &mut Invoke> {
        self.records
            .history
            .list
            .iter_mut()
            .filter_map(|record| match record {
                Record::Invoke(invoke) => Some(invoke),
                _ => None,
            })
    }

    /// A robustness report names a member only in a response. A failed request joins the lane of its client's other
    /// requests, if those all went to one member. A watch may have gone to another member.
    fn infer_members(&mut self) {
        let mut members: BTreeMap<u32, BTreeSet<String>> = BTreeMap::new();
        for request in self.requests().filter(|request| !request.member.is_empty()) {
            members
                .entry(request.client)
                .or_default()
                .insert(request.member.clone());
        }
        members.retain(|_, names| names.len() == 1);
        for request in self.requests() {
            if !matches!(request.request, Request::Watch(_))
                && let Some(name) = members.get(&request.client).and_then(BTreeSet::first)
            {
                request.member.clone_from(name);
            }
        }
    }

    /// The timeline needs a name of one word for each request's member, and has room for only a few members.
    fn name_members(&mut self) {
        const MEMBERS_MAX: usize = 32;
        const NAME_BYTES_MAX: usize = 64;
        let mut names = Vec::new();
        let mut rename = |member: &mut String| {
            if names.contains(member) {
                return;
            }
            if (1..=NAME_BYTES_MAX).contains(&member.len())
                && !member.contains(' ')
                && names.len() < MEMBERS_MAX
            {
                names.push(member.clone());
            } else {
                *member = ANY_MEMBER.to_owned();
            }
        };
        self.requests()
            .for_each(|request| rename(&mut request.member));
        for finding in self.findings() {
            finding
                .members
                .iter_mut()
                .chain(&mut finding.odd)
                .for_each(&mut rename);
        }
    }

    /// The index of the [`Operation`] that fits nowhere in the order of an object. The violation cites it last.
    pub fn impossible(&self) -> Option<usize> {
        let check = self
            .checks
            .iter()
            .find(|check| check.verdict == Verdict::Violated)?;
        Some(*check.findings.first()?.operations.last()? as usize)
    }

    /// Gives each finding the time of the last [`Operation`] that it cites.
    fn date_findings(&mut self) {
        for finding in self.checks.iter_mut().flat_map(|check| &mut check.findings) {
            let cited = finding
                .operations
                .iter()
                .filter_map(|index| self.operations.get(*index as usize));
            finding.at = finding
                .at
                .or(cited.filter_map(|operation| operation.ret).max());
        }
    }

    fn judgement(&self) -> Judgement {
        Judgement {
            major: SCHEMA_MAJOR,
            minor: SCHEMA_MINOR,
            build: self.build.to_owned(),
            options: Vec::new(),
            planted: Vec::new(),
            complete: self.cut.is_none(),
            verdict: self.verdict,
            exit: self.exit.code(),
            summary: String::new(),
            known: Vec::new(),
            new: 0,
            possible: Vec::new(),
            guarantee: None,
            checks: self.checks.clone(),
            operations: Vec::new(),
        }
    }
}
