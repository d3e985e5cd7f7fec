//! The state with which the check of locks continues in the next segment of a long run.

use std::collections::BTreeMap;

use hashbrown::HashSet;
use serde::{Deserialize, Serialize};

use super::holders::was_holder;
use crate::history::Bytes;
use crate::run::{Class, Op, Run};
use crate::run::{KeptOp, keep_last};
use crate::state::leases::KeptLeases;
use crate::state::locks::Locks;

/// For how many names the last holder is kept.
const NAMES_MAX: usize = 1_024;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CarriedLocks {
    /// For each lock key that exists, the call that created it, if no other request can have.
    pub(super) creators: Vec<KeptOp>,
    /// The last holder of each name, whose fencing revision the next must exceed.
    last_holders: Vec<KeptOp>,
}

impl CarriedLocks {
    /// The earlier calls whose keys still exist, and the earlier requests of all leases that calls use.
    pub(super) fn evidence(&self, run: &Run<'_>) -> Vec<KeptOp> {
        let creators = &self.creators;
        let ops = creators
            .iter()
            .map(KeptOp::op)
            .chain(run.ops.iter().copied());
        let used: HashSet<_> = ops.filter_map(|op| op.lock_request()?.lease()).collect();
        let mut requests = KeptLeases::before(run).requests(|id| id == 0 || used.contains(&id));
        requests.extend_from_slice(creators);
        requests
    }

    pub(super) fn last_holders(&self) -> BTreeMap<&Bytes, Op<'_>> {
        self.last_holders
            .iter()
            .map(KeptOp::op)
            .filter_map(|op| Some((op.lock_request()?.name()?, op)))
            .collect()
    }

    pub(super) fn without_creators(&self) -> Self {
        Self {
            creators: Vec::new(),
            ..self.clone()
        }
    }

    /// The state at the end of a sealed segment.
    pub(super) fn after(&self, run: &Run<'_>, locks: &Locks<'_>, earlier: &[Op<'_>]) -> Self {
        let mut next = Self::default();
        let Some(end) = &run.end else { return next };
        let mut holders = self.last_holders();
        for op in earlier
            .iter()
            .chain(&run.ops)
            .filter(|op| op.class != Class::Definite)
        {
            let Some((call, key)) = op.lock_request().and_then(|call| Some((call, call.key()?)))
            else {
                continue;
            };
            if end.get(&key).is_some() && call.acquires() && locks.keys[&key].has_one_creator() {
                next.creators.push(KeptOp::of(op));
            }
            if let Some(name) = call.name()
                && was_holder(locks, op)
                && holders.get(name).is_none_or(|last| last.ret < op.ret)
            {
                holders.insert(name, *op);
            }
        }
        next.last_holders.extend(holders.values().map(KeptOp::of));
        next.last_holders.sort_by_key(|holder| holder.ret);
        keep_last(&mut next.last_holders, NAMES_MAX);
        next
    }
}
