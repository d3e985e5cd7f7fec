//! Converts an operation of a history that is not etcd's to a row.

use super::VALUE_CHARS;
use super::row::{Row, RowId, Severity, Tag, truncate};
use crate::imported::{Operation, PROCESSES};

const TEXT_CHARS: usize = 2_000;
const KEYS_MAX: usize = 128;

pub(super) fn row(id: RowId, operation: &Operation) -> Row<'static> {
    let mut row = Row::new(
        id,
        operation.call,
        PROCESSES,
        truncate(operation.text.clone(), TEXT_CHARS),
    );
    row.until = operation.ret;
    row.client = Some(u32::try_from(operation.process).unwrap_or(u32::MAX));
    row.result = format!(
        "{}, {}",
        operation.describe_failure().unwrap_or("completed"),
        operation.lines
    );
    if operation.describe_failure().is_some() {
        row.severity = Severity::Warning;
    }
    if let Some(placement) = &operation.placement {
        row.extra().placement = Some(placement.clone());
    }
    let keys = operation.keys.iter().take(KEYS_MAX);
    row.tags = keys
        .map(|key| Tag::Key(truncate(key.trim_matches('"').to_owned(), VALUE_CHARS)))
        .collect();
    row
}
