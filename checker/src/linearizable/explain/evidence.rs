//! Explains violations that two or three operations prove by themselves.

use super::super::disagreements::{Claim, Disagreement};
use super::super::facts::ObservedKv;
use super::super::leases::time_to_live;
use super::super::operation::{Operation, Role};
use super::super::start::StartConflict;
use super::{Explainer, mark_wrong_key, push_once};
use crate::history::words::timestamp;
use crate::history::{EventKind, Request};
use crate::linearizable::operation::Op;
use crate::model::describe;
use crate::verdict::{Finding, FindingKind};

impl Explainer<'_, '_> {
    pub(in super::super) fn made_first_revision(&self, op: Op) -> Finding {
        let title = format!(
            "{} made revision 1, which is the empty store's",
            self.name(op)
        );
        let lines = vec![
            format!("{} returned revision 1.", self.full(op)),
            "The store starts at revision 1, and each write adds 1.".to_owned(),
        ];
        self.finding(title, lines, &[op])
    }

    pub(in super::super) fn start_conflict(&self, op: Op, conflict: StartConflict) -> Finding {
        let (start, operation, name) = (self.operations.start, self.op(op), self.name(op));
        let (floor, own) = (
            start.floor(operation.call),
            operation.proves_revision().unwrap_or(0),
        );
        let after = format!("after revision {floor} had been returned");
        let title = match (conflict, operation.role) {
            (StartConflict::Stale, Role::Write(_)) => {
                format!("the revision went back: {name} made revision {own} {after}")
            }
            (StartConflict::Stale, _) => format!("stale read: {name} saw revision {own} {after}"),
            (StartConflict::NotFuture, _) => {
                format!("wrong error: {name} was rejected as a future revision {after}")
            }
            (StartConflict::ReadCompacted, _) => format!("{name} read a compacted revision"),
            (StartConflict::CompactedAgain, _) => {
                format!("{name} succeeded for a compacted revision")
            }
        };
        let (verb, revision) = match conflict {
            StartConflict::Stale | StartConflict::NotFuture => ("returned", floor),
            StartConflict::ReadCompacted | StartConflict::CompactedAgain => {
                ("was compacted to", start.compacted)
            }
        };
        let lines = vec![
            format!("In an earlier segment, the store {verb} revision {revision}."),
            format!("{} came after that.", self.full(op)),
            "An operation sees the effects of all operations that completed before it.".to_owned(),
        ];
        let mut finding = self.finding(title, lines, &[op]);
        push_once(&mut finding.revisions, revision);
        finding
    }

    pub(in super::super) fn duplicate(&self, revision: i64, first: Op, second: Op) -> Finding {
        let title = format!("two different writes both made revision {revision}");
        let mut lines = vec![
            format!("{} returned revision {revision}.", self.full(first)),
            format!("{} returned revision {revision} too.", self.full(second)),
            "Each write adds exactly 1 to the revision, so two different writes cannot share one."
                .to_owned(),
        ];
        let (a, b) = (self.op(first).member, self.op(second).member);
        if a != b {
            lines.insert(2, format!("{a} and {b} have diverged."));
        }
        self.finding(title, lines, &[first, second])
    }

    /// A real-time inversion: `earlier` precedes `later` by revision, but was invoked after `later` had returned.
    pub(in super::super) fn inversion(&self, earlier: Op, later: Op) -> Finding {
        let low = self.op(earlier).order_revision().unwrap_or(0);
        let high = self.op(later).order_revision().unwrap_or(0);
        let write = matches!(self.op(earlier).role, Role::Write(_));
        let (low_name, high_name) = (self.name(earlier), self.name(later));
        let title = if low == high {
            format!("{high_name} saw revision {high} before the write that made it was invoked")
        } else if write {
            format!(
                "the revision went back: {low_name} made revision {low} after revision {high} had \
                 been returned"
            )
        } else {
            format!(
                "stale read: {low_name} saw revision {low} after revision {high} had been returned"
            )
        };
        let why = if low == high {
            "An operation that saw a revision cannot return before the write that made it is invoked."
                .to_owned()
        } else if write {
            format!(
                "A write gets a higher revision than all operations that completed before it, so its \
                 revision had to be above {high}."
            )
        } else {
            format!(
                "A read sees all operations that completed before it, so it had to see revision {high} or later."
            )
        };
        let lines = vec![
            format!("{} returned revision {high}.", self.full(later)),
            format!(
                "{} was invoked after that, and returned revision {low}.",
                self.full(earlier)
            ),
            why,
        ];
        self.finding(title, lines, &[later, earlier])
    }

    /// Explains a response that contains a key-value that the write at its mod revision did not put.
    pub(in super::super) fn not_written(&self, shown: ObservedKv, writer: Op) -> Finding {
        let (revision, key) = (shown.kv.mod_revision, &shown.kv.key);
        let mut put = None;
        self.op(writer).each_put(|request| {
            if request.key == *key {
                put = Some(&request.value);
            }
        });
        let (title, did) = match put {
            Some(value) => (
                format!("lost write: {key} at revision {revision} is not what its write put there"),
                format!("put {value:?} to {key}"),
            ),
            None => (
                format!(
                    "{key} was returned with mod revision {revision}, but that revision did not write it"
                ),
                format!("did not write {key}"),
            ),
        };
        let lines = vec![
            format!("{} made revision {revision} and {did}.", self.full(writer)),
            format!(
                "{} returned {}.",
                self.full(shown.op),
                describe(Some(shown.kv))
            ),
            "Either the acknowledged write was lost, or another write got the same revision."
                .to_owned(),
        ];
        with_key_value(shown, self.finding(title, lines, &[writer, shown.op]))
    }

    /// Explains a response that contains a key with a different lease from the one that it was put with.
    pub(in super::super) fn wrong_lease(&self, shown: ObservedKv, writer: Op, put: i64) -> Finding {
        let (revision, key) = (shown.kv.mod_revision, &shown.kv.key);
        let named = |lease: i64| match lease {
            0 => "no lease".to_owned(),
            lease => format!("lease {lease:x}"),
        };
        let (with, observed) = (named(put), named(shown.kv.lease));
        let title = format!(
            "wrong lease of {key}: {} returned {observed}, but the key was put with {with}",
            self.name(shown.op)
        );
        let lines = vec![
            format!(
                "{} put {key} with {with} and made revision {revision}.",
                self.full(writer)
            ),
            format!(
                "{} returned {key} at mod revision {revision} with {observed}.",
                self.full(shown.op)
            ),
            "A key keeps the lease that it was put with until it is put again.".to_owned(),
        ];
        let mut finding = self.finding(title, lines, &[writer, shown.op]);
        finding.members = vec![self.op(shown.op).member.to_owned()];
        with_key_value(shown, finding)
    }

    /// The revision and operation of an acknowledged put of the observed value, if any.
    pub(in super::super) fn wrote_elsewhere(&self, shown: ObservedKv) -> Option<(i64, Op)> {
        let facts = self.facts.keys.get(&shown.kv.key)?;
        let wrote = |op: Op| {
            let mut found = false;
            self.op(op)
                .each_put(|put| found |= put.key == shown.kv.key && put.value == shown.kv.value);
            found
        };
        facts.puts.iter().copied().find(|(_, op)| wrote(*op))
    }

    /// Explains a response that contains a value that no request can have written at that revision.
    pub(in super::super) fn never_written(&self, shown: ObservedKv) -> Finding {
        let (revision, key, value) = (shown.kv.mod_revision, &shown.kv.key, &shown.kv.value);
        let observed = format!(
            "{} returned {}.",
            self.full(shown.op),
            describe(Some(shown.kv))
        );
        let refused = self
            .facts
            .refused_puts
            .get(&(key, value))
            .and_then(|ops| ops.first());
        let has_value = |op: &Operation| {
            op.request
                .puts()
                .any(|put| put.key == *key && put.value == *value)
        };
        let (title, lines, ops) = if let Some((made, op)) = self.wrote_elsewhere(shown) {
            let title = format!(
                "{key} was returned with mod revision {revision}, but its write made revision {made}"
            );
            let lines = vec![
                format!("{} put that value and made revision {made}.", self.full(op)),
                observed,
                format!(
                    "No other request put that value, so it cannot have been written at revision {revision}."
                ),
            ];
            (title, lines, vec![op, shown.op])
        } else if let Some(op) = refused {
            let title = format!(
                "a rejected request took effect: {key} has held its value since revision {revision}"
            );
            let lines = vec![
                format!(
                    "{} was rejected, so it should have had no effect.",
                    self.full(*op)
                ),
                observed,
                "No other request put that value: the rejected one took effect.".to_owned(),
            ];
            (title, lines, vec![*op, shown.op])
        } else if let Some(op) = self.operations.all.iter().position(has_value) {
            let title = format!(
                "{key} holds the value of a put that was reported as not executed, at revision {revision}"
            );
            let lines = vec![
                format!(
                    "{} contains that put, but failed or took its other branch.",
                    self.full(op)
                ),
                observed,
                "A put that is not executed has no effect.".to_owned(),
            ];
            (title, lines, vec![op, shown.op])
        } else {
            let title =
                format!("{key} holds a value that no request wrote, at revision {revision}");
            let line = "No request in the history that could have taken effect put that value.";
            (title, vec![observed, line.to_owned()], vec![shown.op])
        };
        with_key_value(shown, self.finding(title, lines, &ops))
    }

    /// Explains a response that returned a key's older version at or after the revision of a write to that key.
    pub(in super::super) fn unseen_write(
        &self,
        shown: ObservedKv,
        writer: Op,
        revision: i64,
    ) -> Finding {
        let (key, at) = (&shown.kv.key, shown.current_at);
        let title = format!(
            "outdated key-value: {} does not show the write to {key} at revision {revision}",
            self.name(shown.op)
        );
        let lines = vec![
            format!(
                "{} changed {key} at revision {revision}.",
                self.full(writer)
            ),
            format!(
                "{} read the state at revision {at}, and returned {}.",
                self.full(shown.op),
                describe(Some(shown.kv))
            ),
            format!("The write at revision {revision} must be visible at revision {at}."),
        ];
        let mut finding = self.finding(title, lines, &[writer, shown.op]);
        push_once(&mut finding.revisions, revision);
        with_key_value(shown, finding)
    }

    /// Explains a response that returned a key's older version after a change that only the response to `witness` shows.
    pub(in super::super) fn unseen_change(
        &self,
        shown: ObservedKv,
        witness: Op,
        revision: i64,
        change: &str,
    ) -> Finding {
        let (key, at) = (&shown.kv.key, shown.current_at);
        let title = format!(
            "outdated key-value: {} does not show a change to {key}",
            self.name(shown.op)
        );
        let lines = vec![
            format!(
                "The response to {} implies that {key} {change} by revision {revision}.",
                self.full(witness)
            ),
            format!(
                "{} read the state at revision {at}, and returned {}.",
                self.full(shown.op),
                describe(Some(shown.kv))
            ),
            format!("A change by revision {revision} must be visible at revision {at}."),
        ];
        let mut finding = self.finding(title, lines, &[witness, shown.op]);
        finding.keys = vec![key.to_string()];
        with_key_value(shown, finding)
    }

    /// Explains that `reads` show the values of `writers` at one more revision than there are writers.
    pub(in super::super) fn repeated_write(&self, writers: &[Op], reads: &[ObservedKv]) -> Finding {
        let last = reads[writers.len()];
        let title = match writers.len() {
            1 => format!(
                "a write was applied twice: the request that put {:?} to {} made revisions {} and {}",
                last.kv.value, last.kv.key, reads[0].kv.mod_revision, last.kv.mod_revision
            ),
            requests => format!(
                "a write was applied twice: {requests} requests that put {:?} to {} made {} revisions",
                last.kv.value,
                last.kv.key,
                reads.len()
            ),
        };
        let puts = writers
            .iter()
            .map(|op| format!("{} put {:?}.", self.full(*op), last.kv.value));
        let mut lines: Vec<_> = puts.collect();
        let mut ops = writers.to_vec();
        for read in reads {
            lines.push(format!(
                "{} returned {}.",
                self.full(read.op),
                describe(Some(read.kv))
            ));
            ops.push(read.op);
        }
        lines.push("No other request can have made these revisions, and a request takes effect at most once.".to_owned());
        with_key_value(last, self.finding(title, lines, &ops))
    }

    pub(in super::super) fn disagreement(&self, pair: &Disagreement) -> Finding {
        let Disagreement {
            witness,
            op,
            claim,
            is_outvoted,
        } = *pair;
        let key = &witness.kv.key;
        let (kv, field, rule) = match claim {
            Claim::SameRevision(kv, field) => (
                Some(kv),
                field,
                "All responses with the same key and mod revision show the same put.".to_owned(),
            ),
            Claim::LaterRevision(kv, field) => (
                Some(kv),
                field,
                "Until a key is deleted, each put makes a revision, adds 1 to the version and keeps the create revision.".to_owned(),
            ),
            Claim::AbsentAt(at) => (None, "", format!("The key cannot both exist and be absent at revision {at}.")),
        };
        let (kind, subject, returned) = match kv {
            Some(_) => (FindingKind::Content, field.replace('_', " "), describe(kv)),
            None => (
                FindingKind::Presence,
                "existence".to_owned(),
                "no key-value".to_owned(),
            ),
        };
        let title = format!("two responses disagree on the {subject} of {key}");
        let lines = vec![
            format!(
                "{} read the state at revision {}, and returned {}.",
                self.full(witness.op),
                witness.current_at,
                describe(Some(witness.kv))
            ),
            format!("{} returned {returned}.", self.full(op)),
            rule,
        ];
        let mut finding = self.finding(title, lines, &[witness.op, op]);
        let mut kind = self.kind(kind, op, Some(key), kv, field);
        if matches!(kind.request.as_str(), "put" | "delete") {
            kind = self.kind(FindingKind::Previous, op, Some(key), kv, field);
        }
        finding.kind = Some(kind);
        finding.facts.missing = kv.is_none().then_some(EventKind::Put);
        if is_outvoted {
            finding.members = vec![self.op(op).member.to_owned()];
        }
        with_key_value(witness, finding)
    }

    pub(in super::super) fn pinned_to_future(&self, op: Op, revision: i64) -> Finding {
        let header = self.op(op).proves_revision().unwrap_or(0);
        let title = format!(
            "{} read revision {revision} at revision {header}",
            self.name(op)
        );
        let lines = vec![format!(
            "{} asked for revision {revision} and succeeded at revision {header}, before the requested \
             revision existed: it had to return an error.",
            self.full(op),
        )];
        self.finding(title, lines, &[op])
    }

    pub(in super::super) fn stray_revision(&self, op: Op, revision: i64) -> Finding {
        let header = self.op(op).proves_revision().unwrap_or(0);
        let title = format!(
            "{} returned revision {header}, but one of its operations returned {revision}",
            self.name(op)
        );
        let lines = vec![
            format!("{} returned revision {header}.", self.full(op)),
            format!(
                "The response to one operation of its branch has revision {revision}, but a \
                 transaction is applied at one revision."
            ),
        ];
        self.finding(title, lines, &[op])
    }

    /// Starts a finding about a revision that no request can have produced. Returns its title, its first line, and the
    /// earliest operation that proves that the revision exists.
    pub(in super::super) fn must_exist(&self, gap: i64) -> (String, String, Op) {
        let all = &self.operations.all;
        let proves = |op: &Op| {
            let revision = all[*op].proves_revision().unwrap_or(0);
            revision > gap || revision == gap && !matches!(all[*op].role, Role::Write(_))
        };
        let first = (0..all.len())
            .filter(proves)
            .min_by_key(|op| (all[*op].ret, *op));
        let op = first.expect("a gap lies at or below a revision that was returned");
        let proven = self.op(op).proves_revision().unwrap_or(0);
        let saw = match self.op(op).role {
            Role::SawCompacted(_) => {
                format!("returned an error saying that a revision below {proven} is compacted")
            }
            _ => format!("returned revision {proven}"),
        };
        let title = format!("phantom revision: no operation can have made revision {gap}");
        let line = format!(
            "{} {saw}, so revision {gap} had been made by then.",
            self.full(op)
        );
        (title, line, op)
    }

    /// Explains that there are more unacknowledged revisions up to `gap` than indeterminate writes and lease expiries
    /// that could have produced them.
    pub(in super::super) fn phantom(&self, gap: i64, gaps: usize, candidates: usize) -> Finding {
        let (title, first, op) = self.must_exist(gap);
        let mut lines = vec![first];
        lines.push(if candidates == 0 {
            format!(
                "No acknowledged write made revision {gap}, and by then no write whose result is \
                 unknown had been invoked, and no lease can have expired."
            )
        } else {
            format!(
                "Of the revisions up to {gap}, {gaps} were not made by an acknowledged write, but \
                 by then only {candidates} writes with unknown result had been invoked or leases \
                 can have expired."
            )
        });
        let by = self.op(op).ret;
        let granted = self.operations.all.iter().filter(|op| {
            matches!(op.request, Request::LeaseGrant { .. })
                && matches!(op.role, Role::Read(_) | Role::MaybeWrite)
                && op.call <= by
        });
        let expiry = granted
            .map(|op| op.call.saturating_add(time_to_live(op)))
            .min();
        if let Some(expiry) = expiry.filter(|expiry| *expiry > by) {
            let line = format!(
                "Leases had been granted by then, but none can have expired before {}.",
                timestamp(expiry)
            );
            lines.insert(1, line);
        }
        let mut finding = self.finding(title, lines, &[op]);
        push_once(&mut finding.revisions, gap);
        finding
    }
}

/// Adds the observed key and its mod revision to a finding.
fn with_key_value(shown: ObservedKv, mut finding: Finding) -> Finding {
    push_once(&mut finding.revisions, shown.kv.mod_revision);
    mark_wrong_key(&mut finding, shown.kv.key.to_string());
    finding
}
