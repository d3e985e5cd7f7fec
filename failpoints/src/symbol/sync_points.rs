//! Finds the instructions at which a goroutine may synchronise with another.
//!
//! A race needs another goroutine to run between two accesses to shared state. Holding a thread anywhere between them has the
//! same effect, so a few places stand for all lines: just before a goroutine acquires something, and just after it has
//! released something. Nothing here names a function of the program, and a stripped binary has all that is needed.

use std::collections::{HashMap, HashSet};
use std::sync::PoisonError;

use iced_x86::{Instruction, Mnemonic, OpKind};

use super::line_starts::LineLabels;
use super::{Function, LineStart, SourceMap, Symbols};

/// The functions of Go's runtime at which a goroutine may wait for another.
const ACQUIRING: [&str; 4] = [
    "runtime.chanrecv",
    "runtime.select",
    "runtime.mapiternext",
    "runtime.mapIterNext",
];

/// Those that let another goroutine run.
const RELEASING: [&str; 3] = ["runtime.chansend", "runtime.closechan", "runtime.newproc"];

/// What an instruction does to other goroutines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Acquires,
    Releases,
    /// An atomic write, or an operation on a channel or goroutine, for which the order on both sides matters.
    Publishes,
    /// The callee is not known, so it may synchronise.
    CallsIndirectly,
    /// It calls the function with this entry.
    Calls(u64),
}

impl Symbols {
    /// The synchronisation points in the packages whose import paths start with `module`, ascending.
    pub fn sync_points(&self, module: &str) -> Vec<LineStart> {
        let mut known = self
            .sync_points
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let points = known.entry(module.to_owned());
        points
            .or_insert_with(|| self.find_sync_points(module))
            .clone()
    }

    fn find_sync_points(&self, module: &str) -> Vec<LineStart> {
        let own: Vec<_> = self
            .functions()
            .filter(|function| function.name.starts_with(module) && !is_generated(function.name))
            .map(|function| (function, self.effects(function)))
            .collect();
        let synchronising = synchronising_functions(&own);
        let source = SourceMap::of(self);
        let mut points = Vec::new();
        for (function, effects) in &own {
            if synchronising.contains(&function.entry) {
                points.extend(self.points_in(source, *function, effects, &synchronising));
            }
        }
        points
    }

    fn effects(&self, function: Function<'_>) -> HashMap<u64, Effect> {
        let code = self.decode(function).unwrap_or_default();
        let effect = |instruction: &Instruction| match self.callee(instruction) {
            Some(callee) => Some(effect_of_call(callee)),
            None => effect_of_instruction(instruction),
        };
        code.iter()
            .filter_map(|instruction| Some((instruction.ip(), effect(instruction)?)))
            .collect()
    }

    /// A line gets at most one point. After a release, or a call that may have one, the point is the start of the next line:
    /// an inlined unlock has only then woken its waiters. No point precedes a function's first call, since its caller has one.
    fn points_in<'a>(
        &self,
        source: Option<SourceMap<'a>>,
        function: Function<'a>,
        effects: &HashMap<u64, Effect>,
        synchronising: &HashSet<u64>,
    ) -> Vec<LineStart> {
        let mut labels = LineLabels::new(source, function);
        let mut points: Vec<LineStart> = Vec::new();
        let mut releasing_line: Option<String> = None;
        let mut is_first_effect = true;
        for instruction in self.decode(function).unwrap_or_default() {
            let effect = effects.get(&instruction.ip());
            let (is_before, is_after) = match effect {
                None => (false, false),
                Some(Effect::Calls(entry)) if !synchronising.contains(entry) => (false, false),
                Some(Effect::Calls(_) | Effect::CallsIndirectly) => (!is_first_effect, true),
                Some(Effect::Acquires) => (true, false),
                Some(Effect::Publishes) => (true, true),
                Some(Effect::Releases) => (false, true),
            };
            is_first_effect &= !is_before && !is_after;
            let is_padding = instruction.mnemonic() == Mnemonic::Int3;
            if (is_before || is_after || releasing_line.is_some()) && !is_padding {
                let point = labels.at(instruction.ip());
                let follows_release = releasing_line.take_if(|line| *line != point.line).is_some();
                if is_after {
                    releasing_line = Some(point.line.clone());
                }
                let is_new_line = points.last().is_none_or(|last| last.line != point.line);
                if (is_before || follows_release) && is_new_line {
                    points.push(point);
                }
            }
            labels.pass(&instruction);
        }
        points
    }
}

/// Whether a function is an initialiser or the wrapper of a deferred call, or belongs to the code that protoc generates.
fn is_generated(function: &str) -> bool {
    ["pb.", "pb/", ".init.", ".deferwrap"]
        .iter()
        .any(|part| function.contains(part))
}

fn effect_of_call(callee: Function<'_>) -> Effect {
    let is_among = |prefixes: &[&str]| prefixes.iter().any(|start| callee.name.starts_with(start));
    if is_among(&["sync.(", "internal/sync.("]) {
        if callee.name.to_lowercase().contains("unlock") {
            Effect::Releases
        } else {
            Effect::Acquires
        }
    } else if is_among(&ACQUIRING) {
        Effect::Acquires
    } else if is_among(&RELEASING) {
        Effect::Publishes
    } else {
        Effect::Calls(callee.entry)
    }
}

/// The fast paths of locks are inlined as atomic instructions. `cmpxchg` takes a mutex, and `xadd` takes or releases a lock.
fn effect_of_instruction(instruction: &Instruction) -> Option<Effect> {
    let has_memory =
        (0..instruction.op_count()).any(|at| instruction.op_kind(at) == OpKind::Memory);
    match instruction.mnemonic() {
        Mnemonic::Cmpxchg => Some(Effect::Acquires),
        Mnemonic::Xchg if has_memory => Some(Effect::Publishes),
        Mnemonic::Call if instruction.is_call_near_indirect() => Some(Effect::CallsIndirectly),
        _ if instruction.has_lock_prefix() => Some(Effect::Publishes),
        _ => None,
    }
}

/// The entries of the functions that may synchronise, themselves or in the functions that they call.
fn synchronising_functions(own: &[(Function<'_>, HashMap<u64, Effect>)]) -> HashSet<u64> {
    let mut callers: HashMap<u64, Vec<u64>> = HashMap::new();
    let mut pending = Vec::new();
    for (function, effects) in own {
        for effect in effects.values() {
            match effect {
                Effect::Calls(callee) => callers.entry(*callee).or_default().push(function.entry),
                _ => pending.push(function.entry),
            }
        }
    }
    let mut found = HashSet::new();
    while let Some(entry) = pending.pop() {
        if found.insert(entry) {
            pending.extend(callers.remove(&entry).unwrap_or_default());
        }
    }
    found
}
