//! Finds contradictions that two or three operations prove by themselves, whichever indeterminate writes took effect.

use std::collections::{BTreeMap, BinaryHeap};

use super::candidates::MaybeWrites;
use super::dropped;
use super::explain::{Explainer, push_once};
use super::facts::ObservedKv;
use super::leases::time_to_live;
use super::members::shift;
use super::operation::{Op, Role};
use super::start::{self, StartConflict};
use super::tolerance::Tolerance;
use crate::history::{Request, StartLease};
use crate::run::{ExcludedPart, LeftOut};
use crate::verdict::{self, FINDINGS_MAX, Finding, FindingKind};

/// Findings of one kind between the same members, which are reported once, with a count.
struct Group {
    kind: Kind,
    members: Vec<String>,
    first: Finding,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    FirstRevision,
    Duplicate,
    Inversion,
    NotWritten,
    WrongLease,
    NobodyWrote,
    Unseen,
    Pinned,
    Compaction,
    StrangePart,
    Phantom,
}

impl Kind {
    fn finding_kind(self) -> FindingKind {
        match self {
            Self::FirstRevision => FindingKind::FirstRevision,
            Self::Duplicate => FindingKind::DuplicateRevision,
            Self::Inversion => FindingKind::Inversion,
            Self::NotWritten => FindingKind::NotWritten,
            Self::WrongLease => FindingKind::Content,
            Self::NobodyWrote => FindingKind::NobodyWrote,
            Self::Unseen => FindingKind::LostWrite,
            Self::Pinned => FindingKind::FutureRead,
            Self::Compaction => FindingKind::RealTime,
            Self::StrangePart => FindingKind::StrangePart,
            Self::Phantom => FindingKind::PhantomRevision,
        }
    }
}

struct DirectChecks<'a, 's> {
    explainer: Explainer<'a, 's>,
    tolerance: &'s Tolerance<'a, 's>,
    found: Vec<Group>,
    out: &'s mut LeftOut,
    /// Operations already reported in a contradiction, which later checks skip.
    blamed: Vec<bool>,
    writes: Vec<Op>,
}

/// Finds the contradictions that need no search, groups them, and excludes the responses at fault.
pub(super) fn contradictions<'a>(
    explainer: &Explainer<'a, '_>,
    tolerance: &Tolerance<'a, '_>,
    domains: &MaybeWrites,
    out: &mut LeftOut,
) -> Vec<Finding> {
    let mut contradictions = DirectChecks {
        explainer: *explainer,
        tolerance,
        found: Vec::new(),
        out,
        blamed: vec![false; explainer.operations.all.len()],
        writes: Vec::new(),
    };
    contradictions.start_conflicts();
    contradictions.first_revision();
    contradictions.duplicates();
    contradictions.inversions_of_writes();
    contradictions.reads_against_writes();
    contradictions.reads_against_reads();
    contradictions.values();
    contradictions.lost_writes();
    if tolerance.declared.may_skip_any() || contradictions.found.is_empty() {
        contradictions.lost_indeterminate_writes();
    }
    contradictions.pins();
    contradictions.stray_revisions();
    if contradictions.found.is_empty() {
        contradictions.repeated_write();
    }
    if contradictions.found.is_empty() {
        contradictions.phantom(domains);
    }
    let DirectChecks {
        found, out, writes, ..
    } = contradictions;
    if !writes.is_empty() {
        out.misordered_writes(explainer.operations, &writes, explainer.revisions.last);
    }
    describe(explainer, found)
}

/// Sorts the findings for the report, and notes any member whose revisions diverge from the others'.
fn describe(explainer: &Explainer, mut found: Vec<Group>) -> Vec<Finding> {
    found.sort_by_key(|group| (group.kind, group.first.at));
    // Only a member that is involved in every ordering contradiction can be the diverged one.
    let mut suspects = found
        .first()
        .map_or(Vec::new(), |group| group.members.clone());
    for group in &found {
        if group.kind <= Kind::Inversion {
            suspects.retain(|member| group.members.contains(member));
        }
    }
    let shift = shift(explainer.operations, &suspects);
    let mut findings = Vec::new();
    for Group {
        mut first, members, ..
    } in found
    {
        if let Some(shift) = shift
            .as_ref()
            .filter(|shift| members.contains(&shift.member))
        {
            first.explanation.push(shift.sentence());
            first.odd = vec![shift.member.clone()];
            first.since = first.at.into_iter().chain([shift.since]).min();
        }
        findings.push(first);
    }
    findings
}

impl DirectChecks<'_, '_> {
    fn add(&mut self, kind: Kind, ops: &[Op], explain: impl FnOnce(&Explainer) -> Finding) {
        let named = verdict::Kind::new(kind.finding_kind());
        self.add_named(kind, ops, named, explain);
    }

    /// Adds a finding about a stale response. The first of `ops` is the operation that got that response.
    fn add_stale(&mut self, kind: Kind, ops: &[Op], explain: impl FnOnce(&Explainer) -> Finding) {
        let general = verdict::Kind::new(kind.finding_kind());
        let specific = self.explainer.stale_kind(ops[0]);
        match specific.filter(|specific| kind == Kind::Unseen || *specific == FindingKind::StaleTxn)
        {
            Some(specific) => {
                self.add_named(kind, ops, verdict::Kind::new(specific), |explainer| {
                    let mut finding = explain(explainer);
                    finding.facts.general_kind = Some(general);
                    finding
                })
            }
            None => self.add_named(kind, ops, general, explain),
        }
    }

    /// Adds a finding about a key-value that `witness` proves to be outdated.
    fn add_outdated(
        &mut self,
        shown: ObservedKv,
        witness: Op,
        explain: impl FnOnce(&Explainer) -> Finding,
    ) {
        let Some(previous) = self.explainer.stale_previous(shown) else {
            return self.add_stale(Kind::Unseen, &[shown.op, witness], explain);
        };
        self.add_named(Kind::Unseen, &[shown.op], previous, |explainer| {
            let mut finding = explain(explainer);
            finding.members = vec![explainer.op(shown.op).member.to_owned()];
            finding.facts.general_kind = Some(verdict::Kind::new(FindingKind::LostWrite));
            finding
        });
    }

    fn add_named(
        &mut self,
        kind: Kind,
        ops: &[Op],
        named: verdict::Kind,
        explain: impl FnOnce(&Explainer) -> Finding,
    ) {
        let mut members: Vec<String> = Vec::new();
        for op in ops {
            push_once(&mut members, self.explainer.op(*op).member.to_owned());
        }
        members.sort_unstable();
        let same = |group: &&mut Group| {
            group.kind == kind
                && group.first.kind.as_ref() == Some(&named)
                && group.members == members
        };
        let room = self.found.len() < 4 * FINDINGS_MAX;
        match self.found.iter_mut().find(same) {
            Some(group) => {
                group.first.more += 1;
                // If either of two members may be the faulty one, a report needs the responses of both.
                let last_response = |member: &String| {
                    let cited = ops.iter().map(|op| self.explainer.op(*op));
                    cited
                        .filter(|op| op.member == member)
                        .map(|op| op.until)
                        .max()
                };
                group
                    .first
                    .add_repeats(members.iter().filter_map(last_response));
            }
            None if room => {
                let mut first = explain(&self.explainer);
                first.kind = Some(named);
                self.found.push(Group {
                    kind,
                    members,
                    first,
                });
            }
            None => {}
        }
    }

    /// Marks an operation as faulty and excludes its whole response. A write also loses its position in the order.
    fn blame(&mut self, op: Op) {
        if std::mem::replace(&mut self.blamed[op], true) {
            return;
        }
        match self.explainer.op(op).role {
            Role::Write(_) => self.writes.push(op),
            _ => self
                .out
                .answer(self.explainer.op(op).id, ExcludedPart::Whole),
        }
    }

    /// Excludes the key-values in an operation's response. A write keeps its position in the order.
    fn blame_key_values(&mut self, op: Op) {
        let (id, role) = (self.explainer.op(op).id, self.explainer.op(op).role);
        let part = match role {
            Role::Write(_) => ExcludedPart::ReturnedData,
            _ => ExcludedPart::Whole,
        };
        self.out.answer(id, part);
    }

    /// Finds responses that contradict the revisions and compactions of earlier segments.
    fn start_conflicts(&mut self) {
        let operations = self.explainer.operations;
        for (op, operation) in operations.all.iter().enumerate() {
            let Some(conflict) = start::conflict(operations.start, operation) else {
                continue;
            };
            let explain = |explainer: &Explainer| explainer.start_conflict(op, conflict);
            if conflict == StartConflict::Stale {
                self.add_stale(Kind::Inversion, &[op], explain);
            } else {
                let named = self
                    .explainer
                    .kind(conflict.finding_kind(), op, None, None, "");
                self.add_named(Kind::Compaction, &[op], named, explain);
            }
            if conflict == StartConflict::ReadCompacted {
                self.blame_key_values(op);
            } else {
                self.blame(op);
            }
        }
    }

    /// Finds writes that returned revision 1, which belongs to the empty store.
    fn first_revision(&mut self) {
        for op in 0..self.blamed.len() {
            if self.explainer.op(op).role == Role::Write(1) {
                self.add(Kind::FirstRevision, &[op], |t| t.made_first_revision(op));
                self.blame(op);
            }
        }
    }

    fn duplicates(&mut self) {
        let revisions = self.explainer.revisions;
        for (revision, first, second) in &revisions.duplicates {
            self.add(Kind::Duplicate, &[*first, *second], |t| {
                t.duplicate(*revision, *first, *second)
            });
            self.blame(*first);
            self.blame(*second);
        }
    }

    /// An operation's sort key in the revision order. A write precedes the reads of its revision.
    fn place(&self, op: Op) -> Option<(i64, bool)> {
        let operation = self.explainer.op(op);
        let revision = operation.order_revision()?;
        Some((revision, !matches!(operation.role, Role::Write(_))))
    }

    /// The reads, or the writes if `reads` is false, that are not yet part of a contradiction, sorted by invocation
    /// time.
    fn placed(&self, reads: bool) -> Vec<Op> {
        let is_wanted =
            |op: &Op| !self.blamed[*op] && self.place(*op).is_some_and(|(_, read)| read == reads);
        let mut placed: Vec<Op> = (0..self.blamed.len()).filter(is_wanted).collect();
        placed.sort_by_key(|op| (self.explainer.op(*op).call, *op));
        placed
    }

    fn inversions_of_writes(&mut self) {
        let writes = self.placed(false);
        self.find_inversions(&writes);
    }

    /// Checks each read's revision against the writes that returned before it and those invoked after it. The read is
    /// blamed for a contradiction, because writes go through the raft log.
    fn reads_against_writes(&mut self) {
        let by_call = self.placed(false);
        let mut by_return = by_call.clone();
        by_return.sort_by_key(|op| (self.explainer.op(*op).ret, *op));
        let mut furthest = by_return.clone();
        for at in 1..furthest.len() {
            if self.place(furthest[at - 1]) > self.place(furthest[at]) {
                furthest[at] = furthest[at - 1];
            }
        }
        let mut nearest = by_call.clone();
        for at in (1..nearest.len()).rev() {
            if self.place(nearest[at]) < self.place(nearest[at - 1]) {
                nearest[at - 1] = nearest[at];
            }
        }
        for read in self.placed(true) {
            let (call, ret) = (self.explainer.op(read).call, self.explainer.op(read).ret);
            let before = by_return.partition_point(|op| self.explainer.op(*op).ret < call);
            let after = by_call.partition_point(|op| self.explainer.op(*op).call <= ret);
            let seen = before.checked_sub(1).map(|last| furthest[last]);
            let to_come = nearest.get(after).copied();
            if let Some(seen) = seen.filter(|seen| self.place(read) < self.place(*seen)) {
                self.add_stale(Kind::Inversion, &[read, seen], |t| t.inversion(read, seen));
                self.blame(read);
            } else if let Some(write) = to_come.filter(|w| self.place(*w) < self.place(read)) {
                self.add(Kind::Inversion, &[write, read], |t| {
                    t.inversion(write, read)
                });
                self.blame(read);
            }
        }
    }

    fn reads_against_reads(&mut self) {
        let reads = self.placed(true);
        self.find_inversions(&reads);
    }

    /// Checks each operation against the highest revision returned before its invocation. Both operations of an
    /// inversion are blamed, and neither is compared with a third. `by_call` is sorted by invocation time, so the first
    /// finding of each group is the earliest.
    fn find_inversions(&mut self, by_call: &[Op]) {
        let mut by_return = by_call.to_vec();
        by_return.sort_by_key(|op| (self.explainer.op(*op).ret, *op));
        let mut returned = by_return.into_iter().peekable();
        let mut seen: BinaryHeap<((i64, bool), Op)> = BinaryHeap::new();
        for op in by_call {
            let call = self.explainer.op(*op).call;
            while let Some(before) =
                returned.next_if(|before| self.explainer.op(*before).ret < call)
            {
                if let Some(place) = self.place(before) {
                    seen.push((place, before));
                }
            }
            while seen.peek().is_some_and(|(_, op)| self.blamed[*op]) {
                seen.pop();
            }
            if let Some((place, furthest)) = seen.peek().copied()
                && self.place(*op).is_some_and(|own| own < place)
            {
                self.add_stale(Kind::Inversion, &[*op, furthest], |t| {
                    t.inversion(*op, furthest)
                });
                self.blame(*op);
                self.blame(furthest);
            }
        }
    }

    /// Checks each returned key-value against the write at its mod revision.
    fn values(&mut self) {
        let Explainer {
            operations,
            revisions,
            facts,
        } = self.explainer;
        for shown in &facts.shown {
            let (kv, revision) = (shown.kv, shown.kv.mod_revision);
            if self.tolerance.is_initial(revision)
                || revision > revisions.last
                || self.blamed[shown.op]
            {
                continue;
            }
            match revisions.writer[revisions.slot(revision)] {
                Some(writer) if self.blamed[writer] => {}
                Some(writer) => {
                    let (mut agrees, mut leased, mut lease) = (false, false, 0);
                    operations.all[writer].each_put(|put| {
                        if put.key == kv.key {
                            agrees |=
                                put.ignore_value || !shown.with_value || put.value == kv.value;
                            let is_unknown =
                                operations.partial && (kv.create_revision, kv.lease) == (0, 0);
                            leased |= is_unknown || put.ignore_lease || put.lease == kv.lease;
                            lease = put.lease;
                        }
                    });
                    if !agrees {
                        self.add(Kind::NotWritten, &[shown.op, writer], |t| {
                            t.not_written(*shown, writer)
                        });
                    } else if !leased {
                        let is_omitted = !shown.with_value && kv.lease == 0;
                        if is_omitted {
                            self.out.leases.insert((kv.key.clone(), revision), lease);
                            let id = operations.all[shown.op].id;
                            if self.out.answers.contains_key(&id) {
                                continue;
                            }
                            self.out.answer(id, ExcludedPart::Leases);
                        }
                        let kind = Kind::WrongLease;
                        let named = self.explainer.kind(
                            kind.finding_kind(),
                            shown.op,
                            Some(&kv.key),
                            Some(kv),
                            "lease",
                        );
                        self.add_named(kind, &[shown.op], named, |t| {
                            t.wrong_lease(*shown, writer, lease)
                        });
                        if is_omitted {
                            continue;
                        }
                    } else {
                        continue;
                    }
                    self.blame_key_values(shown.op);
                }
                None if shown.with_value => {
                    let known = facts.maybe_puts.contains_key(&(&kv.key, &kv.value))
                        || facts.maybe_ignore_value.contains(&kv.key);
                    if known {
                        continue;
                    }
                    let elsewhere = self.explainer.wrote_elsewhere(*shown).map(|(_, op)| op);
                    if elsewhere.is_some_and(|writer| self.blamed[writer]) {
                        continue;
                    }
                    if elsewhere.is_none() && dropped::may_put(&operations.start.dropped, kv) {
                        continue;
                    }
                    self.add(Kind::NobodyWrote, &[shown.op], |t| t.never_written(*shown));
                    // If an acknowledged write put this value at another revision, blame that write.
                    match elsewhere {
                        Some(writer) => self.blame(writer),
                        None => self.blame_key_values(shown.op),
                    }
                }
                None => {}
            }
        }
    }

    /// Finds acknowledged puts that responses at the same or later revisions do not reflect.
    fn lost_writes(&mut self) {
        let facts = self.explainer.facts;
        let mut unseen: Vec<(i64, Op, ObservedKv)> = Vec::new();
        for (key, key_facts) in &facts.keys {
            for (revision, op) in &key_facts.puts {
                if let Some(shown) = facts.unchanged(key, *revision)
                    && !self.blamed[*op]
                    && !self.blamed[shown.op]
                {
                    unseen.push((*revision, *op, shown));
                }
            }
        }
        unseen.sort_by_key(|(revision, op, shown)| (*revision, *op, &shown.kv.key));
        for (revision, op, shown) in unseen {
            self.add_outdated(shown, op, |t| t.unseen_write(shown, op, revision));
            self.blame_key_values(shown.op);
        }
    }

    /// Like [`Self::lost_writes`], for puts that got no response but whose result a read returned. Without this step, a
    /// stale response would rule out the put, and the search would blame correct responses.
    fn lost_indeterminate_writes(&mut self) {
        let facts = self.explainer.facts;
        let is_put = |shown: &&ObservedKv| {
            let key = &shown.kv.key;
            facts.maybe_puts.contains_key(&(key, &shown.kv.value))
                || facts.maybe_ignore_value.contains(key)
        };
        let is_only_evidence = |shown: &&ObservedKv| {
            let revision = shown.kv.mod_revision;
            let mut values = facts.gap_values.get(&revision).into_iter().flatten();
            self.explainer.revisions.is_gap(revision)
                && !self.tolerance.is_initial(revision)
                && !values.any(|other| other.kv.key == shown.kv.key)
        };
        let with_value = facts.gap_values.values().flatten().filter(is_put);
        let keys_only = facts.keys.values().flat_map(|key| &key.shown);
        let mut newer: Vec<_> = with_value
            .chain(keys_only.filter(is_only_evidence))
            .collect();
        newer.sort_by_key(|shown| (shown.kv.mod_revision, shown.op, &shown.kv.key));
        for newer in newer {
            let (key, revision) = (&newer.kv.key, newer.kv.mod_revision);
            if let Some(older) = facts.unchanged(key, revision)
                && !self.blamed[older.op]
                && !self.blamed[newer.op]
            {
                self.add_outdated(older, newer.op, |t| {
                    t.unseen_change(older, newer.op, revision, "was put")
                });
                self.blame_key_values(older.op);
            }
        }
    }

    /// Finds reads that succeeded at an explicit revision above their header revision.
    fn pins(&mut self) {
        let operations = self.explainer.operations;
        for (op, operation) in operations.all.iter().enumerate() {
            let Some(header) = operation.proves_revision().filter(|_| !self.blamed[op]) else {
                continue;
            };
            let mut ahead = None;
            operation.each_pinned(|range, _| {
                if range.revision > header {
                    ahead = Some(range.revision);
                }
            });
            if let Some(pin) = ahead {
                self.add(Kind::Pinned, &[op], |t| t.pinned_to_future(op, pin));
                self.blame_key_values(op);
            }
        }
    }

    /// Finds transactions with an inner response whose revision differs from the transaction's.
    fn stray_revisions(&mut self) {
        let operations = self.explainer.operations;
        for (op, operation) in operations.all.iter().enumerate() {
            if let Some(revision) = operation.stray_revision() {
                self.add(Kind::StrangePart, &[op], |t| t.stray_revision(op, revision));
                self.blame_key_values(op);
            }
        }
    }

    /// Finds an indeterminate write that was applied twice: values appear at more revisions than requests put them.
    fn repeated_write(&mut self) {
        let Explainer {
            operations,
            revisions,
            facts,
        } = self.explainer;
        let tolerance = self.tolerance;
        let gaps = revisions.gaps().filter(|gap| !tolerance.is_initial(*gap));
        let mut by_writers: BTreeMap<Vec<Op>, Vec<ObservedKv>> = BTreeMap::new();
        for shown in gaps.filter_map(|gap| facts.gap_values.get(&gap)).flatten() {
            let kv = shown.kv;
            let Some(mut writers) = facts.maybe_puts.get(&(&kv.key, &kv.value)).cloned() else {
                continue;
            };
            if facts.maybe_ignore_value.contains(&kv.key)
                || dropped::may_put(&operations.start.dropped, kv)
            {
                continue;
            }
            // A transaction may have the same put in both branches.
            writers.dedup();
            let reads = by_writers.entry(writers.clone()).or_default();
            if reads
                .last()
                .is_none_or(|last| last.kv.mod_revision < kv.mod_revision)
            {
                reads.push(*shown);
            }
            if reads.len() > writers.len() {
                self.add(Kind::Phantom, &[shown.op], |t| {
                    t.repeated_write(&writers, reads)
                });
                self.blame_key_values(shown.op);
                // No request is left for this revision, so a search would blame correct responses after it.
                self.out.end_at(operations, kv.mod_revision);
                return;
            }
        }
    }

    /// Finds a revision that no request can have produced, by comparing the number of revisions without an acknowledged
    /// write with the number of unacknowledged writes invoked early enough to produce them. A write that is early
    /// enough for one revision is early enough for all later ones, so counting suffices.
    fn phantom(&mut self, domains: &MaybeWrites) {
        let Explainer {
            operations,
            revisions,
            ..
        } = self.explainer;
        let mut expiries: Vec<u64> = operations
            .all
            .iter()
            .filter(|op| {
                matches!(op.request, Request::LeaseGrant { .. })
                    && matches!(op.role, Role::Read(_) | Role::MaybeWrite)
            })
            .map(|op| op.call.saturating_add(time_to_live(op)))
            .chain(
                operations
                    .start
                    .leases
                    .iter()
                    .map(StartLease::earliest_expiry),
            )
            .collect();
        expiries.sort_unstable();
        let mut gaps = 0;
        for gap in revisions.gaps() {
            if !revisions.revokes_at(gap).is_empty() || self.tolerance.may_skip(gap) {
                continue;
            }
            gaps += 1;
            let deadline = revisions.deadline[revisions.slot(gap)];
            let writes = domains.called_by(operations, deadline) + operations.start.dropped.count;
            let candidates = writes + expiries.partition_point(|time| *time <= deadline);
            if gaps > candidates {
                let (.., proof) = self.explainer.must_exist(gap);
                self.add(Kind::Phantom, &[proof], |t| {
                    t.phantom(gap, gaps, candidates)
                });
                self.out.phantom(operations, proof, gap);
                return;
            }
        }
    }
}
