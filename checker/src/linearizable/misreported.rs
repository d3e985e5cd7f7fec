//! Corrects the responses of writes that report a wrong revision, so that they cause no further findings.

use crate::history::{Outcome, Record, Response, TxnOpResponse};
use crate::run::{MisreportedWrite, OperationId};
use crate::verdict::{Finding, FindingKind, Kind};

/// A copy of the history in which the responses to `writes` have the correct revision: the mod revision with which
/// reads and watches returned the written value.
pub(super) fn corrected(history: &[Record], writes: &[MisreportedWrite<'_>]) -> Vec<Record> {
    let revisions = writes.iter().map(|write| (write.op.id, write.actual));
    let revisions: hashbrown::HashMap<_, _> = revisions.collect();
    let mut history = history.to_vec();
    for record in &mut history {
        if let Record::Return(end) = record
            && let Some(&actual) = revisions.get(&OperationId::History(end.id))
            && let Outcome::Ok { response } = &mut end.outcome
        {
            match response {
                Response::Put(put) => put.header.revision = actual,
                Response::Txn(txn) => {
                    txn.header.revision = actual;
                    if let [TxnOpResponse::Put(put)] = &mut txn.responses[..] {
                        put.header.revision = actual;
                    }
                }
                _ => {}
            }
        }
    }
    history
}

pub(super) fn finding(first: &MisreportedWrite<'_>, later: &[MisreportedWrite<'_>]) -> Finding {
    let MisreportedWrite {
        op,
        key,
        reported,
        actual,
        witness,
    } = *first;
    let title = format!(
        "wrong revision: the write of {key} returned revision {reported}, but its value has revision {actual}"
    );
    let mut finding = Finding::new(title, Vec::new())
        .because(format!(
            "The {} through {} returned revision {reported}.",
            op.name(),
            op.member
        ))
        .because(format!(
            "The {} returned that value with mod revision {actual}. No other request put it.",
            witness.name()
        ))
        .by_rule("A write returns the mod revision of its value.")
        .citing([op.id, witness.id])
        .about(&[op.member])
        .of_key(key)
        .of_revisions(&[reported, actual])
        .seen(op.latest())
        .again(later.len());
    finding.add_repeats(later.iter().map(|write| write.op.latest()));
    finding.kind = Some(Kind::new(FindingKind::WriteRevision));
    finding.facts.general_kind = Some(Kind::new(FindingKind::DuplicateRevision));
    finding
}
