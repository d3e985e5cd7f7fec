//! What rules assume, and which violations prove an assumption false.

use serde::{Deserialize, Serialize};

use super::{Finding, FindingKind, Guarantee};
use crate::history::UnmodelledEffect;

/// A condition without which a rule's finding may be only a consequence of something else.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Assumption {
    /// Every member has the keys and revisions that the acknowledged writes produce.
    IntactData,
    /// Every member has the users and roles that the acknowledged changes produce.
    IntactAccounts,
    /// Every write that took effect is among the records.
    KnownWrites,
    /// Members read from their files what they wrote. A store without checksums of values cannot notice flipped bits.
    IntactFiles,
    /// The test machine had enough memory, disk space and file descriptors.
    SoundMachine,
}

impl Guarantee {
    /// Whether a request with this effect can make the guarantee's check report a false violation.
    pub(crate) fn is_limited_by(self, effect: UnmodelledEffect) -> bool {
        use Guarantee as G;
        match effect {
            UnmodelledEffect::Nothing => false,
            UnmodelledEffect::Renewals => self == G::Lease,
            UnmodelledEffect::Keys => {
                matches!(
                    self,
                    G::Linearizable | G::Durable | G::Watch | G::Lease | G::Locks | G::Errors
                )
            }
            UnmodelledEffect::Availability => self == G::Live,
            UnmodelledEffect::Anything => {
                !matches!(self, G::Converges | G::Serializable | G::ProcessStaysUp)
            }
        }
    }

    /// Whether a violation of this guarantee rests on an assumption.
    pub(crate) fn assumes(self, assumption: Assumption, finding: &Finding) -> bool {
        match assumption {
            Assumption::IntactData | Assumption::IntactAccounts => {
                finding.facts.assumes == Some(assumption)
            }
            // The linearizability check allows for each unknown write itself.
            Assumption::KnownWrites => {
                self != Self::Linearizable && self.is_limited_by(UnmodelledEffect::Keys)
            }
            // A scenario's limits state how the store must react to damage. Crashes have a narrower excuse.
            Assumption::IntactFiles => !matches!(self, Self::Limits | Self::ProcessStaysUp),
            // One failed member can make all unavailable, but no lack of resources permits a wrong response.
            Assumption::SoundMachine => self == Self::Live,
        }
    }

    /// The assumption that a violation of this guarantee proves false. Wrong keys in one response prove none.
    pub(crate) fn disproves(self, finding: &Finding) -> Option<Assumption> {
        use Assumption::{IntactAccounts, IntactData};
        use FindingKind::{Content, Count, LimitBeforeSort, More, Order, Presence, Previous};
        match (self, finding.finding_kind()) {
            (
                Self::Linearizable,
                Some(Content | Count | LimitBeforeSort | More | Order | Presence | Previous),
            ) => None,
            (Self::Linearizable | Self::Serializable | Self::Durable | Self::Converges, _) => {
                Some(IntactData)
            }
            (Self::AuthConsistent, _) => Some(IntactAccounts),
            _ => None,
        }
    }

    /// Whether a violation leaves a member in a wrong state, rather than making only a response wrong.
    pub(crate) fn is_of_state(self) -> bool {
        use Guarantee as G;
        matches!(
            self,
            G::Durable
                | G::Converges
                | G::RefusedHasNoEffect
                | G::AuthConsistent
                | G::Membership
                | G::ProcessStaysUp
                | G::Live
        )
    }
}
