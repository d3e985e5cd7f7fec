//! Functions of members' binaries, read once for a check before the run and for the run itself.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use failpoints::symbol::{Function, SymbolError, Symbols};
use scenarios::plan::{Action, Arm, Binding, Edge, Place, Plan};

/// Binaries that are kept: each takes as much memory as the file is large.
const CACHE_MAX: usize = 2;

struct Cached {
    path: PathBuf,
    modified: Option<SystemTime>,
    symbols: Arc<Symbols>,
}

static CACHE: Mutex<Vec<Cached>> = Mutex::new(Vec::new());

/// The functions of a binary.
pub(super) fn of(binary: &Path) -> Result<Arc<Symbols>, SymbolError> {
    let metadata = std::fs::metadata(binary);
    let modified = metadata.and_then(|metadata| metadata.modified()).ok();
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    cache.retain(|one| one.path != binary || one.modified == modified);
    if let Some(one) = cache.iter().find(|one| one.path == binary) {
        return Ok(one.symbols.clone());
    }
    let symbols = Arc::new(Symbols::open(binary)?);
    cache.truncate(CACHE_MAX - 1);
    let one = Cached {
        path: binary.to_owned(),
        modified,
        symbols: symbols.clone(),
    };
    cache.insert(0, one);
    Ok(symbols)
}

/// The first of these functions that a binary has.
pub(super) fn first<'s>(
    symbols: &'s Symbols,
    patterns: &[String],
) -> Result<Function<'s>, SymbolError> {
    let patterns: Vec<_> = patterns.iter().map(String::as_str).collect();
    symbols.find_first(&patterns)
}

/// Why a step about an armed fault cannot be done.
#[derive(Debug, PartialEq, Eq)]
pub enum Unfit {
    /// This store has not got what it takes.
    Store(String),
    /// The step, counted from 0, asks for what cannot be.
    Step(usize, String),
}

/// Whether a store has a place for every fault that a plan arms, and can let go whom it holds.
pub fn check_faults(plan: &Plan, binary: &Path) -> Result<(), Unfit> {
    let steps = plan.steps.iter().enumerate();
    let arms = || {
        plan.steps.iter().filter_map(|step| match &step.action {
            Action::Arm(arm) => Some(arm),
            _ => None,
        })
    };
    for (index, step) in steps {
        match &step.action {
            Action::Arm(arm) => {
                check_fault(plan, arm, binary).map_err(Unfit::Store)?;
                check_end(plan, arm, binary).map_err(|why| Unfit::Step(index, why))?;
            }
            Action::Release { fault } => {
                let at_point = |arm: &Arm| match arm.binding(&plan.store) {
                    Ok(Binding::Point(point)) => Some(point.to_owned()),
                    _ => None,
                };
                let armed = arms().filter(|arm| arm.fault == *fault);
                if let Some(point) = armed.filter_map(at_point).next() {
                    return Err(Unfit::Store(format!(
                        "{fault:?} holds at the failpoint {point}, which lets nobody go before the time is over"
                    )));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether a function has an end to arm a fault at.
fn check_end(plan: &Plan, arm: &Arm, binary: &Path) -> Result<(), String> {
    let Ok(Binding::Place(Place::Symbol {
        symbol,
        edge: Edge::Return,
    })) = arm.binding(&plan.store)
    else {
        return Ok(());
    };
    if !plan.swaps.is_empty() {
        return Ok(());
    }
    let found = of(binary).ok();
    let found = found
        .as_ref()
        .and_then(|all| Some((all, first(all, symbol).ok()?)));
    let ends = found.and_then(|(all, function)| Some((function, all.returns(function).ok()?)));
    match ends {
        Some((function, ends)) if ends.at.is_empty() => {
            let how = match ends.tail_jumps.is_empty() {
                true => "it never returns",
                false => "it ends in a jump to another, as wrappers do",
            };
            Err(format!(
                "{:?} cannot be armed at the end of {}: {how}; arm it at the entry, or name the function behind it (see gauntlet symbols)",
                arm.fault, function.name
            ))
        }
        _ => Ok(()),
    }
}

fn check_fault(plan: &Plan, arm: &Arm, binary: &Path) -> Result<(), String> {
    let Binding::Place(Place::Symbol { symbol, .. }) = arm.binding(&plan.store)? else {
        return Ok(());
    };
    // Members may run another binary by then.
    if !plan.swaps.is_empty() {
        return Ok(());
    }
    let find = || {
        let symbols = of(binary)?;
        first(&symbols, symbol)?;
        arm.called_from
            .iter()
            .try_for_each(|from| symbols.find(from).map(drop))
    };
    find().map_err(|error: SymbolError| format!("{:?} cannot be armed: {error}", arm.fault))
}
