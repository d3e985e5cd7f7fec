//! Reduces a sequence to the requests and fields that are needed to reproduce a finding.

use std::time::Instant;

use client::calls::{Call, GrpcService};
use serde_json::{Value, json};

use runner::sequence::{Fault, Line, LineAction, OPERATIONS, Sequence, Setup};

use crate::reduce::{Accepts, Search, Stop};

/// Fields that are never removed: without them a lease would expire, a user could not log in, or a compaction would
/// race with the requests after it.
const NEEDED: [&str; 3] = ["TTL", "password", "physical"];

/// A sequence is reliable if it reproduces its finding this many times in a row.
const RELIABLE_RUNS: usize = 4;

/// Shrinks a sequence with one run for each reduction. If that turns a reliable finding into a race, starts again, and
/// keeps only reliable reductions.
pub(crate) fn shrink_reliably(
    sequence: &Sequence,
    until: Instant,
    mut shows: impl FnMut(&Sequence) -> anyhow::Result<bool>,
) -> anyhow::Result<Sequence> {
    let smallest = shrink(sequence.clone(), until, &mut shows)?;
    let mut is_reliable = |sequence: &Sequence| {
        for _ in 0..RELIABLE_RUNS {
            if Instant::now() >= until || !shows(sequence)? {
                return Ok(false);
            }
        }
        anyhow::Ok(true)
    };
    if is_reliable(&smallest)? || !is_reliable(sequence)? {
        return Ok(smallest);
    }
    shrink(sequence.clone(), until, is_reliable)
}

/// Shrinks a sequence as long as `shows` reports that the finding reproduces, or until the deadline.
pub(crate) fn shrink(
    mut sequence: Sequence,
    until: Instant,
    mut shows: impl FnMut(&Sequence) -> anyhow::Result<bool>,
) -> anyhow::Result<Sequence> {
    sequence.drop_absent();
    let mut judge = TimedJudge {
        until,
        shows: &mut shows,
    };
    let mut search = Search::new(sequence, &mut judge);
    match search.reduce() {
        Ok(()) | Err(Stop::OutOfTime) => Ok(search.smallest().clone()),
        Err(Stop::Error(error)) => Err(error),
    }
}

struct TimedJudge<'a> {
    until: Instant,
    shows: &'a mut dyn FnMut(&Sequence) -> anyhow::Result<bool>,
}

impl Accepts<Sequence> for TimedJudge<'_> {
    fn accepts(&mut self, sequence: &Sequence, _change: &str) -> Result<bool, Stop> {
        if Instant::now() >= self.until {
            return Err(Stop::OutOfTime);
        }
        Ok(!sequence.lines.is_empty() && (self.shows)(sequence)?)
    }
}

fn changed(sequence: &Sequence, change: impl FnOnce(&mut Sequence)) -> Sequence {
    let mut smaller = sequence.clone();
    change(&mut smaller);
    smaller.drop_absent();
    smaller
}

impl Search<'_, Sequence, TimedJudge<'_>> {
    fn reduce(&mut self) -> Result<(), Stop> {
        self.kinds()?;
        self.cluster()?;
        // Repeat until nothing changes: one reduction can enable another.
        loop {
            let before = self.smallest().clone();
            self.remove_chunks(
                "lines",
                |sequence| sequence.lines.len(),
                |sequence, gone| {
                    Some(changed(sequence, |sequence| {
                        drop(sequence.lines.drain(gone))
                    }))
                },
            )?;
            self.cluster()?;
            self.fields()?;
            if *self.smallest() == before {
                return Ok(());
            }
        }
    }

    /// Keeps a change if the finding still reproduces with it.
    fn try_change(&mut self, change: impl FnOnce(&mut Sequence)) -> Result<bool, Stop> {
        self.attempt(changed(self.smallest(), change), "")
    }

    /// Tries simpler clusters: one member, one client, fewer flags.
    fn cluster(&mut self) -> Result<(), Stop> {
        let alone = |sequence: &mut Sequence| {
            (sequence.setup.members, sequence.setup.mixed) = (1, None);
            sequence
                .lines
                .retain(|line| line.fault() != Some(Fault::Join));
            sequence.lines.iter_mut().for_each(|line| line.member = 1);
        };
        self.try_change(|sequence| {
            alone(sequence);
            sequence.setup = Setup {
                certificates: sequence.setup.certificates,
                ..Setup::of(1, 1)
            };
        })?;
        self.try_change(alone)?;
        self.try_change(|sequence| sequence.setup.clients = 1)?;
        self.try_change(|sequence| sequence.setup.mixed = None)?;
        self.try_change(|sequence| sequence.setup.snapshot_count = None)?;
        for flag in self.smallest().setup.flags.clone() {
            self.try_change(|sequence| sequence.setup.flags.retain(|other| *other != flag))?;
        }
        Ok(())
    }

    /// Tries keeping only the last requests. Then tries removing the kinds of request and fault that make every attempt
    /// slow.
    fn kinds(&mut self) -> Result<(), Stop> {
        // The first seven lines create keys and leases.
        for (first, tail) in [(0, 1), (7, 1), (7, 20)] {
            let last = self.smallest().lines.len().saturating_sub(tail);
            if self.try_change(|sequence| drop(sequence.lines.drain(first.min(last)..last)))? {
                return Ok(());
            }
        }
        let slow: [fn(&Line) -> bool; 3] = [
            |line| line.fault().is_some(),
            |line| line.fault() == Some(Fault::Wait),
            |line| {
                !line.is_to(GrpcService::KV)
                    && !line.is_call(Call::LeaseGrant)
                    && line.fault().is_none()
            },
        ];
        for is_slow in slow {
            self.try_change(|sequence| sequence.lines.retain(|line| !is_slow(line)))?;
        }
        Ok(())
    }

    fn fields(&mut self) -> Result<(), Stop> {
        for number in (0..self.smallest().lines.len()).rev() {
            for inner in within(&self.smallest().lines[number]) {
                if self.try_change(|sequence| sequence.lines[number] = inner)? {
                    break;
                }
            }
            let mut index = 0;
            while let Some(line) = without_part(&self.smallest().lines[number], index) {
                index += usize::from(!self.try_change(|sequence| sequence.lines[number] = line)?);
            }
        }
        Ok(())
    }
}

/// Simpler variants of a transaction: each operation as its own request, then each branch without the comparisons.
fn within(line: &Line) -> Vec<Line> {
    let branches = ["success", "failure"].map(|branch| line.request[branch].as_array());
    let branches = branches.into_iter().flatten();
    let alone = branches.clone().flatten().filter_map(|operation| {
        OPERATIONS
            .iter()
            .find_map(|(call, name)| Some((*call, operation.get(name)?.clone())))
    });
    let whole = branches.map(|branch| (Call::Txn, json!({"success": branch})));
    alone
        .chain(whole)
        .map(|(call, request)| Line {
            action: LineAction::Call(call),
            request,
            ..line.clone()
        })
        .collect()
}

/// Returns the sequence line without its removable part at `index`, or `None` if there is no such part. The removable
/// parts are the line's user, and its request's fields and array elements.
fn without_part(line: &Line, mut index: usize) -> Option<Line> {
    let mut line = line.clone();
    if line.user.is_some() {
        if index == 0 {
            line.user = None;
            return Some(line);
        }
        index -= 1;
    }
    remove(&mut line.request, &mut index).then_some(line)
}

/// Removes the field or element at `index`, counted depth-first. Returns whether there was one.
fn remove(value: &mut Value, index: &mut usize) -> bool {
    match value {
        Value::Object(fields) => {
            let names: Vec<String> = fields
                .keys()
                .filter(|name| !NEEDED.contains(&name.as_str()))
                .cloned()
                .collect();
            for name in names {
                if *index == 0 {
                    fields.remove(&name);
                    return true;
                }
                *index -= 1;
                if remove(&mut fields[&name], index) {
                    return true;
                }
            }
            false
        }
        Value::Array(list) => {
            for at in 0..list.len() {
                if *index == 0 {
                    list.remove(at);
                    return true;
                }
                *index -= 1;
                if remove(&mut list[at], index) {
                    return true;
                }
            }
            false
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_operation_is_taken_out_of_its_transactions() {
        let put = Line::new(Call::Put, json!({"lease": 7}));
        let lines = vec![
            Line::of_fault(Fault::Join, 4),
            Line {
                member: 4,
                ..put.clone().in_txn().in_txn()
            },
        ];
        let sequence = Sequence {
            setup: Setup::of(3, 8),
            lines,
        };
        let until = Instant::now() + Duration::from_secs(60);
        let shrunk = shrink(sequence, until, |s| Ok(s.text().contains("lease"))).unwrap();
        assert_eq!((shrunk.setup, shrunk.lines), (Setup::of(1, 1), vec![put]));
    }

    #[test]
    fn shrinking_does_not_introduce_a_race() {
        let wait = Line::of_fault(Fault::Wait, 1);
        let put = Line::new(Call::Put, json!({"lease": 7}));
        let sequence = Sequence {
            setup: Setup::of(1, 1),
            lines: vec![Line::new(Call::Txn, json!({})), wait.clone(), put.clone()],
        };
        // Without the wait, only a sequence's first run reproduces the finding.
        let mut tried = HashSet::new();
        let shows = |sequence: &Sequence| {
            let is_in_time = sequence.lines.contains(&wait) || tried.insert(sequence.text());
            Ok(is_in_time && sequence.lines.contains(&put))
        };
        let until = Instant::now() + Duration::from_secs(60);
        let shrunk = shrink_reliably(&sequence, until, shows).unwrap();
        assert_eq!(shrunk.lines, [wait, put]);
    }

    #[test]
    fn a_compaction_stays_physical() {
        let line = Line::new(Call::Compact, json!({"physical": true, "revision": 3}));
        let smaller = without_part(&line, 0).unwrap();
        assert_eq!(smaller.request, json!({"physical": true}));
        assert_eq!(without_part(&smaller, 0), None);
    }

    #[test]
    fn shrinking_keeps_only_the_necessary_requests_and_fields() {
        let mut lines: Vec<_> = (0..200)
            .map(|number| Line::new(Call::Put, json!({"key": number, "value": "x"})))
            .collect();
        lines[150].request["lease"] = 7.into();
        lines[199] = Line::new(Call::Txn, json!({"success": [{"a": 1}, {"b": 2, "c": 3}]}));
        let setup = Setup::of(1, 1);
        let mut tries = 0;
        let shows = |sequence: &Sequence| {
            tries += 1;
            let lease = sequence.lines.iter().any(|line| line.request["lease"] == 7);
            let last = sequence.lines.last();
            let both = last.is_some_and(|last| last.request.to_string().contains("\"b\":2"));
            Ok(lease && both)
        };
        let until = Instant::now() + Duration::from_secs(60);
        let shrunk = shrink(Sequence { setup, lines }, until, shows).unwrap();
        let requests: Vec<_> = shrunk
            .lines
            .iter()
            .map(|line| line.request.clone())
            .collect();
        assert_eq!(
            requests,
            [json!({"lease": 7}), json!({"success": [{"b": 2}]})]
        );
        assert!(tries < 60, "{tries}");
    }
}
