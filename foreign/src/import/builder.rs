//! Builds operations from invocations and completions.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use super::{Atom, ImportError, Objects, Origin, Place};
use crate::generic::Operation;

/// What the end of an operation says.
pub(super) enum End<Op> {
    /// It happened before it returned.
    Known(Op),
    /// All of these happened before it returned, in any order.
    All(Vec<Op>),
    Unknown(Op),
    /// It may happen any number of times.
    Repeated(Op),
    /// It did not happen, or says nothing.
    Nothing,
}

struct Pending<Asked> {
    position: usize,
    call: u64,
    asked: Asked,
}

/// Pairs each completion with its process's invocation.
pub(super) struct Builder<Op, Asked> {
    operations: Vec<Option<Operation<Op>>>,
    /// Further ones, each with the position of the one that it came with.
    more: Vec<(usize, Operation<Op>)>,
    repeated: Vec<(usize, Operation<Op>)>,
    origins: Vec<Origin>,
    objects: Vec<u32>,
    names: Vec<Option<Atom>>,
    numbers: HashMap<Option<Atom>, u32>,
    pending: HashMap<u64, Pending<Asked>>,
    events: u64,
}

impl<Op: Clone, Asked> Builder<Op, Asked> {
    pub(super) fn new() -> Self {
        Self {
            operations: Vec::new(),
            more: Vec::new(),
            repeated: Vec::new(),
            origins: Vec::new(),
            objects: Vec::new(),
            names: Vec::new(),
            numbers: HashMap::new(),
            pending: HashMap::new(),
            events: 0,
        }
    }

    /// The number of an object; nothing names the only one of a history.
    pub(super) fn object(&mut self, name: Option<Atom>, place: Place) -> Result<u32, ImportError> {
        let number = u32::try_from(self.names.len()).unwrap_or(u32::MAX);
        let mixed = self
            .names
            .first()
            .is_some_and(|first| first.is_some() != name.is_some());
        if mixed {
            return Err(place.error(
                "some operations here name a key, as [key value], and some do not: \
                 split the file by workload",
            ));
        }
        Ok(match self.numbers.entry(name) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                self.names.push(new.key().clone());
                *new.insert(number)
            }
        })
    }

    pub(super) fn invoke(
        &mut self,
        process: u64,
        object: u32,
        asked: Asked,
        place: Place,
    ) -> Result<(), ImportError> {
        let pending = Pending {
            position: self.operations.len(),
            call: self.events,
            asked,
        };
        if self.pending.insert(process, pending).is_some() {
            let what = format!("process {process} invokes before its last operation completed");
            return Err(place.error(what));
        }
        self.operations.push(None);
        self.objects.push(object);
        self.origins.push(Origin {
            process,
            call: place.line,
            ret: None,
        });
        self.events += 1;
        Ok(())
    }

    pub(super) fn complete(
        &mut self,
        process: u64,
        place: Place,
        end: impl FnOnce(Asked) -> Result<End<Op>, ImportError>,
    ) -> Result<(), ImportError> {
        let Some(Pending {
            position,
            call,
            asked,
        }) = self.pending.remove(&process)
        else {
            return Err(place.error(format!(
                "process {process} completes what it did not invoke"
            )));
        };
        let ret = self.events;
        self.events += 1;
        let end = end(asked)?;
        if !matches!(end, End::Nothing) {
            self.origins[position].ret = Some(place.line);
        }
        self.place(position, call, Some(ret), end);
        Ok(())
    }

    fn place(&mut self, position: usize, call: u64, ret: Option<u64>, end: End<Op>) {
        let operation = |op, ret| Operation { op, call, ret };
        match end {
            End::Known(op) => self.operations[position] = Some(operation(op, ret)),
            End::Unknown(op) => self.operations[position] = Some(operation(op, None)),
            End::All(all) => {
                let all = all.into_iter().map(|op| (position, operation(op, ret)));
                self.more.extend(all);
            }
            End::Repeated(op) => self.repeated.push((position, operation(op, None))),
            End::Nothing => {}
        }
    }

    /// The history; what is still pending is of unknown result.
    pub(super) fn finish(
        mut self,
        unknown: impl Fn(Asked) -> End<Op>,
        cut: Option<ImportError>,
    ) -> Objects<Op> {
        for pending in std::mem::take(&mut self.pending).into_values() {
            let end = unknown(pending.asked);
            self.place(pending.position, pending.call, None, end);
        }
        for (position, operation) in self.repeated {
            // Once for each operation on the object is as good as without end.
            let object = self.objects[position];
            let times = self.objects.iter().filter(|one| **one == object).count();
            let copies = std::iter::repeat_n((position, operation), times);
            self.more.extend(copies);
        }
        self.more.sort_by_key(|(position, _)| *position);
        let mut more = self.more.into_iter().peekable();
        let mut all = Objects {
            operations: Vec::new(),
            origins: Vec::new(),
            objects: Vec::new(),
            names: self.names,
            values: super::Values::default(),
            left_out: 0,
            cut,
        };
        let places = self.origins.into_iter().zip(self.objects);
        let operations = self.operations.into_iter().zip(places).enumerate();
        for (position, (operation, (origin, object))) in operations {
            let before = all.operations.len();
            all.operations.extend(operation);
            while let Some((_, further)) = more.next_if(|(of, _)| *of == position) {
                all.operations.push(further);
            }
            let now = all.operations.len();
            all.origins.resize(now, origin);
            all.objects.resize(now, object);
            all.left_out += u64::from(now == before);
        }
        all
    }
}
