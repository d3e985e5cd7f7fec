//! Three-valued logic for statements about the possible states.

use std::ops::{BitAnd, BitOr, Not};

/// Whether a statement is true in none, some or all of the states that a request may have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Truth {
    No,
    Maybe,
    Yes,
}

impl Truth {
    /// The value on which all alternatives agree, or else `Maybe`.
    pub(super) fn unanimous(mut alternatives: impl Iterator<Item = Self>) -> Self {
        let first = alternatives.next().unwrap_or(Self::Maybe);
        if alternatives.all(|other| other == first) {
            first
        } else {
            Self::Maybe
        }
    }

    pub(crate) fn is_possible(self) -> bool {
        self != Self::No
    }

    pub(crate) fn is_certain(self) -> bool {
        self == Self::Yes
    }
}

impl From<bool> for Truth {
    fn from(is_true: bool) -> Self {
        if is_true { Self::Yes } else { Self::No }
    }
}

impl Not for Truth {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::No => Self::Yes,
            Self::Maybe => Self::Maybe,
            Self::Yes => Self::No,
        }
    }
}

impl<T: Into<Self>> BitAnd<T> for Truth {
    type Output = Self;

    fn bitand(self, other: T) -> Self {
        self.min(other.into())
    }
}

impl<T: Into<Self>> BitOr<T> for Truth {
    type Output = Self;

    fn bitor(self, other: T) -> Self {
        self.max(other.into())
    }
}
