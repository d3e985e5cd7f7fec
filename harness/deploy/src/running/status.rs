//! Identifies a member of a running cluster, with the permissions that the user has.

use api::errors::{is_learner, is_permission_denied};
use api::pb::etcdserverpb as pb;
use checker::history::{RangeRequest, Request};
use client::connect::{MemberConnection, RESPONSE_TIMEOUT, within};
use tonic::Status;

/// Logs in, and returns the member's Status and whether the user may request it. etcd 3.6.0 to 3.6.11 permit that only
/// to root. For other users, the result has only the IDs, the version and `is_learner`.
pub(super) async fn read(
    connection: &mut MemberConnection,
    key_prefix: &str,
) -> Result<(pb::StatusResponse, bool), Status> {
    connection.log_in().await?;
    match connection.status().await {
        Err(error) if is_permission_denied(error.code() as i32, error.message()) => {
            Ok((derive_from_range(connection, key_prefix).await?, false))
        }
        status => Ok((status?, true)),
    }
}

async fn derive_from_range(
    connection: &mut MemberConnection,
    key_prefix: &str,
) -> Result<pb::StatusResponse, Status> {
    let mut status = pb::StatusResponse {
        version: connection.version().await.unwrap_or_default(),
        ..Default::default()
    };
    let read = Request::Range(RangeRequest {
        key: format!("{key_prefix}0").into(),
        ..RangeRequest::default()
    });
    match within(RESPONSE_TIMEOUT, connection.session.send(&read)).await {
        Ok(response) => {
            status.header = response.header().map(|header| pb::ResponseHeader {
                cluster_id: header.cluster_id,
                member_id: header.member_id,
                ..Default::default()
            });
        }
        Err(error) if is_learner(error.code() as i32, error.message()) => status.is_learner = true,
        Err(error) if is_permission_denied(error.code() as i32, error.message()) => {
            return Err(Status::permission_denied(format!(
                "cannot read under {key_prefix}; pass a --key-prefix that this user may read and write"
            )));
        }
        Err(error) => return Err(error),
    }
    Ok(status)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::{Ready, ready};
    use std::task::{Context, Poll};

    use client::connect::ConnectOptions;
    use prost::Message as _;
    use tonic::body::Body;
    use tonic::codegen::{BoxFuture, Service, http};
    use tonic::server::{Grpc, UnaryService};
    use tonic::transport::server::{Server, TcpIncoming};

    use super::*;
    use crate::RunningCluster;

    /// A member that permits nothing but reads under `/mine/`.
    #[derive(Clone)]
    struct StrictMember;

    impl UnaryService<Vec<u8>> for StrictMember {
        type Response = Vec<u8>;
        type Future = Ready<Result<tonic::Response<Vec<u8>>, Status>>;

        fn call(&mut self, request: tonic::Request<Vec<u8>>) -> Self::Future {
            let range = pb::RangeRequest::decode(&request.get_ref()[..]).unwrap();
            if !range.key.starts_with(b"/mine/") {
                return ready(Err(Status::permission_denied(
                    "etcdserver: permission denied",
                )));
            }
            let mut response = pb::RangeResponse::default();
            response.header.get_or_insert_default().member_id = 7;
            ready(Ok(response.encode_to_vec().into()))
        }
    }

    impl Service<http::Request<Body>> for StrictMember {
        type Response = http::Response<Body>;
        type Error = Infallible;
        type Future = BoxFuture<Self::Response, Infallible>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: http::Request<Body>) -> Self::Future {
            Box::pin(async { Ok(Grpc::new(api::codec::Bytes).unary(Self, request).await) })
        }
    }

    #[tokio::test]
    async fn a_user_without_status_gets_the_default_budget() {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let options = ConnectOptions {
            endpoints: vec![incoming.local_addr().unwrap().to_string()],
            ..Default::default()
        };
        tokio::spawn(Server::builder().serve_with_incoming(StrictMember, incoming));
        let connect =
            |prefix: &str| RunningCluster::connect(options.clone(), prefix.into(), Vec::new());
        let cluster = connect("/mine/").await.unwrap();
        assert_eq!(
            (cluster.members[0].id, cluster.permits_status()),
            (7, false)
        );
        assert!(cluster.describe_budget().starts_with("16 MiB"));
        let error = connect("/theirs/").await.unwrap_err().to_string();
        assert!(error.contains("--key-prefix"), "{error}");
    }
}
