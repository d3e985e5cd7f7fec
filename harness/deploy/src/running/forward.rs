//! The local gRPC server that forwards calls to one member of a running cluster.

use std::convert::Infallible;
use std::error::Error as _;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use api::codec::Bytes;
use api::errors::is_auth_old_revision;
use client::calls::Call;
use client::connect::explain;
use client::rpc::Session;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use scenarios::stores::Feature;
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, StreamingService};
use tonic::transport::Server;
use tonic::{Status, Streaming};

use super::{RETRY_DELAY, Upstream, needs_login};

/// The gRPC metadata with which a client asks a member to fail a stream if the member has no leader.
pub(super) const REQUIRE_LEADER: &str = "hasleader";

type Responses = BoxStream<'static, Result<Vec<u8>, Status>>;

/// Accepts connections until the task is aborted.
pub(super) async fn serve(upstream: Arc<Upstream>, member: usize, listener: TcpListener) {
    loop {
        let accepted = listener.accept().await;
        // Each client keeps its own connection to the member, so that a slow reader delays only itself.
        let (Ok((socket, _)), Ok(mut members)) = (accepted, upstream.cluster.options.connect())
        else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let _ = socket.set_nodelay(true);
        let connection = Connection {
            upstream: upstream.clone(),
            member,
            session: members.swap_remove(member).session,
        };
        // This returns once it has spawned the connection's task.
        let incoming = stream::iter([Ok::<_, std::io::Error>(socket)]);
        let _ = Server::builder()
            .serve_with_incoming(connection, incoming)
            .await;
    }
}

#[derive(Clone)]
struct Connection {
    upstream: Arc<Upstream>,
    member: usize,
    session: Session,
}

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let connection = self.clone();
        Box::pin(async move {
            let path = request.uri().path();
            let Some(call) = Call::ALL
                .iter()
                .copied()
                .find(|call| call.path().path() == path)
            else {
                return Ok(Status::unimplemented("gauntlet: unknown method").into_http());
            };
            let mut grpc = Grpc::new(Bytes).max_decoding_message_size(usize::MAX);
            Ok(grpc
                .streaming(ForwardedCall { connection, call }, request)
                .await)
        })
    }
}

#[derive(Clone)]
struct ForwardedCall {
    connection: Connection,
    call: Call,
}

impl StreamingService<Vec<u8>> for ForwardedCall {
    type Response = Vec<u8>;
    type ResponseStream = Responses;
    type Future = BoxFuture<tonic::Response<Responses>, Status>;

    fn call(&mut self, request: tonic::Request<Streaming<Vec<u8>>>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move { this.forward(request).await.map(tonic::Response::new) })
    }
}

impl ForwardedCall {
    async fn forward(
        self,
        request: tonic::Request<Streaming<Vec<u8>>>,
    ) -> Result<Responses, Status> {
        let (metadata, _, mut requests) = request.into_parts();
        let responses = if self.call.is_client_streaming() {
            let this = self.clone();
            let mapped = requests.scan((), move |(), request| {
                ready(request.and_then(|bytes| this.map_request(&bytes)).ok())
            });
            self.send(&metadata, mapped.boxed()).await
        } else {
            let request = self.map_request(&requests.message().await?.unwrap_or_default())?;
            self.send_with_login(&metadata, request).await
        };
        let (upstream, call) = (self.connection.upstream, self.call);
        let responses = responses.inspect_err(|error| upstream.cluster.guard.observe_error(error));
        let responses = responses.map_err(relay_error)?.map(move |response| {
            let response =
                response.inspect_err(|error| upstream.cluster.guard.observe_error(error));
            upstream
                .namespace
                .unmap_response(call, response.map_err(relay_error)?)
        });
        Ok(responses.boxed())
    }

    fn map_request(&self, bytes: &[u8]) -> Result<Vec<u8>, Status> {
        let upstream = &self.connection.upstream;
        let feature = match self.call {
            Call::Compact => Some(Feature::Compact),
            Call::Defragment => Some(Feature::Defragment),
            Call::Alarm => Some(Feature::Alarm),
            Call::MoveLeader => Some(Feature::MoveLeader),
            Call::Snapshot => Some(Feature::Snapshot),
            _ => None,
        };
        let request = if feature.is_some_and(|feature| upstream.cluster.allowed.contains(&feature))
        {
            upstream.namespace.check_open()?;
            bytes.to_vec()
        } else {
            upstream.namespace.map_request(self.call, bytes)?
        };
        let may_use_reserve = upstream.is_probing.load(Ordering::SeqCst);
        upstream
            .cluster
            .guard
            .admit(self.call, &request, may_use_reserve)?;
        Ok(request)
    }

    /// Sends a single request, and renews the token if the member rejects it.
    async fn send_with_login(
        &self,
        metadata: &MetadataMap,
        request: Vec<u8>,
    ) -> Result<Streaming<Vec<u8>>, Status> {
        let status = match self
            .send(metadata, stream::iter([request.clone()]).boxed())
            .await
        {
            Ok(responses) => return Ok(responses),
            Err(status) => status,
        };
        let is_outdated = is_auth_old_revision(status.code() as i32, status.message());
        if !is_outdated && !needs_login(&status) {
            return Err(status);
        }
        self.connection
            .upstream
            .log_in(self.connection.member)
            .await?;
        if is_outdated {
            // Members detect this when they apply the request, so it is not certain to have had no effect.
            return Err(Status::unavailable("gauntlet: the auth token was outdated"));
        }
        self.send(metadata, stream::iter([request]).boxed()).await
    }

    async fn send(
        &self,
        metadata: &MetadataMap,
        requests: BoxStream<'static, Vec<u8>>,
    ) -> Result<Streaming<Vec<u8>>, Status> {
        let Connection {
            upstream,
            member,
            session,
        } = &self.connection;
        let mut request = upstream.session(*member).await.with_token(requests);
        if let Some(value) = metadata.get(REQUIRE_LEADER) {
            request.metadata_mut().insert(REQUIRE_LEADER, value.clone());
        }
        let mut client = session.client().await?;
        Ok(client
            .streaming(request, self.call.path(), Bytes)
            .await?
            .into_inner())
    }
}

/// Returns a member's error to the client unchanged. If the connection to the member failed instead, returns an error
/// that leaves the outcome unknown.
fn relay_error(status: Status) -> Status {
    if status.source().is_some() {
        Status::unavailable(format!("gauntlet: {}", explain(&status)))
    } else {
        Status::new(status.code(), status.message())
    }
}
