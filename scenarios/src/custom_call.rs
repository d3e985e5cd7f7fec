//! A request with the user's own content, in the format of a hunt's lines.
//!
//! The messages stay plain tables here. The runner has the protobuf descriptors, and validates them before a run.

use serde::{Deserialize, Serialize};
use toml::de::ValueDeserializer;

use crate::fields::Fields;
use crate::plan::{Action, Plan};
use crate::stores::Feature;

/// The prefixes of the methods that need a feature.
const FEATURES: [(&str, Feature); 16] = [
    ("Auth/", Feature::Auth),
    ("Cluster/", Feature::Membership),
    ("Election/", Feature::Locks),
    ("KV/Compact", Feature::Compact),
    ("KV/DeleteRange", Feature::DeleteRange),
    ("KV/RangeStream", Feature::RangeStream),
    ("KV/Txn", Feature::Txn),
    ("Lease/", Feature::Lease),
    ("Lease/LeaseLeases", Feature::LeaseList),
    ("Lock/", Feature::Locks),
    ("Maintenance/Alarm", Feature::Alarm),
    ("Maintenance/Defragment", Feature::Defragment),
    ("Maintenance/Downgrade", Feature::Downgrade),
    ("Maintenance/Hash", Feature::HashKv),
    ("Maintenance/MoveLeader", Feature::MoveLeader),
    ("Maintenance/Snapshot", Feature::Snapshot),
];

/// The suffixes of the methods that change nothing.
const READS: [&str; 12] = [
    "/Authenticate",
    "/Leader",
    "/Observe",
    "/Range",
    "/RangeStream",
    "Get",
    "Hash",
    "HashKV",
    "Leases",
    "List",
    "Status",
    "TimeToLive",
];

const CHANGES_OF_RIGHTS: [&str; 6] = [
    "Auth/RoleDelete",
    "Auth/RoleGrantPermission",
    "Auth/RoleRevokePermission",
    "Auth/UserDelete",
    "Auth/UserGrantRole",
    "Auth/UserRevokeRole",
];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CustomCall {
    /// The gRPC method, such as `KV/Put`.
    pub method: String,
    /// The request, as etcd's JSON gateway takes it.
    #[serde(default)]
    pub request: toml::Table,
    /// Fields that the response must have.
    #[serde(default)]
    pub response: toml::Table,
}

impl CustomCall {
    pub(crate) fn read(f: &mut Fields<'_, '_>) -> Option<Self> {
        Some(Self {
            method: f.optional("call")?,
            request: read_message(f, "request").unwrap_or_default(),
            response: read_message(f, "response").unwrap_or_default(),
        })
    }

    pub(crate) fn only_reads(&self) -> bool {
        READS.iter().any(|suffix| self.method.ends_with(suffix))
    }

    pub(crate) fn needs(&self) -> impl Iterator<Item = Feature> {
        FEATURES
            .into_iter()
            .filter(|(prefix, _)| self.method.starts_with(prefix))
            .map(|(_, feature)| feature)
    }
}

fn read_message(f: &mut Fields<'_, '_>, name: &'static str) -> Option<toml::Table> {
    let field = f.take(name)?;
    field.table().content?;
    toml::Table::deserialize(ValueDeserializer::from(field.value.clone()))
        .inspect_err(|error| {
            field.problem(format!(
                "{}; write large numbers as strings",
                error.message()
            ))
        })
        .ok()
}

impl Plan {
    /// The steps' own requests, except those that must be rejected.
    fn effective_calls(&self) -> impl Iterator<Item = &CustomCall> {
        self.steps.iter().filter_map(|step| match &step.action {
            Action::Request(request) if request.rejected.is_none() => request.call.as_ref(),
            _ => None,
        })
    }

    /// Whether a step's own request adds this user.
    pub(crate) fn adds_user(&self, user: &str) -> bool {
        self.effective_calls()
            .filter(|call| call.method == "Auth/UserAdd")
            .any(|call| call.request.get("name") == Some(&user.into()))
    }

    /// Whether a step's own request changes what this user, or its role of the same name, may do.
    #[doc(hidden)]
    pub fn alters_account(&self, user: &str) -> bool {
        self.effective_calls()
            .filter(|call| CHANGES_OF_RIGHTS.contains(&call.method.as_str()))
            .any(|call| {
                call.request
                    .values()
                    .any(|name| name.as_str() == Some(user))
            })
    }
}

#[cfg(test)]
mod tests {
    use crate::{Overrides, Scenario};

    #[test]
    fn only_reads_are_repeated_in_rounds() {
        let overrides = Overrides {
            time_ms: Some(10_000),
            ..Overrides::default()
        };
        for (method, is_repeated) in [
            ("KV/Range", true),
            ("KV/DeleteRange", false),
            ("Auth/UserAdd", false),
        ] {
            let text = format!(
                "name = 's'\ntitle = 'S'\nstep = [{{ do = 'request', after = '1 s', target = 'm1', call = '{method}' }}]"
            );
            let plan =
                crate::plan(&Scenario::parse("s.toml", &text).unwrap(), 1, &overrides).unwrap();
            assert_eq!(plan.steps.len() > 1, is_repeated, "{method}");
        }
    }
}
