//! Converts the operations of etcd's robustness test to recorded requests and responses.

use super::shapes::{Input, Operation, Output, Put, Range, Txn, TxnOperation, ValueOrHash, Watch};
use super::{EtcdHistory, Lines, nanoseconds};
use crate::import::{ImportError, Position};
use checker::history::{
    Bytes, Compare, CompareResult, CompareTarget, DeleteRequest, DeleteResponse, ErrorOrigin,
    Event, EventKind, Invoke, KeyValue, Outcome, PutRequest, PutResponse, RangeRequest,
    RangeResponse, Record, Request, Response, ResponseHeader, Return, TxnOp, TxnOpResponse,
    TxnRequest, TxnResponse, WatchDelivery, WatchRequest, WatchResponse,
};

/// The lease TTL that the test's traffic requests (`DefaultLeaseTTL`), in seconds.
const LEASE_TTL: i64 = 7200;

/// Values of at least this many bytes are hashed (`ToValueOrHash`).
const HASHED_FROM: usize = 20;

/// Collects the requests of all clients.
pub(super) struct Converter {
    history: EtcdHistory,
    next: u64,
}

impl Converter {
    pub(super) fn new() -> Self {
        let mut history = EtcdHistory::new(String::new());
        history.files.clear();
        history.is_partial = true;
        Self { history, next: 0 }
    }

    pub(super) fn file(&mut self, name: &str) -> usize {
        self.history.files.push(name.to_owned());
        self.history.files.len() - 1
    }

    pub(super) fn finish(mut self) -> EtcdHistory {
        self.history.sort();
        self.history
    }

    fn next_id(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    pub(super) fn operation(
        &mut self,
        operation: Operation,
        file: usize,
        place: Position,
    ) -> Result<(), ImportError> {
        let Operation {
            client_id: client,
            input,
            call,
            output,
            r#return,
        } = operation;
        if input.r#type == "defragment" {
            self.history.left_out += 1;
            return Ok(());
        }
        let (call, ret) = (
            nanoseconds(call, "Call", place)?,
            nanoseconds(r#return, "Return", place)?,
        );
        if ret < call {
            return Err(place.error("the operation returns before it is called: Return < Call"));
        }
        let request = request(input, place)?;
        let id = self.next_id();
        self.record_lines(id, client, file, place);
        let member = output.member.clone().unwrap_or_default();
        if output.persisted {
            self.history.persisted.push(id);
        }
        self.history.is_whole |= (1..=2).contains(&output.revision);
        let outcome = outcome(&request, output, place)?;
        self.history.record(Record::Invoke(Invoke {
            id,
            at: call,
            client,
            member,
            user: None,
            request,
        }));
        self.history.record(Record::Return(Return {
            id,
            at: ret,
            outcome,
        }));
        Ok(())
    }

    fn record_lines(&mut self, id: u64, client: u32, file: usize, place: Position) {
        self.history.lines.push(Lines {
            id,
            file,
            client: u64::from(client),
            call: place.line,
            ret: None,
        });
    }

    pub(super) fn watch(
        &mut self,
        watch: Watch,
        client: u32,
        file: usize,
        place: Position,
    ) -> Result<(), ImportError> {
        let id = self.next_id();
        self.record_lines(id, client, file, place);
        let key = Bytes::from(watch.request.key);
        // A watch of the current revision has no recorded start, but a first progress notification gives it one.
        let start_revision = match watch.responses.first() {
            Some(first) if watch.request.revision == 0 && first.is_progress_notify => {
                first.revision.saturating_add(1)
            }
            _ => watch.request.revision,
        };
        let mut start = None;
        let mut deliveries = Vec::new();
        for response in watch.responses {
            let at = nanoseconds(response.time, "Time", place)?;
            start.get_or_insert(at);
            if response.events.is_empty()
                && response.error.is_empty()
                && !response.is_progress_notify
            {
                continue;
            }
            let mut events = Vec::new();
            for event in response.events {
                let kind = match event.r#type.as_str() {
                    "put-operation" => EventKind::Put,
                    "delete-operation" => EventKind::Delete,
                    other => return Err(place.error(format!("unknown event type {other:?}"))),
                };
                let key = Bytes::from(event.key);
                let prev_kv = event.prev_value.map(|before| KeyValue {
                    key: key.clone(),
                    value: value(before.value),
                    mod_revision: before.mod_revision,
                    version: before.version,
                    ..KeyValue::default()
                });
                events.push(Event {
                    kind,
                    kv: KeyValue {
                        key,
                        value: value(event.value),
                        mod_revision: event.revision,
                        // The report only records whether this is the key's first version.
                        version: i64::from(event.is_create),
                        ..KeyValue::default()
                    },
                    prev_kv,
                });
            }
            let response = WatchResponse {
                header: header(response.revision),
                canceled: !response.error.is_empty(),
                cancel_reason: response.error,
                events,
                ..WatchResponse::default()
            };
            deliveries.push(Record::Watch(WatchDelivery { id, at, response }));
        }
        let request = Request::Watch(WatchRequest {
            range_end: if watch.request.with_prefix {
                key.prefix_end()
            } else {
                Bytes::default()
            },
            key,
            start_revision,
            prev_kv: watch.request.with_prev_kv,
            progress_notify: watch.request.with_progress_notify,
            filter_put: false,
            filter_delete: false,
            fragment: false,
            stream: None,
            require_leader: false,
            watch_id: 0,
        });
        self.history.record(Record::Invoke(Invoke {
            id,
            at: start.unwrap_or(0),
            client,
            member: String::new(),
            user: None,
            request,
        }));
        self.history.recorded.history.list.extend(deliveries);
        Ok(())
    }
}

fn header(revision: i64) -> ResponseHeader {
    ResponseHeader {
        revision,
        ..ResponseHeader::default()
    }
}

/// Returns the value or, if it is hashed, a placeholder that is longer than any unhashed value.
fn value(value: ValueOrHash) -> Bytes {
    let hash = match value.hash {
        0 if value.value.len() < HASHED_FROM => return Bytes::from(value.value),
        0 => fnv1a(value.value.as_bytes()),
        hash => hash,
    };
    Bytes::from(format!("a value whose hash is {hash:08x}"))
}

fn fnv1a(bytes: &[u8]) -> u32 {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, step)
}

fn request(input: Input, place: Position) -> Result<Request, ImportError> {
    let lacks = |what: &str| place.error(format!("a {what:?} request lacks its {what} field"));
    Ok(match input.r#type.as_str() {
        "range" => Request::Range(range(input.range.ok_or_else(|| lacks("Range"))?)),
        "txn" => {
            let mut txn = txn(input.txn.ok_or_else(|| lacks("Txn"))?, place)?;
            if !txn.compare.is_empty() || !txn.failure.is_empty() || txn.success.len() != 1 {
                return Ok(Request::Txn(txn));
            }
            match txn.success.pop() {
                Some(TxnOp::Put(put)) => Request::Put(put),
                Some(TxnOp::Delete(delete)) => Request::Delete(delete),
                other => {
                    txn.success.extend(other);
                    Request::Txn(txn)
                }
            }
        }
        "leaseGrant" => Request::LeaseGrant {
            id: input.lease_grant.ok_or_else(|| lacks("LeaseGrant"))?.id,
            ttl: LEASE_TTL,
        },
        "leaseRevoke" => Request::LeaseRevoke {
            id: input.lease_revoke.ok_or_else(|| lacks("LeaseRevoke"))?.id,
        },
        "compact" => Request::Compact {
            revision: input.compact.ok_or_else(|| lacks("Compact"))?.revision,
            physical: false,
        },
        other => return Err(place.error(format!("unknown request type {other:?}"))),
    })
}

fn range(range: Range) -> RangeRequest {
    RangeRequest {
        key: Bytes::from(range.start),
        range_end: Bytes::from(range.end),
        limit: range.limit,
        revision: range.revision,
        keys_only: range.keys_only,
        ..RangeRequest::default()
    }
}

fn put(put: Put) -> PutRequest {
    PutRequest {
        key: Bytes::from(put.key),
        value: value(put.value),
        lease: put.lease,
        ..PutRequest::default()
    }
}

fn txn(txn: Txn, place: Position) -> Result<TxnRequest, ImportError> {
    let compare = txn
        .conditions
        .into_iter()
        .map(|condition| Compare {
            key: Bytes::from(condition.key),
            range_end: Bytes::default(),
            result: CompareResult::Equal,
            target: if condition.expected_version > 0 {
                CompareTarget::Version(condition.expected_version)
            } else {
                CompareTarget::Mod(condition.expected_revision)
            },
        })
        .collect();
    let branch = |ops: Vec<TxnOperation>| -> Result<Vec<TxnOp>, ImportError> {
        ops.into_iter()
            .map(|op| {
                Ok(match op.r#type.as_str() {
                    "range-operation" => TxnOp::Range(range(op.range)),
                    "put-operation" => TxnOp::Put(put(op.put)),
                    "delete-operation" => TxnOp::Delete(DeleteRequest {
                        key: Bytes::from(op.delete.key),
                        ..DeleteRequest::default()
                    }),
                    other => {
                        let what = format!("unknown operation type {other:?} in a txn");
                        return Err(place.error(what));
                    }
                })
            })
            .collect()
    };
    Ok(TxnRequest {
        compare,
        success: branch(txn.operations_on_success)?,
        failure: branch(txn.operations_on_failure)?,
        ..Default::default()
    })
}

fn outcome(request: &Request, output: Output, place: Position) -> Result<Outcome, ImportError> {
    let error = |code, message: String, origin| Outcome::Error {
        code,
        message,
        origin,
    };
    if !output.client_error.is_empty() {
        // The test strips the server's prefix.
        let message = format!("etcdserver: {}", output.client_error);
        return Ok(error(11, message, ErrorOrigin::Server));
    }
    if !output.error.is_empty() {
        return Ok(error(2, output.error, ErrorOrigin::Client));
    }
    if output.persisted {
        let message = "not acknowledged, but persisted".to_owned();
        return Ok(error(2, message, ErrorOrigin::Client));
    }
    let header = header(output.revision);
    let lacks = |what: &str| place.error(format!("expected an error or a {what} response"));
    let response = match request {
        Request::Range(_) => {
            let response = output.range.ok_or_else(|| lacks("Range"))?;
            Response::Range(range_response(header, response.kvs, response.count))
        }
        Request::Put(_) => {
            output.txn.ok_or_else(|| lacks("Txn"))?;
            Response::Put(PutResponse {
                header,
                prev_kv: None,
            })
        }
        Request::Delete(_) => {
            let response = output.txn.ok_or_else(|| lacks("Txn"))?;
            let deleted = response.results.first().map_or(0, |result| result.deleted);
            Response::Delete(DeleteResponse {
                header,
                deleted,
                prev_kvs: Vec::new(),
            })
        }
        Request::Txn(txn) => {
            let response = output.txn.ok_or_else(|| lacks("Txn"))?;
            let branch = if response.failure {
                &txn.failure
            } else {
                &txn.success
            };
            if branch.len() != response.results.len() {
                let what = format!(
                    "a txn of {} operations has {} results",
                    branch.len(),
                    response.results.len()
                );
                return Err(place.error(what));
            }
            let pairs = branch.iter().zip(response.results);
            let responses = pairs.map(|(op, result)| match op {
                TxnOp::Delete(_) => TxnOpResponse::Delete(DeleteResponse {
                    deleted: result.deleted,
                    ..DeleteResponse::default()
                }),
                TxnOp::Range(_) => {
                    let header = ResponseHeader::default();
                    TxnOpResponse::Range(range_response(header, result.kvs, result.count))
                }
                TxnOp::Put(_) | TxnOp::Txn(_) => TxnOpResponse::Put(PutResponse::default()),
            });
            Response::Txn(TxnResponse {
                header,
                succeeded: !response.failure,
                responses: responses.collect(),
            })
        }
        Request::LeaseGrant { id, ttl } => {
            output.lease_grant.ok_or_else(|| lacks("LeaseGrant"))?;
            Response::LeaseGrant {
                header,
                id: *id,
                ttl: *ttl,
            }
        }
        Request::LeaseRevoke { .. } => {
            output.lease_revoke.ok_or_else(|| lacks("LeaseRevoke"))?;
            Response::LeaseRevoke { header }
        }
        _ => {
            output.compact.ok_or_else(|| lacks("Compact"))?;
            // The test does not record this revision, and writes -1 instead.
            Response::Compact { header }
        }
    };
    Ok(Outcome::Ok { response })
}

fn range_response(
    header: ResponseHeader,
    kvs: Vec<super::shapes::KeyValue>,
    count: i64,
) -> RangeResponse {
    let kvs: Vec<_> = kvs
        .into_iter()
        .map(|kv| KeyValue {
            key: Bytes::from(kv.key),
            value: value(kv.value),
            mod_revision: kv.mod_revision,
            version: kv.version,
            ..KeyValue::default()
        })
        .collect();
    let more = usize::try_from(count).is_ok_and(|count| count > kvs.len());
    RangeResponse {
        header,
        kvs,
        more,
        count,
    }
}
