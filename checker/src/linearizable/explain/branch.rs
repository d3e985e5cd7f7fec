//! Explains a transaction's wrong branch with its comparisons and the values of their keys.

use crate::history::words::{Detail, compare};
use crate::model::{EvaluatedCompare, WrongBranch, describe};

const DETAIL: Detail = Detail {
    value_chars: 40,
    items: 3,
    text_chars: 60,
};

pub(super) fn describe_wrong_branch(branch: &WrongBranch<'_>, revision: i64) -> String {
    let subject = if branch.is_nested {
        "A nested transaction"
    } else {
        "The transaction"
    };
    if branch.comparisons.is_empty() {
        return format!("{subject} has no comparison, so it had to take the success branch.");
    }
    let shown = branch.comparisons.iter().take(DETAIL.items);
    let mut reasons: Vec<_> = shown
        .map(|comparison| describe_comparison(comparison, branch.succeeds))
        .collect();
    let omitted = branch.comparisons.len() - reasons.len();
    if omitted > 0 {
        reasons.push(format!("and {omitted} more"));
    }
    let expected = if branch.succeeds {
        "success"
    } else {
        "failure"
    };
    format!(
        "{subject} had to take the {expected} branch. At revision {revision}, {}.",
        reasons.join("; ")
    )
}

fn describe_comparison(comparison: &EvaluatedCompare<'_>, is_true: bool) -> String {
    let condition = compare(comparison.compare, DETAIL);
    let key_value = describe(comparison.key_value.as_deref());
    if comparison.key_value.is_none() {
        format!("{condition} is {is_true}, since no such key exists")
    } else if is_true && !comparison.compare.range_end.is_empty() {
        format!("{condition} is true for every key, such as {key_value}")
    } else {
        format!("{condition} is {is_true}, since {key_value}")
    }
}
