//! Imports Jepsen's histories in each of their formats.

use std::collections::BTreeSet;
use std::io::BufRead;

use super::builder::{Builder, Completion};
use super::edn::Form;
use super::events::{Event, Kind, events};
use super::transactions::list_append;
use super::workload::{KNOWN, access, keyed, tuple, untupled};
use super::{Atom, Format, History, ImportError, Objects, Position, Values, Workload};
use linearizability::models::{Access, CasRegisterOp, MutexOp, QueueOp, SetOp, VersionedOp};

/// Reads a history of one workload: events such as
/// `{:process 0, :type :invoke, :f :cas, :value [1 2]}`, one after the other or all in one vector;
/// records as `#jepsen.history.Op{…}`; the same in JSON; or as lines of a log. Operations on
/// independent keys have the value `[k v]`.
pub fn jepsen(
    input: impl BufRead,
    format: Format,
    workload: Workload,
) -> Result<History, ImportError> {
    read(input, format, workload, Failures::Definite)
}

/// How to take the outcome of an operation that is recorded as `:fail`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failures {
    Definite,
    /// Except for a compare-and-set that saw another value.
    Unknown,
}

pub(super) fn read(
    input: impl BufRead,
    format: Format,
    workload: Workload,
    failures: Failures,
) -> Result<History, ImportError> {
    Ok(match workload {
        Workload::Register => History::Registers(objects(input, format, "register", failures)?),
        Workload::VersionedRegister => {
            History::VersionedRegisters(objects(input, format, "register with versions", failures)?)
        }
        Workload::MultiRegister => {
            History::MultiRegisters(objects(input, format, "multi-register", failures)?)
        }
        Workload::Set => History::Sets(objects(input, format, "set", failures)?),
        Workload::Queue => History::Queues(objects(input, format, "queue", failures)?),
        Workload::Mutex => History::Mutexes(objects(input, format, "mutex", failures)?),
        Workload::ListAppend => History::ListAppend(list_append(input, format)?),
    })
}

/// Reads a log of a compare-and-set register.
pub fn jepsen_log(input: impl BufRead) -> Result<Objects<CasRegisterOp>, ImportError> {
    objects(input, Format::JepsenLog, "register", Failures::Definite)
}

type Keyed<'a, Request> = (Option<&'a Form>, Request);

/// An operation type that can be parsed from Jepsen events.
trait FromJepsen: Clone {
    type Request;

    /// Parses an invocation into a request and its key. Returns `None` if `f` is not an operation of this type.
    fn request<'a>(
        f: &str,
        value: &'a Form,
        values: &mut Values,
        place: Position,
    ) -> Result<Option<Keyed<'a, Self::Request>>, ImportError>;

    /// Interprets an `:ok` or `:fail` completion. `value` is the event's value without the key.
    fn end(
        request: Self::Request,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<Completion<Self>, ImportError>;

    /// Interprets a request with an unknown result.
    fn unknown(request: Self::Request) -> Completion<Self>;
}

fn objects<Op: FromJepsen>(
    input: impl BufRead,
    format: Format,
    what: &str,
    failures: Failures,
) -> Result<Objects<Op>, ImportError> {
    let mut builder: Builder<Op, (bool, Op::Request)> = Builder::new();
    let mut values = Values::default();
    let cut = events(input, format, |event| {
        let place = event.place;
        if event.kind == Kind::Invoke {
            let Some((key, request)) = Op::request(&event.f, &event.value, &mut values, place)?
            else {
                return Err(place.error(format!(
                    "unsupported workload: unknown operation :{} for a {what}, with which the \
                     file starts; {KNOWN}",
                    event.f
                )));
            };
            let key = key.map(|key| Atom::of(key, place)).transpose()?;
            let has_key = key.is_some();
            let object = builder.object(key, place)?;
            builder.invoke(event.process, object, (has_key, request), place)?;
            return Ok(true);
        }
        builder.complete(event.process, place, |(has_key, request)| {
            let saw_other_value =
                event.f == "cas" && (event.error.is_none() || event.is_error(OTHER_VALUE));
            let is_doubted =
                event.kind == Kind::Fail && failures == Failures::Unknown && !saw_other_value;
            if event.kind == Kind::Info || is_doubted {
                return Ok(Op::unknown(request));
            }
            let value = if has_key {
                untupled(&event.value)
            } else {
                &event.value
            };
            Op::end(request, &event, value, &mut values)
        })?;
        Ok(true)
    })?;
    let mut all = builder.finish(|(_, request)| Op::unknown(request), cut);
    all.values = values;
    Ok(all)
}

fn optional_value(
    form: &Form,
    values: &mut Values,
    place: Position,
) -> Result<Option<i64>, ImportError> {
    match form {
        Form::Nil => Ok(None),
        other => values.number(other, place).map(Some),
    }
}

/// The `:error` that Jepsen's etcd test sets on a compare-and-set whose comparison failed. A `:fail`
/// without it only means that nothing was written.
pub(crate) const OTHER_VALUE: &str = "did-not-succeed";

enum RegisterRequest {
    Read,
    Write(Option<i64>),
    Cas(Option<i64>, Option<i64>),
}

impl FromJepsen for CasRegisterOp {
    type Request = RegisterRequest;

    fn request<'a>(
        f: &str,
        value: &'a Form,
        values: &mut Values,
        place: Position,
    ) -> Result<Option<Keyed<'a, RegisterRequest>>, ImportError> {
        let (key, value) = match (f, tuple(value)) {
            ("read" | "write", Some((key, value))) => (Some(key), value),
            ("cas", Some((key, value))) if tuple(value).is_some() => (Some(key), value),
            _ => (None, value),
        };
        let request = match f {
            "read" => RegisterRequest::Read,
            "write" => RegisterRequest::Write(optional_value(value, values, place)?),
            "cas" => {
                let Some((from, to)) = tuple(value) else {
                    let what = "a :cas needs [old new], or [key [old new]] in a history with keys";
                    return Err(place.error(what));
                };
                RegisterRequest::Cas(
                    optional_value(from, values, place)?,
                    optional_value(to, values, place)?,
                )
            }
            _ => return Ok(None),
        };
        Ok(Some((key, request)))
    }

    fn end(
        request: RegisterRequest,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<Completion<Self>, ImportError> {
        let cas = |from, to, done| Completion::Known(Self::Cas { from, to, done });
        Ok(match (event.kind, request) {
            (Kind::Ok, RegisterRequest::Read) => {
                Completion::Known(Self::Read(optional_value(value, values, event.place)?))
            }
            (Kind::Ok, RegisterRequest::Write(value)) => Completion::Known(Self::Write(value)),
            (Kind::Ok, RegisterRequest::Cas(from, to)) => cas(from, to, Some(true)),
            (_, RegisterRequest::Cas(from, to)) if event.is_error(OTHER_VALUE) => {
                cas(from, to, Some(false))
            }
            _ => Completion::Nothing,
        })
    }

    fn unknown(request: RegisterRequest) -> Completion<Self> {
        match request {
            RegisterRequest::Read => Completion::Nothing,
            RegisterRequest::Write(value) => Completion::Unknown(Self::Write(value)),
            RegisterRequest::Cas(from, to) => Completion::Unknown(Self::Cas {
                from,
                to,
                done: None,
            }),
        }
    }
}

fn versioned(value: &Form, place: Position) -> Result<(Option<i64>, &Form), ImportError> {
    match tuple(value) {
        Some((&Form::Int(version), value)) => Ok((Some(version), value)),
        Some((Form::Nil, value)) => Ok((None, value)),
        _ => Err(place.error("expected [version value], as in the earlier operations")),
    }
}

impl FromJepsen for VersionedOp {
    type Request = RegisterRequest;

    fn request<'a>(
        f: &str,
        value: &'a Form,
        values: &mut Values,
        place: Position,
    ) -> Result<Option<Keyed<'a, RegisterRequest>>, ImportError> {
        let (key, value) = keyed(value);
        let (_, value) = versioned(value, place)?;
        // Without its key and version, this is an ordinary register request.
        let request = CasRegisterOp::request(f, value, values, place)?;
        Ok(request.map(|(_, request)| (key, request)))
    }

    fn end(
        request: RegisterRequest,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<Completion<Self>, ImportError> {
        if event.kind != Kind::Ok {
            return Ok(match request {
                RegisterRequest::Cas(from, to) if event.is_error(OTHER_VALUE) => {
                    Completion::Known(Self::Cas {
                        version: None,
                        from,
                        to,
                        done: Some(false),
                    })
                }
                _ => Completion::Nothing,
            });
        }
        let (version, seen) = versioned(value, event.place)?;
        Ok(Completion::Known(match request {
            RegisterRequest::Read => match (version, optional_value(seen, values, event.place)?) {
                // A missing key has no version.
                (None, None) => Self::Read(Some(0), None),
                (version, seen) => Self::Read(version, seen),
            },
            RegisterRequest::Write(value) => Self::Write(version, value),
            RegisterRequest::Cas(from, to) => Self::Cas {
                version,
                from,
                to,
                done: Some(true),
            },
        }))
    }

    fn unknown(request: RegisterRequest) -> Completion<Self> {
        match request {
            RegisterRequest::Read => Completion::Nothing,
            RegisterRequest::Write(value) => Completion::Unknown(Self::Write(None, value)),
            RegisterRequest::Cas(from, to) => Completion::Unknown(Self::Cas {
                version: None,
                from,
                to,
                done: None,
            }),
        }
    }
}

impl FromJepsen for SetOp {
    /// The element to add, or `None` for a read.
    type Request = Option<i64>;

    fn request<'a>(
        f: &str,
        value: &'a Form,
        values: &mut Values,
        place: Position,
    ) -> Result<Option<Keyed<'a, Option<i64>>>, ImportError> {
        let (key, value) = match tuple(value) {
            Some((key, value)) => (Some(key), value),
            None => (None, value),
        };
        Ok(match f {
            "add" => Some((key, Some(values.number(value, place)?))),
            "read" => Some((key, None)),
            _ => None,
        })
    }

    fn end(
        request: Option<i64>,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<Completion<Self>, ImportError> {
        Ok(match (event.kind, request) {
            (Kind::Ok, Some(element)) => Completion::Known(Self::Add(element)),
            (Kind::Ok, None) => {
                let elements = match value {
                    Form::Set(elements) | Form::Vector(elements) => elements.as_slice(),
                    // The set has not been created yet.
                    Form::Nil => &[],
                    _ => {
                        let what = "a :read of a set needs its elements, as #{1 2} or [1 2]; a \
                                     counter cannot be checked";
                        return Err(event.place.error(what));
                    }
                };
                let mut read = BTreeSet::new();
                for element in elements {
                    let number = values.number(element, event.place)?;
                    if !read.insert(number) {
                        read.insert(values.second_copy(number));
                    }
                }
                Completion::Known(Self::Read(read))
            }
            _ => Completion::Nothing,
        })
    }

    fn unknown(request: Option<i64>) -> Completion<Self> {
        request.map_or(Completion::Nothing, |element| {
            Completion::Unknown(Self::Add(element))
        })
    }
}

enum QueueRequest {
    Enqueue(i64),
    Dequeue,
    Drain,
}

impl FromJepsen for QueueOp {
    type Request = QueueRequest;

    fn request<'a>(
        f: &str,
        value: &'a Form,
        values: &mut Values,
        place: Position,
    ) -> Result<Option<Keyed<'a, QueueRequest>>, ImportError> {
        let (key, value) = match tuple(value) {
            Some((key, value)) => (Some(key), value),
            None => (None, value),
        };
        Ok(match f {
            "enqueue" => Some((key, QueueRequest::Enqueue(values.number(value, place)?))),
            "dequeue" => Some((key, QueueRequest::Dequeue)),
            "drain" => Some((key, QueueRequest::Drain)),
            _ => None,
        })
    }

    fn end(
        request: QueueRequest,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<Completion<Self>, ImportError> {
        Ok(match (event.kind, request) {
            (Kind::Ok, QueueRequest::Enqueue(value)) => Completion::Known(Self::Enqueue(value)),
            (Kind::Ok, QueueRequest::Dequeue) => {
                let value = optional_value(value, values, event.place)?;
                Completion::Known(value.map_or(Self::DequeueEmpty, Self::Dequeue))
            }
            (Kind::Ok, QueueRequest::Drain) => {
                let taken = match value {
                    Form::Vector(taken) | Form::Set(taken) => taken.as_slice(),
                    Form::Nil => &[],
                    _ => {
                        let what = "a :drain needs the dequeued values, as [1 2]";
                        return Err(event.place.error(what));
                    }
                };
                let taken = taken.iter().map(|v| values.number(v, event.place));
                let mut all: Vec<_> = taken
                    .map(|taken| taken.map(Self::Dequeue))
                    .collect::<Result<_, _>>()?;
                // A drain ends when the queue is empty.
                all.push(Self::DequeueEmpty);
                Completion::All(all)
            }
            (_, QueueRequest::Dequeue) if event.is_error("empty") => {
                Completion::Known(Self::DequeueEmpty)
            }
            _ => Completion::Nothing,
        })
    }

    fn unknown(request: QueueRequest) -> Completion<Self> {
        match request {
            QueueRequest::Enqueue(value) => Completion::Unknown(Self::Enqueue(value)),
            QueueRequest::Dequeue => Completion::Unknown(Self::DequeueUnknown),
            QueueRequest::Drain => Completion::Repeated(Self::DequeueUnknown),
        }
    }
}

impl FromJepsen for MutexOp {
    type Request = Self;

    fn request<'a>(
        f: &str,
        value: &'a Form,
        _: &mut Values,
        _: Position,
    ) -> Result<Option<Keyed<'a, Self>>, ImportError> {
        let key = tuple(value).map(|(key, _)| key);
        Ok(match f {
            "acquire" => Some((key, Self::Acquire)),
            "release" => Some((key, Self::Release)),
            _ => None,
        })
    }

    fn end(
        request: Self,
        event: &Event,
        _: &Form,
        _: &mut Values,
    ) -> Result<Completion<Self>, ImportError> {
        Ok(match event.kind {
            Kind::Ok => Completion::Known(request),
            _ => Completion::Nothing,
        })
    }

    fn unknown(request: Self) -> Completion<Self> {
        Completion::Unknown(request)
    }
}

fn accesses(
    value: &Form,
    values: &mut Values,
    place: Position,
) -> Result<Vec<Access>, ImportError> {
    let wrong = || place.error("expected a vector of [:read key value] and [:write key value]");
    let Form::Vector(ops) = value else {
        return Err(wrong());
    };
    let parse = |op| {
        let (is_write, key, value) = access(op).ok_or_else(wrong)?;
        Ok(Access {
            is_write,
            key: values.number(key, place)?,
            value: optional_value(value, values, place)?,
        })
    };
    ops.iter().map(parse).collect()
}

impl FromJepsen for Vec<Access> {
    type Request = Self;

    fn request<'a>(
        _: &str,
        value: &'a Form,
        values: &mut Values,
        place: Position,
    ) -> Result<Option<Keyed<'a, Self>>, ImportError> {
        Ok(Some((None, accesses(value, values, place)?)))
    }

    fn end(
        request: Self,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<Completion<Self>, ImportError> {
        if event.kind != Kind::Ok {
            return Ok(Completion::Nothing);
        }
        let completed = accesses(value, values, event.place)?;
        let shape = |access: &Access| (access.key, access.is_write.then_some(access.value));
        if !request.iter().map(shape).eq(completed.iter().map(shape)) {
            return Err(event
                .place
                .error("this transaction differs from its invocation"));
        }
        Ok(Completion::Known(completed))
    }

    fn unknown(mut request: Self) -> Completion<Self> {
        request.retain(|access| access.is_write);
        if request.is_empty() {
            Completion::Nothing
        } else {
            Completion::Unknown(request)
        }
    }
}
