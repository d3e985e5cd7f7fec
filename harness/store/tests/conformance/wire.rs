//! Untyped gRPC calls. Methods and message types are looked up in the descriptors, so that the same
//! code sends, prints and compares every field of every call.

use std::sync::LazyLock;
use std::time::Duration;

use api::codec::Bytes;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming, client::Grpc};

/// The response timeout.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(api::pb::DESCRIPTORS).unwrap());

/// `name` is like `KV/Put`.
pub(crate) fn method(name: &str) -> MethodDescriptor {
    let (service, method) = name.split_once('/').unwrap();
    let service = POOL
        .get_service_by_name(&format!("etcdserverpb.{service}"))
        .unwrap_or_else(|| panic!("no service for {name}"));
    let found = service.methods().find(|known| known.name() == method);
    found.unwrap_or_else(|| panic!("no method {name}"))
}

/// `name` is fully qualified, like `mvccpb.Event`.
pub(crate) fn message(name: &str) -> MessageDescriptor {
    POOL.get_message_by_name(name).unwrap()
}

/// Converts a generated message to a dynamic one.
pub(crate) fn dynamic(
    descriptor: MessageDescriptor,
    message: &impl prost::Message,
) -> DynamicMessage {
    DynamicMessage::decode(descriptor, message.encode_to_vec().as_slice()).unwrap()
}

/// Converts a dynamic message to a generated one.
pub(crate) fn typed<M: prost::Message + Default>(message: &DynamicMessage) -> M {
    M::decode(prost::Message::encode_to_vec(message).as_slice()).unwrap()
}

async fn client(channel: &Channel) -> Result<Grpc<Channel>, Status> {
    let mut client = Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
    client
        .ready()
        .await
        .map_err(|error| Status::unknown(format!("client: {error}")))?;
    Ok(client)
}

fn path(name: &str) -> PathAndQuery {
    format!("/etcdserverpb.{name}").parse().unwrap()
}

/// A request that carries a token.
pub(crate) fn with_token<T>(message: T, token: Option<&str>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        let token = MetadataValue::try_from(token).unwrap();
        request.metadata_mut().insert("token", token);
    }
    request
}

fn late() -> Status {
    Status::deadline_exceeded(format!("client: no answer in {PATIENCE:?}"))
}

/// Makes a unary call.
pub(crate) async fn call(
    channel: &Channel,
    name: &str,
    message: &DynamicMessage,
    token: Option<&str>,
) -> Result<DynamicMessage, Status> {
    let body = prost::Message::encode_to_vec(message);
    let ask = async {
        let mut client = client(channel).await?;
        client
            .unary(with_token(body, token), path(name), Bytes)
            .await
    };
    let answer = tokio::time::timeout(PATIENCE, ask)
        .await
        .map_err(|_| late())??;
    DynamicMessage::decode(method(name).output(), answer.get_ref().as_slice())
        .map_err(|error| Status::internal(format!("client: {error}")))
}

/// Makes a server-streaming call and collects all responses.
pub(crate) async fn collect(
    channel: &Channel,
    name: &str,
    message: &DynamicMessage,
    token: Option<&str>,
) -> Result<Vec<DynamicMessage>, Status> {
    let body = prost::Message::encode_to_vec(message);
    let ask = async {
        let mut client = client(channel).await?;
        let answer = client
            .server_streaming(with_token(body, token), path(name), Bytes)
            .await?;
        let mut stream: Streaming<Vec<u8>> = answer.into_inner();
        let mut all = Vec::new();
        while let Some(item) = stream.message().await? {
            let item = DynamicMessage::decode(method(name).output(), item.as_slice())
                .map_err(|error| Status::internal(format!("client: {error}")))?;
            all.push(item);
        }
        Ok(all)
    };
    tokio::time::timeout(PATIENCE, ask)
        .await
        .map_err(|_| late())?
}
