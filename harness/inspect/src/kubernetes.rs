//! Reads the keys and values that a Kubernetes API server writes.

use prost::Message;
use serde::Deserialize;

/// The usual `--etcd-prefix` values, and OpenShift's.
const PREFIXES: [&str; 3] = ["registry", "kubernetes.io", "openshift.io"];
const PROTOBUF_MAGIC: &[u8] = b"k8s\0";
const ENCRYPTED_MAGIC: &[u8] = b"k8s:enc:";

/// Maps storage paths to Kubernetes kinds, for the resources that are often encrypted or are stored under another name.
const KINDS: [(&str, &str); 7] = [
    ("secrets", "Secret"),
    ("configmaps", "ConfigMap"),
    ("pods", "Pod"),
    ("events", "Event"),
    ("minions", "Node"),
    ("services/specs", "Service"),
    ("services/endpoints", "Endpoints"),
];
/// The API server's own records. Their values have the kinds of API objects, but the API does not list them.
const INTERNAL_RESOURCES: [&str; 3] = ["masterleases", "peerserverleases", "ranges"];

/// The parts of a key such as `/registry/pods/shop/web-0`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ObjectKey<'k> {
    /// The storage path of the resource, such as `pods` or `example.com/widgets`.
    pub(crate) resource: &'k str,
    pub(crate) namespace: Option<&'k str>,
    pub(crate) name: &'k str,
}

/// `runtime.Unknown`, the envelope of a protobuf value.
#[derive(Message)]
struct Envelope {
    #[prost(message, optional, tag = "1")]
    type_meta: Option<TypeMeta>,
}

#[derive(Message, Deserialize)]
struct TypeMeta {
    #[prost(string, tag = "2")]
    kind: String,
}

impl<'k> ObjectKey<'k> {
    /// Parses a key that Kubernetes wrote; `None` for other keys. Under an unusual prefix, the key is recognised by the
    /// format of its value.
    pub(crate) fn parse(key: &'k [u8], value: &[u8]) -> Option<Self> {
        let path = std::str::from_utf8(key).ok()?.strip_prefix('/')?;
        if path.contains(char::is_control) {
            return None;
        }
        let after_first = |path: &'k str| Some(path.split_once('/')?.1);
        let is_prefix = |path: &&str| {
            path.split('/')
                .next()
                .is_some_and(|first| PREFIXES.contains(&first))
        };
        let mut suffixes = std::iter::successors(Some(path), |path| after_first(path)).take(3);
        let has_magic = [PROTOBUF_MAGIC, ENCRYPTED_MAGIC, br#"{"apiVersion":"#]
            .iter()
            .any(|magic| value.starts_with(magic));
        let path = after_first(suffixes.find(is_prefix).or(has_magic.then_some(path))?)?;

        let (first, mut rest) = path.split_once('/')?;
        if first.contains('.') || first == "services" {
            rest = after_first(rest)?;
        }
        let resource = &path[..path.len() - rest.len() - 1];
        let (namespace, name) = match rest.split_once('/') {
            Some((namespace, name)) => (Some(namespace), name),
            None => (None, rest),
        };
        Some(Self {
            resource,
            namespace,
            name,
        })
    }

    /// The object's kind. `None` if the value is encrypted or damaged, or if it is not an API object.
    pub(crate) fn kind(&self, value: &[u8]) -> Option<String> {
        if INTERNAL_RESOURCES.contains(&self.resource) {
            return None;
        }
        let known = KINDS
            .iter()
            .find(|(resource, _)| *resource == self.resource);
        known
            .map(|(_, kind)| (*kind).to_owned())
            .or_else(|| kind_of(value))
    }

    /// Names the Kubernetes object for display, for example `Pod shop/web-0`.
    pub(crate) fn describe(&self, value: &[u8]) -> String {
        let kind = self.kind(value).unwrap_or_else(|| self.resource.to_owned());
        match self.namespace {
            Some(namespace) => format!("{kind} {namespace}/{}", self.name),
            None => format!("{kind} {}", self.name),
        }
    }
}

fn kind_of(value: &[u8]) -> Option<String> {
    let TypeMeta { kind } = match value.strip_prefix(PROTOBUF_MAGIC) {
        Some(envelope) => Envelope::decode(envelope).ok()?.type_meta?,
        None => serde_json::from_slice(value).ok()?,
    };
    // In a damaged value, this field could extend into the object's content.
    let is_name = (1..64).contains(&kind.len()) && kind.chars().all(|c| c.is_ascii_alphanumeric());
    is_name.then_some(kind)
}

/// Whether a value is a secret that must never be shown. It is enough that either the key or the value says so, since
/// the other may be damaged.
pub(crate) fn is_secret(key: &[u8], value: &[u8]) -> bool {
    // k3s keeps its certificates under `/bootstrap`, and OpenShift its tokens under `oauth`.
    let is_secret_part = |part: &[u8]| matches!(part, b"secrets" | b"oauth");
    key.split(|byte| *byte == b'/').any(is_secret_part)
        || key.starts_with(b"/bootstrap/")
        || value.starts_with(ENCRYPTED_MAGIC)
        || kind_of(value).is_some_and(|kind| kind == "Secret")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn protobuf(kind: &str, content: &str) -> Vec<u8> {
        let type_meta = Some(TypeMeta { kind: kind.into() });
        let mut value = [PROTOBUF_MAGIC, &Envelope { type_meta }.encode_to_vec()].concat();
        prost::encoding::string::encode(2, &content.to_owned(), &mut value);
        value
    }

    #[test]
    fn keys_are_described_as_kind_namespace_and_name() {
        let json = br#"{"apiVersion":"a.io/v1","spec":{"kind":"Inner"},"kind":"Widget"}"#.to_vec();
        for (key, value, expected) in [
            (
                "/registry/deployments/shop/web",
                protobuf("Deployment", ""),
                Some("Deployment shop/web"),
            ),
            ("/registry/minions/node-1", Vec::new(), Some("Node node-1")),
            (
                "/registry/services/specs/shop/web",
                Vec::new(),
                Some("Service shop/web"),
            ),
            (
                "/registry/a.io/widgets/shop/w",
                json.clone(),
                Some("Widget shop/w"),
            ),
            ("/tenant/a.io/widgets/w", json, Some("Widget w")),
            (
                "/kubernetes.io/secrets/shop/db",
                b"k8s:enc:aescbc:v1:k:".to_vec(),
                Some("Secret shop/db"),
            ),
            (
                "/a/registry/leases/shop/l",
                b"k8s:enc:".to_vec(),
                Some("leases shop/l"),
            ),
            (
                "/registry/masterleases/10.0.0.1",
                protobuf("Endpoints", ""),
                Some("masterleases 10.0.0.1"),
            ),
            ("/registry/health", Vec::new(), None),
            ("/apisix/routes/1", b"{}".to_vec(), None),
        ] {
            let object = ObjectKey::parse(key.as_bytes(), &value);
            assert_eq!(
                object.map(|object| object.describe(&value)).as_deref(),
                expected,
                "{key}"
            );
        }
    }

    #[test]
    fn a_secret_is_recognised_by_its_key_or_its_value() {
        assert!(is_secret(b"/any/prefix/secrets/shop/db", b"damaged"));
        assert!(is_secret(
            b"/registry/secrEts/shop/db",
            &protobuf("Secret", "x")
        ));
        assert!(is_secret(b"copy", br#"{"kind":"Secret","data":{}}"#));
        assert!(!is_secret(
            b"/registry/pods/shop/web",
            &protobuf("Pod", "Secret")
        ));
    }
}
