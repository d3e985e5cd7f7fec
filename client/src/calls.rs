//! Lists etcd's gRPC methods from the protobuf descriptors, and converts their messages from and to JSON.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, Kind, MessageDescriptor,
    ReflectMessage as _,
};
use serde_json::Value;
use tonic::codegen::http::uri::PathAndQuery;

/// A gRPC method, named like `KV/Put`.
pub struct Call {
    pub name: String,
    pub path: PathAndQuery,
    pub input: MessageDescriptor,
    output: MessageDescriptor,
    pub is_client_streaming: bool,
}

static CALLS: LazyLock<BTreeMap<String, Call>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(api::pb::DESCRIPTORS)
        .unwrap_or_else(|error| unreachable!("compiled with this program: {error}"));
    let services = pool
        .services()
        .filter(|service| !service.package_name().starts_with("grpc"));
    let calls = services.flat_map(|service| {
        let methods: Vec<_> = service.methods().collect();
        methods.into_iter().map(move |method| {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let path = path.parse();
            Call {
                name: format!("{}/{}", service.name(), method.name()),
                path: path.unwrap_or_else(|error| unreachable!("names are a path: {error}")),
                input: method.input(),
                output: method.output(),
                is_client_streaming: method.is_client_streaming(),
            }
        })
    });
    calls.map(|call| (call.name.clone(), call)).collect()
});

pub fn all() -> impl Iterator<Item = &'static Call> {
    CALLS.values()
}

pub fn names() -> Vec<&'static str> {
    all().map(|call| call.name.as_str()).collect()
}

pub fn find(name: &str) -> Option<&'static Call> {
    CALLS.get(name)
}

impl Call {
    /// Whether the response stream stays open indefinitely.
    pub fn is_open_ended(&self) -> bool {
        self.is_client_streaming || self.name == "Election/Observe"
    }

    /// Whether the call may block until another client acts.
    pub fn waits(&self) -> bool {
        matches!(self.name.as_str(), "Lock/Lock" | "Election/Campaign")
    }

    /// Whether the call can modify keys.
    pub fn writes(&self) -> bool {
        let reads = [
            "KV/Range",
            "KV/RangeStream",
            "Lease/LeaseLeases",
            "Lease/LeaseTimeToLive",
            "Election/Leader",
        ];
        let service = self.name.split('/').next().unwrap_or_default();
        ["KV", "Lease", "Lock", "Election"].contains(&service)
            && !reads.contains(&self.name.as_str())
            && !self.is_open_ended()
    }

    pub fn encode(&self, request: &Value) -> Result<Vec<u8>, String> {
        Ok(self.message(request)?.encode_to_vec())
    }

    /// Like [`Self::encode`], but sends empty bytes and strings with length 0, which is equivalent to omitting them.
    pub fn encode_with_empty_fields(&self, request: &Value) -> Result<Vec<u8>, String> {
        Ok(with_empty_fields(self.message(request)?))
    }

    fn message(&self, request: &Value) -> Result<DynamicMessage, String> {
        let nothing = Value::Object(serde_json::Map::new());
        let request = match request {
            Value::Null => &nothing,
            given => given,
        };
        let options = DeserializeOptions::new().deny_unknown_fields(true);
        DynamicMessage::deserialize_with_options(self.input.clone(), request, &options)
            .map_err(|error| format!("{} does not accept this request: {error}", self.name))
    }

    /// Decodes a response to JSON. Returns null if the bytes are invalid.
    pub fn decode(&self, response: &[u8]) -> Value {
        let message = DynamicMessage::decode(self.output.clone(), response);
        message.map_or(Value::Null, |message| {
            serde_json::to_value(message).unwrap_or_default()
        })
    }
}

fn with_empty_fields(mut message: DynamicMessage) -> Vec<u8> {
    let mut added = Vec::new();
    for field in message.descriptor().fields() {
        let mut add =
            |content| prost::encoding::bytes::encode(field.number(), &content, &mut added);
        match (field.kind(), message.has_field(&field)) {
            (Kind::Bytes | Kind::String, false)
                if !field.is_list() && !field.supports_presence() =>
            {
                add(Vec::new());
            }
            (Kind::Message(_), true) => {
                let value = message.take_field(&field);
                let each = value
                    .iter()
                    .flat_map(|value| value.as_list().unwrap_or(std::slice::from_ref(value)));
                for inner in each.filter_map(|value| value.as_message()) {
                    add(with_empty_fields(inner.clone()));
                }
            }
            _ => {}
        }
    }
    [message.encode_to_vec(), added].concat()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn empty_fields_change_the_bytes_and_not_the_request() {
        let range = json!({"key": "YQ==", "limit": "1"});
        let bytes = find("KV/Range").unwrap().encode_with_empty_fields(&range);
        assert_eq!(bytes.unwrap(), [10, 1, b'a', 24, 1, 18, 0]);

        let txn = find("KV/Txn").unwrap();
        let inner = json!({"requestTxn": {"failure": [{"requestRange": range}]}});
        let request =
            json!({"compare": [{"version": "0"}], "success": [inner, {"requestPut": {}}, {}]});
        let [plain, long] =
            [txn.encode(&request), txn.encode_with_empty_fields(&request)].map(Result::unwrap);
        // Two bytes each for the comparison's key, the range's end, and the put's key and value. The comparison's end
        // has the number 64, and takes three.
        assert_eq!(long.len(), plain.len() + 4 * 2 + 3);
        let decode = |bytes: &[u8]| api::pb::etcdserverpb::TxnRequest::decode(bytes).unwrap();
        assert_eq!(decode(&long), decode(&plain));
    }

    #[test]
    fn requests_are_written_as_etcds_gateway_takes_them() {
        let grant = find("Lease/LeaseGrant").unwrap();
        let bytes = grant.encode(&json!({"TTL": "60", "ID": "7"})).unwrap();
        assert_eq!(bytes, [8, 60, 16, 7]);
        let error = grant.encode(&json!({"TTLL": 1})).unwrap_err();
        assert!(error.contains("TTLL"), "{error}");
        let odd = json!({"sort_order": 99});
        assert!(find("KV/Range").unwrap().encode(&odd).is_ok());
        assert!(all().count() > 45 && find("Lock/Lock").unwrap().waits());
    }

    #[test]
    fn the_built_in_bug_files_name_only_values_that_findings_can_have() {
        assert_eq!(scenarios::bugs::built_in_warnings(&names()), [""; 0]);
    }
}
