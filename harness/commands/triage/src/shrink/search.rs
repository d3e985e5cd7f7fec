//! Chooses the smaller plans to try, by delta debugging.

use std::collections::BTreeSet;

use scenarios::plan::Plan;

use super::delays::{count_lines, without_lines};

/// A kind of plan element that can be removed: its name, a function that counts them, and one that removes some.
type Part = (
    &'static str,
    fn(&Plan) -> usize,
    fn(&Plan, &BTreeSet<usize>) -> Option<Plan>,
);

const STEPS: Part = ("steps", |plan| plan.steps.len(), Plan::without_steps);
const CLIENTS: Part = (
    "clients",
    |plan| plan.traffic.clients.len(),
    Plan::without_clients,
);

const LINES: Part = ("delayed lines", count_lines, without_lines);

const HALVINGS: usize = 6;

/// Shrinks a plan as long as `shows` reports that the failure reproduces. An error stops the search, and is returned with
/// the smallest plan so far.
pub(super) fn smallest<E>(
    mut plan: Plan,
    mut shows: impl FnMut(&Plan, &str) -> Result<bool, E>,
) -> (Plan, Result<(), E>) {
    let mut search = || {
        // With fewer lines, each is held more often, so the failure becomes easier to reproduce.
        fewer(&mut plan, LINES, &mut shows)?;
        fewer(&mut plan, STEPS, &mut shows)?;
        fewer(&mut plan, CLIENTS, &mut shows)?;
        for members in [1, 3] {
            let change = format!("{members} of {} members", plan.cluster.members);
            if members < plan.cluster.members
                && let Some(smaller) = plan.with_members(members)
                && shows(&smaller, &change)?
            {
                plan = smaller;
                break;
            }
        }
        for _ in 0..HALVINGS {
            let sooner = plan.in_half_the_time();
            if !shows(&sooner, "half the time")? {
                break;
            }
            plan = sooner;
        }
        Ok(())
    };
    let end = search();
    (plan, end)
}

/// Tries removing elements of one kind in chunks: halves, then quarters, and so on down to single elements.
fn fewer<E>(
    plan: &mut Plan,
    (name, count, without): Part,
    shows: &mut impl FnMut(&Plan, &str) -> Result<bool, E>,
) -> Result<(), E> {
    let mut size = count(plan).div_ceil(2);
    while size > 0 {
        let mut end = count(plan);
        // Start from the end: late steps are less likely to matter.
        while end > 0 {
            let start = end.saturating_sub(size);
            let before = count(plan);
            if let Some(smaller) = without(plan, &(start..end).collect())
                && count(&smaller) < before
                && shows(&smaller, &format!("{} of {before} {name}", count(&smaller)))?
            {
                *plan = smaller;
            }
            end = start.min(count(plan));
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use scenarios::{Overrides, find, plan};

    use super::*;

    #[test]
    fn shrinking_keeps_only_what_the_failure_needs() {
        let plan = plan(&find("defrag-crash").unwrap(), 7, &Overrides::default()).unwrap();
        let mut asked = 0;
        let (least, end) = smallest(plan.clone(), |plan, _| {
            asked += 1;
            let mut names = plan.steps.iter().map(|step| step.action.name());
            let both = names.any(|name| name == "defragment") && names.any(|name| name == "kill");
            Result::<_, ()>::Ok(both && plan.cluster.members == 3 && plan.traffic.time_ms > 500)
        });
        assert_eq!(end, Ok(()));
        let names: Vec<_> = least.steps.iter().map(|step| step.action.name()).collect();
        assert_eq!(names, ["defragment", "kill"]);
        assert_eq!((least.traffic.clients.len(), least.cluster.members), (1, 3));
        assert!((500..=1_250).contains(&least.traffic.time_ms));
        assert!(asked < 30, "{asked}");

        let (same, end) = smallest(plan.clone(), |_, _| Err("no time"));
        assert_eq!((same, end), (plan, Err("no time")));
    }
}
