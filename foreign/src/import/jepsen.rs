//! Imports Jepsen's histories in each of their formats.

use std::io::BufRead;

use super::builder::{Builder, End};
use super::edn::Form;
use super::events::{Event, Kind, events};
use super::transactions::list_append;
use super::workload::{access, keyed, tuple, untupled};
use super::{Atom, Format, History, ImportError, Objects, Place, Values, Workload};
use crate::models::{Access, CasRegisterOp, MutexOp, QueueOp, SetOp, VersionedOp};

/// Reads a history of one workload: events such as
/// `{:process 0, :type :invoke, :f :cas, :value [1 2]}`, one after the other or all in one vector;
/// records as `#jepsen.history.Op{…}`; the same in JSON; or as lines of a log. Operations on
/// independent keys have the value `[k v]`.
pub fn jepsen(
    input: impl BufRead,
    format: Format,
    workload: Workload,
) -> Result<History, ImportError> {
    Ok(match workload {
        Workload::Register => History::Registers(objects(input, format, "register")?),
        Workload::VersionedRegister => {
            History::VersionedRegisters(objects(input, format, "register with versions")?)
        }
        Workload::MultiRegister => {
            History::MultiRegisters(objects(input, format, "multi-register")?)
        }
        Workload::Set => History::Sets(objects(input, format, "set")?),
        Workload::Queue => History::Queues(objects(input, format, "queue")?),
        Workload::Mutex => History::Mutexes(objects(input, format, "mutex")?),
        Workload::ListAppend => History::ListAppend(list_append(input, format)?),
    })
}

/// Reads a log of a compare-and-set register.
pub fn jepsen_log(input: impl BufRead) -> Result<Objects<CasRegisterOp>, ImportError> {
    objects(input, Format::JepsenLog, "register")
}

/// A key, if there is one, and what is asked under it.
type Keyed<'a, Asked> = (Option<&'a Form>, Asked);

/// An object's operations in Jepsen's words.
trait Jepsen: Clone {
    /// A request, without its answer.
    type Asked;

    /// The request, and the key that it names.
    fn asked<'a>(
        f: &str,
        value: &'a Form,
        values: &mut Values,
        place: Place,
    ) -> Result<Option<Keyed<'a, Self::Asked>>, ImportError>;

    /// What its end says. The value is that of one object.
    fn end(
        asked: Self::Asked,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<End<Self>, ImportError>;

    /// What a request with unknown result says.
    fn unknown(asked: Self::Asked) -> End<Self>;
}

fn objects<Op: Jepsen>(
    input: impl BufRead,
    format: Format,
    what: &str,
) -> Result<Objects<Op>, ImportError> {
    let mut builder: Builder<Op, (bool, Op::Asked)> = Builder::new();
    let mut values = Values::default();
    let cut = events(input, format, |event| {
        let place = event.place;
        if event.kind == Kind::Invoke {
            let Some((key, asked)) = Op::asked(&event.f, &event.value, &mut values, place)? else {
                return Err(place.error(format!(
                    "no operation :{} of a {what} is known: the file's first operations are of \
                     a {what}, and a file holds one workload",
                    event.f
                )));
            };
            let key = key.map(|key| Atom::of(key, place)).transpose()?;
            let has_key = key.is_some();
            let object = builder.object(key, place)?;
            builder.invoke(event.process, object, (has_key, asked), place)?;
            return Ok(true);
        }
        builder.complete(event.process, place, |(has_key, asked)| {
            if event.kind == Kind::Info {
                return Ok(Op::unknown(asked));
            }
            let value = if has_key {
                untupled(&event.value)
            } else {
                &event.value
            };
            Op::end(asked, &event, value, &mut values)
        })?;
        Ok(true)
    })?;
    let mut all = builder.finish(|(_, asked)| Op::unknown(asked), cut);
    all.values = values;
    Ok(all)
}

/// A value that may be nil.
fn maybe(form: &Form, values: &mut Values, place: Place) -> Result<Option<i64>, ImportError> {
    match form {
        Form::Nil => Ok(None),
        other => values.number(other, place).map(Some),
    }
}

/// The `:error` of a compare-and-set that failed because it saw another value, as Jepsen's test of
/// etcd names it. A failure alone says that nothing was written, and not why.
pub(crate) const OTHER_VALUE: &str = "did-not-succeed";

/// What is asked of a register.
enum OfRegister {
    Read,
    Write(Option<i64>),
    Cas(Option<i64>, Option<i64>),
}

impl Jepsen for CasRegisterOp {
    type Asked = OfRegister;

    fn asked<'a>(
        f: &str,
        value: &'a Form,
        values: &mut Values,
        place: Place,
    ) -> Result<Option<Keyed<'a, OfRegister>>, ImportError> {
        let (key, value) = match (f, tuple(value)) {
            ("read" | "write", Some((key, value))) => (Some(key), value),
            ("cas", Some((key, value))) if tuple(value).is_some() => (Some(key), value),
            _ => (None, value),
        };
        let asked = match f {
            "read" => OfRegister::Read,
            "write" => OfRegister::Write(maybe(value, values, place)?),
            "cas" => {
                let Some((from, to)) = tuple(value) else {
                    return Err(place.error("a :cas needs a pair of values, [old new]"));
                };
                OfRegister::Cas(maybe(from, values, place)?, maybe(to, values, place)?)
            }
            _ => return Ok(None),
        };
        Ok(Some((key, asked)))
    }

    fn end(
        asked: OfRegister,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<End<Self>, ImportError> {
        let cas = |from, to, done| End::Known(Self::Cas { from, to, done });
        Ok(match (event.kind, asked) {
            (Kind::Ok, OfRegister::Read) => {
                End::Known(Self::Read(maybe(value, values, event.place)?))
            }
            (Kind::Ok, OfRegister::Write(value)) => End::Known(Self::Write(value)),
            (Kind::Ok, OfRegister::Cas(from, to)) => cas(from, to, Some(true)),
            (_, OfRegister::Cas(from, to)) if event.is_error(OTHER_VALUE) => {
                cas(from, to, Some(false))
            }
            _ => End::Nothing,
        })
    }

    fn unknown(asked: OfRegister) -> End<Self> {
        match asked {
            OfRegister::Read => End::Nothing,
            OfRegister::Write(value) => End::Unknown(Self::Write(value)),
            OfRegister::Cas(from, to) => End::Unknown(Self::Cas {
                from,
                to,
                done: None,
            }),
        }
    }
}

/// A version and what stands beside it.
fn versioned(value: &Form, place: Place) -> Result<(Option<i64>, &Form), ImportError> {
    match tuple(value) {
        Some((&Form::Int(version), value)) => Ok((Some(version), value)),
        Some((Form::Nil, value)) => Ok((None, value)),
        _ => Err(place.error("[version value] is due here, as in the operations before")),
    }
}

impl Jepsen for VersionedOp {
    type Asked = OfRegister;

    fn asked<'a>(
        f: &str,
        value: &'a Form,
        values: &mut Values,
        place: Place,
    ) -> Result<Option<Keyed<'a, OfRegister>>, ImportError> {
        let (key, value) = keyed(value);
        let (_, value) = versioned(value, place)?;
        // Without a key and a version, it is asked like any register.
        let asked = CasRegisterOp::asked(f, value, values, place)?;
        Ok(asked.map(|(_, asked)| (key, asked)))
    }

    fn end(
        asked: OfRegister,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<End<Self>, ImportError> {
        if event.kind != Kind::Ok {
            return Ok(match asked {
                OfRegister::Cas(from, to) if event.is_error(OTHER_VALUE) => End::Known(Self::Cas {
                    version: None,
                    from,
                    to,
                    done: Some(false),
                }),
                _ => End::Nothing,
            });
        }
        let (version, seen) = versioned(value, event.place)?;
        Ok(End::Known(match asked {
            OfRegister::Read => match (version, maybe(seen, values, event.place)?) {
                // A key that is not there has no version.
                (None, None) => Self::Read(Some(0), None),
                (version, seen) => Self::Read(version, seen),
            },
            OfRegister::Write(value) => Self::Write(version, value),
            OfRegister::Cas(from, to) => Self::Cas {
                version,
                from,
                to,
                done: Some(true),
            },
        }))
    }

    fn unknown(asked: OfRegister) -> End<Self> {
        match asked {
            OfRegister::Read => End::Nothing,
            OfRegister::Write(value) => End::Unknown(Self::Write(None, value)),
            OfRegister::Cas(from, to) => End::Unknown(Self::Cas {
                version: None,
                from,
                to,
                done: None,
            }),
        }
    }
}

impl Jepsen for SetOp {
    /// The element to add, or a read.
    type Asked = Option<i64>;

    fn asked<'a>(
        f: &str,
        value: &'a Form,
        values: &mut Values,
        place: Place,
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
        asked: Option<i64>,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<End<Self>, ImportError> {
        Ok(match (event.kind, asked) {
            (Kind::Ok, Some(element)) => End::Known(Self::Add(element)),
            (Kind::Ok, None) => {
                let elements = match value {
                    Form::Set(elements) | Form::Vector(elements) => elements.as_slice(),
                    // Nobody has made it yet.
                    Form::Nil => &[],
                    _ => {
                        let what = "a :read of a set needs its elements, as #{1 2} or [1 2]; a \
                                    counter cannot be judged";
                        return Err(event.place.error(what));
                    }
                };
                let elements = elements.iter().map(|e| values.number(e, event.place));
                End::Known(Self::Read(elements.collect::<Result<_, _>>()?))
            }
            _ => End::Nothing,
        })
    }

    fn unknown(asked: Option<i64>) -> End<Self> {
        asked.map_or(End::Nothing, |element| End::Unknown(Self::Add(element)))
    }
}

/// What is asked of a queue.
enum OfQueue {
    Enqueue(i64),
    Dequeue,
    Drain,
}

impl Jepsen for QueueOp {
    type Asked = OfQueue;

    fn asked<'a>(
        f: &str,
        value: &'a Form,
        values: &mut Values,
        place: Place,
    ) -> Result<Option<Keyed<'a, OfQueue>>, ImportError> {
        let (key, value) = match tuple(value) {
            Some((key, value)) => (Some(key), value),
            None => (None, value),
        };
        Ok(match f {
            "enqueue" => Some((key, OfQueue::Enqueue(values.number(value, place)?))),
            "dequeue" => Some((key, OfQueue::Dequeue)),
            "drain" => Some((key, OfQueue::Drain)),
            _ => None,
        })
    }

    fn end(
        asked: OfQueue,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<End<Self>, ImportError> {
        Ok(match (event.kind, asked) {
            (Kind::Ok, OfQueue::Enqueue(value)) => End::Known(Self::Enqueue(value)),
            (Kind::Ok, OfQueue::Dequeue) => {
                let value = maybe(value, values, event.place)?;
                End::Known(value.map_or(Self::DequeueEmpty, Self::Dequeue))
            }
            (Kind::Ok, OfQueue::Drain) => {
                let taken = match value {
                    Form::Vector(taken) | Form::Set(taken) => taken.as_slice(),
                    Form::Nil => &[],
                    _ => {
                        let what = "a :drain needs all that it took, as [1 2]";
                        return Err(event.place.error(what));
                    }
                };
                let taken = taken.iter().map(|v| values.number(v, event.place));
                let mut all: Vec<_> = taken
                    .map(|taken| taken.map(Self::Dequeue))
                    .collect::<Result<_, _>>()?;
                // It ends when nothing is left.
                all.push(Self::DequeueEmpty);
                End::All(all)
            }
            (_, OfQueue::Dequeue) if event.is_error("empty") => End::Known(Self::DequeueEmpty),
            _ => End::Nothing,
        })
    }

    fn unknown(asked: OfQueue) -> End<Self> {
        match asked {
            OfQueue::Enqueue(value) => End::Unknown(Self::Enqueue(value)),
            OfQueue::Dequeue => End::Unknown(Self::DequeueUnknown),
            OfQueue::Drain => End::Repeated(Self::DequeueUnknown),
        }
    }
}

impl Jepsen for MutexOp {
    type Asked = Self;

    fn asked<'a>(
        f: &str,
        value: &'a Form,
        _: &mut Values,
        _: Place,
    ) -> Result<Option<Keyed<'a, Self>>, ImportError> {
        let key = tuple(value).map(|(key, _)| key);
        Ok(match f {
            "acquire" => Some((key, Self::Acquire)),
            "release" => Some((key, Self::Release)),
            _ => None,
        })
    }

    fn end(asked: Self, event: &Event, _: &Form, _: &mut Values) -> Result<End<Self>, ImportError> {
        Ok(match event.kind {
            Kind::Ok => End::Known(asked),
            _ => End::Nothing,
        })
    }

    fn unknown(asked: Self) -> End<Self> {
        End::Unknown(asked)
    }
}

fn accesses(value: &Form, values: &mut Values, place: Place) -> Result<Vec<Access>, ImportError> {
    let wrong = || place.error("expected a vector of [:read key value] and [:write key value]");
    let Form::Vector(ops) = value else {
        return Err(wrong());
    };
    let one = |op| {
        let (is_write, key, value) = access(op).ok_or_else(wrong)?;
        Ok(Access {
            is_write,
            key: values.number(key, place)?,
            value: maybe(value, values, place)?,
        })
    };
    ops.iter().map(one).collect()
}

impl Jepsen for Vec<Access> {
    type Asked = Self;

    fn asked<'a>(
        _: &str,
        value: &'a Form,
        values: &mut Values,
        place: Place,
    ) -> Result<Option<Keyed<'a, Self>>, ImportError> {
        Ok(Some((None, accesses(value, values, place)?)))
    }

    fn end(
        asked: Self,
        event: &Event,
        value: &Form,
        values: &mut Values,
    ) -> Result<End<Self>, ImportError> {
        if event.kind != Kind::Ok {
            return Ok(End::Nothing);
        }
        let answered = accesses(value, values, event.place)?;
        let request = |one: &Access| (one.key, one.is_write.then_some(one.value));
        if !asked.iter().map(request).eq(answered.iter().map(request)) {
            return Err(event
                .place
                .error("this transaction differs from its invocation"));
        }
        Ok(End::Known(answered))
    }

    fn unknown(mut asked: Self) -> End<Self> {
        asked.retain(|access| access.is_write);
        match asked.is_empty() {
            true => End::Nothing,
            false => End::Unknown(asked),
        }
    }
}
