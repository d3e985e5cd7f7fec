//! The `clock` step.
//!
//! Its effect is verified by the `Date` header of the member's HTTP responses, which has whole seconds. A member that does not
//! respond, and the embedded store, are known only to have the offset in their memory.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{bail, ensure};
use checker::history::words::clock_offset;
use client::connect::HttpClient;
use scenarios::plan::{Clock, StoreKind};

use super::Nemesis;

const DATE_TIMEOUT: Duration = Duration::from_millis(500);

/// `Date` is rounded down, a server may cache it for a second, and a remote machine has its own time.
const DATE_TOLERANCE_MS: i128 = 2_000;

impl Nemesis {
    pub(super) async fn shift_clock(&self, clock: &Clock, member: &str) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        let found = cluster.clock_state(member).await?;
        let end = Instant::now() + Duration::from_millis(clock.for_ms);
        let mut is_active = cluster.shift_clock(member, clock.offset_ms, found).await?;
        self.verify_clock(member, clock.offset_ms).await?;
        if clock.strobe_ms > 0 {
            let mut offsets = [found.offset_ms, clock.offset_ms].into_iter().cycle();
            while is_active
                && Instant::now() < end
                && let Some(offset_ms) = offsets.next()
            {
                tokio::time::sleep(Duration::from_millis(clock.strobe_ms)).await;
                is_active = cluster.shift_clock(member, offset_ms, found).await?;
            }
            cluster.shift_clock(member, found.offset_ms, found).await?;
        }
        Ok(format!("{member}: {}", clock.describe()))
    }

    async fn verify_clock(&self, member: &str, offset_ms: i64) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        if self.store == StoreKind::Embedded
            || !cluster.serving().await.iter().any(|name| name == member)
        {
            return Ok(());
        }
        let http = HttpClient::new(&cluster.http_endpoint(member).await?)?;
        let before = unix_ms(SystemTime::now());
        let response = tokio::time::timeout(DATE_TIMEOUT, http.send("GET", "/version", "")).await;
        let period = before - DATE_TOLERANCE_MS..=unix_ms(SystemTime::now()) + DATE_TOLERANCE_MS;
        let date = response.ok().and_then(Result::ok).and_then(|response| {
            httpdate::parse_http_date(response.headers().get("date")?.to_str().ok()?).ok()
        });
        // Another step may have changed the offset meanwhile.
        if cluster.clock_state(member).await?.offset_ms != offset_ms {
            return Ok(());
        }
        match date {
            Some(date) => ensure!(
                period.contains(&(unix_ms(date) - i128::from(offset_ms))),
                "the clock of {member} should be at {}, but its HTTP responses have the date {}",
                clock_offset(offset_ms),
                httpdate::fmt_http_date(date)
            ),
            // The command may be a wrapper, whose child has the machine's time.
            None if self.store == StoreKind::Command && offset_ms != 0 => {
                bail!(
                    "the clock of {member} cannot be verified: GET /version got no response with a Date header"
                )
            }
            None => {}
        }
        Ok(())
    }
}

fn unix_ms(time: SystemTime) -> i128 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis().cast_signed())
}
