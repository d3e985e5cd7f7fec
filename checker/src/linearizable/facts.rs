//! Derives facts from responses, each about one key over a range of revisions.

use hashbrown::{HashMap, HashSet};

use super::operation::{Op, Operation, Operations, Role, each_executed};
use crate::history::{
    Bytes, EventKind, KeyValue, RangeRequest, Request, Response, TxnOp, TxnOpResponse,
};

/// A key-value that a response contained.
#[derive(Clone, Copy, Debug)]
pub(super) struct ObservedKv<'a> {
    pub kv: &'a KeyValue,
    pub with_value: bool,
    /// A revision at which this key-value was the key's latest version.
    pub current_at: i64,
    /// The revision at which the replay compares the response with the model's state.
    pub compared_at: i64,
    pub op: Op,
}

#[derive(Default)]
pub(super) struct KeyFacts<'a> {
    /// The key's observed versions, in order of mod revision. Of several observations of one version, the latest is
    /// kept.
    pub shown: Vec<ObservedKv<'a>>,
    pub puts: Vec<(i64, Op)>,
    /// The revision ranges between consecutive observed versions of the key with no delete in between, ascending.
    pub spans: Vec<Span>,
    /// Revisions at which responses reveal the key's exact state, ascending. Each pair has the revision at which the
    /// replay checks a response, and the latest revision whose state is known after that check.
    settled: Vec<(i64, i64)>,
}

/// The revisions strictly between two observed versions of a key that was not deleted in between, and the number of
/// unacknowledged puts among them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub after: i64,
    pub before: i64,
    /// The number of puts strictly between the two versions that no acknowledged write accounts for.
    pub missing: i64,
}

#[derive(Default)]
pub(super) struct Facts<'a> {
    pub keys: HashMap<&'a Bytes, KeyFacts<'a>>,
    /// The key-values of all responses, in operation order. Used to find contradictions without searching for an order.
    pub shown: Vec<ObservedKv<'a>>,
    /// The indeterminate writes that put each (key, value), in any branch.
    pub maybe_puts: HashMap<(&'a Bytes, &'a Bytes), Vec<Op>>,
    /// Keys that an indeterminate write may put with `ignore_value`.
    pub maybe_ignore_value: HashSet<&'a Bytes>,
    /// The rejected writes that put each (key, value), to be reported if the value is read anyway.
    pub refused_puts: HashMap<(&'a Bytes, &'a Bytes), Vec<Op>>,
    /// For each revision that no acknowledged write produced, the observed key-values that have it as their mod
    /// revision.
    pub gap_values: HashMap<i64, Vec<ObservedKv<'a>>>,
}

impl<'a> Facts<'a> {
    pub(super) fn of(operations: &Operations<'a>, is_gap: impl Fn(i64) -> bool) -> Self {
        let mut this = Self::default();
        for (index, op) in operations.all.iter().enumerate() {
            show(op, index, &mut |shown| this.shown.push(shown));
            let refused = matches!(
                op.seen,
                super::operation::CallResult::NoEffect { refused: true, .. }
            );
            op.each_put(|put| match op.role {
                Role::Write(revision) => {
                    this.keys
                        .entry(&put.key)
                        .or_default()
                        .puts
                        .push((revision, index));
                }
                Role::MaybeWrite if !put.ignore_value => {
                    this.maybe_puts
                        .entry((&put.key, &put.value))
                        .or_default()
                        .push(index);
                }
                Role::MaybeWrite => {
                    this.maybe_ignore_value.insert(&put.key);
                }
                _ if refused => {
                    this.refused_puts
                        .entry((&put.key, &put.value))
                        .or_default()
                        .push(index);
                }
                _ => {}
            });
        }
        for shown in &this.shown {
            this.keys
                .entry(&shown.kv.key)
                .or_default()
                .shown
                .push(*shown);
            if shown.with_value && is_gap(shown.kv.mod_revision) {
                let gap = this.gap_values.entry(shown.kv.mod_revision).or_default();
                if !gap.iter().any(|other| other.kv.key == shown.kv.key) {
                    gap.push(*shown);
                }
            }
        }
        this.absences(operations);
        let start = operations.start;
        for (key, facts) in &mut this.keys {
            facts.puts.sort_unstable();
            facts.puts.dedup();
            facts.settle(start.get(key));
        }
        this
    }

    /// Records the responses that show a single key to be absent.
    fn absences(&mut self, operations: &Operations<'a>) {
        for op in &operations.all {
            if let Some((key, at)) = absent(op)
                && let Some(facts) = self.keys.get_mut(key)
            {
                facts.settled.push((at, at));
            }
        }
    }

    /// An observation proving that `key` did not change at `revision`: an older version was still the latest then.
    pub(super) fn unchanged(&self, key: &Bytes, revision: i64) -> Option<ObservedKv<'a>> {
        let shown = &self.keys.get(key)?.shown;
        let older = shown.partition_point(|shown| shown.kv.mod_revision < revision);
        let last = shown[..older].last()?;
        (last.current_at >= revision).then_some(*last)
    }

    pub(super) fn shown_of(&self, key: &Bytes) -> &[ObservedKv<'a>] {
        self.keys.get(key).map_or(&[], |facts| &facts.shown)
    }

    /// The latest revision at which the key's exact state is known from the responses that the replay checks before
    /// `revision`; 0 if there is none.
    pub(super) fn settled(&self, key: &Bytes, revision: i64) -> i64 {
        let settled = self.keys.get(key).map_or(&[][..], |facts| &facts.settled);
        let before = settled.partition_point(|(compared, _)| *compared < revision);
        before.checked_sub(1).map_or(0, |last| settled[last].1)
    }

    /// The span between two observed versions that contains `revision`. Within it, the number of puts to the key is
    /// known, and the key was not deleted.
    pub(super) fn span(&self, key: &Bytes, revision: i64) -> Option<&Span> {
        let spans = &self.keys.get(key)?.spans;
        let index = spans.partition_point(|span| span.before <= revision);
        spans.get(index).filter(|span| span.after < revision)
    }
}

impl KeyFacts<'_> {
    /// Sorts the observations and derives the spans. `inherited` is the key's version in the start state.
    fn settle(&mut self, inherited: Option<&KeyValue>) {
        // A keys-only observation does not determine the state.
        let whole = self.shown.iter().filter(|shown| shown.with_value);
        self.settled
            .extend(whole.map(|shown| (shown.compared_at, shown.current_at)));
        self.settled.sort_unstable();
        let mut latest = 0;
        for (_, settled) in &mut self.settled {
            latest = latest.max(*settled);
            *settled = latest;
        }
        self.shown
            .sort_by_key(|s| (s.kv.mod_revision, std::cmp::Reverse(s.current_at), s.op));
        self.shown.dedup_by_key(|s| s.kv.mod_revision);
        let mut newest = inherited.map(|kv| (kv.create_revision, kv.mod_revision, kv.version));
        let is_newer = |shown: &&ObservedKv| {
            inherited.is_none_or(|kv| kv.mod_revision < shown.kv.mod_revision)
        };
        for shown in self.shown.iter().filter(is_newer) {
            let KeyValue {
                create_revision,
                mod_revision,
                version,
                ..
            } = *shown.kv;
            let (after, known) = match newest {
                Some((create, after, version)) if create == create_revision => (after, version),
                _ => (create_revision, 1),
            };
            newest = Some((create_revision, mod_revision, version));
            // Without a version and a create revision, the number of puts is unknown.
            if after >= mod_revision || create_revision == 0 || version == 0 {
                continue;
            }
            let start = self.puts.partition_point(|(r, _)| *r <= after);
            let end = self.puts.partition_point(|(r, _)| *r < mod_revision);
            let acknowledged = i64::try_from(end.saturating_sub(start)).unwrap_or(i64::MAX);
            let missing = version
                .saturating_sub(known)
                .saturating_sub(1)
                .saturating_sub(acknowledged);
            self.spans.push(Span {
                after,
                before: mod_revision,
                missing,
            });
        }
        // Contradictory responses can make spans overlap, in which case they give no bound.
        if !self.spans.is_sorted_by(|a, b| a.before <= b.after) {
            self.spans.clear();
        }
    }
}

/// The key and revision, if the response shows that a single key is absent.
pub(super) fn absent<'a>(op: &Operation<'a>) -> Option<(&'a Bytes, i64)> {
    match (op.request, op.response(), op.role) {
        (Request::Range(range), Some(Response::Range(answer)), _)
            if range.range_end.is_empty() && answer.count == 0 =>
        {
            let pinned = (range.revision > 0).then_some(range.revision);
            Some((&range.key, pinned.or_else(|| op.proves_revision())?))
        }
        (Request::Delete(delete), _, Role::Write(at) | Role::Read(at))
            if delete.range_end.is_empty() =>
        {
            Some((&delete.key, at))
        }
        _ => None,
    }
}

/// Calls `f` for every key-value in an operation's response.
pub(super) fn show<'a>(op: &Operation<'a>, index: Op, f: &mut impl FnMut(ObservedKv<'a>)) {
    let Some(response) = op.response() else {
        return;
    };
    let (revision, wrote) = match op.role {
        Role::Write(r) => (r, true),
        Role::Read(r) | Role::LocalRead(r) => (r, false),
        _ => return,
    };
    // A write's response reflects the previous revision, except for key-values that it wrote itself.
    let before = |kv: &KeyValue| {
        if wrote && kv.mod_revision != revision {
            revision - 1
        } else {
            revision
        }
    };
    let mut previous = |kv: &'a KeyValue| {
        f(ObservedKv {
            kv,
            with_value: true,
            current_at: before(kv),
            compared_at: revision,
            op: index,
        });
    };
    match (op.request, response) {
        (Request::Put(_), Response::Put(put)) => put.prev_kv.iter().for_each(previous),
        (Request::Delete(_), Response::Delete(delete)) => delete.prev_kvs.iter().for_each(previous),
        (Request::Range(range), Response::Range(answer)) => {
            for kv in &answer.kvs {
                f(shown_by_range(range, kv, (revision, revision), index));
            }
        }
        (Request::Txn(txn), Response::Txn(answer)) => {
            each_executed(
                txn,
                answer,
                &mut |request, response| match (request, response) {
                    (_, TxnOpResponse::Put(put)) => put.prev_kv.iter().for_each(&mut previous),
                    (_, TxnOpResponse::Delete(delete)) => {
                        delete.prev_kvs.iter().for_each(&mut previous);
                    }
                    (TxnOp::Range(_), TxnOpResponse::Range(_)) => {}
                    _ => {}
                },
            );
            each_executed(txn, answer, &mut |request, response| {
                if let (TxnOp::Range(range), TxnOpResponse::Range(answer)) = (request, response) {
                    for kv in &answer.kvs {
                        f(shown_by_range(range, kv, (before(kv), revision), index));
                    }
                }
            });
        }
        _ => {}
    }
}

fn shown_by_range<'a>(
    range: &RangeRequest,
    kv: &'a KeyValue,
    (current_at, compared_at): (i64, i64),
    op: Op,
) -> ObservedKv<'a> {
    let pinned = (range.revision > 0).then_some(range.revision);
    ObservedKv {
        kv,
        with_value: !range.keys_only,
        current_at: pinned.unwrap_or(current_at),
        compared_at: pinned.unwrap_or(compared_at),
        op,
    }
}

pub(super) fn event_is_put(event: &crate::history::Event, key: &Bytes, value: &Bytes) -> bool {
    event.kind == EventKind::Put && event.kv.key == *key && event.kv.value == *value
}
