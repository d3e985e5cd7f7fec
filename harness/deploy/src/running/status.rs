//! Identifies a member of a running cluster, with the permissions that the user has.

use api::errors::{is_learner, is_permission_denied};
use api::pb::etcdserverpb as pb;
use checker::history::{RangeRequest, Request};
use checker::measure::MetricSelector;
use client::connect::{MemberConnection, RESPONSE_TIMEOUT, within};
use tonic::Status;

/// Logs in, and returns the member's Status and whether the user may request it. etcd 3.6.0 to 3.6.11 permit that only
/// to root. For other users, the result has only the IDs, the version, the sizes and `is_learner`.
pub(super) async fn read(
    connection: &mut MemberConnection,
    key_prefix: &str,
) -> Result<(pb::StatusResponse, bool), Status> {
    connection.log_in().await?;
    let (mut status, is_permitted) = match connection.status().await {
        Err(error) if is_permission_denied(error.code() as i32, error.message()) => {
            (derive_from_range(connection, key_prefix).await?, false)
        }
        status => (status?, true),
    };
    if status.db_size_quota == 0
        && let Some(page) = connection.metrics().await
        && let Some(sizes) = with_sizes_of(&page, &status)
    {
        status = sizes;
    }
    Ok((status, is_permitted))
}

/// Takes the quota and the database's sizes from `/metrics`. The Status of etcd before 3.6 has no quota.
fn with_sizes_of(page: &str, status: &pb::StatusResponse) -> Option<pb::StatusResponse> {
    let metric = |name: &str| Some(name.parse::<MetricSelector>().ok()?.sum(page).ok()? as i64);
    Some(pb::StatusResponse {
        db_size_quota: metric("etcd_server_quota_backend_bytes")?,
        db_size: metric("etcd_mvcc_db_total_size_in_bytes")?,
        db_size_in_use: metric("etcd_mvcc_db_total_size_in_use_in_bytes")?,
        ..status.clone()
    })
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

    #[test]
    fn metrics_give_the_quota() {
        let page = "etcd_server_quota_backend_bytes 3e+05\netcd_mvcc_db_total_size_in_bytes 20480\n\
                    etcd_mvcc_db_total_size_in_use_in_bytes 16384\n";
        let status = with_sizes_of(page, &pb::StatusResponse::default()).unwrap();
        let sizes = (status.db_size_quota, status.db_size, status.db_size_in_use);
        assert_eq!(sizes, (300_000, 20_480, 16_384));
    }

    #[tokio::test]
    async fn a_user_without_status_or_metrics_must_pass_a_budget() {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let options = ConnectOptions {
            endpoints: vec![incoming.local_addr().unwrap().to_string()],
            ..Default::default()
        };
        tokio::spawn(Server::builder().serve_with_incoming(StrictMember, incoming));
        let connect = |prefix: &str, budget| {
            RunningCluster::connect(options.clone(), prefix.into(), Vec::new(), budget)
        };
        let error = connect("/mine/", None).await.unwrap_err().to_string();
        assert!(error.contains("--write-budget"), "{error}");
        let cluster = connect("/mine/", Some(16 << 20)).await.unwrap();
        assert_eq!(
            (cluster.members[0].id, cluster.permits_status()),
            (7, false)
        );
        assert!(cluster.describe_budget().starts_with("16 MiB"));
        let error = connect("/theirs/", None).await.unwrap_err().to_string();
        assert!(error.contains("--key-prefix"), "{error}");
    }
}
