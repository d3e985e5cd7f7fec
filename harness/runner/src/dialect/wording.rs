//! Translates a store's own error messages into etcd's, as its store file declares.
//!
//! A translated error also gets etcd's gRPC code, so a message that is mapped to itself corrects only the code. The
//! recorded history keeps the store's message, but reports of violations quote etcd's.

use std::collections::BTreeMap;

use api::errors::{RULES, code, is_corrupt, is_no_space};
use checker::history::{ErrorOrigin, ObservationRecord, Outcome, Record};
use checker::run::Recorded;

/// Maps patterns of a store's error messages to etcd's messages.
pub type Wordings = BTreeMap<String, String>;

/// The word of a pattern that stands for any word.
const WILDCARD: &str = "*";

/// The text before the message in a gRPC status that Go has formatted.
const DESCRIPTION: &str = "desc = ";

/// The gRPC codes with which etcd returns this message, the usual one first. Empty if gauntlet does not know the error.
pub fn etcd_codes(message: &str) -> Vec<i32> {
    let rules = RULES.iter().filter(|rule| rule.message == message);
    let of_alarms = [code::RESOURCE_EXHAUSTED, code::DATA_LOSS]
        .into_iter()
        .filter(|code| is_no_space(*code, message) || is_corrupt(*code, message));
    rules
        .flat_map(|rule| rule.codes)
        .copied()
        .chain(of_alarms)
        .collect()
}

/// Turns a message into a pattern. Words with a digit or a slash, such as IDs and keys, become wildcards.
pub fn pattern_of(message: &str) -> String {
    let is_argument = |word: &str| word.contains(|c: char| c.is_ascii_digit() || c == '/');
    let words = message.split_whitespace();
    Vec::from_iter(words.map(|word| if is_argument(word) { WILDCARD } else { word })).join(" ")
}

/// Whether a pattern has a word other than the wildcard.
pub fn is_specific(pattern: &str) -> bool {
    pattern.split_whitespace().any(|word| word != WILDCARD)
}

pub fn matches(pattern: &str, message: &str) -> bool {
    let mut words = message.split_whitespace();
    let is_next = |expected| {
        words
            .next()
            .is_some_and(|word| expected == WILDCARD || expected == word)
    };
    pattern.split_whitespace().all(is_next) && words.next().is_none()
}

/// etcd's message for one of the store's. `None` if no pattern matches, or if patterns of different errors do.
fn etcd_message<'w>(wordings: &'w Wordings, message: &str) -> Option<&'w String> {
    let mut matching = wordings
        .iter()
        .filter(|(pattern, _)| matches(pattern, message));
    let (_, first) = matching.next()?;
    matching.all(|(_, other)| other == first).then_some(first)
}

/// Replaces an error of the store with etcd's.
pub fn translate(wordings: &Wordings, outcome: &mut Outcome) {
    if let Outcome::Error {
        code,
        message,
        origin: ErrorOrigin::Server,
    } = outcome
        && let Some(translated) = etcd_message(wordings, message)
    {
        message.clone_from(translated);
        *code = etcd_codes(message).first().copied().unwrap_or(*code);
    }
}

fn translate_cancel_reason(wordings: &Wordings, reason: &mut String) {
    let start = reason
        .find(DESCRIPTION)
        .map_or(0, |at| at + DESCRIPTION.len());
    if let Some(translated) = etcd_message(wordings, &reason[start..]) {
        reason.replace_range(start.., translated);
    }
}

pub(crate) fn normalise(wordings: &Wordings, recorded: &mut Recorded) {
    if wordings.is_empty() {
        return;
    }
    for record in &mut recorded.history.list {
        match record {
            Record::Return(returned) => translate(wordings, &mut returned.outcome),
            Record::Watch(delivery) if delivery.response.canceled => {
                translate_cancel_reason(wordings, &mut delivery.response.cancel_reason);
            }
            _ => {}
        }
    }
    for record in &mut recorded.observations.list {
        if let ObservationRecord::Asked(asked) = record {
            translate(wordings, &mut asked.outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOT_FOUND: &str = "etcdserver: requested lease not found";

    fn error(code: i32, message: &str, origin: ErrorOrigin) -> Outcome {
        let message = message.to_owned();
        Outcome::Error {
            code,
            message,
            origin,
        }
    }

    #[test]
    fn only_an_unambiguous_error_of_the_server_is_translated() {
        let wordings = Wordings::from([
            (pattern_of("no lease 6acfc0"), NOT_FOUND.into()),
            ("no * key".into(), "etcdserver: key not found".into()),
        ]);
        let translated = |message, origin| {
            let mut outcome = error(3, message, origin);
            translate(&wordings, &mut outcome);
            outcome
        };
        let server = ErrorOrigin::Server;
        assert_eq!(
            translated("no lease ff", server),
            error(5, NOT_FOUND, server)
        );
        for (message, origin) in [
            ("no lease", server),
            ("no lease quorum yet", server),
            ("no lease key", server),
            ("no lease ff", ErrorOrigin::Client),
        ] {
            assert_eq!(translated(message, origin), error(3, message, origin));
        }
    }

    #[test]
    fn a_cancel_reason_keeps_its_prefix() {
        let wordings =
            Wordings::from([("forbidden".into(), "etcdserver: permission denied".into())]);
        let mut reason = "rpc error: desc = forbidden".to_owned();
        translate_cancel_reason(&wordings, &mut reason);
        assert_eq!(reason, "rpc error: desc = etcdserver: permission denied");
    }
}
