//! Builds operations from invocations and completions.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use super::{Atom, ImportError, Objects, Origin, Position};
use linearizability::Operation;

/// The outcome of an operation, according to its completion event.
pub(super) enum Completion<Op> {
    /// The operation took effect before it returned.
    Known(Op),
    /// The completion stands for all of these operations, which took effect before it, in any order.
    All(Vec<Op>),
    Unknown(Op),
    /// The operation may take effect any number of times.
    Repeated(Op),
    /// The operation did not take effect, or carries no information.
    Nothing,
}

struct Pending<Request> {
    position: usize,
    call: u64,
    request: Request,
}

/// Pairs each completion with its process's invocation.
pub(super) struct Builder<Op, Request> {
    operations: Vec<Option<Operation<Op>>>,
    /// Extra operations from completions that stand for several, each with the position of its invocation.
    more: Vec<(usize, Operation<Op>)>,
    repeated: Vec<(usize, Operation<Op>)>,
    origins: Vec<Origin>,
    objects: Vec<u32>,
    names: Vec<Option<Atom>>,
    numbers: HashMap<Option<Atom>, u32>,
    pending: HashMap<u64, Pending<Request>>,
    events: u64,
}

impl<Op: Clone, Request> Builder<Op, Request> {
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

    /// Returns the index of the named object. The name is `None` if the history has a single object.
    pub(super) fn object(
        &mut self,
        name: Option<Atom>,
        place: Position,
    ) -> Result<u32, ImportError> {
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
        request: Request,
        place: Position,
    ) -> Result<(), ImportError> {
        let pending = Pending {
            position: self.operations.len(),
            call: self.events,
            request,
        };
        if self.pending.insert(process, pending).is_some() {
            let what =
                format!("process {process} invokes an operation before its previous one completed");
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
        place: Position,
        end: impl FnOnce(Request) -> Result<Completion<Op>, ImportError>,
    ) -> Result<(), ImportError> {
        let Some(Pending {
            position,
            call,
            request,
        }) = self.pending.remove(&process)
        else {
            return Err(place.error(format!(
                "process {process} completes an operation that it did not invoke"
            )));
        };
        let ret = self.events;
        self.events += 1;
        let end = end(request)?;
        if !matches!(end, Completion::Nothing) {
            self.origins[position].ret = Some(place.line);
        }
        self.place(position, call, Some(ret), end);
        Ok(())
    }

    fn place(&mut self, position: usize, call: u64, ret: Option<u64>, end: Completion<Op>) {
        let operation = |op, ret| Operation { op, call, ret };
        match end {
            Completion::Known(op) => self.operations[position] = Some(operation(op, ret)),
            Completion::Unknown(op) => self.operations[position] = Some(operation(op, None)),
            Completion::All(all) => {
                let all = all.into_iter().map(|op| (position, operation(op, ret)));
                self.more.extend(all);
            }
            Completion::Repeated(op) => self.repeated.push((position, operation(op, None))),
            Completion::Nothing => {}
        }
    }

    /// Builds the history. Operations that are still pending have an unknown result.
    pub(super) fn finish(
        mut self,
        unknown: impl Fn(Request) -> Completion<Op>,
        cut: Option<ImportError>,
    ) -> Objects<Op> {
        for pending in std::mem::take(&mut self.pending).into_values() {
            let end = unknown(pending.request);
            self.place(pending.position, pending.call, None, end);
        }
        for (position, operation) in self.repeated {
            // One copy per operation on the object is equivalent to an unbounded number.
            let object = self.objects[position];
            let times = self
                .objects
                .iter()
                .filter(|other| **other == object)
                .count();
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
