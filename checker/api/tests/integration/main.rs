//! Tests that need no etcd binary.

#[cfg(feature = "grpc")]
mod descriptors;
#[cfg(feature = "grpc")]
mod loopback;
mod seen;
mod tables;
