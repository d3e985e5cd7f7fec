//! A request with the user's own content, in the format of a hunt's lines.
//!
//! The messages stay plain tables here. The runner has the protobuf descriptors, and validates them before a run.

use serde::{Deserialize, Serialize};
use toml::de::ValueDeserializer;

use crate::fields::Fields;
use crate::plan::{Action, Plan};
use crate::stores::Feature;

/// The prefixes of the methods that need a feature.
const FEATURES: [(&str, Feature); 17] = [
    ("Auth/", Feature::Auth),
    ("Cluster/", Feature::Membership),
    ("Cluster/MemberPromote", Feature::Learner),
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
pub struct CustomCall {
    /// The gRPC method, such as `KV/Put`.
    pub method: String,
    /// The request, as etcd's JSON gateway takes it. A key or value may also be a table with `text` or `base64`.
    #[serde(default)]
    pub request: toml::Table,
    /// Fields that the response must have.
    #[serde(default)]
    pub response: toml::Table,
    /// Whether steps on other members go on if the result is not the expected one. From plan format 1.15 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub probe: bool,
}

impl CustomCall {
    pub(crate) fn read(f: &mut Fields<'_, '_>) -> Option<Self> {
        Some(Self {
            method: f.optional("call")?,
            request: read_message(f, "request").unwrap_or_default(),
            response: read_message(f, "response").unwrap_or_default(),
            probe: f.boolean("probe", false),
        })
    }

    pub(crate) fn only_reads(&self) -> bool {
        READS.iter().any(|suffix| self.method.ends_with(suffix))
    }

    pub(crate) fn needs(&self) -> Vec<Feature> {
        let mut features: Vec<_> = FEATURES
            .into_iter()
            .filter(|(prefix, _)| self.method.starts_with(prefix))
            .map(|(_, feature)| feature)
            .collect();
        add_needs_of_fields(&self.request, &mut features);
        features
    }
}

/// Adds the features that the fields of a request need, in either spelling and in nested requests too.
fn add_needs_of_fields(request: &toml::Table, features: &mut Vec<Feature>) {
    for (name, value) in request {
        let name = name.replace('_', "").to_lowercase();
        let is_set = value.as_bool() != Some(false);
        match name.as_str() {
            "islearner" if is_set => features.push(Feature::Learner),
            "ignorevalue" | "ignorelease" if is_set => features.push(Feature::PutOptions),
            "requesttxn" => features.push(Feature::TxnOptions),
            _ => {}
        }
        let items = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        for nested in items.iter().filter_map(toml::Value::as_table) {
            add_needs_of_fields(nested, features);
        }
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
    use crate::stores::Without;
    use crate::{Overrides, Scenario};

    #[test]
    fn a_scenario_is_skipped_if_the_store_lacks_its_method_or_field() {
        let nested = "call = 'KV/Txn', request.failure = [{ request_put.ignoreLease = true }]";
        let status = "call = 'Auth/AuthStatus'";
        for (fields, version, is_skipped) in [
            (status, "3.4.23", true),
            (status, "3.5.0", false),
            (&format!("{status}, since = ['3.5.0']"), "3.4.23", false),
            (
                &format!("{status}, rejected = 'unknown method'"),
                "3.4.23",
                false,
            ),
            (&format!("{status}, rejected = 'denied'"), "3.4.23", true),
            ("send = ['downgrade_validate']", "3.4.23", true),
            (nested, "3.5.0", true),
        ] {
            let text = format!(
                "name = 's'\ntitle = 'S'\ntraffic.profile = 'writes'\nstep = [{{ do = 'request', target = 'm1', {fields} }}]"
            );
            let scenario = Scenario::parse("s.toml", &text).unwrap();
            let mut plan = crate::plan(&scenario, 1, &Overrides::default()).unwrap();
            plan.store.version = version.into();
            let without = Without::of_names(&["put-options".into()]).unwrap();
            let missing = without.fit(&mut plan);
            assert_eq!(!missing.is_empty(), is_skipped, "{fields}: {missing:?}");
        }
    }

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
