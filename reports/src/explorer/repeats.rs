//! Finds the further responses that break a finding's rule. The verdict has only the times at which they arrived.

use std::cell::OnceCell;
use std::collections::HashMap;

use checker::history::Request;
use checker::run::Run;
use checker::verdict::{Finding, Guarantee};

use super::row::{Kind, RowId};
use super::watches;
use crate::story::Blame;

#[derive(Clone, Copy)]
struct Arrival<'a> {
    row: RowId,
    member: &'a str,
}

/// A run's responses and watch messages, by the time of their arrival.
pub(super) struct Arrivals<'a> {
    run: &'a Run<'a>,
    by_time: OnceCell<HashMap<u64, Vec<Arrival<'a>>>>,
}

impl<'a> Arrivals<'a> {
    pub(super) fn new(run: &'a Run<'a>) -> Self {
        Self {
            run,
            by_time: OnceCell::new(),
        }
    }

    fn at(&self, time: u64) -> impl Iterator<Item = Arrival<'a>> {
        let by_time = self.by_time.get_or_init(|| index(self.run));
        by_time.get(&time).into_iter().flatten().copied()
    }

    /// The responses that are wrong in the same way as the finding's own response `wrong`.
    pub(super) fn repeats(
        &self,
        guarantee: Guarantee,
        finding: &Finding,
        blame: &Blame,
        wrong: RowId,
    ) -> Vec<RowId> {
        if finding.facts.repeats.is_empty() {
            return Vec::new();
        }
        let is_conflict = guarantee == Guarantee::Linearizable;
        let member = if is_conflict && finding.members.len() > 1 {
            let op = wrong.operation().and_then(|id| self.run.op(id));
            op.map(|op| op.member)
        } else {
            // A repeat is dated like its finding, so it is wrong only if the finding's last response is.
            let mut last = finding.at.into_iter().flat_map(|at| self.at(at));
            last.find(|arrival| arrival.row == wrong)
                .map(|arrival| arrival.member)
        };
        let Some(member) = member else {
            return Vec::new();
        };
        // Both sides of a conflict are listed. Any other rule may have been broken by several members.
        let is_wrong = |arrival: &Arrival<'_>, time: u64| {
            arrival.member == member
                || !is_conflict
                    && (!blame.is_known() || blame.damaged_since(arrival.member, time).is_some())
        };
        let mut rows: Vec<_> = finding
            .facts
            .repeats
            .iter()
            .flat_map(|&time| self.at(time).filter(move |arrival| is_wrong(arrival, time)))
            .map(|arrival| arrival.row)
            .filter(|row| *row != wrong && (row.0 == Kind::Watch) == (wrong.0 == Kind::Watch))
            .collect();
        rows.sort_unstable();
        rows.dedup();
        rows
    }
}

fn index<'a>(run: &'a Run<'a>) -> HashMap<u64, Vec<Arrival<'a>>> {
    let mut by_time: HashMap<_, Vec<_>> = HashMap::new();
    let mut add = |at, row, member| by_time.entry(at).or_default().push(Arrival { row, member });
    for op in &run.ops {
        if let Some(at) = op.ret
            && !matches!(op.request, Request::Watch(_))
        {
            add(at, op.id.into(), op.member);
        }
    }
    for message in watches::messages(run) {
        add(message.delivery.at, message.id, message.op.member);
    }
    by_time
}
