//! A seeded random number generator.

/// SplitMix64 (Steele, Lea and Flood 2014). Its output for a seed never changes, so neither do the generated histories.
pub struct Rng(pub u64);

impl Rng {
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number in `0..end`, or 0 if that range is empty.
    pub fn below(&mut self, end: u64) -> u64 {
        self.bits() % end.max(1)
    }

    /// An index into a slice of this length, or 0 if the length is 0.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// Returns true with a probability of `chance` percent.
    pub fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.index(items.len())]
    }

    /// A uniformly distributed number in (0, 1].
    pub(crate) fn uniform(&mut self) -> f64 {
        ((self.bits() >> 11) + 1) as f64 / (1_u64 << 53) as f64
    }

    /// An exponentially distributed duration in nanoseconds.
    pub(crate) fn exponential(&mut self, mean_ms: f64) -> u64 {
        (-self.uniform().ln() * mean_ms * 1e6) as u64
    }

    /// The latency of a request in nanoseconds: 1 ms plus an exponentially distributed 4 ms.
    pub(crate) fn latency(&mut self) -> u64 {
        1_000_000 + self.exponential(4.0)
    }
}
