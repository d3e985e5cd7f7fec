//! One client connection: its protocol, its process, and the operations that it records.

use std::collections::BTreeSet;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use checker::history::{
    ClientEventKind, Outcome, Request, Response, UnmodelledEffect, WatchResponse,
};
use failpoints::network::{Conversation, Side};
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::Tap;
use super::calls::{CallEnd, CallStream};
use super::gateway::Gateway;
use super::grpc::Grpc;
use super::http2::PREFACE;

const START_BYTES: usize = 4;

pub(super) struct Connection {
    /// The connection's state. `None` only while the connection is being dropped.
    state: Mutex<Option<ConnectionState>>,
    /// The side that closed the connection first.
    closed_by: OnceLock<Side>,
}

struct ConnectionState {
    recorder: ConnectionRecorder,
    protocol: Protocol,
    /// The first bytes that each side has sent, as many as identify its protocol.
    client_start: Vec<u8>,
    member_start: Vec<u8>,
    /// Calls that were in flight when the connection could no longer be parsed.
    abandoned: Vec<CallStream>,
}

enum Protocol {
    /// The protocol is not known yet. Buffers the first bytes in both directions until they identify it.
    Undecided {
        client: Vec<u8>,
        member: Vec<u8>,
    },
    Grpc(Box<Grpc>),
    Gateway(Box<Gateway>),
    /// The rest of the connection is not parsed.
    Opaque,
}

/// Why the rest of a connection is not parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unparsed {
    /// Parsing stopped for a reason that cannot leave any request unrecorded.
    Harmless,
    /// The data is malformed, but the member may be more lenient than this parser and still execute requests.
    Malformed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Operation {
    pub id: u64,
    pub client: u32,
}

pub(super) struct ConnectionRecorder {
    pub tap: Arc<Tap>,
    pub has_member_closed: bool,
    /// Whether the bytes that are being read contained a request.
    has_invoked: bool,
    id: u32,
    member: String,
    /// The client IDs under which this connection's requests are recorded. A client in a history has one request in
    /// flight at a time, so concurrent requests need several IDs.
    clients: Vec<u32>,
    idle_clients: BTreeSet<u32>,
}

impl Connection {
    pub(super) fn new(tap: Arc<Tap>, member: &str) -> Self {
        let state = ConnectionState {
            recorder: ConnectionRecorder::new(tap, member),
            protocol: Protocol::Undecided {
                client: Vec::new(),
                member: Vec::new(),
            },
            client_start: Vec::new(),
            member_start: Vec::new(),
            abandoned: Vec::new(),
        };
        Self {
            state: Mutex::new(Some(state)),
            closed_by: OnceLock::new(),
        }
    }
}

impl Conversation for Connection {
    fn opened(
        &self,
        client: SocketAddr,
        proxy: SocketAddr,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async move {
            if let Some(ConnectionState { recorder, .. }) = &*self.state.lock().await {
                let at = recorder.tap.now();
                let connected = ClientEventKind::Connected {
                    connection: recorder.id,
                    member: recorder.member.clone(),
                    process: recorder.tap.identify_process(client, proxy).await,
                };
                recorder.tap.record(at, connected).await;
            }
        })
    }

    fn closed(&self, by: Side) {
        let _ = self.closed_by.set(by);
    }

    fn observe<'a>(
        &'a self,
        from: Side,
        bytes: &'a [u8],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async move {
            let mut has_invoked = false;
            if let Some(state) = &mut *self.state.lock().await {
                state.recorder.has_member_closed = self.closed_by.get() == Some(&Side::Member);
                state.read(from, bytes).await;
                has_invoked = std::mem::take(&mut state.recorder.has_invoked);
            }
            // Record the other connections' requests first. Requests that arrive together are then forwarded together,
            // and etcd can batch them as it would without recording.
            if has_invoked {
                tokio::task::yield_now().await;
            }
        })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let by_client = self.closed_by.get() == Some(&Side::Client);
        if let (Some(state), Ok(runtime)) = (self.state.get_mut().take(), Handle::try_current()) {
            runtime.spawn(state.disconnect(by_client));
        }
    }
}

impl ConnectionState {
    async fn read(&mut self, from: Side, bytes: &[u8]) {
        let start = match from {
            Side::Client => &mut self.client_start,
            Side::Member => &mut self.member_start,
        };
        let missing = START_BYTES - start.len();
        start.extend(bytes.iter().take(missing));
        if missing > 0 && self.lacks_gateway() {
            let tap = &self.recorder.tap;
            tap.record_unmodelled(
                tap.now(),
                checker::history::MISSING_GATEWAY,
                UnmodelledEffect::Nothing,
            )
            .await;
            return self.stop_parsing();
        }
        let Protocol::Undecided { client, member } = &mut self.protocol else {
            return self.parse(from, bytes).await;
        };
        match from {
            Side::Client => client.extend_from_slice(bytes),
            Side::Member => member.extend_from_slice(bytes),
        }
        // A server speaks first only in HTTP/2.
        if member.is_empty() && client.len() < PREFACE.len() && PREFACE.starts_with(client) {
            return;
        }
        let (client, member) = (std::mem::take(client), std::mem::take(member));
        self.protocol = if client.starts_with(PREFACE) || !member.is_empty() {
            Protocol::Grpc(Box::default())
        } else {
            Protocol::Gateway(Box::default())
        };
        self.parse(Side::Client, &client).await;
        self.parse(Side::Member, &member).await;
    }

    /// Whether the client sent an HTTP/1 request, and the member an HTTP/2 SETTINGS frame.
    fn lacks_gateway(&self) -> bool {
        matches!(
            &self.client_start[..],
            b"GET " | b"POST" | b"PUT " | b"HEAD"
        ) && matches!(self.member_start[..], [0, _, _, 4])
    }

    async fn parse(&mut self, from: Side, bytes: &[u8]) {
        let parsed = match &mut self.protocol {
            Protocol::Grpc(grpc) => grpc.read(&mut self.recorder, from, bytes).await,
            Protocol::Gateway(gateway) => gateway.read(&mut self.recorder, from, bytes).await,
            Protocol::Undecided { .. } | Protocol::Opaque => Ok(()),
        };
        let Err(why) = parsed else {
            return;
        };
        if why == Unparsed::Malformed {
            let tap = &self.recorder.tap;
            tap.record_unmodelled(tap.now(), "malformed HTTP", UnmodelledEffect::Anything)
                .await;
        }
        self.stop_parsing();
    }

    fn stop_parsing(&mut self) {
        match std::mem::replace(&mut self.protocol, Protocol::Opaque) {
            Protocol::Grpc(grpc) => self.abandoned.extend(grpc.into_calls()),
            Protocol::Gateway(gateway) => self.abandoned.extend(gateway.into_calls()),
            Protocol::Undecided { .. } | Protocol::Opaque => {}
        }
    }

    /// Records the end of the connection, and an unknown outcome for the requests that were still in flight.
    async fn disconnect(mut self, by_client: bool) {
        self.stop_parsing();
        let end = if by_client {
            CallEnd::Canceled
        } else {
            CallEnd::Broken
        };
        for call in self.abandoned {
            call.end(&mut self.recorder, &end).await;
        }
        let ConnectionRecorder {
            tap, id, clients, ..
        } = self.recorder;
        let disconnected = ClientEventKind::Disconnected {
            connection: id,
            established: !self.member_start.is_empty(),
            by_client,
        };
        tap.record(tap.now(), disconnected).await;
        tap.state().unused_clients.extend(clients);
    }
}

impl ConnectionRecorder {
    pub(super) fn new(tap: Arc<Tap>, member: &str) -> Self {
        let id = {
            let mut state = tap.state();
            state.connections += 1;
            state.connections
        };
        Self {
            tap,
            has_member_closed: false,
            has_invoked: false,
            id,
            member: member.to_owned(),
            clients: Vec::new(),
            idle_clients: BTreeSet::new(),
        }
    }

    async fn take_client(&mut self) -> u32 {
        if let Some(client) = self.idle_clients.pop_first() {
            return client;
        }
        let client = {
            let mut state = self.tap.state();
            state.unused_clients.pop_first().unwrap_or_else(|| {
                state.clients += 1;
                state.clients
            })
        };
        self.clients.push(client);
        let assigned = ClientEventKind::Assigned {
            client,
            connection: self.id,
        };
        self.tap.record(self.tap.now(), assigned).await;
        client
    }

    /// Records a request before it is forwarded. Returns `None` if the recorder has failed.
    pub(super) async fn invoke(
        &mut self,
        client: Option<u32>,
        user: Option<&str>,
        mut request: Request,
    ) -> Option<Operation> {
        // Callers have rewritten the requests for which this fails.
        self.tap.secrets.hide(&mut request).ok()?;
        let client = match client {
            Some(client) => client,
            None => self.take_client().await,
        };
        let id = self
            .tap
            .recorder
            .invoke(client, &self.member, user, request)
            .await
            .ok()?;
        self.has_invoked = true;
        Some(Operation { id, client })
    }

    pub(super) async fn complete(&mut self, operation: Operation, mut outcome: Outcome) {
        if let Outcome::Ok { response } = &mut outcome {
            self.tap.secrets.hide_response(response);
            if let Response::LeaseGrant { id, .. } = response {
                self.tap.state().leases.push(*id);
            }
        }
        self.idle_clients.insert(operation.client);
        // If the recorder has failed, the run aborts and reports the reason.
        let _ = self.tap.recorder.returned(operation.id, outcome).await;
    }

    pub(super) async fn deliver(&mut self, watch: u64, mut message: WatchResponse) {
        self.tap.secrets.hide_events(&mut message);
        let _ = self.tap.recorder.delivered(watch, message).await;
    }
}
