//! Removes other writers' revisions from the records of a run on a shared cluster. Only the checker's input is changed.
//!
//! The revisions that changed the run's keys are renumbered 2, 3, 4, and so on, as in a new store. At another writer's
//! revision the run's keys are unchanged, so it gets the number of the run's latest revision before it.

use checker::history::{
    ErrorOrigin, Mark, ObservationRecord, Outcome, ReadError, Record, Response,
};
use checker::run::Recorded;

use crate::dialect::numbering::Table;
use crate::dialect::revisions::{Role, for_each_outcome, visit};

/// Removes other writers' revisions by renumbering, if the run recorded which revisions changed its own keys. Otherwise
/// does nothing.
pub(crate) fn hide(recorded: &mut Recorded, table: &mut Table) {
    let (mut own, mut known_until, mut is_complete) = (Vec::new(), None, false);
    for record in &recorded.observations.list {
        if let ObservationRecord::OwnRevisions(part) = record {
            own.extend(&part.revisions);
            (known_until, is_complete) = (Some(part.until), part.complete);
        }
    }
    // A later segment may have been interrupted before its first such record.
    let earlier = Some(table.last().revision).filter(|last| *last > 1);
    let Some(known_until) = known_until.or(earlier) else {
        return;
    };
    if !is_complete {
        truncate(recorded, known_until);
    }
    renumber(recorded, own, table);
}

/// Renumbers revisions consecutively, counting only those in `own` and those that the run's own writes returned.
fn renumber(recorded: &mut Recorded, mut own: Vec<i64>, table: &mut Table) {
    visit(recorded, &mut |revision, role| {
        own.extend((role == Role::Change && *revision > 0).then_some(*revision));
    });
    own.sort_unstable();
    own.into_iter().for_each(|revision| table.add(revision, 1));
    forget_compactions(recorded);
    visit(recorded, &mut |revision, role| {
        if *revision <= 0 {
            return;
        }
        *revision = table.look_up(*revision).unwrap_or_else(|(below, above)| {
            let is_forgotten = above.is_some_and(|above| above.number > below.number + 1);
            match role {
                // No key has this revision.
                Role::Operand => -1,
                Role::Change if !is_forgotten => 1,
                Role::State if !is_forgotten => below.number,
                Role::Start | Role::Change | Role::State => below.number + 1,
            }
        });
    });
    table.forget(i64::MAX);
}

/// Marks the records as truncated before the first response that shows a revision above `known_until`.
fn truncate(recorded: &mut Recorded, known_until: i64) {
    let is_late = |outcome: &Outcome| {
        let header = outcome.response().and_then(Response::header);
        header.is_some_and(|header| header.revision > known_until)
    };
    let of_clients = recorded
        .history
        .list
        .iter()
        .filter_map(|record| match record {
            Record::Return(end) if is_late(&end.outcome) => Some(end.at),
            Record::Watch(message) if message.response.header.revision > known_until => {
                Some(message.at)
            }
            _ => None,
        });
    let observations = &mut recorded.observations;
    let of_harness = observations.list.iter().filter_map(|record| match record {
        ObservationRecord::Asked(asked) if is_late(&asked.outcome) => Some(asked.until),
        _ => None,
    });
    let Some(first) = of_clients.chain(of_harness).min() else {
        return;
    };
    let at = first.saturating_sub(1);
    if observations.is_whole() {
        let why =
            "the watch that distinguishes the run's revisions from other writers' ended early";
        observations.trouble = Some(ReadError::Early { why });
        observations.mark = Some(Mark {
            at,
            ..Mark::default()
        });
    } else if let Some(mark) = &mut observations.mark {
        mark.at = mark.at.min(at);
    }
}

/// Makes the outcome of each compaction unknown. After renumbering, two compactions may have the same revision, and the
/// checker would then expect the second to fail.
fn forget_compactions(recorded: &mut Recorded) {
    for_each_outcome(recorded, &mut |outcome| {
        if matches!(outcome.response(), Some(Response::Compact { .. })) {
            *outcome = Outcome::Error {
                code: 4,
                message: "gauntlet: compactions of a shared cluster are not checked".to_owned(),
                origin: ErrorOrigin::Deadline,
            };
        }
    });
}

#[cfg(test)]
mod tests {
    use checker::history::{
        DeleteRequest, Invoke, OwnRevisions, PutRequest, PutResponse, RangeRequest, RangeResponse,
        Request, ResponseHeader, Return,
    };
    use checker::run::{About, Run};
    use checker::verdict::{Guarantee, Verdict};

    use super::*;

    fn header(revision: i64) -> ResponseHeader {
        ResponseHeader {
            revision,
            ..ResponseHeader::default()
        }
    }

    /// Judges a put at revision 510, a delete without a response, and a read at 900 that finds nothing.
    fn verdict(revisions: &[i64], until: i64, complete: bool) -> Verdict {
        let put = Request::Put(PutRequest {
            key: "k".into(),
            value: "v".into(),
            ..PutRequest::default()
        });
        let delete = Request::Delete(DeleteRequest {
            key: "k".into(),
            ..DeleteRequest::default()
        });
        let get = Request::Range(RangeRequest {
            key: "k".into(),
            ..RangeRequest::default()
        });
        let written = Response::Put(PutResponse {
            header: header(510),
            prev_kv: None,
        });
        let nothing = Response::Range(RangeResponse {
            header: header(900),
            ..RangeResponse::default()
        });
        let mut recorded = Recorded::default();
        for (id, (request, response)) in
            (0..).zip([(put, Some(written)), (delete, None), (get, Some(nothing))])
        {
            let history = &mut recorded.history.list;
            history.push(Record::Invoke(Invoke {
                id,
                at: 10 * id + 1,
                client: id as u32,
                member: "m1".into(),
                user: None,
                request,
            }));
            let outcome = response.map(|response| Outcome::Ok { response });
            let at = 10 * id + 5;
            history.extend(outcome.map(|outcome| Record::Return(Return { id, at, outcome })));
        }
        recorded
            .observations
            .list
            .push(ObservationRecord::OwnRevisions(OwnRevisions {
                revisions: revisions.to_vec(),
                until,
                complete,
                ..OwnRevisions::default()
            }));
        hide(&mut recorded, &mut Table::default());
        let mut run = Run::of(&recorded, About::default());
        let judgement = checker::judge::judge(&mut run, &checker::judge::Options::default());
        let mut checks = judgement.checks.iter();
        checks
            .find(|check| check.guarantee == Guarantee::Linearizable)
            .unwrap()
            .verdict
    }

    #[test]
    fn other_writers_revisions_explain_nothing() {
        assert_eq!(verdict(&[510, 700], 901, true), Verdict::Holds);
        assert_eq!(
            verdict(&[510], 901, true),
            Verdict::Violated,
            "the key vanished without a change"
        );
    }

    #[test]
    fn responses_after_the_watch_ended_are_not_judged() {
        assert_eq!(verdict(&[510], 600, false), Verdict::Inconclusive);
    }
}
