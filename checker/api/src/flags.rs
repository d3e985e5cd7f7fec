//! The settings that etcd's command-line flags give a member. Source: `embed/config.go` and `features/etcd_gate.go` in
//! etcd's `server` directory.

use std::collections::BTreeMap;
use std::str::FromStr;

/// The feature gates with which members compare their hashes, each with its flag before 3.6.
pub const CORRUPTION_GATES: [(&str, &str); 2] = [
    ("InitialCorruptCheck", "initial-corrupt-check"),
    ("CompactHashCheck", "compact-hash-check-enabled"),
];

/// A parsed list of flags. Names have no dashes in front and no `experimental-` prefix, and the last value counts.
#[derive(Clone, Debug, Default)]
pub struct Flags<'a> {
    values: BTreeMap<&'a str, &'a str>,
    gates: BTreeMap<&'a str, &'a str>,
}

impl<'a> Flags<'a> {
    /// Parses flags of the form `--name=value` or `--name`.
    pub fn parse<S: AsRef<str> + ?Sized + 'a>(flags: impl IntoIterator<Item = &'a S>) -> Self {
        let mut parsed = Self::default();
        for flag in flags.into_iter().map(S::as_ref) {
            let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
            let name = name.trim_start_matches('-');
            let name = name.strip_prefix("experimental-").unwrap_or(name);
            parsed.values.insert(name, value);
            if name == "feature-gates" {
                let gates = value.split(',').filter_map(|gate| gate.split_once('='));
                parsed
                    .gates
                    .extend(gates.map(|(gate, value)| (gate.trim(), value.trim())));
            }
        }
        parsed
    }

    pub fn get(&self, name: &str) -> Option<&'a str> {
        self.values.get(name).copied()
    }

    pub fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// The flag's value, if it is passed and can be parsed.
    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.parse().ok()
    }

    /// Whether a boolean flag is passed as true.
    pub fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(is_true)
    }

    /// Whether a feature gate is set, by its name or perhaps by its stage.
    pub fn sets_gate(&self, gate: &str) -> bool {
        [gate, "AllAlpha", "AllBeta"]
            .iter()
            .any(|name| self.gates.contains_key(name))
    }

    /// Whether the gates that are on by default are turned off.
    pub fn disables_beta_gates(&self) -> bool {
        self.gates
            .get("AllBeta")
            .is_some_and(|value| !is_true(value))
    }

    /// Whether a feature is enabled: by its gate since 3.6, or by its flag before. The gates that a build enables by
    /// default must be among the flags.
    fn has_feature(&self, gate: &str, flag: &str) -> bool {
        let value = self.gates.get(gate).or(self.gates.get("AllAlpha"));
        value.is_some_and(|value| is_true(value)) || self.is_on(flag)
    }

    /// Whether a flag has a duration or number other than 0.
    fn is_nonzero(&self, name: &str) -> bool {
        let is_nonzero = |value: &str| value.contains(|digit| matches!(digit, '1'..='9'));
        self.get(name).is_some_and(is_nonzero)
    }

    /// The backend quota in bytes. `None` if it is 0 (the default) or negative (no quota).
    pub fn quota(&self) -> Option<i64> {
        self.number("quota-backend-bytes")
            .filter(|quota| *quota > 0)
    }

    /// Whether a member never syncs its WAL and database, so that a power loss may take any of its writes.
    pub fn skips_fsync(&self) -> bool {
        self.is_on("unsafe-no-fsync")
    }

    pub fn compacts_automatically(&self) -> bool {
        self.is_nonzero("auto-compaction-retention")
    }

    /// Whether a member takes the name in a client's certificate for a user.
    pub fn has_certificate_users(&self) -> bool {
        self.is_on("client-cert-auth")
    }

    /// Whether members compare their hashes, and so may raise a CORRUPT alarm.
    pub fn checks_corruption(&self) -> bool {
        self.is_nonzero("corrupt-check-time")
            || CORRUPTION_GATES
                .iter()
                .any(|(gate, flag)| self.has_feature(gate, flag))
    }

    pub fn checkpoints_leases(&self) -> bool {
        self.has_feature("LeaseCheckpoint", "enable-lease-checkpoint")
    }

    /// Whether a release before 3.6 writes lease checkpoints to its database. Later releases always do.
    pub fn persists_checkpoints(&self) -> bool {
        self.has_feature("LeaseCheckpointPersist", "enable-lease-checkpoint-persist")
    }
}

/// Go's `strconv.ParseBool`.
fn is_true(value: &str) -> bool {
    matches!(value, "1" | "t" | "T" | "true" | "True" | "TRUE")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_counts_in_any_spelling() {
        let flags = |flags: &[&'static str]| Flags::parse(flags.iter().copied());
        assert!(flags(&["--client-cert-auth"]).has_certificate_users());
        assert!(!flags(&["--client-cert-auth", "-client-cert-auth=false"]).has_certificate_users());
        assert!(!flags(&["--peer-client-cert-auth"]).has_certificate_users());
        assert!(!flags(&["--auto-compaction-retention=0s"]).compacts_automatically());
        assert!(flags(&["--auto-compaction-retention=0.5s"]).compacts_automatically());
        for enabled in [
            "--experimental-enable-lease-checkpoint=1",
            "--feature-gates=PriorityRequest=false, LeaseCheckpoint=true",
            "--feature-gates=AllAlpha=true",
        ] {
            assert!(flags(&[enabled]).checkpoints_leases(), "{enabled}");
        }
        let excepted = "--feature-gates=LeaseCheckpoint=false,AllAlpha=true";
        assert!(!flags(&[excepted]).checkpoints_leases());
        assert_eq!(flags(&["--a=1", "--a=2"]).number("a"), Some(2));
    }
}
