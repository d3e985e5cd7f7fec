//! Decides from callers' code whether a function's results are used.
//!
//! A Go binary does not record whether a function has results. But a caller that uses a result reads its location
//! before overwriting it. The locations are registers since Go 1.17 (Go's `src/cmd/compile/abi-internal.md`), and in
//! earlier releases the caller's stack, above the arguments.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use iced_x86::{FlowControl, Instruction, InstructionInfoFactory, Register};

use super::code::target;
use super::locations::{Convention, FIRST, Locations, REGISTERS, bit, write_barrier};
use super::table::FunctionEntry;
use super::{Function, SymbolError, Symbols};

/// Whether a function's callers use its results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResultUse {
    /// All callers are known and none reads a result, so the function can be skipped without returning a value.
    Unused { call_sites: usize },
    /// A caller reads a result, so skipping the function requires a return value.
    Used {
        /// The addresses of the instructions that first read a result, ascending.
        at: Vec<u64>,
    },
    /// The function is called through pointers (such as interface methods) or never, or its result may be passed on to
    /// code that cannot be analyzed.
    Unknown,
}

/// Whether the caller reads a function's results after one particular call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Usage {
    Unread,
    Unclear,
    Read(u64),
}

impl Usage {
    fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Read(at), _) | (_, Self::Read(at)) => Self::Read(at),
            (Self::Unclear, _) | (_, Self::Unclear) => Self::Unclear,
            _ => Self::Unread,
        }
    }
}

/// The maximum number of instructions analyzed for one function.
const MAX_STEPS: usize = 1_000_000;
/// How many levels up the call graph to follow a result that callers return without reading it.
const MAX_DEPTH: usize = 4;
const CACHED_MAX: usize = 2048;

/// The key for cached analysis results: a function's address, the registers and stack slots that may hold a result, and
/// the direction. The direction is `None` for an analysis of the function's own code, or the call depth for an analysis
/// of its callers.
type CacheKey = (u64, Locations, Option<usize>);

#[derive(Clone, Copy)]
struct Walk {
    results: Convention,
    /// Whether a RET instruction continues the analysis in the function's callers, which may read a result that is
    /// still in a register or stack slot. If false, a RET ends the analyzed path.
    callers: bool,
    depth: usize,
}

pub(super) struct Calls<'a> {
    symbols: &'a Symbols,
    /// The candidate call sites of each function address. They were found by byte pattern, and are not yet verified by
    /// decoding.
    from: HashMap<u64, Vec<u64>>,
    /// Functions that other functions jump to.
    jumps: HashSet<u64>,
    /// Functions whose address is stored in the binary.
    pointed_to: HashSet<u64>,
    in_registers: bool,
    decoded: RefCell<HashMap<u64, Rc<Vec<Instruction>>>>,
    found: RefCell<HashMap<CacheKey, Usage>>,
    left: Cell<usize>,
}

impl<'a> Calls<'a> {
    pub(super) fn scan(symbols: &'a Symbols) -> Self {
        let (mut from, mut jumps) = (HashMap::<u64, Vec<u64>>::new(), HashSet::new());
        let entries = &symbols.table.entries;
        let known: HashSet<u64> = entries.iter().map(|entry| entry.entry).collect();
        let mut by_register = 0;
        for entry in entries {
            let len = (entry.end - entry.entry) as usize;
            let code = symbols.image.at(entry.entry, len).unwrap_or_default();
            // cmp rsp, [r14+16]: the goroutine is in a register since Go 1.17.
            by_register += usize::from(code.starts_with(&[0x49, 0x3b, 0x66, 0x10]));
            for (at, bytes) in code.windows(5).enumerate() {
                if bytes[0] & 0xfe != 0xe8 {
                    continue;
                }
                let offset = i32::from_le_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]);
                let ip = entry.entry + at as u64;
                let to = (ip + 5).wrapping_add_signed(offset.into());
                if !known.contains(&to) {
                    continue;
                }
                if bytes[0] == 0xe8 {
                    from.entry(to).or_default().push(ip);
                } else if to != entry.entry {
                    jumps.insert(to);
                }
            }
        }
        Self {
            symbols,
            from,
            jumps,
            pointed_to: symbols.table.pointed_to(&symbols.image),
            in_registers: by_register > entries.len() / 20,
            decoded: RefCell::default(),
            found: RefCell::default(),
            left: Cell::default(),
        }
    }

    pub(super) fn judge(&self, function: Function<'_>) -> Result<ResultUse, SymbolError> {
        let entry = self.entry(function.entry).ok_or_else(|| {
            let what = "no function of this binary begins at its address".to_owned();
            self.symbols.code_error(function, what)
        })?;
        let sites = self.sites(entry);
        let stack = match (self.in_registers, u64::try_from(entry.args)) {
            (false, Err(_)) => return Ok(ResultUse::Unknown),
            // The function has no arguments and no results.
            (false, Ok(0)) => {
                return Ok(ResultUse::Unused {
                    call_sites: sites.len(),
                });
            }
            (_, stack) => stack.unwrap_or_default(),
        };
        let walk = Walk {
            results: Convention {
                in_registers: self.in_registers,
                stack,
            },
            callers: true,
            depth: 0,
        };
        self.left.set(MAX_STEPS);
        let mut at = Vec::new();
        let mut all = !sites.is_empty() && self.is_only_called_directly(entry);
        for (caller, index) in &sites {
            match self.walk(caller, index + 1, walk.results.locations(), walk) {
                Usage::Read(ip) => at.push(ip),
                Usage::Unclear => all = false,
                Usage::Unread => {}
            }
        }
        at.sort_unstable();
        at.dedup();
        Ok(match (at.is_empty(), all) {
            (false, _) => ResultUse::Used { at },
            (true, true) => ResultUse::Unused {
                call_sites: sites.len(),
            },
            (true, false) => ResultUse::Unknown,
        })
    }

    fn entry(&self, address: u64) -> Option<&'a FunctionEntry> {
        let entry = self.symbols.table.containing(address)?;
        (entry.entry == address).then_some(entry)
    }

    fn name(&self, entry: &FunctionEntry) -> &'a str {
        self.symbols.table.name(&self.symbols.image, entry)
    }

    fn decode(&self, entry: &FunctionEntry) -> Option<Rc<Vec<Instruction>>> {
        let mut decoded = self.decoded.borrow_mut();
        if let Some(all) = decoded.get(&entry.entry) {
            return Some(Rc::clone(all));
        }
        let all = Rc::new(self.symbols.decode(self.symbols.function(entry)).ok()?);
        if decoded.len() >= CACHED_MAX {
            decoded.clear();
        }
        decoded.insert(entry.entry, Rc::clone(&all));
        Some(all)
    }

    /// The call sites of a function, as (caller, instruction index).
    fn sites(&self, callee: &FunctionEntry) -> Vec<(&'a FunctionEntry, usize)> {
        let found = self.from.get(&callee.entry).into_iter().flatten();
        found
            .filter_map(|ip| {
                let caller = self.symbols.table.containing(*ip)?;
                let all = self.decode(caller)?;
                // Skip byte matches in the middle of another instruction.
                let index = all.binary_search_by_key(ip, Instruction::ip).ok()?;
                (target(&all[index]) == Some(callee.entry)).then_some((caller, index))
            })
            .collect()
    }

    fn is_only_called_directly(&self, entry: &FunctionEntry) -> bool {
        !self.jumps.contains(&entry.entry) && !self.pointed_to.contains(&entry.entry)
    }

    /// Decides whether a result is read: follows every control-flow path from instruction `from` until the registers
    /// and stack slots in `locations` are read or overwritten.
    fn walk(
        &self,
        function: &FunctionEntry,
        from: usize,
        locations: Locations,
        walk: Walk,
    ) -> Usage {
        let Some(all) = self.decode(function) else {
            return Usage::Unclear;
        };
        let mut infos = InstructionInfoFactory::new();
        let mut seen: HashMap<usize, Locations> = HashMap::new();
        let mut open = vec![(from, locations)];
        let mut result = Usage::Unread;
        while let Some((index, mut locations)) = open.pop() {
            let before = seen.entry(index).or_default();
            if locations & !*before == 0 {
                continue;
            }
            *before |= locations;
            let Some(left) = self.left.get().checked_sub(1) else {
                return Usage::Unclear;
            };
            self.left.set(left);
            let Some(instruction) = all.get(index) else {
                result = result.or(Usage::Unclear);
                continue;
            };
            let touched = walk.results.touched(instruction, infos.info(instruction));
            if touched.read & locations != 0 {
                return Usage::Read(instruction.ip());
            }
            if touched.unclear && locations & !REGISTERS != 0 {
                result = result.or(Usage::Unclear);
            }
            locations &= !touched.written;
            if locations == 0 {
                continue;
            }
            let flow = instruction.flow_control();
            let local = |to: u64| all.binary_search_by_key(&to, Instruction::ip).ok();
            match flow {
                FlowControl::Call => match self.call(instruction, &mut locations, walk) {
                    Some(Usage::Read(_)) => return Usage::Read(instruction.ip()),
                    Some(usage) => result = result.or(usage),
                    None => open.push((index + 1, locations)),
                },
                FlowControl::IndirectCall => {
                    // The receiver or first argument of an indirect call has been written by now, unless it is the
                    // result.
                    if walk.callers && locations & FIRST == FIRST {
                        result = result.or(Usage::Unclear);
                    }
                }
                FlowControl::UnconditionalBranch | FlowControl::ConditionalBranch => {
                    match target(instruction).and_then(local) {
                        Some(to) => open.push((to, locations)),
                        None => result = result.or(Usage::Unclear),
                    }
                    if flow == FlowControl::ConditionalBranch {
                        open.push((index + 1, locations));
                    }
                }
                FlowControl::Return if walk.callers && locations & REGISTERS != 0 => {
                    let usage = self.usage_by_callers(function, locations & REGISTERS, walk);
                    if matches!(usage, Usage::Read(_)) {
                        return usage;
                    }
                    result = result.or(usage);
                }
                FlowControl::Return | FlowControl::Interrupt | FlowControl::Exception => {}
                FlowControl::Next => open.push((index + 1, locations)),
                _ => result = result.or(Usage::Unclear),
            }
        }
        result
    }

    /// Decides whether a direct call reads a result that is held in `locations` (registers and stack slots). Returns
    /// `None`, and removes clobbered registers from `locations`, if the analysis continues after the call.
    fn call(
        &self,
        instruction: &Instruction,
        locations: &mut Locations,
        walk: Walk,
    ) -> Option<Usage> {
        let callee = target(instruction).and_then(|to| self.symbols.table.containing(to));
        let name = callee.map(|entry| self.name(entry)).unwrap_or_default();
        // These runtime functions do not follow the calling convention.
        if let Some(kind) = name.strip_prefix("runtime.gcWriteBarrier") {
            if write_barrier(kind) & *locations != 0 {
                return Some(Usage::Read(instruction.ip()));
            }
            *locations &= !bit(Register::R11);
            return None;
        }
        if name.starts_with("runtime.morestack") || name.starts_with("runtime.duff") {
            return None;
        }
        let registers = *locations & REGISTERS;
        if name.starts_with("runtime.panic") || registers == 0 || !walk.callers {
            return Some(Usage::Unread);
        }
        let into = Walk {
            callers: false,
            ..walk
        };
        // A result counts as an argument if the callee reads it before overwriting it.
        Some(callee.map_or(Usage::Unclear, |entry| {
            self.memoize((entry.entry, registers, None), || {
                self.walk(entry, 0, registers, into)
            })
        }))
    }

    fn memoize(&self, key: CacheKey, find: impl FnOnce() -> Usage) -> Usage {
        if let Some(found) = self.found.borrow().get(&key) {
            return *found;
        }
        let found = find();
        // Do not cache an outcome that exhausted the step budget; a later query may succeed.
        if self.left.get() > 0 {
            self.found.borrow_mut().insert(key, found);
        }
        found
    }

    /// Whether a function's callers read the results that it passed on unchanged from its own callee.
    fn usage_by_callers(
        &self,
        function: &FunctionEntry,
        locations: Locations,
        walk: Walk,
    ) -> Usage {
        let name = self.name(function);
        if name.contains(".gowrap") || name.contains(".deferwrap") || name == "main.main" {
            return Usage::Unread;
        }
        if walk.depth >= MAX_DEPTH {
            return Usage::Unclear;
        }
        let deeper = Walk {
            depth: walk.depth + 1,
            ..walk
        };
        self.memoize((function.entry, locations, Some(walk.depth)), || {
            let sites = self.sites(function);
            let mut result = if self.is_only_called_directly(function) && !sites.is_empty() {
                Usage::Unread
            } else {
                Usage::Unclear
            };
            for (caller, index) in sites {
                result = result.or(self.walk(caller, index + 1, locations, deeper));
                if matches!(result, Usage::Read(_)) {
                    break;
                }
            }
            result
        })
    }
}
