//! Password hashing with bcrypt. The hash is stored in its text form.

use api::pb::authpb::User;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The longest password that bcrypt supports, in bytes.
const MAX_PASSWORD_BYTES: usize = 72;

/// Returns the bcrypt cost to use, replacing an invalid cost as golang.org/x/crypto/bcrypt does.
pub(super) fn cost(wanted: u32) -> u32 {
    if (4..=31).contains(&wanted) {
        return wanted;
    }
    crate::warning!(
        "use default bcrypt cost instead of the invalid given cost",
        "min-cost": 4, "max-cost": 31, "default-cost": 10, "given-cost": wanted,
    );
    10
}

pub(super) fn is_passwordless(user: &User) -> bool {
    user.options.is_some_and(|options| options.no_password)
}

pub(super) fn hash(password: &str, cost: u32) -> Result<String, String> {
    if password.len() > MAX_PASSWORD_BYTES {
        return Err(format!(
            "bcrypt: password length exceeds {MAX_PASSWORD_BYTES} bytes"
        ));
    }
    let hash = bcrypt::hash(password, cost).map_err(|error| error.to_string())?;
    Ok(STANDARD.encode(hash))
}

pub(super) fn decode(hashed: &str) -> Option<Vec<u8>> {
    STANDARD.decode(hashed).ok()
}

/// Verifies a password. A malformed hash matches no password.
pub(super) fn matches(hash: &[u8], password: &str) -> bool {
    std::str::from_utf8(hash).is_ok_and(|hash| bcrypt::verify(password, hash).unwrap_or(false))
}
