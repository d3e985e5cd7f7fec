//! A hunt's progress, saved to a file so that a stopped hunt can resume.
//!
//! For each call, the file has four numbers: requests accepted, rejected and timed out, and microseconds spent. The
//! output lists the calls that were never accepted as not covered.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use runner::system::output;
use runner::system::output::OutputKind;
use runner::system::output::if_readable;
use serde::{Deserialize, Serialize};

use crate::hunter::session::{Tally, add};

pub const FILE: &str = "hunt.json";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    stores: Vec<String>,
    /// The settings besides the stores that must match for a hunt to resume: the binaries, the planted bug, the bugs
    /// removed from the known-bug list, and the shard.
    builds: String,
    /// The total time limit and the time spent, in seconds.
    time_s: f64,
    spent_s: f64,
    /// The value of `--for`, in seconds. Absent in files of older versions, in which it equals `time_s`.
    requested_s: Option<f64>,
    finished: bool,
    pub(crate) first_seed: u64,
    sessions: u64,
    /// The number of sessions that tested something.
    pub tested: u64,
    requests: u64,
    pub runs: u64,
    pub calls: Tally,
    /// Session time in seconds, by activity. Sessions run in parallel, so the sum can exceed the elapsed time.
    pub(crate) seconds: BTreeMap<String, f64>,
    /// The indexes of the completed batches of functions to pause (`--by places`).
    pub(crate) swept: BTreeSet<usize>,
    /// Counts of pause locations (function entries and returns): those armed, those at which a thread paused, and all.
    pub places: usize,
    pub(crate) places_held: usize,
    pub(crate) places_all: usize,
    /// The names of the findings that this hunt has seen. Its directory may also have findings of earlier hunts.
    pub finds: BTreeSet<String>,
    /// For each search strategy, the number of this hunt's findings that the strategy was the first to produce.
    pub(crate) finds_by: BTreeMap<String, u64>,
    #[serde(skip)]
    path: PathBuf,
    #[serde(skip)]
    began: Option<Instant>,
    #[serde(skip)]
    before_s: f64,
}

impl Progress {
    /// Reads the progress of the last hunt in this directory, without resuming it. `None` if there is no such file.
    pub fn read(out: &Path) -> anyhow::Result<Option<Self>> {
        match checker::history::read_text(&out.join(FILE)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            text => Ok(Some(serde_json::from_str(&text?)?)),
        }
    }

    /// Resumes the stopped hunt in this directory if its stores and settings match, and otherwise starts a new one.
    pub fn open(
        out: &Path,
        stores: &[String],
        builds: String,
        time: Duration,
        seed: Option<u64>,
        drawn: u64,
    ) -> anyhow::Result<Self> {
        let path = out.join(FILE);
        let stopped =
            if_readable(Self::read(out).with_context(|| path.display().to_string()))?.flatten();
        let same = |saved: &Self| {
            !saved.finished
                && saved.stores == stores
                && (saved.builds == builds || saved.builds.is_empty())
                && seed.is_none_or(|seed| seed == saved.first_seed)
        };
        let mut state = stopped.filter(same).unwrap_or_else(|| Self {
            stores: stores.to_vec(),
            first_seed: seed.unwrap_or(drawn),
            ..Self::default()
        });
        state.builds = builds;
        let requested_s = time.as_secs_f64();
        if requested_s != state.requested_s.unwrap_or(state.time_s) {
            // A new limit that is already used up would test nothing, so it counts from now.
            let is_used_up = requested_s <= state.spent_s;
            state.time_s = requested_s + if is_used_up { state.spent_s } else { 0.0 };
        }
        state.requested_s = Some(requested_s);
        state.before_s = state.spent_s;
        (state.path, state.began) = (path, Some(Instant::now()));
        state.save()?;
        Ok(state)
    }

    pub fn begins(&self) -> String {
        let Self {
            sessions,
            first_seed,
            ..
        } = self;
        match sessions {
            0 => format!("the first seed is {first_seed}"),
            _ => format!(
                "resuming after {sessions} sessions and {}",
                time(self.before_s)
            ),
        }
    }

    pub fn stores(&self) -> &[String] {
        &self.stores
    }

    pub fn is_finished(&self) -> bool {
        self.finished
    }

    pub(crate) fn left(&self) -> Duration {
        Duration::from_secs_f64((self.time_s - self.before_s).max(0.0))
    }

    /// The time spent and the time requested, over all resumptions.
    pub fn times(&self) -> (Duration, Duration) {
        let duration = |seconds| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
        (duration(self.spent_s), duration(self.time_s))
    }

    /// The time spent and requested, as text: `7s of 8h`.
    pub fn time_used(&self) -> String {
        format!("{} of {}", time(self.spent_s), time(self.time_s))
    }

    pub(crate) fn sessions(&self) -> u64 {
        self.sessions
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.sessions += 1;
        self.first_seed.wrapping_add(self.sessions - 1)
    }

    pub fn played(&mut self, tally: &Tally) {
        let asked = tally.values().flat_map(|counts| &counts[..3]);
        self.requests += asked.sum::<u64>();
        add(&mut self.calls, tally);
    }

    pub(crate) fn save(&mut self) -> anyhow::Result<()> {
        let now = self
            .began
            .map_or(0.0, |began| began.elapsed().as_secs_f64());
        self.spent_s = self.before_s + now;
        output::write(
            &self.path,
            OutputKind::HuntProgress,
            &serde_json::to_vec_pretty(self)?,
        )
    }

    pub fn finish(&mut self) -> anyhow::Result<()> {
        self.finished = true;
        self.save()
    }

    /// A one-line summary of the time spent, the requests and runs made, and the functions tried.
    pub fn summary(&self) -> String {
        let Self { requests, runs, .. } = self;
        let places = match self.places_all {
            0 => String::new(),
            all => format!(
                ", {} of {all} functions tried ({} paused)",
                self.places, self.places_held
            ),
        };
        format!(
            "{}: {requests} requests, {runs} runs{places}",
            time(self.spent_s)
        )
    }
}

fn time(seconds: f64) -> String {
    humantime::format_duration(Duration::from_secs(seconds as u64)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stopped_hunt_resumes() {
        let dir = tempfile::tempdir().unwrap();
        let open = |store: &str| {
            let stores = [store.to_owned()];
            Progress::open(
                dir.path(),
                &stores,
                String::new(),
                Duration::from_secs(60),
                None,
                7,
            )
            .unwrap()
        };
        let mut first = open("a");
        let seeds = [first.next(), first.next()];
        first.before_s = 20.0;
        first.save().unwrap();
        let mut again = open("a");
        assert_eq!(again.next(), seeds[1].wrapping_add(1));
        assert!(
            (39..=40).contains(&again.left().as_secs()),
            "{:?}",
            again.left()
        );
        again.finish().unwrap();
        assert_eq!(open("a").left().as_secs(), 60);
        assert_eq!(open("b").sessions, 0);
    }

    #[test]
    fn a_shorter_limit_that_is_used_up_counts_from_the_resumption() {
        let dir = tempfile::tempdir().unwrap();
        let open = |seconds| {
            let time = Duration::from_secs(seconds);
            Progress::open(dir.path(), &[], String::new(), time, None, 7).unwrap()
        };
        let stop_after = |mut progress: Progress, seconds| {
            progress.before_s += seconds;
            progress.save().unwrap();
        };
        let left = |progress: &Progress| progress.left().as_secs_f64().round();
        stop_after(open(3_600), 100.0);
        let shorter = open(60);
        assert_eq!(left(&shorter), 60.0);
        stop_after(shorter, 20.0);
        assert!((30.0..=40.0).contains(&left(&open(60))));
    }
}
