//! The `clock` step.
//!
//! Its effect is verified by the `Date` header of the member's HTTP responses, which has whole seconds. A member that does not
//! respond, and the embedded store, are known only to have the offset in their memory.
//!
//! That does not suffice for a remote member or a command, which may ignore the offset or lose it in a restart. Such a clock is
//! verified after each start too, and a shift that no response has ever shown makes the run inconclusive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{bail, ensure};
use checker::history::FaultPhase;
use checker::history::words::clock_offset;
use client::connect::HttpClient;
use scenarios::plan::{Clock, Plan, StoreKind};
use tokio::sync::Mutex;

use crate::workload::admin::Admin;

const DATE_TIMEOUT: Duration = Duration::from_millis(500);

/// `Date` is rounded down, a server may cache it for a second, and a remote machine has its own time.
const DATE_TOLERANCE_MS: i128 = 2_000;

#[derive(Clone)]
pub(in crate::nemesis) struct Shifts {
    /// The latest shift of each member whose offset only a response can prove.
    latest: Arc<Mutex<BTreeMap<String, Shift>>>,
    store: StoreKind,
    is_composed: bool,
}

#[derive(Clone, Copy)]
struct Shift {
    step: usize,
    offset_ms: i64,
    is_verified: bool,
}

impl Shifts {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            latest: Arc::default(),
            store: plan.store.kind,
            is_composed: plan.is_composed(),
        }
    }

    pub(in crate::nemesis) async fn shift_clock(
        &self,
        admin: &Admin,
        step: usize,
        clock: &Clock,
        member: &str,
    ) -> anyhow::Result<String> {
        let cluster = admin.cluster();
        self.end_shift(admin, member).await?;
        let found = cluster.instruments().clock_state(member).await?;
        let end = Instant::now() + Duration::from_millis(clock.for_ms);
        let mut is_active = cluster
            .instruments()
            .shift_clock(member, clock.offset_ms, found)
            .await?;
        let shift = Shift {
            step,
            offset_ms: clock.offset_ms,
            is_verified: self.verify_clock(admin, member, clock.offset_ms).await?,
        };
        self.note_shift(admin, member, shift).await;
        if clock.strobe_ms > 0 {
            self.end_shift(admin, member).await?;
            let mut offsets = [found.offset_ms, clock.offset_ms].into_iter().cycle();
            while is_active
                && Instant::now() < end
                && let Some(offset_ms) = offsets.next()
            {
                tokio::time::sleep(Duration::from_millis(clock.strobe_ms)).await;
                is_active = cluster
                    .instruments()
                    .shift_clock(member, offset_ms, found)
                    .await?;
            }
            if cluster
                .instruments()
                .shift_clock(member, found.offset_ms, found)
                .await?
            {
                // An earlier step has accounted for this offset.
                let restored = Shift {
                    step,
                    offset_ms: found.offset_ms,
                    is_verified: true,
                };
                self.note_shift(admin, member, restored).await;
            }
        }
        Ok(format!("{member}: {}", clock.describe()))
    }

    fn may_ignore_offset(&self, admin: &Admin) -> bool {
        self.store == StoreKind::Command || admin.cluster().host().is_remote()
    }

    async fn note_shift(&self, admin: &Admin, member: &str, shift: Shift) {
        if self.may_ignore_offset(admin) && shift.offset_ms != 0 {
            self.latest.lock().await.insert(member.to_owned(), shift);
        }
    }

    /// Fails if a member that has just started or resumed lacks the offset that a step gave it.
    pub(super) async fn verify_shift(&self, admin: &Admin, member: &str) -> anyhow::Result<()> {
        let Some(shift) = self.latest.lock().await.get(member).copied() else {
            return Ok(());
        };
        if self.verify_clock(admin, member, shift.offset_ms).await?
            && let Some(latest) = self.latest.lock().await.get_mut(member)
        {
            latest.is_verified |= latest.step == shift.step;
        }
        Ok(())
    }

    /// Calls [`Self::end_shift`] for every member, before their clocks are healed.
    pub(in crate::nemesis) async fn end_shifts(&self, admin: &Admin) -> anyhow::Result<()> {
        let members: Vec<_> = self.latest.lock().await.keys().cloned().collect();
        for member in members {
            self.end_shift(admin, &member).await?;
        }
        Ok(())
    }

    /// Verifies a member's offset a last time, before it changes. Records its step as skipped if the offset is wrong or unproven.
    async fn end_shift(&self, admin: &Admin, member: &str) -> anyhow::Result<()> {
        let Some(shift) = self.latest.lock().await.remove(member) else {
            return Ok(());
        };
        let why = match self.verify_clock(admin, member, shift.offset_ms).await {
            Ok(true) => return Ok(()),
            // Some steps of a composed plan are expected to have no effect.
            Ok(false) if shift.is_verified || self.is_composed => return Ok(()),
            Ok(false) => format!("{member} never responded while its clock was shifted"),
            Err(error) => format!("{error:#}"),
        };
        let why = format!("step {} (clock) was not verified: {why}", shift.step + 1);
        let recorder = admin.recorder();
        Ok(recorder
            .fault(shift.step, "clock", &[], FaultPhase::Skipped, why)
            .await?)
    }

    /// Returns whether a response has shown the offset. Fails if one has shown another.
    async fn verify_clock(
        &self,
        admin: &Admin,
        member: &str,
        offset_ms: i64,
    ) -> anyhow::Result<bool> {
        let cluster = admin.cluster();
        let is_serving = cluster
            .roster()
            .serving()
            .await
            .iter()
            .any(|name| name == member);
        let is_worth_asking = is_serving
            || self.may_ignore_offset(admin)
                && cluster.roster().is_running(member).await
                && !cluster.roster().is_paused(member).await;
        if self.store == StoreKind::Embedded || !is_worth_asking {
            return Ok(false);
        }
        let http = HttpClient::new(&cluster.roster().http_endpoint(member).await?)?;
        let before = unix_ms(SystemTime::now());
        let response = tokio::time::timeout(DATE_TIMEOUT, http.send("GET", "/version", "")).await;
        let period = before - DATE_TOLERANCE_MS..=unix_ms(SystemTime::now()) + DATE_TOLERANCE_MS;
        let date = response.ok().and_then(Result::ok).and_then(|response| {
            httpdate::parse_http_date(response.headers().get("date")?.to_str().ok()?).ok()
        });
        // Another step may have changed the offset meanwhile.
        if cluster.instruments().clock_state(member).await?.offset_ms != offset_ms {
            return Ok(false);
        }
        match date {
            Some(date) => ensure!(
                period.contains(&(unix_ms(date) - i128::from(offset_ms))),
                "the clock of {member} should be at {}, but its HTTP responses have the date {}",
                clock_offset(offset_ms),
                httpdate::fmt_http_date(date)
            ),
            // The command may be a wrapper, whose child has the machine's time.
            None if self.store == StoreKind::Command && is_serving && offset_ms != 0 => {
                bail!(
                    "the clock of {member} cannot be verified: GET /version got no response with a Date header"
                )
            }
            None => {}
        }
        Ok(date.is_some())
    }
}

fn unix_ms(time: SystemTime) -> i128 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis().cast_signed())
}
