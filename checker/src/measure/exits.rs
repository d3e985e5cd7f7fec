//! Measures how members exited after SIGTERM or removal.
//!
//! The time of a forced exit is the time until gauntlet gave up. Removed members that a fault kept from exiting are
//! omitted, and so is a run's final SIGKILL.

use std::collections::BTreeMap;

use crate::history::{ExitObstacle, How, ObservationRecord, ProcessEvent, ProcessEventKind};
use crate::run::Run;

use crate::measure::machine::MachineDelays;
use crate::measure::readings::Readings;
use crate::measure::windows::{Interval, Windows};

const SIGKILL: i32 = 9;

struct Exit {
    /// The time from the SIGTERM or removal to the member's exit.
    interval: Interval,
    was_forced: bool,
}

pub(crate) fn read(
    run: &Run<'_>,
    windows: &Windows<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    for (member, exits) in exits(run) {
        for window in windows.all() {
            let within = exits
                .iter()
                .filter(|exit| window.interval.contains(exit.interval.from));
            if within.clone().next().is_none() {
                continue;
            }
            let forced = within.clone().filter(|exit| exit.was_forced).count();
            readings.add("forced_exits", window, Some(member), forced as f64);
            let times = within.map(|exit| exit.interval);
            readings.add_longest("exit_time", window, Some(member), times, delays);
        }
    }
}

fn exits<'a>(run: &Run<'a>) -> BTreeMap<&'a str, Vec<Exit>> {
    let mut by_member: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for record in &run.recorded.observations.list {
        let (member, exit) = match record {
            ObservationRecord::Process(event) => (&event.member, requested_exit(event)),
            ObservationRecord::NoExit(no_exit) => {
                // A member that a fault or the machine kept from exiting says nothing about the store.
                let had_chance = matches!(
                    no_exit.obstacle,
                    None | Some(ExitObstacle::Unaware | ExitObstacle::SlowFsync)
                );
                let exit = had_chance.then_some(Exit {
                    interval: Interval::new(no_exit.removed_at, no_exit.at),
                    was_forced: true,
                });
                (&no_exit.member, exit)
            }
            _ => continue,
        };
        by_member.entry(member.as_str()).or_default().extend(exit);
    }
    by_member
}

/// The exit that followed SIGTERM or a removal, unless another step killed the process first.
fn requested_exit(event: &ProcessEvent) -> Option<Exit> {
    if event.causes.iter().any(|cause| cause.how == How::Killed) {
        return None;
    }
    let times = |how, by| {
        let causes = event.causes.iter();
        causes
            .filter(move |cause| cause.how == how && cause.by == by)
            .map(|cause| cause.at)
    };
    let mut signals = times(How::Stopped, "terminate");
    let requested = signals
        .next()
        .or_else(|| times(How::Removed, "member_remove").max())?;
    // The step's second signal is the SIGQUIT that takes a hung member's stacks.
    let was_quit = signals.next().is_some();
    Some(Exit {
        interval: Interval::new(requested, event.at),
        was_forced: was_quit || event.event == ProcessEventKind::Signalled { signal: SIGKILL },
    })
}
