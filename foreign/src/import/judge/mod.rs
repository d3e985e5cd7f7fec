//! The verdict on an imported history.

mod bare;
mod etcd;
mod initial;
mod lists;
mod objects;
mod regardless;
mod words;

pub use bare::judge_bare;

use std::sync::atomic::AtomicBool;

use super::History;
use crate::Error;
use crate::generic::StartingAt;
use crate::models::{
    CasRegister, CasRegisterOp, KeyValue, MultiRegister, Mutex, Queue, Set, Value,
    VersionedRegister,
};
use checker::verdict::{CheckReport, Exit, Finding, Guarantee, Verdict};

/// What objects a history is judged against, as `--model` has it.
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
    /// The model, one of [`MODELS`]; else the one that the history's operations ask for.
    pub model: Option<&'a str>,
    /// Configurations that the search may create for each independent object, or steps of the
    /// search through revisions; else the engines' own bounds.
    pub configurations_max: Option<u64>,
    /// Bytes that the search may hold besides the history.
    pub bytes_max: usize,
    /// Independent objects judged at a time.
    pub threads: usize,
    /// Whether the caller vouches that an etcd history holds every write since the store was empty.
    pub is_whole: bool,
    /// What each register holds before the first operation: an integer, a text, or `:keyword`.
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
    /// The model it was judged against.
    pub model: &'static str,
    /// The verdict on the operations, with its proof in sentences.
    pub report: CheckReport,
    /// The verdict on the watches, where the file has any that delivered something.
    pub watches: Option<CheckReport>,
    /// Set if two engines disagree: then there is no verdict, and the fault is ours.
    pub fault: Option<String>,
}

impl Judged {
    /// Of a file without watches.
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

    /// The worse of the two.
    pub fn verdict(&self) -> Verdict {
        let worse = [Verdict::Violated, Verdict::Inconclusive].into_iter();
        let mut found = worse.filter(|worse| self.checks().any(|check| check.verdict == *worse));
        found.next().unwrap_or(self.report.verdict)
    }

    /// The exit code that follows.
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

/// Judges a history by the engine that fits it: of etcd by revision order, cross-checked by zones,
/// and its watches by what is known of each revision; of other objects by the generic engine,
/// cross-checked by zones where registers allow it.
///
/// A history that was cut short never holds.
/// Fails when the model does not fit the history.
pub fn judge(history: &History, options: &Options<'_>) -> Result<Judged, Error> {
    let model = model_of(history, options.model)?;
    if options.initial.is_some()
        && !matches!(history, History::Registers(_) | History::MultiRegisters(_))
    {
        return Err(Error::Unfit(format!(
            "--initial is the first value of registers, and this is a history of kind {}",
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
                objects::cross_check(all, &mut judged);
                initial::hint(all, &mut judged.report);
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

/// Registers that hold something at first.
fn registers(state: Value) -> StartingAt<CasRegister> {
    let model = CasRegister;
    StartingAt { model, state }
}

/// Withholds the verdict on what was cut short, unless it is violated already.
fn with_cut(history: &History, mut judged: Judged) -> Judged {
    if let Some(cut) = history.cut() {
        let why =
            format!("the file is cut short ({cut}): what is there holds, the rest is not known");
        let checks = [&mut judged.report].into_iter().chain(&mut judged.watches);
        for report in checks.filter(|report| report.verdict == Verdict::Holds) {
            withhold(report, why.clone());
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
            "no model {asked:?}; there are {models}"
        )));
    };
    let wrong = |why| {
        let what = format!("the model {model} cannot judge a history of kind {kind}: {why}");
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
            "its operations are of another object; leave --model out",
        )),
    }
}

/// Turns what holds as far as known into what is not known.
fn withhold(report: &mut CheckReport, why: String) {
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
