//! The parts of a build that gauntlet does not know, and whether a job tests them.

use checker::history::words::{and, printable};
use serde::{Deserialize, Serialize};

use super::Store;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UnknownPart {
    pub kind: PartKind,
    pub name: String,
    /// Whether a conclusive run flipped this gate, or killed a member at this failpoint.
    pub tested: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartKind {
    Gate,
    Rpc,
    Field,
    Failpoint,
}

impl UnknownPart {
    pub fn new(kind: PartKind, name: &str) -> Self {
        Self {
            kind,
            name: printable(name),
            tested: false,
        }
    }
}

impl PartKind {
    fn noun(self) -> &'static str {
        match self {
            Self::Gate => "feature gate",
            Self::Rpc => "RPC",
            Self::Field => "field",
            Self::Failpoint => "failpoint",
        }
    }
}

impl Store {
    /// The lines with which a job begins, given which parts it is going to test. Empty if gauntlet knows all of the build.
    pub fn announce_unknown(&self, will_test: impl Fn(&UnknownPart) -> bool) -> Vec<String> {
        self.unknown_lines("To be tested", will_test)
    }

    /// Like [`Self::announce_unknown`], for the job's result.
    pub(super) fn describe_unknown(&self) -> Vec<String> {
        self.unknown_lines("Tested", |part| part.tested)
    }

    fn unknown_lines(&self, label: &str, is_tested: impl Fn(&UnknownPart) -> bool) -> Vec<String> {
        if self.unknown.is_empty() {
            return Vec::new();
        }
        let (tested, others): (Vec<_>, Vec<_>) =
            self.unknown.iter().partition(|part| is_tested(part));
        let mut lines = vec![format!("New in this build, {}:", self.name)];
        for (label, parts) in [(label, tested), ("Not covered", others)] {
            let by_kind = parts.chunk_by(|part, next| part.kind == next.kind);
            let lists: Vec<_> = by_kind.map(list).collect();
            if !lists.is_empty() {
                lines.push(format!("  {label}: {}.", lists.join("; ")));
            }
        }
        lines
    }
}

/// Names parts of one kind.
fn list(parts: &[&UnknownPart]) -> String {
    let plural = if parts.len() == 1 { "" } else { "s" };
    let names = and(parts.iter().map(|part| part.name.as_str()));
    format!("the {}{plural} {names}", parts[0].kind.noun())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_listed_by_kind_and_by_whether_they_are_tested() {
        let mut store = Store {
            name: "etcd 4".into(),
            ..Store::default()
        };
        assert!(store.describe_unknown().is_empty());
        let part = UnknownPart::new;
        store.unknown = vec![
            part(PartKind::Gate, "A"),
            part(PartKind::Rpc, "KV/B"),
            part(PartKind::Field, "C.d"),
            part(PartKind::Field, "C.e"),
        ];
        assert_eq!(
            store.announce_unknown(|part| part.kind == PartKind::Gate),
            [
                "New in this build, etcd 4:",
                "  To be tested: the feature gate A.",
                "  Not covered: the RPC KV/B; the fields C.d and C.e."
            ]
        );
        assert!(store.describe_unknown()[1].starts_with("  Not covered: the feature gate A;"));
    }
}
