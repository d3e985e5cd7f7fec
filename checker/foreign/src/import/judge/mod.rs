//! Checks an imported history.

mod accesses;
mod bare;
mod counterexample;
mod etcd;
mod failed_writes;
mod implied;
mod initial;
mod listing;
mod lists;
mod objects;
mod observed;
mod other_parts;
mod regardless;
mod sources;
mod visit;
mod words;

pub use bare::judge_bare;
pub use failed_writes::cite_failed_write;
pub use listing::{ListedOperation, list_operations};
pub use visit::{ObjectVisitor, visit_objects};

use std::sync::atomic::AtomicBool;

use super::History;
use crate::Error;
use checker::verdict::{CheckReport, Exit, Finding, Guarantee, Verdict};
use linearizability::StartingAt;
use linearizability::models::{
    CasRegister, CasRegisterOp, KeyValue, MultiRegister, Mutex, Queue, Set, Value,
    VersionedRegister,
};

pub const MODELS: [&str; 10] = [
    "register",
    "cas-register",
    "versioned-register",
    "multi-register",
    "kv-append",
    "set",
    "queue",
    "mutex",
    "etcd",
    "list-append",
];

#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    /// One of [`MODELS`]. If `None`, the model is inferred from the history's operations.
    pub model: Option<&'a str>,
    /// The maximum number of search states per independent object or, for an etcd history, of search steps. If `None`,
    /// each engine uses its default.
    pub configurations_max: Option<u64>,
    /// The search's memory limit in bytes, excluding the history.
    pub bytes_max: usize,
    /// The number of independent objects checked concurrently.
    pub threads: usize,
    /// Whether the caller asserts that an etcd history has every write since the store was empty.
    pub is_whole: bool,
    /// The initial value of each register: an integer, a string or `:keyword`.
    pub initial: Option<&'a str>,
    /// Set by the caller to end the search early; the verdict is then inconclusive.
    pub stop: Option<&'a AtomicBool>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            model: None,
            configurations_max: None,
            bytes_max: 400 << 20,
            threads: 1,
            is_whole: false,
            initial: None,
            stop: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Judged {
    /// The model that the history was checked against.
    pub model: &'static str,
    /// The verdict on the operations, with its explanation.
    pub report: CheckReport,
    /// The verdict on the watches, if any of them delivered something.
    pub watches: Option<CheckReport>,
    /// Set if two engines disagree, which is a bug in gauntlet. There is then no verdict.
    pub fault: Option<String>,
}

impl Judged {
    fn of(model: &'static str, report: CheckReport) -> Self {
        Self {
            model,
            report,
            watches: None,
            fault: None,
        }
    }

    pub fn checks(&self) -> impl Iterator<Item = &CheckReport> {
        [&self.report].into_iter().chain(&self.watches)
    }

    /// The worse of the verdicts on operations and watches.
    pub fn verdict(&self) -> Verdict {
        let worse = [Verdict::Violated, Verdict::Inconclusive].into_iter();
        let mut found = worse.filter(|worse| self.checks().any(|check| check.verdict == *worse));
        found.next().unwrap_or(self.report.verdict)
    }

    pub fn exit(&self) -> Exit {
        match (self.verdict(), &self.fault) {
            (Verdict::Violated, _) => Exit::Violated,
            (_, Some(_)) => Exit::HarnessFault,
            (Verdict::Inconclusive, None) => Exit::Inconclusive,
            (Verdict::Holds, None) => Exit::Holds,
            (Verdict::NotRun, None) => Exit::NothingRan,
        }
    }
}

/// Checks a history with the appropriate engine. An etcd history is checked by revision order and
/// cross-checked by zones, and its watches are checked against the known revisions. Other objects are
/// checked by the generic engine.
///
/// A truncated history never holds. Fails if the model does not fit the history.
pub fn judge(history: &History, options: &Options<'_>) -> Result<Judged, Error> {
    let model = model_of(history, options.model)?;
    if options.initial.is_some()
        && !matches!(history, History::Registers(_) | History::MultiRegisters(_))
    {
        return Err(Error::Unfit(format!(
            "--initial only applies to registers, but this is a history of kind {}",
            history.kind()
        )));
    }
    let judged = match history {
        _ if history.is_empty() => {
            let why = "there are no operations".to_owned();
            Judged::of(model, report(Verdict::NotRun, "none", why))
        }
        History::Registers(all) => {
            let Some(first) = options.initial else {
                let mut judged = objects::judge(&registers(None), model, all, options);
                initial::hint(history, options, &mut judged.report);
                return Ok(with_cut(history, judged));
            };
            let mut all = all.clone();
            let first = initial::value(first, &mut all.values);
            objects::judge(&registers(first), model, &all, options)
        }
        History::VersionedRegisters(all) => objects::judge(&VersionedRegister, model, all, options),
        History::MultiRegisters(all) => {
            let mut all = all.clone();
            let initial = initial::of_transactions(&mut all, options.initial)?;
            objects::judge(&MultiRegister { initial }, model, &all, options)
        }
        History::KeyValue(all) => objects::judge(&KeyValue::default(), model, all, options),
        History::Sets(all) => objects::judge(&Set::default(), model, all, options),
        History::Queues(all) => objects::judge(&Queue, model, all, options),
        History::Mutexes(all) => objects::judge(&Mutex, model, all, options),
        History::ListAppend(all) => lists::judge(all, model),
        History::Etcd(all) => etcd::judge(all, options),
    };
    Ok(with_cut(history, judged))
}

fn registers(state: Value) -> StartingAt<CasRegister> {
    let model = CasRegister;
    StartingAt { model, state }
}

/// Turns "holds" and "not run" into "inconclusive" if the history is truncated.
fn with_cut(history: &History, mut judged: Judged) -> Judged {
    if let Some(cut) = history.cut() {
        let why = format!(
            "the file is cut short ({cut}): the recorded part has no violation, but the rest is unknown"
        );
        let checks = [&mut judged.report].into_iter().chain(&mut judged.watches);
        for report in
            checks.filter(|report| matches!(report.verdict, Verdict::Holds | Verdict::NotRun))
        {
            make_inconclusive(report, why.clone());
        }
    }
    judged
}

fn model_of(history: &History, asked: Option<&str>) -> Result<&'static str, Error> {
    let kind = history.kind();
    let Some(asked) = asked else {
        return Ok(kind);
    };
    let Some(model) = MODELS.into_iter().find(|model| *model == asked) else {
        let models = MODELS.join(", ");
        return Err(Error::Unfit(format!(
            "unknown model {asked:?}; expected one of {models}"
        )));
    };
    let wrong = |why| {
        let what = format!("the model {model} cannot check a history of kind {kind}: {why}");
        Error::Unfit(what)
    };
    match history {
        History::Registers(all) if model == "register" => {
            let is_cas = |op: &CasRegisterOp| matches!(op, CasRegisterOp::Cas { .. });
            if all.operations.iter().any(|o| is_cas(&o.op)) {
                return Err(wrong("it has compare-and-set: use cas-register"));
            }
            Ok(model)
        }
        _ if model == kind => Ok(model),
        _ => Err(wrong(
            "its operations are on a different type of object; omit --model",
        )),
    }
}

/// Downgrades a verdict to inconclusive, keeping its summary as the explanation.
fn make_inconclusive(report: &mut CheckReport, why: String) {
    report.verdict = Verdict::Inconclusive;
    let explanation = vec![report.summary.clone()];
    report.summary.clone_from(&why);
    report.findings.insert(0, Finding::new(why, explanation));
}

fn report(verdict: Verdict, engine: &str, summary: String) -> CheckReport {
    CheckReport {
        guarantee: Guarantee::Linearizable,
        verdict,
        engine: engine.to_owned(),
        summary,
        rest: None,
        findings: Vec::new(),
        findings_omitted: 0,
        coverage: Default::default(),
        figures: Vec::new(),
    }
}
