//! Keeps the offset of each member's wall clock, across its restarts.
//!
//! Each change is also written into the member's log, so that its readers can correct the timestamps that follow.

use std::io::Write as _;
use std::sync::atomic::Ordering;

use anyhow::Context as _;
use checker::history::EffectKind;
use failpoints::clock::WallClock;

use super::Instruments;
use crate::cluster::member::Member;
use crate::cluster::record_effect;
use crate::log_lines::time::offset_line;

pub(in crate::cluster) const NS_PER_MS: i64 = 1_000_000;

#[derive(Default)]
pub(super) struct MemberClock {
    pub(super) offset_ms: i64,
    /// The clock of the member's latest process.
    process: Option<WallClock>,
    /// How often the member was healed.
    heals: u64,
}

/// A member's clock as a strobe found it.
#[derive(Clone, Copy)]
pub(crate) struct ClockState {
    pub(crate) offset_ms: i64,
    heals: u64,
}

impl Member {
    /// Gives the member's offset to a process that has not executed an instruction yet.
    pub(super) fn install_clock(&mut self, pid: i32) -> anyhow::Result<()> {
        let clock = self
            .instruments
            .clock
            .process
            .insert(WallClock::install(pid)?);
        clock.shift(self.instruments.clock.offset_ms * NS_PER_MS)?;
        if self.instruments.clock.offset_ms != 0 {
            self.log_offset()?;
        }
        Ok(())
    }

    fn log_offset(&self) -> std::io::Result<()> {
        let mut log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.log())?;
        log.write_all(offset_line(self.instruments.clock.offset_ms).as_bytes())
    }
}

impl Instruments {
    /// Makes the clocks of all members that start from now on shiftable.
    pub(crate) fn enable_clocks(&self) {
        self.has_clocks.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_clocks(&self) -> bool {
        self.has_clocks.load(Ordering::Relaxed)
    }

    pub(crate) async fn clock_state(&self, name: &str) -> anyhow::Result<ClockState> {
        let MemberClock {
            offset_ms, heals, ..
        } = self.roster.member(name).await?.instruments.clock;
        Ok(ClockState { offset_ms, heals })
    }

    /// Sets a member's offset, unless it has been healed since it had the state `found`. Returns whether it did.
    pub(crate) async fn shift_clock(
        &self,
        name: &str,
        offset_ms: i64,
        found: ClockState,
    ) -> anyhow::Result<bool> {
        let mut member = self.roster.member(name).await?;
        if member.instruments.clock.heals != found.heals {
            return Ok(false);
        }
        member.instruments.clock.offset_ms = offset_ms;
        if self.host.is_remote() {
            drop(member);
            self.host.site()?.shift_clock(name, offset_ms).await?;
        } else {
            member.log_offset()?;
            let shifted = member
                .instruments
                .clock
                .process
                .as_ref()
                .map(|clock| clock.shift(offset_ms * NS_PER_MS));
            let process = member
                .running
                .as_ref()
                .map(|running| running.process.handle());
            drop(member);
            // A process that is exiting has already lost its memory.
            if let (Some(Err(error)), Some(process)) = (shifted, process)
                && tokio::time::timeout(crate::cluster::processes::EXIT_GRACE, process.exit())
                    .await
                    .is_err()
            {
                return Err(error).with_context(|| {
                    format!("cannot shift the clock of {name}, which may have executed another program; pass the store's own executable")
                });
            }
        }
        record_effect(&self.recorder, name, EffectKind::ShiftedClock { offset_ms }).await?;
        Ok(true)
    }

    /// Gives all members the machine's time, and ends their strobes.
    pub(crate) async fn heal_clocks(&self) -> anyhow::Result<()> {
        if !self.has_clocks() {
            return Ok(());
        }
        for member in self.roster.lock().await.values_mut() {
            member.instruments.clock.heals += 1;
        }
        for name in self
            .roster
            .names_where(|member| member.instruments.clock.offset_ms != 0)
            .await
        {
            self.shift_clock(&name, 0, self.clock_state(&name).await?)
                .await?;
        }
        Ok(())
    }
}
