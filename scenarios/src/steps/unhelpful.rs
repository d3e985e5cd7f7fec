//! The `unhelpful_clients` step.

use serde::{Deserialize, Serialize};

use super::Target;
use crate::draw::{HOUR, MS, SECOND};
use crate::fields::Fields;
use crate::stores::Feature;

/// A connection that stalls, or a call that is canceled or never read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnhelpfulKind {
    Silent,
    HalfHandshake,
    HalfRequest,
    Watch,
    KeepAlive,
    Snapshot,
    Observe,
    Lock,
}

impl UnhelpfulKind {
    const ALL: [(&str, Self); 8] = [
        ("silent", Self::Silent),
        ("half_handshake", Self::HalfHandshake),
        ("half_request", Self::HalfRequest),
        ("watch", Self::Watch),
        ("keep_alive", Self::KeepAlive),
        ("snapshot", Self::Snapshot),
        ("observe", Self::Observe),
        ("lock", Self::Lock),
    ];

    pub(crate) fn needs(self) -> &'static [Feature] {
        match self {
            Self::Silent | Self::HalfHandshake | Self::HalfRequest => &[],
            Self::Watch => &[Feature::Watch],
            Self::KeepAlive => &[Feature::Lease],
            Self::Snapshot => &[Feature::Snapshot],
            Self::Observe | Self::Lock => &[Feature::Locks, Feature::Lease],
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UnhelpfulClients {
    pub target: Target,
    pub kinds: Vec<UnhelpfulKind>,
    /// The number of calls of each kind, and of connections of each kind to each port.
    pub count: u32,
    /// How long the clients stay.
    pub for_ms: u64,
}

impl UnhelpfulClients {
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        Self {
            target: f.target(),
            kinds: read_kinds(f),
            count: f.count("count", 1..=200, 10) as u32,
            for_ms: f.millis("for", MS..=HOUR, SECOND),
        }
    }
}

/// The default is every kind that writes nothing.
fn read_kinds(f: &mut Fields<'_, '_>) -> Vec<UnhelpfulKind> {
    let all = UnhelpfulKind::ALL.into_iter().map(|(_, kind)| kind);
    let Some(field) = f.take("kinds") else {
        return all.filter(|kind| *kind != UnhelpfulKind::Lock).collect();
    };
    let names = field.strings();
    if names.is_empty() {
        field.problem("list at least one kind, as in kinds = [\"silent\"]");
    }
    let listed = field.known(&names, "kind of client", &UnhelpfulKind::ALL);
    all.filter(|kind| listed.contains(kind)).collect()
}

#[cfg(test)]
mod tests {
    use crate::Scenario;

    #[test]
    fn invalid_kinds_are_rejected() {
        for (kinds, message) in [
            ("[]", "at least one kind"),
            ("['silnt']", "did you mean \"silent\""),
        ] {
            let text = format!(
                "name = 'a'\ntitle = 'A'\n[[step]]\ndo = 'unhelpful_clients'\ntarget = 'm1'\nkinds = {kinds}"
            );
            let error = Scenario::parse("a.toml", &text).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }
}
