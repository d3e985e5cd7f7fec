//! Builds a history from operations with times, or from a list of calls and returns.

use std::collections::HashMap;
use std::fmt;

use crate::Operation;

impl<Op> Operation<Op> {
    /// An operation that returned. `op` includes its result.
    pub fn completed(op: Op, call: u64, ret: u64) -> Self {
        Self {
            op,
            call,
            ret: Some(ret),
        }
    }

    /// An operation with an unknown result, as after a timeout. It may take effect at any time after its call, or never.
    pub fn unknown(op: Op, call: u64) -> Self {
        Self {
            op,
            call,
            ret: None,
        }
    }
}

/// What a page shows about an operation, besides its times. It has no influence on the verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Annotation {
    /// The client that sent the operation. Each client has a lane.
    pub client: usize,
    /// The operation with its result, such as `get("a") -> 1`.
    pub description: String,
}

impl Annotation {
    pub fn new(client: usize, description: impl Into<String>) -> Self {
        Self {
            client,
            description: description.into(),
        }
    }
}

/// A step of a process, which has one operation in progress at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event<Op> {
    /// `op` is the operation without its result.
    Call { process: usize, op: Op },
    /// `op` is the operation with its result.
    Return { process: usize, op: Op },
}

/// Why a list of events is not a history. `index` and `pending` are indexes into the list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventError {
    CallWhilePending {
        index: usize,
        process: usize,
        pending: usize,
    },
    ReturnWithoutCall {
        index: usize,
        process: usize,
    },
}

impl fmt::Display for EventError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CallWhilePending {
                index,
                process,
                pending,
            } => write!(
                f,
                "events[{index}]: process {process} calls before its call at events[{pending}] has returned; \
                 after a timeout, continue with a new process number"
            ),
            Self::ReturnWithoutCall { index, process } => write!(
                f,
                "events[{index}]: process {process} returns without a pending call; \
                 list each call before its return"
            ),
        }
    }
}

impl std::error::Error for EventError {}

/// Pairs calls and returns, which are listed in the order in which they happened.
///
/// The history is in call order, and its times are indexes into the list. A call without a return has an unknown result.
pub fn history_from_events<Op>(
    events: impl IntoIterator<Item = Event<Op>>,
) -> Result<Vec<Operation<Op>>, EventError> {
    let mut history: Vec<Operation<Op>> = Vec::new();
    let mut pending_by_process = HashMap::new();
    for (index, event) in events.into_iter().enumerate() {
        match event {
            Event::Call { process, op } => {
                if let Some(position) = pending_by_process.insert(process, history.len()) {
                    let pending = history[position].call as usize;
                    return Err(EventError::CallWhilePending {
                        index,
                        process,
                        pending,
                    });
                }
                history.push(Operation::unknown(op, index as u64));
            }
            Event::Return { process, op } => {
                let Some(position) = pending_by_process.remove(&process) else {
                    return Err(EventError::ReturnWithoutCall { index, process });
                };
                history[position] = Operation::completed(op, history[position].call, index as u64);
            }
        }
    }
    Ok(history)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(process: usize) -> Event<&'static str> {
        Event::Call { process, op: "pop" }
    }

    fn ret(process: usize, op: &str) -> Event<&str> {
        Event::Return { process, op }
    }

    #[test]
    fn a_return_completes_the_call_of_its_process() {
        let events = [call(7), call(3), ret(3, "pop 1"), call(3), ret(7, "pop 2")];
        let expected = [
            Operation::completed("pop 2", 0, 4),
            Operation::completed("pop 1", 1, 2),
            Operation::unknown("pop", 3),
        ];
        assert_eq!(history_from_events(events).unwrap(), expected);
    }

    #[test]
    fn an_error_names_the_events_and_the_process() {
        let error = history_from_events([call(7), ret(7, "pop 1"), call(7), call(7)]).unwrap_err();
        let expected = "events[3]: process 7 calls before its call at events[2]";
        assert!(error.to_string().starts_with(expected), "{error}");

        let error = history_from_events([call(7), ret(7, "pop 1"), ret(7, "pop 1")]).unwrap_err();
        assert_eq!(
            error,
            EventError::ReturnWithoutCall {
                index: 2,
                process: 7
            }
        );
    }
}
