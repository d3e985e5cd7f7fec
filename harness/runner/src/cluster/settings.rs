//! Passes a member's settings as flags, as environment variables, or in a configuration file.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use failpoints::process::SpawnSpec;
use scenarios::plan::ConfiguredBy;
use serde_json::{Value, json};

/// The configuration file in a member's directory. It is written as JSON, which is a subset of YAML.
pub(crate) const CONFIG_FILE: &str = "config.yaml";

/// The keys of the file's sections `client-transport-security` and `peer-transport-security`.
const SECURITY_KEYS: [&str; 7] = [
    "cert-file",
    "key-file",
    "client-cert-file",
    "client-key-file",
    "client-cert-auth",
    "trusted-ca-file",
    "auto-tls",
];

/// Adds the settings in `flags` to the start of the member whose directory is `dir`.
pub(super) fn pass(
    flags: &[String],
    by: ConfiguredBy,
    dir: &Path,
    spec: &mut SpawnSpec,
) -> anyhow::Result<()> {
    match by {
        ConfiguredBy::Flags => spec.args.extend(flags.iter().map(Into::into)),
        ConfiguredBy::Environment => {
            for (name, value) in values_by_name(flags) {
                let name = format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
                spec.envs.push((name.into(), value.into()));
            }
        }
        ConfiguredBy::File => {
            let path = dir.join(CONFIG_FILE);
            std::fs::write(&path, format!("{:#}\n", file_content(flags)))
                .with_context(|| format!("cannot write {}", path.display()))?;
            spec.args.extend(["--config-file".into(), path.into()]);
        }
    }
    Ok(())
}

/// As on etcd's command line, the last value of a flag wins, but feature gates accumulate.
fn values_by_name(flags: &[String]) -> BTreeMap<&str, String> {
    let mut values = BTreeMap::new();
    for flag in flags {
        let flag = flag.trim_start_matches('-');
        let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
        let value = match values.get(name) {
            Some(earlier) if name == "feature-gates" => format!("{earlier},{value}"),
            _ => value.to_owned(),
        };
        values.insert(name, value);
    }
    values
}

fn file_content(flags: &[String]) -> Value {
    let mut file = json!({});
    for (name, text) in values_by_name(flags) {
        let (side, key) = name
            .strip_prefix("peer-")
            .map_or(("client", name), |key| ("peer", key));
        let entry = if SECURITY_KEYS.contains(&key) {
            &mut file[format!("{side}-transport-security")][key]
        } else if let Some(option) = name.strip_prefix("socket-") {
            &mut file["socket-options"][option]
        } else if name == "experimental-snapshot-catchup-entries" {
            &mut file["experimental-snapshot-catch-up-entries"]
        } else {
            &mut file[name]
        };
        *entry = typed_value(name, &text);
    }
    file
}

/// A flag's value with the type that it has in the file, in which durations are nanoseconds.
fn typed_value(name: &str, text: &str) -> Value {
    match name {
        "log-outputs" | "cipher-suites" => text.split(',').collect(),
        "auto-compaction-retention" => text.into(),
        _ => match (text.parse(), humantime::parse_duration(text)) {
            (Ok(value @ (Value::Bool(_) | Value::Number(_))), _) => value,
            (_, Ok(duration)) => u64::try_from(duration.as_nanos())
                .unwrap_or(u64::MAX)
                .into(),
            _ => text.into(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_get_the_keys_and_types_of_the_file() {
        let flags = "--name=m1 --max-wals=0 --max-wals=2 --force-new-cluster --backend-batch-interval=1ms \
            --auto-compaction-retention=1s --feature-gates=A=true --feature-gates=B=false --log-outputs=stderr \
            --key-file=k --peer-client-cert-auth=true --socket-reuse-port=true";
        let flags = Vec::from_iter(flags.split(' ').map(String::from));
        let expected = json!({
            "name": "m1",
            "max-wals": 2,
            "force-new-cluster": true,
            "backend-batch-interval": 1_000_000,
            "auto-compaction-retention": "1s",
            "feature-gates": "A=true,B=false",
            "log-outputs": ["stderr"],
            "client-transport-security": { "key-file": "k" },
            "peer-transport-security": { "client-cert-auth": true },
            "socket-options": { "reuse-port": true },
        });
        assert_eq!(file_content(&flags), expected);
    }
}
