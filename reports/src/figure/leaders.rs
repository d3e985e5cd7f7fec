//! The leader of each term, according to Status responses, members' logs and process exits.

use std::collections::HashSet;

use checker::history::{ProcessEventKind, Response};
use serde::Serialize;

use super::us;
use crate::LogEntry;
use crate::recorded::Recorded;

/// A period in which a member was the leader. Between periods, no leader is known.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Leadership<'a> {
    member: &'a str,
    term: u64,
    from: u64,
    until: u64,
}

/// What a record says about a member.
#[derive(Clone, Copy)]
enum Evidence {
    /// The member calls itself the leader of this term.
    Leads(u64),
    /// Another member calls it the leader of this term, which may be out of date.
    IsFollowed(u64),
    DoesNotLead,
    Started,
    Exited,
}

/// Evidence with its time and member.
type Record<'a> = (u64, &'a str, Evidence);

pub(super) fn of<'a>(recorded: &Recorded<'a>, logs: &'a [LogEntry]) -> Vec<Leadership<'a>> {
    let mut records = from_status(recorded);
    records.extend(logs.iter().filter_map(from_log));
    records.extend(recorded.run.processes().map(|event| {
        let evidence = match event.event {
            ProcessEventKind::Started => Evidence::Started,
            _ => Evidence::Exited,
        };
        (event.at, event.member.as_str(), evidence)
    }));
    records.sort_by_key(|(at, ..)| *at);
    periods(&records, recorded.end)
}

fn from_status<'a>(recorded: &Recorded<'a>) -> Vec<Record<'a>> {
    let mut records = Vec::new();
    for asked in recorded.run.asked() {
        let Some(Response::Status(status)) = asked.outcome.response() else {
            continue;
        };
        let (member, term) = (asked.member.as_str(), status.header.raft_term);
        if status.leader != 0 && status.leader == status.header.member_id {
            records.push((asked.until, member, Evidence::Leads(term)));
            continue;
        }
        records.push((asked.at, member, Evidence::DoesNotLead));
        let leader = recorded
            .known
            .iter()
            .find(|(_, info)| info.id != 0 && info.id == status.leader);
        records.extend(leader.map(|(name, _)| (asked.until, *name, Evidence::IsFollowed(term))));
    }
    records
}

/// Reads the Raft library's `ID became ROLE at term N`.
fn from_log(line: &LogEntry) -> Option<Record<'_>> {
    let (_, change) = line.message.split_once(' ')?;
    let (role, term) = change.strip_prefix("became ")?.split_once(" at term ")?;
    let evidence = match role {
        "leader" => Evidence::Leads(term.parse().ok()?),
        _ => Evidence::DoesNotLead,
    };
    Some((line.at, &line.member, evidence))
}

fn periods<'a>(records: &[Record<'a>], end: u64) -> Vec<Leadership<'a>> {
    let mut periods: Vec<Leadership<'a>> = Vec::new();
    let mut down = HashSet::new();
    for &(at, member, evidence) in records {
        let last = periods.last();
        let is_leader = last.is_some_and(|last| last.member == member && last.until > us(at));
        let is_newer = |term| last.is_none_or(|last| term > last.term);
        // Status is not atomic, so a leader can deny its role once. Some stores report no terms.
        let resumes = |term| {
            last.is_some_and(|last| term == last.term && (term == 0 || last.member == member))
        };
        let (begins, ends) = match evidence {
            Evidence::Started => {
                down.remove(member);
                continue;
            }
            Evidence::Exited => {
                down.insert(member);
                (None, is_leader)
            }
            _ if down.contains(member) => continue,
            Evidence::DoesNotLead => (None, is_leader),
            Evidence::Leads(term) | Evidence::IsFollowed(term) if is_newer(term) => {
                (Some(term), true)
            }
            Evidence::Leads(term) if !is_leader && resumes(term) => (Some(term), true),
            Evidence::Leads(_) | Evidence::IsFollowed(_) => continue,
        };
        if ends && let Some(last) = periods.last_mut() {
            last.until = last.until.min(us(at));
        }
        periods.extend(begins.map(|term| Leadership {
            member,
            term,
            from: us(at),
            until: us(end),
        }));
    }
    periods
}

#[cfg(test)]
mod tests {
    use super::Evidence::*;
    use super::*;

    /// The periods that follow from one record per microsecond.
    fn leaders(evidence: &[(&'static str, Evidence)]) -> Vec<(&'static str, u64, u64, u64)> {
        let records = (0..)
            .zip(evidence)
            .map(|(at, (member, evidence))| (at * 1_000, *member, *evidence));
        let periods = periods(&Vec::from_iter(records), 99_000).into_iter();
        periods
            .map(|period| (period.member, period.term, period.from, period.until))
            .collect()
    }

    #[test]
    fn dead_member_is_not_the_leader_although_others_still_name_it() {
        let evidence = [
            Leads(2),
            Exited,
            Leads(2),
            IsFollowed(2),
            Started,
            IsFollowed(2),
            Leads(3),
        ];
        assert_eq!(
            leaders(&evidence.map(|evidence| ("m3", evidence))),
            [("m3", 2, 0, 1), ("m3", 3, 6, 99)]
        );
    }

    #[test]
    fn term_ends_when_its_leader_steps_down_or_is_replaced() {
        let evidence = [
            ("m1", Leads(2)),
            ("m2", IsFollowed(3)),
            ("m1", Leads(2)),
            ("m1", DoesNotLead),
            ("m2", DoesNotLead),
        ];
        assert_eq!(leaders(&evidence), [("m1", 2, 0, 1), ("m2", 3, 1, 4)]);
    }
}
