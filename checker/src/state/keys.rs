//! What real time alone implies about keys and compactions. Errors carry no revision by which to order them.

use std::collections::BTreeMap;

use super::{Change, Register, Window};
use crate::history::{Bytes, Request};
use crate::model::bounds;
use crate::run::{Class, Run, Write};

/// For some keys, whether they certainly exist. A key with a lease never does, since it may expire.
pub(crate) struct KeyPresence<'a>(BTreeMap<&'a Bytes, Register<bool>>);

impl<'a> KeyPresence<'a> {
    pub(crate) fn of(run: &Run<'_>, keys: impl Iterator<Item = &'a Bytes>) -> Self {
        let start = run.start_state();
        let is_permanent = |key| start.get(key).is_some_and(|kv| kv.lease == 0);
        let mut changes =
            BTreeMap::from_iter(keys.map(|key| (key, vec![Change::initial(is_permanent(key))])));
        for op in run.ops.iter().filter(|op| op.class != Class::Definite) {
            op.visit_writes(&mut |write, execution| match write {
                Write::Put(put) => {
                    let is_permanent = put.lease == 0 && !put.ignore_lease;
                    let counts = put.lease != 0 || is_permanent && execution.is_taken;
                    if let Some(changes) = changes.get_mut(&put.key).filter(|_| counts) {
                        changes.push(Change::by(op, is_permanent));
                    }
                }
                Write::Delete(delete) => {
                    if let Some(span) = bounds(&delete.key, &delete.range_end) {
                        changes
                            .range_mut::<Bytes, _>(span)
                            .for_each(|(_, changes)| changes.push(Change::by(op, false)));
                    }
                }
            });
        }
        let registers = changes
            .into_iter()
            .map(|(key, changes)| (key, Register::from_iter(changes)));
        Self(registers.collect())
    }

    pub(crate) fn may_lack(&self, key: &Bytes, window: Window) -> bool {
        self.0
            .get(key)
            .is_none_or(|register| register.may(window, |exists| !exists))
    }
}

/// The start of each compaction, in order, with the time by which it and all earlier ones had been applied.
pub(crate) struct Compactions(Vec<(u64, u64)>);

impl Compactions {
    pub(crate) fn of(run: &Run<'_>) -> Self {
        let requests = run.ops.iter().filter(|op| {
            matches!(op.request, Request::Compact { .. }) && op.class != Class::Definite
        });
        let mut spans = Vec::from_iter(requests.map(|op| (op.call, op.latest())));
        spans.extend(run.about.foreign_compactions.then_some((0, u64::MAX)));
        let start = run.start_state();
        spans.extend((start.maybe_compacted > 0).then_some((0, start.at)));
        spans.sort_unstable();
        let mut applied = 0;
        for (_, end) in &mut spans {
            applied = applied.max(*end);
            *end = applied;
        }
        Self(spans)
    }

    pub(crate) fn may_overlap(&self, window: Window) -> bool {
        let begun = self.0.partition_point(|(start, _)| *start <= window.until);
        self.0[..begun]
            .last()
            .is_some_and(|(_, applied)| *applied >= window.from)
    }
}
