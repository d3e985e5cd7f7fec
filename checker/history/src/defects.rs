//! What can be wrong with one member's state, in a form that identifies a known bug.

use serde::{Deserialize, Serialize};

/// Defines [`DefectSymptom`]. A row is a variant, its name in files, and its meaning.
macro_rules! symptoms {
    ($($variant:ident $name:literal $meaning:literal;)+) => {
        /// Evidence that a member's state is wrong, which needs no comparison with its peers.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum DefectSymptom {
            $(#[doc = $meaning] #[serde(rename = $name)] $variant,)+
            /// A symptom of a newer format.
            #[serde(other, rename = "other")]
            Other,
        }

        impl DefectSymptom {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ Self::Other => "other" }
            }

            /// What is wrong with the member, as a clause.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$variant => $meaning,)+ Self::Other => "its state was wrong" }
            }
        }
    };
}

symptoms! {
    AppliedTwice "applied-twice" "its database had writes beyond its consistent index";
    LostEntry "lost-entry" "its database lacked the entry at its consistent index";
    RevisionBehind "revision-behind" "an unfinished compaction had removed its last revisions";
    NegativeLease "negative-lease" "its database had a lease with a negative ID";
    StaleDatabase "stale-database" "its database was older than its last snapshot";
    LeftoverCopy "leftover-copy" "a defragmentation had left its temporary database behind";
    LostWrites "lost-writes" "its WAL lacked writes that it had acknowledged";
    UncommittedWrites "uncommitted-writes" "its WAL had writes beyond its commit index, which a forced start drops";
    MissingPermissions "missing-permissions" "it had no permissions in memory for an existing user";
    DamagedDatabase "damaged-database" "a step had changed the content of its database";
    WrongResponse "wrong-response" "it gave a response that matches one of the bug's signatures";
    // `Other` was released as 11, and serde needs it to be the last variant.
    DroppedEntry "dropped-entry" "its database had writes that a forced start cut from its WAL, so new members lack them";
    RejectedTokens "rejected-tokens" "it rejected the tokens that it had just issued";
    RevokedWhenDeposed "revoked-when-deposed" "it proposed to revoke leases while another member led";
}

impl DefectSymptom {
    /// Whether the symptom is found in the files of a stopped member.
    pub fn is_in_files(self) -> bool {
        !matches!(
            self,
            Self::MissingPermissions
                | Self::RejectedTokens
                | Self::RevokedWhenDeposed
                | Self::DamagedDatabase
                | Self::WrongResponse
                | Self::Other
        )
    }
}
