//! The wire types and the gRPC client and server code, generated from `proto/` by `generate.rs`.
//!
//! Keys, values and other byte strings are `Vec<u8>`. Field names are snake case where etcd's
//! are camel case (`peer_urls`, `raft_applied_index`): names never reach the wire.
//!
//! ```
//! use api::pb::etcdserverpb::{self, kv_client::KvClient};
//!
//! async fn put(endpoint: String) -> Result<i64, Box<dyn std::error::Error>> {
//!     let mut kv = KvClient::connect(endpoint).await?;
//!     let request = etcdserverpb::PutRequest {
//!         key: b"k".to_vec(),
//!         value: b"v".to_vec(),
//!         ..Default::default()
//!     };
//!     let response = kv.put(request).await?.into_inner();
//!     Ok(response.header.map_or(0, |header| header.revision))
//! }
//! ```

/// Package `etcdserverpb`: the services KV, Watch, Lease, Cluster, Maintenance and Auth.
#[allow(unreachable_pub, clippy::all)]
pub mod etcdserverpb {
    include!("../generated/etcdserverpb.rs");
}

#[allow(unreachable_pub, clippy::all)]
pub mod v3lockpb {
    include!("../generated/v3lockpb.rs");
}

#[allow(unreachable_pub, clippy::all)]
pub mod v3electionpb {
    include!("../generated/v3electionpb.rs");
}

/// Package `storagepb`: etcd's on-disk formats.
#[allow(unreachable_pub, clippy::all)]
pub mod storagepb {
    include!("../generated/storagepb.rs");
}

/// Package `mvccpb`: stored pairs and change events.
#[allow(unreachable_pub, clippy::all)]
pub mod mvccpb {
    include!("../generated/mvccpb.rs");
}

/// Package `authpb`: users, roles and permissions.
#[allow(unreachable_pub, clippy::all)]
pub mod authpb {
    include!("../generated/authpb.rs");
}

/// Package `grpc.health.v1`: the standard health service.
///
/// etcd 3.4 and 3.5.1 always report SERVING, so this does not indicate readiness.
#[allow(unreachable_pub, clippy::all)]
pub mod health {
    include!("../generated/grpc.health.v1.rs");
}

/// The compiled descriptors (an encoded `google.protobuf.FileDescriptorSet`).
pub const DESCRIPTORS: &[u8] = include_bytes!("../generated/descriptors.bin");
