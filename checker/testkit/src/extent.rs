//! Tests that run a sample of their cases in tier 1, and all of them in tier 2.

/// How many of its cases a [`sweep!`](crate::sweep) runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    Sample,
    Full,
}

impl Extent {
    pub fn is_full(self) -> bool {
        self == Self::Full
    }

    /// `all` in a full sweep, and otherwise one in `interval` of that number.
    pub fn count(self, all: u64, interval: u64) -> u64 {
        if self.is_full() {
            all
        } else {
            all.div_ceil(interval)
        }
    }

    /// All cases in a full sweep, and otherwise the first of every `interval`.
    pub fn cases<I: IntoIterator>(self, all: I, interval: usize) -> impl Iterator<Item = I::Item> {
        let step = if self.is_full() { 1 } else { interval };
        all.into_iter().step_by(step)
    }
}

/// Declares the tests `NAME::sample` and `NAME::full` for a function `NAME` that takes an [`Extent`]. The second is ignored
/// as slow.
#[macro_export]
macro_rules! sweep {
    ($name:ident) => {
        mod $name {
            #[test]
            fn sample() {
                super::$name($crate::Extent::Sample);
            }

            #[test]
            #[ignore = "slow"]
            fn full() {
                super::$name($crate::Extent::Full);
            }
        }
    };
}
