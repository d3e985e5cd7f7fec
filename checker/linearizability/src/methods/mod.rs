//! Methods that need no search, because the data type gives the order away.
//!
//! Each takes about n log n steps, and returns `None` for a history that it cannot decide. An order counts only once the
//! model has replayed it. Operations are numbered by their position in the slice that a method gets.

pub(crate) mod appends;
pub(crate) mod pairs;
pub(crate) mod queue;
pub(crate) mod register;
pub(crate) mod set;

use crate::models::Value;

/// The return time of an operation whose result is unknown.
const NEVER: u64 = u64::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Order(Vec<usize>),
    Refuted(Refutation),
}

/// Results that cannot all be true, whatever the other operations did.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refutation {
    pub anomaly: Anomaly,
    pub subject: Subject,
    /// The operations around the anomaly.
    pub cited: Vec<usize>,
    /// Further results, which show only that their operations cannot explain the anomaly.
    pub context: Vec<usize>,
    /// The cited operation whose result is impossible. By default, the one that returned last.
    pub(crate) culprit: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Anomaly {
    Unwritten,
    Stale,
    /// A result lacks a value. That alone does not show whether the value is lost or the result is stale.
    Missing,
    Duplicated,
    ReplacedTwice,
    Reordered,
    Skipped,
    AcquiredTwice,
    ReleasedTwice,
}

/// The value that an anomaly is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Value(Value),
    Text(String),
}

impl Refutation {
    fn new(anomaly: Anomaly, value: Value, cited: impl IntoIterator<Item = usize>) -> Self {
        Self {
            anomaly,
            subject: Subject::Value(value),
            cited: cited.into_iter().collect(),
            context: Vec::new(),
            culprit: None,
        }
    }

    /// Replaces each operation's number by that element of `indexes`.
    pub(crate) fn renumber(mut self, indexes: &[usize]) -> Self {
        let numbers = self.cited.iter_mut().chain(&mut self.context);
        for number in numbers.chain(&mut self.culprit) {
            *number = indexes[*number];
        }
        self
    }

    /// Names the anomaly and its value in a sentence.
    pub fn describe(&self, name_of: impl Fn(i64) -> String) -> String {
        const CHARS_MAX: usize = 60;
        let value = match &self.subject {
            Subject::Value(Some(value)) => format!("The value {}", name_of(*value)),
            Subject::Value(None) => "The empty value".to_owned(),
            Subject::Text(text) => match text.char_indices().nth(CHARS_MAX) {
                Some((end, _)) => format!("The value {:?}…", &text[..end]),
                None => format!("The value {text:?}"),
            },
        };
        let what = match self.anomaly {
            Anomaly::Unwritten => "was seen before any operation could have written it",
            Anomaly::Stale => {
                "is stale: it had been replaced, and no operation can have written it again in between"
            }
            Anomaly::Missing => "is missing, although no operation can have removed it",
            Anomaly::Duplicated => "was duplicated: it was written only once",
            Anomaly::ReplacedTwice => {
                "was present only once, but two operations directly followed it"
            }
            Anomaly::Reordered => "was seen out of order",
            Anomaly::Skipped => "was skipped: no earlier dequeue is left to have taken it",
            Anomaly::AcquiredTwice => {
                return "The mutex was acquired twice, and no release can fall in between.".into();
            }
            Anomaly::ReleasedTwice => {
                return "The mutex was released although it cannot have been held.".into();
            }
        };
        format!("{value} {what}.")
    }
}

fn refuted(
    anomaly: Anomaly,
    value: Value,
    cited: impl IntoIterator<Item = usize>,
) -> Option<Decision> {
    Some(Decision::Refuted(Refutation::new(anomaly, value, cited)))
}
