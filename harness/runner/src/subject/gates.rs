//! The feature gates that gauntlet knows, and those that a suite flips.

use install::Spelling;
use scenarios::stores::flags::FEATURE_GATES;

use super::Subject;

/// The gates of the releases that gauntlet knows.
const KNOWN: [&str; 9] = [
    "CompactHashCheck",
    "FastLeaseKeepAlive",
    "InitialCorruptCheck",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "PriorityRequest",
    "SetMemberLocalAddr",
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
];

impl Subject {
    /// The names of the build's gates that gauntlet does not know.
    pub(crate) fn unknown_gates(&self) -> impl Iterator<Item = &str> {
        let names = self.pin.gates.keys().map(String::as_str);
        names.filter(|name| !KNOWN.contains(name))
    }

    /// The settings, such as `NonBlockingDefrag=false`, that flip each unknown gate and turn off each default feature.
    ///
    /// Without a feature, etcd behaves as its earlier releases do. The known gates that are off by default change what
    /// a scenario may expect, and so are left to their own scenarios and to [variations](scenarios::variation).
    pub(crate) fn gate_flips(&self) -> Vec<String> {
        let Some(flags) = self.program.arguments.flag_set() else {
            return Vec::new();
        };
        let gates = self.pin.gates.iter();
        let mut flips: Vec<_> = gates
            .filter(|(name, is_on)| **is_on || !KNOWN.contains(&name.as_str()))
            .map(|(name, is_on)| format!("{name}={}", !is_on))
            .collect();
        flags.probe_together(&gate_flags(&flips).collect::<Vec<_>>());
        flips.retain(|flip| {
            let flag = format!("{FEATURE_GATES}{flip}");
            flags.spell(&flag) == Spelling::Accepted(flag)
        });
        flips
    }
}

/// A flag for each setting of a gate.
pub(crate) fn gate_flags(settings: &[String]) -> impl Iterator<Item = String> {
    settings
        .iter()
        .map(|setting| format!("{FEATURE_GATES}{setting}"))
}

/// The gate that a setting such as `NonBlockingDefrag=false` sets.
pub(crate) fn gate_name(setting: &str) -> &str {
    scenarios::stores::flags::name(setting)
}

#[cfg(test)]
mod tests {
    use crate::subject::fixture::own_build;

    #[test]
    fn unknown_gates_and_default_features_are_flipped_if_the_build_accepts_that() {
        let dir = tempfile::tempdir().unwrap();
        let build = own_build(dir.path(), "--none").unwrap();
        let unknown: Vec<_> = build.unknown_gates().collect();
        assert_eq!(unknown, ["Gone", "NewAlpha", "NewBeta"]);
        assert_eq!(
            build.gate_flips(),
            ["FastLeaseKeepAlive=false", "NewAlpha=true", "NewBeta=false"]
        );
    }
}
