//! etcd's gRPC methods, and the conversion of their messages from and to JSON.

use std::fmt;
use std::sync::LazyLock;

use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor,
    ReflectMessage as _,
};
use serde_json::Value;
use tonic::codegen::http::uri::PathAndQuery;

macro_rules! calls {
    ($($package:ident.$service:ident { $($method:ident)* })*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum GrpcService { $($service,)* }

        /// A gRPC method of etcd's v3 API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Call { $($($method,)*)* }

        impl Call {
            pub const ALL: &[Self] = &[$($(Self::$method,)*)*];

            /// The name in files and messages, such as `KV/Put`.
            pub fn name(self) -> &'static str {
                match self { $($(Self::$method => concat!(stringify!($service), "/", stringify!($method)),)*)* }
            }

            pub fn service(self) -> GrpcService {
                match self { $($(Self::$method)|* => GrpcService::$service,)* }
            }

            /// The HTTP/2 path, such as `/etcdserverpb.KV/Put`.
            pub fn path(self) -> PathAndQuery {
                PathAndQuery::from_static(match self {
                    $($(Self::$method => concat!(
                        "/", stringify!($package), ".", stringify!($service), "/", stringify!($method)
                    ),)*)*
                })
            }
        }
    };
}

// Sorted by name. The order determines which sequence a hunt generates from a seed.
calls! {
    etcdserverpb.Auth {
        AuthDisable AuthEnable AuthStatus Authenticate
        RoleAdd RoleDelete RoleGet RoleGrantPermission RoleList RoleRevokePermission
        UserAdd UserChangePassword UserDelete UserGet UserGrantRole UserList UserRevokeRole
    }
    etcdserverpb.Cluster { MemberAdd MemberList MemberPromote MemberRemove MemberUpdate }
    v3electionpb.Election { Campaign Leader Observe Proclaim Resign }
    etcdserverpb.KV { Compact DeleteRange Put Range RangeStream Txn }
    etcdserverpb.Lease { LeaseGrant LeaseKeepAlive LeaseLeases LeaseRevoke LeaseTimeToLive }
    v3lockpb.Lock { Lock Unlock }
    etcdserverpb.Maintenance { Alarm Defragment Downgrade Hash HashKV MoveLeader Snapshot Status }
    etcdserverpb.Watch { Watch }
}

/// The descriptors of etcd's methods, in the order of [`Call::ALL`].
static DESCRIPTORS: LazyLock<Vec<MethodDescriptor>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(api::pb::DESCRIPTORS)
        .unwrap_or_else(|error| unreachable!("compiled with this program: {error}"));
    let mut methods: Vec<_> = pool
        .services()
        .filter(|service| !service.package_name().starts_with("grpc"))
        .flat_map(|service| Vec::from_iter(service.methods()))
        .collect();
    methods.sort_by_cached_key(|method| {
        format!("{}/{}", method.parent_service().name(), method.name())
    });
    methods
});

pub fn names() -> Vec<&'static str> {
    Call::ALL.iter().map(|call| call.name()).collect()
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Call {
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|call| call.name() == name)
    }

    fn descriptor(self) -> &'static MethodDescriptor {
        &DESCRIPTORS[self as usize]
    }

    pub fn input(self) -> MessageDescriptor {
        self.descriptor().input()
    }

    /// The type of the response message.
    pub fn output(self) -> MessageDescriptor {
        self.descriptor().output()
    }

    pub fn is_client_streaming(self) -> bool {
        matches!(self, Self::LeaseKeepAlive | Self::Watch)
    }

    pub fn is_unary(self) -> bool {
        !self.is_client_streaming() && !self.descriptor().is_server_streaming()
    }

    /// Whether the response stream stays open indefinitely.
    pub fn is_open_ended(self) -> bool {
        self.is_client_streaming() || self == Self::Observe
    }

    /// Whether the call may block until another client acts.
    pub fn waits(self) -> bool {
        matches!(self, Self::Lock | Self::Campaign)
    }

    /// Whether the call belongs to the Lock or Election service, which write keys that their requests do not name.
    pub fn is_lock_or_election(self) -> bool {
        matches!(self.service(), GrpcService::Lock | GrpcService::Election)
    }

    /// Whether the call can modify keys.
    pub fn writes(self) -> bool {
        use Call::*;
        matches!(
            self,
            Put | DeleteRange | Txn | Compact | LeaseGrant | LeaseRevoke
        ) || matches!(self, Lock | Unlock | Campaign | Proclaim | Resign)
    }

    pub fn encode(self, request: &Value) -> Result<Vec<u8>, String> {
        Ok(self.message(request)?.encode_to_vec())
    }

    /// Like [`Self::encode`], but sends empty bytes and strings with length 0, which is equivalent to omitting them.
    pub fn encode_with_empty_fields(self, request: &Value) -> Result<Vec<u8>, String> {
        Ok(with_empty_fields(self.message(request)?))
    }

    fn message(self, request: &Value) -> Result<DynamicMessage, String> {
        let nothing = Value::Object(serde_json::Map::new());
        let request = if request.is_null() { &nothing } else { request };
        let options = DeserializeOptions::new().deny_unknown_fields(true);
        DynamicMessage::deserialize_with_options(self.input(), request, &options)
            .map_err(|error| format!("{self} does not accept this request: {error}"))
    }

    /// Decodes a response to JSON. Returns null if the bytes are invalid.
    pub fn decode(self, response: &[u8]) -> Value {
        let message = DynamicMessage::decode(self.descriptor().output(), response);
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
    fn the_table_matches_the_protobuf_descriptors() {
        assert_eq!(Call::ALL.len(), DESCRIPTORS.len());
        for &call in Call::ALL {
            let method = call.descriptor();
            let service = method.parent_service();
            assert_eq!(call.name(), format!("{}/{}", service.name(), method.name()));
            assert_eq!(
                call.path().as_str(),
                format!("/{}/{}", service.full_name(), method.name())
            );
            assert_eq!(
                call.is_client_streaming(),
                method.is_client_streaming(),
                "{call}"
            );
            assert_eq!(Call::from_name(call.name()), Some(call));
        }
    }

    #[test]
    fn explicit_empty_fields_change_the_encoding_but_not_the_request() {
        let range = json!({"key": "YQ==", "limit": "1"});
        let bytes = Call::Range.encode_with_empty_fields(&range);
        assert_eq!(bytes.unwrap(), [10, 1, b'a', 24, 1, 18, 0]);

        let txn = Call::Txn;
        let inner = json!({"requestTxn": {"failure": [{"requestRange": range}]}});
        let request =
            json!({"compare": [{"version": "0"}], "success": [inner, {"requestPut": {}}, {}]});
        let [plain, long] =
            [txn.encode(&request), txn.encode_with_empty_fields(&request)].map(Result::unwrap);
        // Two bytes each for the comparison's key, the range's `range_end`, and the put's key and
        // value. The comparison's `range_end` is field 64, and takes three.
        assert_eq!(long.len(), plain.len() + 4 * 2 + 3);
        let decode = |bytes: &[u8]| api::pb::etcdserverpb::TxnRequest::decode(bytes).unwrap();
        assert_eq!(decode(&long), decode(&plain));
    }

    #[test]
    fn requests_are_encoded_from_the_json_of_etcds_gateway() {
        let grant = Call::LeaseGrant;
        let bytes = grant.encode(&json!({"TTL": "60", "ID": "7"})).unwrap();
        assert_eq!(bytes, [8, 60, 16, 7]);
        let error = grant.encode(&json!({"TTLL": 1})).unwrap_err();
        assert!(error.contains("TTLL"), "{error}");
        let odd = json!({"sort_order": 99});
        assert!(Call::Range.encode(&odd).is_ok());
    }

    #[test]
    fn the_built_in_bug_files_name_only_values_that_findings_can_have() {
        assert_eq!(scenarios::bugs::built_in_warnings(&names()), [""; 0]);
    }
}
