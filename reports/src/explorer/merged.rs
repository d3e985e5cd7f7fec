//! Merges the requests that the size limit excluded, so that the timeline still shows when each client was busy.

use std::collections::BTreeMap;

use checker::history::words::count;
use checker::run::{Class, Op};

use super::row::{Kind, Row, RowId, Severity};

/// The approximate number of merged rows.
const ROWS: u64 = 20_000;

/// One row for each client's requests within one slice of a run that lasts `length` nanoseconds.
pub(super) fn rows<'a>(ops: &[&Op<'a>], length: u64) -> Vec<Row<'a>> {
    let mut lanes: BTreeMap<_, Vec<&Op<'a>>> = BTreeMap::new();
    for op in ops.iter().filter(|op| op.client.is_some()) {
        lanes.entry((op.client, op.member)).or_default().push(op);
    }
    let slice = (length / ROWS + 1) * lanes.len() as u64;
    let groups = lanes
        .values()
        .flat_map(|lane| lane.chunk_by(|a, b| a.call / slice == b.call / slice));
    groups.take(2 * ROWS as usize).map(merge).collect()
}

fn merge<'a>(ops: &[&Op<'a>]) -> Row<'a> {
    let first = ops[0];
    let succeeded = ops.iter().filter(|op| op.class == Class::Ok).count();
    let text = format!("{} omitted from this report", count(ops.len(), "request"));
    Row {
        until: ops.iter().filter_map(|op| op.ret).max(),
        client: first.client,
        result: format!("{succeeded} succeeded"),
        severity: if succeeded * 2 < ops.len() {
            Severity::Warning
        } else {
            Severity::Normal
        },
        ..Row::new(
            RowId(Kind::Merged, first.id.number()),
            first.call,
            first.member,
            text,
        )
    }
}
