//! Shrinks a find, and measures how often it shows, and on which releases.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use checker::known::Symptom;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use scenarios::bugs::NEWEST;

use super::worker::{Shown, show};
use crate::hunt::avoid::FEW;
use crate::hunt::find::{ShownBy, Tried};
use crate::hunt::finds::Entry;
use crate::hunt::sequence::Sequence;
use crate::hunt::session::Player;
use crate::hunt::shrink::shrink;
use crate::launcher::launcher;
use crate::{install, signals, subject};

/// How long one is shrunk at most; a known bug only has to be avoided.
const SHRINK_LIMIT: Duration = Duration::from_secs(150);
const SHRINK_KNOWN_LIMIT: Duration = Duration::from_secs(60);
/// After this, no further try for the rate begins: a slow scenario would take up a job for many minutes.
const TRY_LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);
/// Tries of what is left: of something new on the store that showed it, and otherwise.
const TRIES: u64 = 5;
const FEW_TRIES: u64 = 2;

/// Shrinks it and tries what is left, until `by` at most: it stays pending where that is too soon. Gives a run that shows
/// what is left.
pub(super) fn finish(
    player: &Player,
    entry: &mut Entry,
    by: Instant,
) -> anyhow::Result<Option<PathBuf>> {
    let now = Instant::now();
    let limit = if entry.find.known.is_some() {
        SHRINK_KNOWN_LIMIT
    } else {
        SHRINK_LIMIT
    };
    // What is left is to be tried, too.
    let time = by.saturating_duration_since(now) * 4 / 5;
    let until = now + time.min(limit);
    let whole = entry.shown_by.clone();
    if let ShownBy::Requests(sequence) = &mut entry.shown_by {
        *sequence = smallest(player, sequence, &entry.find.sign, until)?;
    }
    entry.find.pending = time < limit && Instant::now() >= until;
    let Some(run) = try_out(player, entry, by)? else {
        // The run that showed it first stays the evidence.
        entry.shown_by = whole;
        return Ok(None);
    };
    let Entry { find, shown_by } = entry;
    match &*shown_by {
        // Of many it is not known which does it.
        ShownBy::Requests(sequence) if find.sign.is_crash() && sequence.lines.len() <= FEW => {
            if let Some(line) = sequence.last_request() {
                find.title = format!(
                    "A request to {} crashes a member: {}",
                    line.call, find.sign.says
                );
            }
        }
        ShownBy::Scenario(_) if find.known.is_none() => {
            find.explanation
                .extend(shrunk(player, &run, until)?.lines().map(str::to_owned));
        }
        _ => {}
    }
    let needs_two = matches!(shown_by, ShownBy::Requests(one) if one.setup.other_store().is_some());
    // The record says which releases have a known bug.
    if find.known.is_none() && !needs_two {
        for other in others(player).take_while(|_| Instant::now() < by) {
            let mut tried = Tried {
                store: other.subject.pin.spec.clone(),
                shown: 0,
                runs: 0,
            };
            for _ in 0..FEW_TRIES {
                // Another release may lack a function or a flag.
                let Ok(shown) = show(&other, shown_by, find.seed) else {
                    break;
                };
                tried.runs += u64::from(shown.judged);
                tried.shown += u64::from(shown.seen.iter().any(|one| one.sign.is_like(&find.sign)));
                shown.remove()?;
            }
            find.tried.extend((tried.runs > 0).then_some(tried));
        }
    }
    Ok(Some(run))
}

/// The fewest requests that show it; all of them where it does not come back.
fn smallest(
    player: &Player,
    sequence: &Sequence,
    sign: &Symptom,
    until: Instant,
) -> anyhow::Result<Sequence> {
    // Most finds do not need the restart at the end of a session, which doubles its cost.
    for quickly in [true, false, false] {
        let shows = |sequence: &Sequence| player.shows(sequence, sign, quickly);
        if Instant::now() < until && shows(sequence)? {
            return shrink(sequence.clone(), until, shows);
        }
    }
    Ok(sequence.clone())
}

/// Runs it some times, counts, and keeps a run that shows it.
fn try_out(player: &Player, entry: &mut Entry, by: Instant) -> anyhow::Result<Option<PathBuf>> {
    let by = by.min(Instant::now() + TRY_LIMIT);
    let Entry { find, shown_by } = entry;
    let mut tried = Tried {
        store: find.store.clone(),
        shown: 0,
        runs: 0,
    };
    let mut last: Option<Shown> = None;
    while tried.runs
        < if find.known.is_some() {
            FEW_TRIES
        } else {
            TRIES
        }
        && Instant::now() < by
    {
        let shown = show(player, shown_by, find.seed)?;
        tried.runs += 1;
        let Some(seen) = shown.seen.iter().find(|one| one.sign.is_same(&find.sign)) else {
            shown.remove()?;
            continue;
        };
        tried.shown += 1;
        find.saw(seen, shown.ends_again);
        // What many requests show beside it may have another cause.
        if matches!(shown_by, ShownBy::Requests(one) if one.lines.len() <= FEW) {
            let alike = shown.seen.iter().filter(|one| one.known == find.known);
            find.also.extend(alike.map(|one| one.sign.clone()));
        }
        last.replace(shown).map_or(Ok(()), Shown::remove)?;
    }
    find.tried = vec![tried];
    Ok(last.and_then(|shown| shown.dir))
}

/// The newest releases of the other branches that are installed.
fn others(player: &Player) -> impl Iterator<Item = Player> {
    NEWEST.iter().filter_map(move |version| {
        let spec = format!("etcd@{version}");
        install::path(version, &install::Options::from_env().ok()?).ok()?;
        let subject =
            (spec != player.subject.pin.spec).then(|| subject::resolve(&spec, &[], &mut |_| {}));
        Some(player.on(subject?.ok()?))
    })
}

/// What `gauntlet shrink` prints of a run within its time. SIGTERM ends it in order.
fn shrunk(player: &Player, run: &Path, until: Instant) -> anyhow::Result<String> {
    let output = tempfile::tempfile()?;
    let time = until.saturating_duration_since(Instant::now());
    let mut shrinking = Command::new(launcher())
        .arg("shrink")
        .arg(run)
        .args(["--store", &player.subject.pin.spec])
        .args(["--for", &format!("{}s", time.as_secs())])
        .args(["--jobs", "2", "--out"])
        .arg(player.out.with_file_name("shrunk"))
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(Stdio::null())
        .spawn()?;
    while shrinking.try_wait()?.is_none() && Instant::now() < until && signals::received().is_none()
    {
        std::thread::sleep(POLL);
    }
    if shrinking.try_wait()?.is_none() {
        kill(Pid::from_raw(shrinking.id().cast_signed()), Signal::SIGTERM)?;
        shrinking.wait()?;
    }
    let mut text = String::new();
    (&output).seek(SeekFrom::Start(0))?;
    (&output).read_to_string(&mut text)?;
    Ok(text)
}
