//! The faults that can be injected into a link.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Link;
use crate::rng::{SplitMix64, fnv1a};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum How {
    /// Resets existing and new connections between the link's two members. Unlike a blackhole, it always affects both
    /// directions.
    #[default]
    Reset,
    /// Silently stops all bytes in the link's direction, whichever side dialled. The bytes are held and delivered after
    /// the heal. Packet loss has the same effect on a TCP connection (retransmission, RFC 9293 3.8.1): the stream has
    /// no gap, the sender stalls once its buffers are full, and the side that times out closes the connection.
    Blackhole,
    /// A blackhole that reads and discards the bytes, so that the sender never stalls. A stream cannot continue after a
    /// gap, so connections that lost bytes are reset at the heal.
    Lossy,
}

/// The delay, jitter and bandwidth limit of a slow link. The default has no effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slow {
    /// The minimum delay of each chunk of bytes, in microseconds.
    pub delay_us: u64,
    /// The maximum extra delay, in microseconds, sampled uniformly for each chunk. Bytes are never reordered.
    pub jitter_us: u64,
    /// The bandwidth limit, shared by all connections of the link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    #[serde(with = "crate::decimal")]
    pub seed: u64,
}

impl Slow {
    /// The delay of chunk `number` (from zero) in one direction of a connection. It depends only on the seed, the link
    /// and the number.
    pub fn wait(&self, link: &Link, number: u64) -> Duration {
        let nanos = self.jitter_us.saturating_mul(1_000);
        let sample =
            SplitMix64::after(self.seed ^ fnv1a(link.to_string().as_bytes()), number).next();
        let extra = ((u128::from(sample) * (u128::from(nanos) + 1)) >> 64) as u64;
        Duration::from_micros(self.delay_us) + Duration::from_nanos(extra)
    }

    /// Combines two slow-link faults: the delays add up, and the lower bandwidth applies.
    pub(super) fn and(self, other: Self) -> Self {
        let bandwidths = [self.bytes_per_second, other.bytes_per_second];
        Self {
            delay_us: self.delay_us + other.delay_us,
            jitter_us: self.jitter_us + other.jitter_us,
            seed: self.seed.rotate_left(1) ^ other.seed,
            bytes_per_second: bandwidths.into_iter().flatten().min(),
        }
    }

    pub(super) fn is_slow(&self) -> bool {
        self.delay_us > 0 || self.jitter_us > 0 || self.bytes_per_second.is_some()
    }
}

/// A fault that stays on a link until it is healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Cut(How),
    /// Bytes pass slowly in the link's direction.
    Slow(Slow),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_is_bounded_spread_and_the_same_for_the_same_seed() {
        let slow = Slow {
            delay_us: 10_000,
            jitter_us: 8_000,
            seed: 42,
            bytes_per_second: None,
        };
        let waits = |slow: &Slow, link: &Link| -> Vec<_> {
            (0..1000).map(|number| slow.wait(link, number)).collect()
        };
        let (ab, ba) = (Link::new("a", "b"), Link::new("b", "a"));
        let drawn = waits(&slow, &ab);
        assert!(
            drawn
                .iter()
                .all(|wait| (10..=18).contains(&wait.as_millis()))
        );
        let mean = drawn.iter().sum::<Duration>() / 1000;
        assert!(mean.abs_diff(Duration::from_millis(14)) < Duration::from_micros(400));
        assert_eq!(drawn, waits(&slow, &ab));
        assert_ne!(drawn, waits(&slow, &ba));
        assert_ne!(drawn, waits(&Slow { seed: 43, ..slow }, &ab));
    }

    #[test]
    fn combined_slow_links_add_delays_and_take_the_lower_bandwidth() {
        let slow = |millis: u64, bytes_per_second| Slow {
            delay_us: 1_000 * millis,
            jitter_us: 1_000,
            seed: 1,
            bytes_per_second,
        };
        let both = slow(5, Some(100)).and(slow(7, None)).and(slow(0, Some(9)));
        assert_eq!((both.delay_us, both.jitter_us), (12_000, 3_000));
        assert_eq!(both.bytes_per_second, Some(9));
        assert!(both.is_slow() && !Slow::default().is_slow());
    }
}
