//! Builds the records of a sound store and its external clients.

use crate::history::{
    Bytes, ClientEvent, ClientEventKind, Compare, CompareResult, CompareTarget, DeleteRequest,
    DeleteResponse, ErrorOrigin, Event, EventKind, FaultPhase, FaultRecord, Invoke, KeyValue,
    ObservationRecord, Outcome, Phase, PutRequest, PutResponse, RangeRequest, RangeResponse,
    Record, Request, Response, ResponseHeader, Return, TxnOp, TxnOpResponse, TxnRequest,
    TxnResponse, WatchDelivery, WatchRequest, WatchResponse,
};
use crate::model::{Answer, Store};
use crate::run::{About, Recorded, Run};

use crate::harm::keys::KeyRange;
use crate::harm::{Baseline, ClientReport, MS};

/// A connection's number, which is also its only client number, and its member.
pub(super) type Connection = (u32, &'static str);

pub(super) const INVALID_TOKEN: (i32, &str) = (16, "etcdserver: invalid auth token");
pub(super) const NO_LEADER: (i32, &str) = (14, "etcdserver: no leader");

#[derive(Default)]
pub(super) struct Script {
    recorded: Recorded,
    store: Store,
    now: u64,
    operations: u64,
    connections: u32,
    processes: Vec<u32>,
    events: Vec<Event>,
    /// Open watches, each with the next revision that it delivers.
    watches: Vec<(u64, Connection, WatchRequest, i64)>,
    /// Watches on this member deliver nothing.
    cut_off: Option<&'static str>,
    pub baseline: Baseline,
}

pub(super) fn put(key: &str, value: &str) -> Request {
    Request::Put(PutRequest {
        key: key.into(),
        value: value.into(),
        ..Default::default()
    })
}

pub(super) fn leased_put(key: &str, lease: i64) -> Request {
    Request::Put(PutRequest {
        key: key.into(),
        lease,
        ..Default::default()
    })
}

pub(super) fn delete(key: &str) -> Request {
    Request::Delete(DeleteRequest {
        key: key.into(),
        ..Default::default()
    })
}

pub(super) fn list(prefix: &str) -> Request {
    let key = Bytes::from(prefix);
    Request::Range(RangeRequest {
        range_end: key.prefix_end(),
        key,
        ..Default::default()
    })
}

/// Makes a put conditional on a key's create revision.
pub(super) fn if_created_at(key: &str, revision: i64, then: Request) -> Request {
    let Request::Put(put) = then else {
        panic!("not a put")
    };
    let compare = Compare {
        key: key.into(),
        range_end: Bytes::EMPTY,
        result: CompareResult::Equal,
        target: CompareTarget::Create(revision),
    };
    Request::Txn(TxnRequest {
        compare: vec![compare],
        success: vec![TxnOp::Put(put)],
        ..Default::default()
    })
}

pub(super) fn prefix_watch(prefix: &str, start_revision: i64) -> WatchRequest {
    let key = Bytes::from(prefix);
    WatchRequest {
        range_end: key.prefix_end(),
        key,
        start_revision,
        ..Default::default()
    }
}

fn client_error(code: i32) -> Outcome {
    Outcome::Error {
        code,
        message: "no response".into(),
        origin: ErrorOrigin::Client,
    }
}

impl Script {
    pub(super) fn revision(&self) -> i64 {
        self.store.revision()
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.now += ms * MS;
    }

    fn tick(&mut self) -> u64 {
        self.wait(1);
        self.now
    }

    pub(super) fn record(&mut self, event: ClientEventKind) {
        let event = ClientEvent {
            at: self.tick(),
            event,
        };
        self.recorded
            .observations
            .list
            .push(ObservationRecord::Client(event));
    }

    pub(super) fn connect(&mut self, process: u32, member: &'static str) -> Connection {
        if !self.processes.contains(&process) {
            self.processes.push(process);
            self.record(ClientEventKind::ProcessSeen {
                process,
                pid: 100 + process,
                program: "app".into(),
            });
        }
        self.connections += 1;
        let connection = self.connections;
        self.record(ClientEventKind::Connected {
            connection,
            member: member.into(),
            process: Some(process),
        });
        self.record(ClientEventKind::Assigned {
            client: connection,
            connection,
        });
        (connection, member)
    }

    /// An attempt to connect to a member that is down.
    pub(super) fn fail_to_connect(&mut self, process: u32, member: &'static str) {
        let (connection, _) = self.connect(process, member);
        self.record(ClientEventKind::Disconnected {
            connection,
            established: false,
            by_client: false,
        });
    }

    pub(super) fn disconnect(&mut self, connection: Connection, by_client: bool) {
        let ended = Vec::from_iter(
            self.watches
                .extract_if(.., |(_, own, ..)| *own == connection),
        );
        for (id, ..) in ended {
            self.complete(id, client_error(if by_client { 1 } else { 14 }));
        }
        self.record(ClientEventKind::Disconnected {
            connection: connection.0,
            established: true,
            by_client,
        });
    }

    pub(super) fn exit(&mut self, process: u32) {
        self.record(ClientEventKind::ProcessExited { process });
    }

    fn invoke(&mut self, (client, member): Connection, request: Request) -> u64 {
        self.operations += 1;
        let (id, at) = (self.operations, self.tick());
        let invoke = Invoke {
            id,
            at,
            client,
            member: member.into(),
            user: None,
            request,
        };
        self.recorded.history.list.push(Record::Invoke(invoke));
        id
    }

    fn complete(&mut self, id: u64, outcome: Outcome) {
        let at = self.tick();
        self.recorded
            .history
            .list
            .push(Record::Return(Return { id, at, outcome }));
    }

    fn header(&self) -> ResponseHeader {
        ResponseHeader {
            revision: self.revision(),
            ..Default::default()
        }
    }

    /// Sends a request that succeeds, and returns the revision after it.
    pub(super) fn send(&mut self, connection: Connection, request: Request) -> i64 {
        let id = self.invoke(connection, request.clone());
        let response = self.apply(&request);
        self.complete(id, Outcome::Ok { response });
        self.revision()
    }

    /// Sends a request that takes effect, but gets no response.
    pub(super) fn lose_response(&mut self, connection: Connection, request: Request) {
        let id = self.invoke(connection, request.clone());
        self.apply(&request);
        self.complete(id, client_error(14));
    }

    /// Sends a request that never arrives.
    pub(super) fn lose_request(&mut self, connection: Connection, request: Request) {
        let id = self.invoke(connection, request);
        self.complete(id, client_error(14));
    }

    /// Sends a request that etcd rejects with this gRPC code and message.
    pub(super) fn reject(
        &mut self,
        connection: Connection,
        request: Request,
        (code, message): (i32, &str),
    ) {
        let id = self.invoke(connection, request);
        let outcome = Outcome::Error {
            code,
            message: message.into(),
            origin: ErrorOrigin::Server,
        };
        self.complete(id, outcome);
    }

    /// Grants a lease with a TTL of 2 s.
    pub(super) fn grant(&mut self, connection: Connection, id: i64) {
        self.send(connection, Request::LeaseGrant { id, ttl: 2 });
    }

    pub(super) fn expire(&mut self, lease: i64) {
        self.change(|store| store.revoke(lease).unwrap());
    }

    fn change(&mut self, apply: impl FnOnce(&mut Store) -> Answer) -> Answer {
        let checkpoint = self.store.checkpoint();
        let answer = apply(&mut self.store);
        for key in self.store.changed_since(checkpoint) {
            let deleted = KeyValue {
                key: key.clone(),
                mod_revision: self.store.revision(),
                ..Default::default()
            };
            let (kind, kv) = match self.store.get(key) {
                Some(kv) => (EventKind::Put, KeyValue::clone(kv)),
                None => (EventKind::Delete, deleted),
            };
            self.events.push(Event {
                kind,
                kv,
                prev_kv: None,
            });
        }
        self.deliver_events();
        answer
    }

    fn apply(&mut self, request: &Request) -> Response {
        if let Request::LeaseKeepAlive { id } = *request {
            let ttl = if self.store.lease_keys(id).is_some() {
                2
            } else {
                0
            };
            return Response::LeaseKeepAlive {
                header: self.header(),
                id,
                ttl,
            };
        }
        let answer = self.change(|store| store.apply(request).unwrap());
        let header = self.header();
        match (request, answer) {
            (&Request::LeaseGrant { id, ttl }, _) => Response::LeaseGrant { header, id, ttl },
            (_, Answer::Put { .. }) => Response::Put(PutResponse {
                header,
                prev_kv: None,
            }),
            (_, Answer::Delete { deleted, .. }) => Response::Delete(DeleteResponse {
                header,
                deleted,
                prev_kvs: Vec::new(),
            }),
            (_, Answer::Range(range)) => {
                let kvs = range.kvs.iter().map(|kv| KeyValue::clone(kv)).collect();
                Response::Range(RangeResponse {
                    header,
                    kvs,
                    more: false,
                    count: range.count,
                })
            }
            (_, Answer::Txn { succeeded, answers }) => {
                let responses = vec![TxnOpResponse::Put(PutResponse::default()); answers.len()];
                Response::Txn(TxnResponse {
                    header,
                    succeeded,
                    responses,
                })
            }
            other => panic!("unsupported: {other:?}"),
        }
    }

    fn deliver(&mut self, id: u64, response: WatchResponse) {
        let response = WatchResponse {
            header: self.header(),
            ..response
        };
        let delivery = WatchDelivery {
            id,
            at: self.tick(),
            response,
        };
        self.recorded.history.list.push(Record::Watch(delivery));
    }

    fn deliver_events(&mut self) {
        let mut watches = std::mem::take(&mut self.watches);
        for (id, (_, member), request, next) in &mut watches {
            if self.cut_off == Some(member) {
                continue;
            }
            let is_due = |event: &&Event| {
                event.kv.mod_revision >= *next
                    && KeyRange::new(&request.key, &request.range_end).contains(&event.kv.key)
                    && !(request.filter_put && event.kind == EventKind::Put)
            };
            let events = Vec::from_iter(self.events.iter().filter(is_due).cloned());
            *next = self.revision() + 1;
            if !events.is_empty() {
                self.deliver(
                    *id,
                    WatchResponse {
                        events,
                        ..Default::default()
                    },
                );
            }
        }
        self.watches = watches;
    }

    /// Opens a watch, and returns its operation ID.
    pub(super) fn watch(&mut self, connection: Connection, request: WatchRequest) -> u64 {
        let id = self.invoke(connection, Request::Watch(request.clone()));
        self.deliver(
            id,
            WatchResponse {
                created: true,
                ..Default::default()
            },
        );
        let next = if request.start_revision > 0 {
            request.start_revision
        } else {
            self.revision() + 1
        };
        self.watches.push((id, connection, request, next));
        self.deliver_events();
        id
    }

    /// Opens a watch at a revision that has been compacted up to the current one.
    pub(super) fn watch_compacted(&mut self, connection: Connection, request: WatchRequest) {
        let id = self.invoke(connection, Request::Watch(request));
        self.deliver(
            id,
            WatchResponse {
                created: true,
                ..Default::default()
            },
        );
        let compact_revision = self.revision();
        self.deliver(
            id,
            WatchResponse {
                canceled: true,
                compact_revision,
                ..Default::default()
            },
        );
        let response = Response::WatchEnd {
            messages: 2,
            meanwhile: Default::default(),
        };
        self.complete(id, Outcome::Ok { response });
    }

    pub(super) fn cut_off(&mut self, member: &'static str) {
        self.cut_off = Some(member);
        self.fault("cut", member, FaultPhase::Begin);
    }

    pub(super) fn fault(&mut self, action: &str, member: &str, phase: FaultPhase) {
        let at = self.tick();
        self.recorded.faults.list.push(FaultRecord::Fault {
            step: 0,
            at,
            action: action.into(),
            targets: vec![member.into()],
            phase,
            detail: String::new(),
        });
    }

    pub(super) fn heal(&mut self) {
        self.cut_off = None;
        self.deliver_events();
    }

    /// Ends the run with a read of all keys by another process.
    fn finish(&mut self) {
        let reader = self.connect(99, "m3");
        self.send(
            reader,
            Request::Range(RangeRequest {
                key: [0].into(),
                range_end: [0].into(),
                ..Default::default()
            }),
        );
        let healed = ObservationRecord::Phase {
            at: self.tick(),
            phase: Phase::Heal,
        };
        self.recorded.observations.list.push(healed);
    }

    pub(super) fn into_baseline(mut self) -> Baseline {
        self.finish();
        Baseline::of(&Run::of(&self.recorded, About::default()))
    }

    pub(super) fn report(mut self) -> ClientReport {
        self.finish();
        crate::harm::check(&Run::of(&self.recorded, About::default()), &self.baseline).report
    }

    pub(super) fn skipped_checks(mut self) -> Vec<String> {
        self.finish();
        crate::harm::check(&Run::of(&self.recorded, About::default()), &self.baseline).skipped
    }

    /// The titles of the findings and notes of a run that could be checked in full.
    pub(super) fn titles(self) -> Vec<String> {
        let report = self.report();
        assert_eq!(report.limits, [""; 0]);
        let findings = report.findings.into_iter().map(|finding| finding.title);
        let notes = report
            .notes
            .iter()
            .map(|note| format!("Note: {}", note.title));
        findings.chain(notes).collect()
    }
}
