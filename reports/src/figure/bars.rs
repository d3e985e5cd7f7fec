//! The figure's request bars, with one lane per client.

use std::collections::{BTreeMap, HashMap, HashSet};

use checker::history::words::{Detail, answer, printable, request};
use checker::run::{Class, Op};
use serde::Serialize;

use super::us;
use crate::recorded::Recorded;

/// The maximum number of requests that the timeline shows as individual bars with descriptions. The rest are merged.
const INDIVIDUAL_MAX: usize = 50_000;
const MERGED_MAX: usize = 120_000;
const TEXT_BYTES_MAX: usize = 6_000_000;

/// The timeline's request bars, stored as parallel arrays and sorted by lane and then by time.
#[derive(Debug, Default, Serialize)]
pub(super) struct Bars {
    #[serde(skip)]
    pub(super) whole: usize,
    lanes: Vec<usize>,
    /// For each bar, the time since the start of the previous bar in the same lane.
    gap: Vec<u64>,
    /// Each bar's duration, or −1 if no end was recorded.
    took: Vec<i64>,
    /// The number of requests in the bar, and how many of them succeeded.
    count: Vec<u32>,
    answered: Vec<u32>,
    /// For each bar, the revision in its last response, or 0 if there is none.
    revision: Vec<i64>,
    /// Indexes into `words` for the request and response; 0 if the bar has no description.
    asked: Vec<usize>,
    answer: Vec<usize>,
    words: Vec<String>,
    /// The bars that findings cite, each with the request's ID in `history.jsonl`.
    named: Vec<(usize, u64)>,
}

/// A bar in the timeline: one request, or several consecutive requests of one client.
struct Bar {
    /// The request's index among the run's client requests; `None` if the bar merges requests.
    op: Option<usize>,
    from: u64,
    until: Option<u64>,
    count: u32,
    answered: u32,
    revision: i64,
}

/// Builds the timeline's lanes, one per client and member, and their request bars.
pub(super) fn of(
    recorded: &Recorded<'_>,
    named: &[u64],
    interest: &[u64],
) -> (Vec<(u32, usize)>, Bars) {
    let ops = recorded.run.traffic();
    let named: HashSet<u64> = named.iter().copied().collect();
    let members: HashMap<&str, usize> =
        (0..).zip(&recorded.members).map(|(n, m)| (*m, n)).collect();
    let member = |op: &Op<'_>| members.get(op.member).copied().unwrap_or(0);
    let mut lanes: BTreeMap<(usize, u32), Vec<usize>> = BTreeMap::new();
    for (index, op) in ops.iter().enumerate() {
        let lane = (member(op), op.client.unwrap_or_default());
        lanes.entry(lane).or_default().push(index);
    }
    // A service has no clients, and gets an empty lane for its outages.
    for (name, index) in &members {
        if recorded.is_service(name) {
            lanes.entry((*index, 0)).or_default();
        }
    }
    for lane in lanes.values_mut() {
        lane.sort_by_key(|index| ops[*index].call);
    }

    let (whole, texts) = select_individual(ops, &named, interest);
    let mut step = 0;
    let drawn: Vec<Vec<Bar>> = loop {
        let drawn = lanes
            .values()
            .map(|lane| merge_bars(ops, lane, &whole, step));
        let drawn: Vec<Vec<Bar>> = drawn.collect();
        if drawn.iter().map(Vec::len).sum::<usize>() <= INDIVIDUAL_MAX + MERGED_MAX {
            break drawn;
        }
        let first = recorded.end / MERGED_MAX as u64 * lanes.len() as u64 / 2;
        step = (step * 2).max(first).max(1);
    };

    let mut bars = Bars {
        whole: drawn.iter().flatten().filter(|bar| bar.count == 1).count(),
        words: vec![String::new()],
        ..Bars::default()
    };
    let mut places = HashMap::new();
    for lane in &drawn {
        bars.lanes.push(lane.len());
        let mut before = 0;
        for bar in lane {
            bars.push(bar, &mut before);
            let Some(op) = bar.op else { continue };
            let [asked, answer] = &texts[&op];
            let last = bars.asked.len() - 1;
            bars.asked[last] = bars.word(&mut places, asked);
            bars.answer[last] = bars.word(&mut places, answer);
            let id = ops[op].id.number();
            if named.contains(&id) {
                bars.named.push((last, id));
            }
        }
    }
    (
        lanes.keys().map(|(member, id)| (*id, *member)).collect(),
        bars,
    )
}

impl Bars {
    fn push(&mut self, bar: &Bar, before: &mut u64) {
        let from = us(bar.from);
        self.gap.push(from - *before);
        *before = from;
        let took = bar.until.map(|until| us(until).saturating_sub(from));
        self.took
            .push(took.map_or(-1, |took| i64::try_from(took).unwrap_or(i64::MAX)));
        self.count.push(bar.count);
        self.answered.push(bar.answered);
        self.revision.push(bar.revision);
        self.asked.push(0);
        self.answer.push(0);
    }

    fn word<'a>(&mut self, places: &mut HashMap<&'a str, usize>, word: &'a str) -> usize {
        *places.entry(word).or_insert_with(|| {
            self.words.push(word.to_owned());
            self.words.len() - 1
        })
    }
}

/// Selects and describes the requests that get a bar of their own: first those that findings cite, then those nearest
/// to a time in `interest`.
fn select_individual(
    ops: &[Op<'_>],
    named: &HashSet<u64>,
    interest: &[u64],
) -> (Vec<bool>, HashMap<usize, [String; 2]>) {
    let mut ranked: Vec<(u64, usize)> = (0..)
        .zip(ops)
        .map(|(index, op)| {
            if named.contains(&op.id.number()) {
                (0, index)
            } else {
                (1 + distance(op, interest), index)
            }
        })
        .collect();
    if ranked.len() > INDIVIDUAL_MAX {
        ranked.select_nth_unstable(INDIVIDUAL_MAX);
        ranked.truncate(INDIVIDUAL_MAX);
    }
    ranked.sort_unstable();
    let mut left = TEXT_BYTES_MAX;
    let mut whole = vec![false; ops.len()];
    let mut texts = HashMap::with_capacity(ranked.len());
    for (_, index) in ranked {
        let words = words(&ops[index]);
        let Some(rest) = left.checked_sub(words[0].len() + words[1].len()) else {
            break;
        };
        left = rest;
        whole[index] = true;
        texts.insert(index, words);
    }
    (whole, texts)
}

/// The time between the request and the nearest of the sorted `moments`; 0 if one falls within the request.
fn distance(op: &Op<'_>, moments: &[u64]) -> u64 {
    let next = moments.partition_point(|at| *at < op.call);
    let before = next.checked_sub(1).map(|index| op.call - moments[index]);
    let until = op.ret.unwrap_or(op.call);
    let after = moments.get(next).map(|at| at.saturating_sub(until));
    before
        .into_iter()
        .chain(after)
        .min()
        .unwrap_or(u64::MAX - 1)
}

fn words(op: &Op<'_>) -> [String; 2] {
    let mut asked = request(op.request, Detail::SHORT);
    if let Some(user) = op.user {
        asked.push_str(&format!(", as {}", printable(user)));
    }
    [asked, answer(op.outcome, Detail::SHORT)]
}

/// Builds a lane's bars. Requests that are not shown individually are merged into bars no longer than `step`.
fn merge_bars(ops: &[Op<'_>], lane: &[usize], whole: &[bool], step: u64) -> Vec<Bar> {
    let mut bars: Vec<Bar> = Vec::new();
    for &index in lane {
        let op = &ops[index];
        let answered = u32::from(op.class == Class::Ok);
        let revision = op.revision().unwrap_or(0);
        if !whole[index]
            && let Some(last) = bars.last_mut()
            && let (None, Some(until), Some(ret)) = (last.op, last.until, op.ret)
            && ret.saturating_sub(last.from) <= step
            && op.call.saturating_sub(until) <= step / 4
        {
            last.until = Some(until.max(ret));
            last.count += 1;
            last.answered += answered;
            last.revision = last.revision.max(revision);
            continue;
        }
        bars.push(Bar {
            op: whole[index].then_some(index),
            from: op.call,
            until: op.ret,
            count: 1,
            answered,
            revision,
        });
    }
    bars
}

#[cfg(test)]
mod tests {
    use checker::history::Request;
    use checker::run::OperationId;

    use super::*;

    const ASKED: Request = Request::Compact {
        revision: 1,
        physical: false,
    };

    fn op(id: u64, call: u64) -> Op<'static> {
        Op {
            id: OperationId::History(id),
            client: Some(1),
            purpose: None,
            member: "m1",
            user: None,
            call,
            ret: Some(call + 5),
            request: &ASKED,
            outcome: None,
            class: Class::Ok,
        }
    }

    #[test]
    fn distant_requests_are_merged_without_losing_any() {
        let ops: Vec<_> = (0..100).map(|id| op(id, id * 10)).collect();
        let lane: Vec<usize> = (0..100).collect();
        let whole: Vec<bool> = (0..100).map(|index| (40..50).contains(&index)).collect();
        let bars = merge_bars(&ops, &lane, &whole, 100);
        assert_eq!(bars.iter().map(|bar| bar.count).sum::<u32>(), 100);
        assert_eq!(bars.iter().filter(|bar| bar.op.is_some()).count(), 10);
        assert!(bars.len() < 25, "{}", bars.len());
        assert_eq!(merge_bars(&ops, &lane, &whole, 0).len(), 100);
    }

    #[test]
    fn bars_are_not_merged_across_a_clients_pause() {
        let ops = [op(0, 0), op(1, 60), op(2, 70)];
        let bars = merge_bars(&ops, &[0, 1, 2], &[false; 3], 100);
        assert_eq!(bars.iter().map(|bar| bar.count).collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn requests_in_and_near_findings_are_drawn_individually() {
        let ops: Vec<_> = (0..10).map(|id| op(id, id * 10)).collect();
        assert_eq!(distance(&ops[3], &[33]), 0);
        assert_eq!(distance(&ops[3], &[5, 50]), 15);
        let (whole, texts) = select_individual(&ops, &HashSet::from([9]), &[33]);
        assert!(whole.iter().all(|whole| *whole));
        assert_eq!(texts.len(), 10);
    }
}
