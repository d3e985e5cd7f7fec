//! Simple tokens: random text that each member keeps in memory (server/auth/simple_token.go).

use std::collections::HashMap;
use std::time::{Duration, Instant};

use rand::seq::IndexedRandom as _;

const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
const LENGTH: usize = 16;

/// Returns the index of the raft entry that made this token valid, or `None` for a malformed token.
/// A member does not know the token until it has applied that entry.
pub fn token_index(token: &str) -> Option<u64> {
    let (_, index) = token.split_once('.')?;
    index.parse().ok()
}

pub(super) fn random() -> String {
    let mut random = rand::rng();
    let letter = |_| char::from(*LETTERS.choose(&mut random).expect("letters"));
    (0..LENGTH).map(letter).collect()
}

struct Token {
    user: String,
    expiry: Instant,
}

/// The valid tokens. While auth is disabled there are none, and none are assigned.
pub(super) struct Tokens {
    pub(super) ttl: Duration,
    pub(super) clock: fn() -> Instant,
    valid: Option<HashMap<String, Token>>,
}

impl Default for Tokens {
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(300),
            clock: Instant::now,
            valid: None,
        }
    }
}

impl Tokens {
    pub(super) fn enable(&mut self) {
        self.valid.get_or_insert_default();
    }

    pub(super) fn disable(&mut self) {
        self.valid = None;
    }

    pub(super) fn assign(&mut self, user: &str, token: &str) {
        let Some(valid) = &mut self.valid else {
            return;
        };
        let now = (self.clock)();
        valid.retain(|_, token| now <= token.expiry);
        let (user, expiry) = (user.to_owned(), now + self.ttl);
        valid.insert(token.to_owned(), Token { user, expiry });
    }

    pub(super) fn invalidate(&mut self, user: &str) {
        if let Some(valid) = &mut self.valid {
            valid.retain(|_, token| token.user != user);
        }
    }

    /// Returns the token's user and resets the token's TTL.
    pub(super) fn user_of(&mut self, token: &str) -> Option<String> {
        let now = (self.clock)();
        let token = self.valid.as_mut()?.get_mut(token)?;
        if now > token.expiry {
            return None;
        }
        token.expiry = now + self.ttl;
        Some(token.user.clone())
    }
}
