//! Puts and gets, one JSON object per operation: a format for benchmarks and small tools.
//!
//! `{"c":client,"call":ns,"ret":ns|null,"op":"put"|"get","k":key,"v":value|null,"mod":n|null,"rev":n|null}`
//!
//! `ret` is null if the result is unknown, and `v` is null if a get found nothing. `mod` is the revision
//! of the value that a get returned, and `rev` is the store's revision in the response. A file without
//! them describes plain registers. Keys and values are strings or integers.

use std::io::BufRead;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

use super::etcd_report::{EtcdHistory, Lines};
use super::history::SMALLEST_INT;
use super::json;
use super::{Atom, History, ImportError, Objects, Origin, Position, Values};
use checker::history::{
    Bytes, Invoke, KeyValue, Outcome, PutRequest, PutResponse, RangeRequest, RangeResponse, Record,
    Request, Response, ResponseHeader, Return,
};
use linearizability::Operation;
use linearizability::models::CasRegisterOp;

#[derive(Deserialize)]
struct Line {
    c: u32,
    call: u64,
    /// `None` if the field is absent, `Some(None)` if it is null.
    #[serde(rename = "ret", default, deserialize_with = "present")]
    ret_field: Option<Option<u64>>,
    op: Kind,
    k: Scalar,
    v: Option<Scalar>,
    /// Other fields are ignored, but ignoring these would turn a get's result into "not found".
    #[serde(alias = "val", alias = "Value", alias = "V")]
    value: Option<IgnoredAny>,
    #[serde(rename = "mod")]
    mod_revision: Option<i64>,
    rev: Option<i64>,
}

fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<u64>>, D::Error> {
    Option::deserialize(field).map(Some)
}

impl Line {
    fn ret(&self) -> Option<u64> {
        self.ret_field.flatten()
    }
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Put,
    Get,
}

#[derive(Clone, PartialEq, Eq, Hash, Deserialize)]
#[serde(
    untagged,
    expecting = "a key or value must be a string or an integer of 64 bits"
)]
enum Scalar {
    Int(i64),
    Text(String),
}

impl Scalar {
    fn atom(self) -> Atom {
        match self {
            Self::Int(number) => Atom::Int(number),
            Self::Text(text) => Atom::Text(text),
        }
    }

    fn bytes(self) -> Bytes {
        match self {
            Self::Int(number) => Bytes::from(number.to_string()),
            Self::Text(text) => Bytes::from(text),
        }
    }
}

/// Reads a file as an etcd history if its operations have revisions, and otherwise as one register per key.
pub fn compact_jsonl(input: impl BufRead) -> Result<History, ImportError> {
    let mut objects = json::Objects::new(input);
    let mut cut = None;
    let mut lines: Vec<(Position, Line)> = Vec::new();
    let mut revisions: Option<bool> = None;
    while let Some((place, line)) = objects.next_until_cut::<Line>(&mut cut)? {
        if line.ret().is_some_and(|ret| ret < line.call) {
            return Err(place.error("the operation returns before it is called: ret < call"));
        }
        let has_response = line.rev.is_some() || line.op == Kind::Get && line.v.is_some();
        if has_response && line.ret_field.is_none() {
            let what = "the operation has a response but no field \"ret\": add its return time, or null if the result is unknown";
            return Err(place.error(what));
        }
        if line.op == Kind::Put && line.v.is_none() {
            return Err(place.error("a put needs a value v"));
        }
        if line.ret().is_some() {
            if line.v.is_none() && (line.value.is_some() || line.mod_revision > Some(0)) {
                let what =
                    "the get found a key but has no field \"v\": put the value in that field";
                return Err(place.error(what));
            }
            let has = line.rev.is_some();
            if *revisions.get_or_insert(has) != has {
                let what =
                    "some responses have a revision rev and some do not: set it on all or none";
                return Err(place.error(what));
            }
            let lacks_mod = line.op == Kind::Get && line.v.is_some() && line.mod_revision.is_none();
            if has && lacks_mod {
                return Err(place
                    .error("a get that returned a value needs the field mod, its mod revision"));
            }
        }
        lines.push((place, line));
    }
    Ok(if revisions == Some(true) {
        History::Etcd(etcd(lines, cut))
    } else {
        History::Registers(registers(lines, cut)?)
    })
}

fn registers(
    lines: Vec<(Position, Line)>,
    cut: Option<ImportError>,
) -> Result<Objects<CasRegisterOp>, ImportError> {
    let mut all = Objects {
        operations: Vec::with_capacity(lines.len()),
        origins: Vec::with_capacity(lines.len()),
        objects: Vec::with_capacity(lines.len()),
        names: Vec::new(),
        values: Values::default(),
        left_out: 0,
        cut,
    };
    let mut numbers = std::collections::HashMap::new();
    for (place, line) in lines {
        let ret = line.ret();
        if line.op == Kind::Get && ret.is_none() {
            all.left_out += 1;
            continue;
        }
        let object = *numbers.entry(line.k.clone()).or_insert_with(|| {
            all.names.push(Some(line.k.atom()));
            u32::try_from(all.names.len() - 1).unwrap_or(u32::MAX)
        });
        let value = match line.v.map(Scalar::atom) {
            None => None,
            Some(Atom::Int(number)) if number < SMALLEST_INT => {
                return Err(
                    place.error(format!("{number} is below the smallest supported integer"))
                );
            }
            Some(Atom::Int(number)) => Some(number),
            Some(atom) => Some(all.values.intern(atom)),
        };
        all.operations.push(Operation {
            op: match line.op {
                Kind::Put => CasRegisterOp::Write(value),
                Kind::Get => CasRegisterOp::Read(value),
            },
            call: line.call,
            ret,
        });
        all.objects.push(object);
        all.origins.push(Origin {
            process: u64::from(line.c),
            call: place.line,
            ret: None,
        });
    }
    Ok(all)
}

fn etcd(lines: Vec<(Position, Line)>, cut: Option<ImportError>) -> EtcdHistory {
    let mut history = EtcdHistory {
        is_partial: true,
        cut,
        ..EtcdHistory::new(String::new())
    };
    for (id, (place, line)) in (0..).zip(lines) {
        let ret = line.ret();
        history.lines.push(Lines {
            id,
            file: 0,
            client: u64::from(line.c),
            call: place.line,
            ret: None,
        });
        let header = ResponseHeader {
            revision: line.rev.unwrap_or(0),
            ..ResponseHeader::default()
        };
        let key = line.k.bytes();
        let (request, response) = match line.op {
            Kind::Put => {
                let put = PutRequest {
                    key,
                    value: line.v.map_or_else(Bytes::default, Scalar::bytes),
                    ..PutRequest::default()
                };
                let response = PutResponse {
                    header,
                    prev_kv: None,
                };
                (Request::Put(put), Response::Put(response))
            }
            Kind::Get => {
                let kvs: Vec<_> = line
                    .v
                    .map(|value| KeyValue {
                        key: key.clone(),
                        value: value.bytes(),
                        mod_revision: line.mod_revision.unwrap_or(0),
                        ..KeyValue::default()
                    })
                    .into_iter()
                    .collect();
                let response = RangeResponse {
                    header,
                    count: i64::from(!kvs.is_empty()),
                    kvs,
                    more: false,
                };
                let range = RangeRequest {
                    key,
                    ..RangeRequest::default()
                };
                (Request::Range(range), Response::Range(response))
            }
        };
        history.record(Record::Invoke(Invoke {
            id,
            at: line.call,
            client: line.c,
            member: "the store".to_owned(),
            user: None,
            request,
        }));
        if let Some(at) = ret {
            history.is_whole |= line.rev.is_some_and(|rev| rev <= 2);
            let outcome = Outcome::Ok { response };
            history.record(Record::Return(Return { id, at, outcome }));
        }
    }
    history.sort();
    history
}
