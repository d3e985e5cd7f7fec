//! Keeps lease expiry from being mistaken for a difference between two states.
//!
//! Members are read one after another. If a lease expires meanwhile, they show different leases, keys and hashes.

use std::time::Duration;

use crate::judging::expiry::SHORT_TTL;
use client::calls::Call;
use serde_json::{Value, json};

use crate::run::requests::client::Client;
use crate::sequence::{Line, all_keys};

/// After [`revoke_short_leases`], no lease expires within this time.
pub(crate) const NO_EXPIRY_WITHIN: Duration = Duration::from_secs(SHORT_TTL as u64 / 2);

/// The maximum number of times that leases are listed and revoked. A request fails once if its auth token has expired.
const ROUNDS_MAX: usize = 4;

/// Revokes the leases that could expire soon. Returns true if it is certain that no such lease remains.
pub(crate) async fn revoke_short_leases(client: &mut Client) -> anyhow::Result<bool> {
    // A store that cannot list its leases is not granted short ones.
    if !client.shared.support.has_call(Call::LeaseLeases) {
        return Ok(true);
    }
    for _ in 0..ROUNDS_MAX {
        // The list is local, so a linearizable read must bring the member up to date first.
        client.read(&Line::new(Call::Range, all_keys())).await?;
        let list = client
            .read(&Line::new(Call::LeaseLeases, Value::Null))
            .await?;
        let mut is_clear = list.is_some();
        for lease in list
            .iter()
            .filter_map(|list| list["leases"].as_array())
            .flatten()
        {
            if client.has_timed_out() {
                return Ok(false);
            }
            let id = json!({"ID": lease["ID"]});
            let response = client
                .read(&Line::new(Call::LeaseTimeToLive, id.clone()))
                .await?;
            if response.as_ref().is_none_or(expires_soon) {
                is_clear = false;
                if response.is_some() {
                    client.ask(&Line::new(Call::LeaseRevoke, id)).await?;
                }
            }
        }
        if is_clear || client.has_timed_out() {
            return Ok(is_clear);
        }
    }
    Ok(false)
}

/// Whether a `LeaseTimeToLive` response shows a lease that could expire soon. A restart can reset the remaining time to
/// the granted TTL.
fn expires_soon(response: &Value) -> bool {
    let seconds = |field: &str| {
        response[field]
            .as_str()
            .and_then(|text| text.parse().ok())
            .unwrap_or(0_i64)
    };
    seconds("grantedTTL") < SHORT_TTL || seconds("TTL") <= SHORT_TTL / 2
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_long_lease_near_its_end_expires_soon() {
        for (granted, left, soon) in [
            ("600", "590", false),
            ("600", "4", true),
            ("5", "5", true),
            ("0", "-1", true),
        ] {
            assert_eq!(
                expires_soon(&json!({"grantedTTL": granted, "TTL": left})),
                soon,
                "{granted} {left}"
            );
        }
    }
}
