//! Explains a transaction's wrong branch with its comparisons and the values of their keys.

use crate::history::words::{Detail, compare};
use crate::history::{CompareTarget, KeyValue};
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
    let Some(kv) = &comparison.key_value else {
        return format!("{condition} is {is_true}, since no such key exists");
    };
    let state = describe_state(kv, &comparison.compare.target);
    if is_true && !comparison.compare.range_end.is_empty() {
        format!("{condition} is true for every key, for example {state}")
    } else {
        format!("{condition} is {is_true}, since {state}")
    }
}

fn describe_state(kv: &KeyValue, target: &CompareTarget) -> String {
    match target {
        // The comparison has the ID in hexadecimal.
        CompareTarget::Lease(_) => format!("{} has lease {:x}", kv.key, kv.lease),
        CompareTarget::Value(value) if *value != kv.value => {
            let pairs = value.as_slice().iter().zip(kv.value.as_slice());
            let common = pairs.take_while(|(left, right)| left == right).count();
            let mut text = describe(Some(kv));
            if common >= DETAIL.value_chars {
                text += &format!(", which differs after {common} bytes");
            }
            text
        }
        _ => describe(Some(kv)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_visibly_differs_from_the_compared_value() {
        let long = "a".repeat(100);
        let kv = KeyValue {
            key: "k".into(),
            value: long.as_str().into(),
            lease: 10,
            ..Default::default()
        };
        assert_eq!(
            describe_state(&kv, &CompareTarget::Lease(0x10)),
            "k has lease a"
        );
        let shorter = CompareTarget::Value(long[1..].into());
        assert!(describe_state(&kv, &shorter).ends_with("which differs after 99 bytes"));
    }
}
