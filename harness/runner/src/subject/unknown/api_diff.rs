//! Compares a build's API with gauntlet's own. Messages are matched by the RPCs and field numbers that lead to them,
//! since their names never reach the wire.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto, MethodDescriptorProto};
use reports::suite::{PartKind, UnknownPart};

/// The packages of etcd's services. Before 3.7, their descriptors do not name a Go package.
const PACKAGES: [&str; 3] = ["etcdserverpb", "v3lockpb", "v3electionpb"];

#[derive(Default)]
struct Api<'a> {
    /// etcd's RPCs, by package and `Service/Method`.
    methods: BTreeMap<(&'a str, String), &'a MethodDescriptorProto>,
    /// All messages, by the name with which fields refer to them, such as `.mvccpb.Event`.
    messages: BTreeMap<String, &'a DescriptorProto>,
}

impl<'a> Api<'a> {
    fn of(files: &'a [FileDescriptorProto]) -> Self {
        let mut api = Self::default();
        for file in files {
            api.add_messages(&format!(".{}", file.package()), &file.message_type);
            if !is_etcds(file) {
                continue;
            }
            for service in &file.service {
                for method in &service.method {
                    let name = format!("{}/{}", service.name(), method.name());
                    api.methods.insert((file.package(), name), method);
                }
            }
        }
        api
    }

    fn add_messages(&mut self, scope: &str, messages: &'a [DescriptorProto]) {
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.add_messages(&name, &message.nested_type);
            self.messages.insert(name, message);
        }
    }
}

/// A binary also has the services of its libraries, such as gRPC's and OpenTelemetry's.
fn is_etcds(file: &FileDescriptorProto) -> bool {
    let go_package = file.options.as_ref().map(|options| options.go_package());
    PACKAGES.contains(&file.package())
        || go_package.is_some_and(|path| path.starts_with("go.etcd.io/"))
}

/// The RPCs of `build` that `known` lacks, and the fields that it lacks in the messages of the other RPCs.
pub(super) fn unknown_parts(
    build: &[FileDescriptorProto],
    known: &[FileDescriptorProto],
) -> Vec<UnknownPart> {
    let build = Api::of(build);
    let known = Api::of(known);
    let mut parts = BTreeSet::new();
    // Pairs of a message of the build and its counterpart.
    let mut pending = Vec::new();
    for (key @ (_, name), method) in &build.methods {
        if let Some(own) = known.methods.get(key) {
            pending.push((method.input_type(), own.input_type()));
            pending.push((method.output_type(), own.output_type()));
        } else {
            parts.insert(UnknownPart::new(PartKind::Rpc, name));
        }
    }
    let mut compared = BTreeSet::new();
    while let Some(pair) = pending.pop() {
        if compared.insert(pair)
            && let Some(message) = build.messages.get(pair.0)
            && let Some(own) = known.messages.get(pair.1)
        {
            for field in &message.field {
                if let Some(own) = own.field.iter().find(|own| own.number == field.number) {
                    pending.push((field.type_name(), own.type_name()));
                } else {
                    let name = format!("{}.{}", message.name(), field.name());
                    parts.insert(UnknownPart::new(PartKind::Field, &name));
                }
            }
        }
    }
    parts.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_reflect::prost_types::{FieldDescriptorProto, FileDescriptorSet};

    use super::*;

    #[test]
    fn only_etcds_rpcs_and_the_fields_of_their_messages_count() {
        let known = FileDescriptorSet::decode(api::pb::DESCRIPTORS)
            .unwrap()
            .file;
        assert_eq!(unknown_parts(&known, &known), []);
        let mut build = known.clone();
        for file in &mut build {
            let is_storage = file.package() == "storagepb";
            for message in &mut file.message_type {
                if is_storage || message.name() == "KeyValue" {
                    for field in &mut message.field {
                        field.name = Some("renamed".into());
                    }
                    message.field.push(FieldDescriptorProto {
                        name: Some("added".into()),
                        number: Some(9999),
                        ..Default::default()
                    });
                }
            }
            for service in &mut file.service {
                if ["KV", "Health"].contains(&service.name()) {
                    service.method.push(MethodDescriptorProto {
                        name: Some("Added".into()),
                        ..Default::default()
                    });
                }
            }
        }
        assert_eq!(
            unknown_parts(&build, &known),
            [
                UnknownPart::new(PartKind::Rpc, "KV/Added"),
                UnknownPart::new(PartKind::Field, "KeyValue.added")
            ]
        );
    }
}
