//! Derives smaller plans from a plan, for shrinking. With fewer steps or members, a plan generates no more rounds.

use std::collections::BTreeSet;

use toml::Value;

use crate::check;
use crate::error::At;
use crate::plan::{Action, Operation, Plan};

impl Plan {
    /// Removes the steps at these indexes, and those that depend on them, such as the restart after a kill. The
    /// remaining steps keep their timing. `None` if the result is not a valid plan.
    pub fn without_steps(&self, gone: &BTreeSet<usize>) -> Option<Self> {
        let mut kept: Vec<_> = (0..self.steps.len())
            .filter(|step| !gone.contains(step))
            .collect();
        loop {
            // A fault at a stage goes with its operation.
            let before: BTreeSet<_> = kept.iter().copied().collect();
            kept.retain(|step| {
                self.operation_after(*step)
                    .is_none_or(|operation| before.contains(&operation))
            });
            let plan = self.of_steps(&kept);
            let flaws = check::flaws(&plan);
            if flaws.is_empty() {
                return Some(plan);
            }
            let idle: Option<BTreeSet<_>> = flaws
                .iter()
                .map(|flaw| match flaw.at {
                    At::Step(step) | At::Target(step) => kept.get(step).copied(),
                    _ => None,
                })
                .collect();
            let idle = idle?;
            kept.retain(|step| !idle.contains(step));
        }
    }

    fn of_steps(&self, kept: &[usize]) -> Self {
        let mut plan = self.clone();
        plan.steps.clear();
        plan.more_rounds = None;
        let mut next = 0;
        for &index in kept {
            let mut step = self.steps[index].clone();
            step.after_us += self.steps[next..index]
                .iter()
                .map(|gone| gone.after_us)
                .sum::<u64>();
            plan.steps.push(step);
            next = index + 1;
        }
        let place = |start: &usize| kept.partition_point(|step| step < start);
        plan.rounds = self.rounds.iter().map(place).collect();
        plan.rounds.dedup();
        plan.rounds.retain(|start| (1..kept.len()).contains(start));
        let members: BTreeSet<_> = check::all_members(&plan)
            .into_iter()
            .map(str::to_owned)
            .collect();
        plan.retain_clients(|member| members.contains(member));
        plan
    }

    /// Removes the clients at these indexes. `None` if no client remains.
    pub fn without_clients(&self, gone: &BTreeSet<usize>) -> Option<Self> {
        let mut plan = self.clone();
        let mut index = 0..;
        plan.traffic
            .clients
            .retain(|_| index.next().is_some_and(|index| !gone.contains(&index)));
        plan.check().ok().map(|()| plan)
    }

    /// Removes the watchers at these indexes.
    pub fn without_watchers(&self, gone: &BTreeSet<usize>) -> Option<Self> {
        let mut plan = self.clone();
        let mut index = 0..;
        (plan.traffic.watchers)
            .retain(|_| index.next().is_some_and(|index| !gone.contains(&index)));
        plan.check().ok().map(|()| plan)
    }

    /// The kinds of request that clients send.
    pub fn sent_operations(&self) -> Vec<Operation> {
        let entries = self.traffic.profile.weights.entries().into_iter();
        entries
            .filter_map(|(operation, weight)| (weight > 0).then_some(operation))
            .collect()
    }

    /// Removes the [kinds of request](Self::sent_operations) at these indexes, and the clients that then send nothing.
    pub fn without_operations(&self, gone: &BTreeSet<usize>) -> Option<Self> {
        let mut plan = self.clone();
        let traffic = &mut plan.traffic;
        let sent = self.sent_operations();
        for operation in gone.iter().filter_map(|index| sent.get(*index)) {
            *traffic.profile.weights.of_mut(*operation) = 0;
        }
        traffic
            .clients
            .retain(|client| client.own_weights(&traffic.profile).is_some());
        plan.check().ok().map(|()| plan)
    }

    /// Starts all members on the store under test, instead of upgrading them to it. `None` if the plan has one release.
    pub fn with_one_release(&self) -> Option<Self> {
        self.under_test.as_ref()?;
        let changes_release = |index: &usize| {
            matches!(
                self.steps[*index].action,
                Action::Swap { .. } | Action::Downgrade { .. }
            )
        };
        let mut plan =
            self.without_steps(&(0..self.steps.len()).filter(changes_release).collect())?;
        plan.store = self.tested_store().clone();
        plan.under_test = None;
        plan.swaps.clear();
        plan.check().ok().map(|()| plan)
    }

    /// Shrinks the cluster, moving steps and clients to the remaining members. `None` if the result is invalid.
    pub fn with_members(&self, members: u32) -> Option<Self> {
        let mut steps = self.steps.iter().map(|step| &step.action);
        if members == 1 && steps.any(|action| matches!(action, Action::Cut(_))) {
            return None; // a single member has no peer links to cut
        }
        let mut plan = self.clone();
        plan.cluster.members = members;
        plan.more_rounds = None;
        let mut value = Value::try_from(&plan).ok()?;
        for part in ["steps", "traffic"] {
            rename(value.get_mut(part)?, members, self.cluster.members);
        }
        let plan = Self::of_value(&value).ok()?;
        plan.check().ok().map(|()| plan)
    }

    /// Halves the traffic's duration and all delays between steps.
    pub fn in_half_the_time(&self) -> Self {
        let mut plan = self.clone();
        plan.traffic.time_ms /= 2;
        plan.steps.iter_mut().for_each(|step| step.after_us /= 2);
        plan
    }
}

/// After the cluster shrinks from `of` to `members` members, maps the name of a removed member to a remaining one.
fn rename(value: &mut Value, members: u32, of: u32) {
    match value {
        Value::String(text) => {
            let number = text
                .strip_prefix('m')
                .and_then(|number| number.parse::<u32>().ok());
            if let Some(number) = number.filter(|number| (members + 1..=of).contains(number)) {
                *text = format!("m{}", (number - 1) % members + 1);
            }
        }
        Value::Array(values) => values
            .iter_mut()
            .for_each(|value| rename(value, members, of)),
        Value::Table(table) => table
            .iter_mut()
            .for_each(|(_, value)| rename(value, members, of)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Overrides, find, plan};

    fn names(plan: &Plan) -> Vec<&'static str> {
        plan.steps.iter().map(|step| step.action.name()).collect()
    }

    fn drawn(name: &str) -> Plan {
        plan(&find(name).unwrap(), 7, &Overrides::default()).unwrap()
    }

    #[test]
    fn removing_steps_removes_their_dependents_and_keeps_the_timing() {
        let plan = drawn("defrag-crash");
        let fewer = plan.without_steps(&[1, 4].into()).unwrap();
        assert_eq!(names(&fewer), ["defragment", "kill", "restart", "sleep"]);
        let waits = |plan: &Plan| plan.steps.iter().map(|step| step.after_us).sum::<u64>();
        assert_eq!(waits(&fewer), waits(&plan));
        let none = plan
            .without_steps(&(0..plan.steps.len()).collect())
            .unwrap();
        assert!(none.steps.is_empty());
        let plan = drawn("auth-member-add");
        let alone = plan.without_steps(&[0].into()).unwrap();
        assert!(
            alone
                .traffic
                .clients
                .iter()
                .all(|client| client.member != "m4")
        );
    }

    #[test]
    fn a_kind_of_request_goes_but_not_the_last() {
        let plan = drawn("defrag-crash");
        let sent = plan.sent_operations();
        assert_eq!(
            plan.without_operations(&[0].into())
                .unwrap()
                .sent_operations(),
            sent[1..]
        );
        assert!(
            plan.without_operations(&(0..sent.len()).collect())
                .is_none()
        );
    }

    #[test]
    fn reducing_members_keeps_steps_and_clients() {
        let plan = drawn("defrag-crash");
        let one = plan.with_members(1).unwrap();
        assert_eq!((names(&one), one.cluster.members), (names(&plan), 1));
        assert_eq!(one.traffic.clients.len(), plan.traffic.clients.len());
        assert!(
            one.traffic
                .clients
                .iter()
                .all(|client| client.member == "m1")
        );
        assert_eq!(
            drawn("deposed-leader")
                .with_members(1)
                .map(|plan| names(&plan)),
            None
        );
        assert!(one.without_clients(&(0..99).collect()).is_none());
    }
}
