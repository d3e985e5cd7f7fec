//! Caches the symbol tables of members' binaries, and checks before a run that a plan's faults can be armed.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use failpoints::symbol::{Function, SymbolError, Symbols};
use scenarios::plan::{Action, Arm, Binding, Edge, Place, Plan, StoreKind};

use super::instruments::delays::find_sites;
use super::instruments::stages::is_etcd;
use super::{absent_location, bind};

/// Maximum number of cached binaries. Each uses as much memory as the file's size.
const CACHE_MAX: usize = 2;

struct Cached {
    path: PathBuf,
    modified: Option<SystemTime>,
    symbols: Arc<Symbols>,
}

static CACHE: Mutex<Vec<Cached>> = Mutex::new(Vec::new());

pub(super) fn of(binary: &Path) -> Result<Arc<Symbols>, SymbolError> {
    let metadata = std::fs::metadata(binary);
    let modified = metadata.and_then(|metadata| metadata.modified()).ok();
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    cache.retain(|cached| cached.path != binary || cached.modified == modified);
    if let Some(cached) = cache.iter().find(|cached| cached.path == binary) {
        return Ok(cached.symbols.clone());
    }
    let symbols = Arc::new(Symbols::open(binary)?);
    cache.truncate(CACHE_MAX - 1);
    let cached = Cached {
        path: binary.to_owned(),
        modified,
        symbols: symbols.clone(),
    };
    cache.insert(0, cached);
    Ok(symbols)
}

pub(super) fn first<'s>(
    symbols: &'s Symbols,
    patterns: &[String],
) -> Result<Function<'s>, SymbolError> {
    let patterns: Vec<_> = patterns.iter().map(String::as_str).collect();
    symbols.find_first(&patterns)
}

/// Why a step that arms or releases a fault cannot be executed.
#[derive(Debug, PartialEq, Eq)]
pub enum Unfit {
    /// The store lacks the required function or failpoint.
    Store(String),
    /// The step with this zero-based index is invalid, for the stated reason.
    Step(usize, String),
}

/// Checks that the store supports every fault that the plan arms, and that every thread that the plan releases from a
/// fault can be released. Also checks that the restore tool exists.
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
            Action::Arm(arm) if arm.kill_stage().is_some() => {}
            // The run reports it as stale.
            Action::Arm(arm) if absent_location(arm, &plan.store, binary).is_some() => {}
            Action::Arm(arm) => {
                check_fault(plan, arm, binary).map_err(|why| match arm.stage() {
                    Some(stage) => Unfit::Store(format!(
                        "the store has no location for the stage {}: {why}",
                        stage.name
                    )),
                    None => Unfit::Store(why),
                })?;
                check_end(plan, arm, binary).map_err(|why| Unfit::Step(index, why))?;
            }
            Action::DelayThreads(_) if plan.store.kind == StoreKind::Embedded => {
                let why = "threads cannot be delayed in the embedded store; pass a build of etcd as --store";
                return Err(Unfit::Store(why.into()));
            }
            Action::DelayThreads(delays) => {
                let symbols = of(binary).map_err(anyhow::Error::from);
                symbols
                    .and_then(|symbols| find_sites(&symbols, delays))
                    .map_err(|error| Unfit::Store(format!("threads cannot be delayed: {error}")))?;
            }
            Action::RestoreOptions {
                tool: Some(tool), ..
            } => {
                super::storage::restore_tool::find(tool)
                    .map_err(|error| Unfit::Step(index, format!("tool: {error}")))?;
            }
            Action::Release { fault } => {
                let at_point = |arm: &Arm| match bind(arm, &plan.store, binary) {
                    Ok(Binding::Point(point)) => Some(point.to_owned()),
                    _ => None,
                };
                let armed = arms().filter(|arm| arm.fault == *fault);
                if let Some(point) = armed.filter_map(at_point).next() {
                    return Err(Unfit::Store(format!(
                        "{fault:?} sleeps at the failpoint {point}, and a failpoint sleep cannot be released early"
                    )));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks that a function has a return instruction, if a fault is to trigger when it returns.
fn check_end(plan: &Plan, arm: &Arm, binary: &Path) -> Result<(), String> {
    let Ok(Binding::Place(Place::Symbol {
        symbol,
        edge: Edge::Return,
    })) = bind(arm, &plan.store, binary)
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
            let how = if ends.tail_jumps.is_empty() {
                "it never returns"
            } else {
                "it ends in a tail call, as wrappers do"
            };
            Err(format!(
                "{:?} cannot be armed at the end of {}: {how}; arm it at the entry, or name the function that it calls (see gauntlet symbols)",
                arm.fault, function.name
            ))
        }
        _ => Ok(()),
    }
}

fn check_fault(plan: &Plan, arm: &Arm, binary: &Path) -> Result<(), String> {
    let has_functions = match bind(arm, &plan.store, binary)? {
        Binding::Place(Place::Symbol { .. }) => true,
        Binding::Place(Place::Syscall { .. }) if arm.stage().is_some() && !is_etcd(&plan.store) => {
            return Err("it does not have etcd's files".into());
        }
        // A wrapper's own system calls would not reach a stage.
        Binding::Place(Place::Syscall { .. }) => arm.called_from.is_some() || arm.stage().is_some(),
        Binding::Point(_) => false,
    };
    // After a swap, members may run a different binary.
    if !has_functions || !plan.swaps.is_empty() {
        return Ok(());
    }
    find_functions(arm, binary).map_err(|error| format!("{:?} cannot be armed: {error}", arm.fault))
}

/// Checks that a binary has the functions that a fault names.
pub(super) fn find_functions(arm: &Arm, binary: &Path) -> Result<(), SymbolError> {
    let symbols = of(binary)?;
    if let Some(Place::Symbol { symbol, .. }) = &arm.at {
        first(&symbols, symbol)?;
    }
    arm.called_from
        .iter()
        .try_for_each(|from| symbols.return_addresses(from).map(drop))
}
