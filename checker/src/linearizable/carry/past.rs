//! Reconstructs the last revisions before a boundary, so that the next segment can judge reads of them.
//!
//! One linearization is replayed. After a revision whose write it had to guess, a key's state is certain only once a
//! response has shown it. The revisions that are kept follow the last guess and the last change of an uncertain key.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use hashbrown::{HashMap, HashSet};

use super::super::candidates::{MaybeWrites, Step};
use super::super::dropped::touches;
use super::super::leases::{Leases, lease_of};
use super::super::operation::{Operation, OperationId, Role};
use super::super::{OrderStep, start};
use super::Sealed;
use crate::history::{Bytes, KeyValue, ReplacedVersion, Request};
use crate::run::deletes;

/// The maximum number of replaced versions that are kept, and the maximum size of their values.
const VERSIONS_MAX: usize = 2048;
const BYTES_MAX: usize = 1 << 20;

/// A revision in one linearization.
struct ReplayedRevision<'a> {
    revision: i64,
    /// `None` for a lease expiry.
    write: Option<Operation<'a>>,
    /// The changed keys, with their previous versions.
    changes: Vec<(Bytes, Option<Rc<KeyValue>>)>,
}

impl<'a> Sealed<'a, '_> {
    /// The certain changes of the last revisions up to `last`. `puts` has the revisions of the unacknowledged writes
    /// whose values were seen. Adds to `applied` the writes to which a revision has no alternative.
    pub(super) fn recent_versions(
        &self,
        last: i64,
        puts: &HashMap<OperationId, i64>,
        applied: &mut HashSet<OperationId>,
    ) -> Option<Vec<ReplacedVersion>> {
        let (domains, leases) = (
            MaybeWrites::of(&self.operations, &self.facts),
            Leases::of(&self.operations),
        );
        let unknown = Vec::from_iter(self.maybe_writes().map(|op| op.request));
        let mut versions = VecDeque::from(self.operations.start.replaced.clone());
        let (mut guessed, mut confirmed) = (None, HashSet::new());
        self.replay(last, |step| {
            let revision = step.revision;
            let is_certain = match &step.write {
                Some(op) if op.role == Role::Write(revision) => true,
                Some(op) if op.role == Role::MaybeWrite => {
                    let is_seen = puts.get(&op.id) == Some(&revision)
                        && op
                            .request
                            .puts()
                            .all(|put| !self.facts.maybe_ignore_value.contains(&put.key));
                    let is_forced =
                        is_seen || self.has_no_alternative(op, revision, &domains, &leases);
                    applied.extend(is_forced.then_some(op.id));
                    let is_one_put =
                        op.request.puts().count() == 1 && deletes(op.request).count() == 0;
                    is_forced && (guessed.is_none() || is_one_put)
                }
                _ => guessed.is_none() && self.is_certain_lease_end(&step, &unknown),
            };
            if !is_certain {
                guessed = Some(revision);
                confirmed.clear();
            }
            let mut is_reversible = is_certain;
            for (key, previous) in step.changes {
                if let Some(guessed) = guessed.filter(|_| is_certain && !confirmed.contains(&key)) {
                    if self.is_observed(&key, guessed, revision) {
                        confirmed.insert(key.clone());
                    } else {
                        is_reversible = false;
                    }
                }
                let previous = previous.map(Rc::unwrap_or_clone);
                versions.push_back(ReplacedVersion {
                    revision,
                    key,
                    previous,
                });
            }
            if !is_reversible {
                versions.clear();
            }
            while versions.len() > VERSIONS_MAX {
                drop_oldest(&mut versions);
            }
        })?;
        let mut bytes: usize = versions.iter().map(size).sum();
        while bytes > BYTES_MAX {
            bytes -= drop_oldest(&mut versions);
        }
        Some(versions.into())
    }

    /// Calls `visit` for each revision up to `last`. `None` if no order accounts for all of them.
    fn replay(&self, last: i64, mut visit: impl FnMut(ReplayedRevision<'a>)) -> Option<()> {
        if self.run.about.differences != Default::default() {
            return None;
        }
        let mut store = start::store(self.operations.start);
        let mut current: HashMap<_, _> = store
            .key_values()
            .map(|kv| (kv.key.clone(), kv.clone()))
            .collect();
        let mut steps = self.order.iter().copied();
        while store.revision() < last {
            store.forget_changes();
            let before = store.checkpoint();
            let write = match steps.next()? {
                OrderStep::Expiry { lease } => store.revoke(lease).ok().map(|_| None)?,
                OrderStep::Operation(id) => {
                    let (op, _) = Operation::of(&self.calls.get(id)?);
                    match (op.role, op.request) {
                        (_, Request::LeaseGrant { .. }) => drop(store.grant(lease_of(&op)?).ok()?),
                        (Role::Write(_) | Role::MaybeWrite | Role::Revoke(_), request) => {
                            store.apply_unanswered(request).ok()?
                        }
                        _ => continue,
                    }
                    Some(op)
                }
            };
            let keys = BTreeSet::from_iter(store.changed_since(before));
            let changes = Vec::from_iter(keys.into_iter().map(|key| match store.get(key) {
                Some(kv) => (key.clone(), current.insert(key.clone(), kv.clone())),
                None => (key.clone(), current.remove(key)),
            }));
            if !changes.is_empty() {
                visit(ReplayedRevision {
                    revision: store.revision(),
                    write,
                    changes,
                });
            }
        }
        Some(())
    }

    /// Whether only this write, or an identical one, can have produced the revision.
    fn has_no_alternative(
        &self,
        write: &Operation<'a>,
        revision: i64,
        domains: &MaybeWrites,
        leases: &Leases,
    ) -> bool {
        let deadline = self.revisions.deadline[self.revisions.slot(revision)];
        let is_identical =
            |step| matches!(step, Step::Op(op) if self.operations.all[op].request == write.request);
        self.operations.start.dropped.count == 0
            && self.revisions.revokes_at(revision).is_empty()
            && leases.expirable_by(deadline).next().is_none()
            && domains
                .at(&self.operations, &self.facts, revision, deadline)
                .candidates
                .iter()
                .all(|candidate| is_identical(candidate.step))
    }

    /// Whether a response or an event shows that a lease's keys changed, and none of the `unknown` writes can be the
    /// cause.
    fn is_certain_lease_end(&self, step: &ReplayedRevision<'a>, unknown: &[&Request]) -> bool {
        let keys = || step.changes.iter().map(|(key, _)| key);
        let mut events = self
            .operations
            .events
            .get(&step.revision)
            .into_iter()
            .flatten();
        (step.write.is_some() || events.any(|event| keys().any(|key| *key == event.kv.key)))
            && self.operations.start.dropped.count == 0
            && !keys().any(|key| unknown.iter().any(|request| touches(request, key)))
    }

    /// Whether responses determine the key's state at a revision from `since` up to just before `changed`.
    fn is_observed(&self, key: &Bytes, since: i64, changed: i64) -> bool {
        let shown = self.facts.shown_of(key);
        let (older, newer) =
            shown.split_at(shown.partition_point(|shown| shown.kv.mod_revision < changed));
        self.facts.settled(key, changed) >= since
            || older
                .last()
                .is_some_and(|shown| shown.with_value && shown.current_at >= since)
            || newer
                .first()
                .is_some_and(|shown| shown.kv.create_revision == changed)
    }
}

fn size(version: &ReplacedVersion) -> usize {
    version
        .previous
        .as_ref()
        .map_or(0, |kv| kv.value.as_slice().len())
}

/// Removes all changes of the oldest revision, and returns their size.
fn drop_oldest(versions: &mut VecDeque<ReplacedVersion>) -> usize {
    let count = versions.partition_point(|version| version.revision == versions[0].revision);
    versions.drain(..count).map(|version| size(&version)).sum()
}
