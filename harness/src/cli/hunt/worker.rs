//! Runs one session of a hunt: drawn requests, or a scenario.

use std::path::PathBuf;

use checker::verdict::{Exit, Verdict};
use scenarios::stores::Feature;
use scenarios::stream::Stream;
use scenarios::{Scenario, bugs};

use crate::cli::campaign::Cell;
use crate::hunt::avoid::{Shape, is_among, is_unattributable};
use crate::hunt::find::ShownBy;
use crate::hunt::sequence::{Fault, Line, Setup};
use crate::hunt::session::{Player, Tally};
use crate::hunt::sign::Seen;
use crate::hunt::{draw, twin};
use crate::judging;

/// Requests of a session.
const REQUESTS: usize = 400;

/// Calls that are not drawn for a store which lacks a feature, by their beginning.
const NEEDS: &[(&str, Feature)] = &[
    ("Auth/", Feature::Auth),
    ("Cluster/", Feature::Membership),
    ("KV/Compact", Feature::Compact),
    ("KV/RangeStream", Feature::RangeStream),
    ("KV/Txn", Feature::Txn),
    ("Lease/", Feature::Lease),
    ("Maintenance/Alarm", Feature::Alarm),
    ("Maintenance/Defragment", Feature::Defragment),
    ("Maintenance/Downgrade", Feature::Downgrade),
    ("Watch/", Feature::Watch),
];

/// What a session showed.
pub(super) struct Shown {
    pub(super) by: ShownBy,
    pub(super) seed: u32,
    /// All but what is by design.
    pub(super) seen: Vec<Seen>,
    pub(super) tally: Tally,
    pub(super) ends_again: bool,
    /// Whether it tested anything.
    pub(super) judged: bool,
    pub(super) dir: Option<PathBuf>,
}

impl Shown {
    pub(super) fn remove(self) -> std::io::Result<()> {
        self.dir.map_or(Ok(()), std::fs::remove_dir_all)
    }
}

/// Plays requests or runs a scenario, once.
pub(super) fn show(player: &Player, by: &ShownBy, seed: u32) -> anyhow::Result<Shown> {
    let mut shown = match by {
        ShownBy::Requests(sequence) => {
            let played = player.play(sequence, seed.into())?;
            let count = |which: usize| {
                played
                    .tally
                    .values()
                    .map(|counts| counts[which])
                    .sum::<u64>()
            };
            Shown {
                judged: 10 * count(0) > count(1) || !played.seen.is_empty(),
                by: ShownBy::Requests(played.sent),
                seed,
                seen: played.seen,
                tally: played.tally,
                ends_again: played.ends_again,
                dir: Some(played.dir),
            }
        }
        ShownBy::Scenario(text) => {
            let scenario = Scenario::parse("scenario.toml", text)?;
            let mut cell = Cell::new(&scenario, &player.subject, seed.into(), &player.out);
            cell.bug = player
                .planted
                .as_ref()
                .map(|planted| planted.issue.as_str());
            let outcome = cell.run()?;
            if let Some(why) = outcome
                .why
                .as_ref()
                .filter(|_| outcome.exit() != Exit::NothingRan)
            {
                anyhow::bail!("{why}");
            }
            let seen = match outcome
                .dir
                .as_ref()
                .filter(|_| outcome.verdict == Some(Verdict::Violated))
            {
                Some(dir) => Seen::of_run(dir, &judging::read_verdict(dir)?)?,
                None => Vec::new(),
            };
            Shown {
                by: by.clone(),
                seed,
                seen,
                tally: Tally::new(),
                ends_again: false,
                judged: outcome.is_decided(),
                dir: outcome.dir,
            }
        }
    };
    shown.seen.retain(|seen| seen.by_design.is_none());
    Ok(shown)
}

/// A request that triggers a find, and of a hundred sessions how many go without it.
pub(super) type Avoided = (Shape, u64);

/// Draws requests and plays them; `plain`: on one member without flags or faults. Gives the number of the store, too.
pub(super) fn requests(
    players: &[Player],
    seed: u64,
    plain: bool,
    avoid: &[Avoided],
) -> anyhow::Result<(usize, Shown)> {
    let mut stream = Stream::new(seed, "hunt/session");
    let at = stream.below(players.len() as u64) as usize;
    let player = &players[at];
    let other = &players[(at + 1) % players.len()];
    let spec = other.subject.pin.spec.as_str();
    let second = Some(spec).filter(|_| players.len() > 1 && stream.below(2) == 0);
    let lacks = |feature| {
        player.subject.without.lacks(feature)
            || second.is_some() && other.subject.without.lacks(feature)
    };
    // A rolling upgrade passes through clusters of a release and the next.
    let ahead = minors_ahead(player, other);
    let mixed = second.filter(|_| matches!(ahead, Some(0 | 1)));
    let mut setup = match stream.below(4) {
        _ if plain => Setup::of(1, 1),
        0 => draw::twins(seed, second.filter(|_| ahead.is_none() || mixed.is_some())),
        1 if mixed.is_some() => draw::twins(seed, second),
        _ => draw::setup(seed, mixed),
    };
    setup.flags.retain(|flag| player.accepts(flag));
    if lacks(Feature::Clusters) {
        setup.members = 1;
    }
    let avoid: Vec<_> = avoid
        .iter()
        .filter(|(_, share)| stream.below(100) < *share)
        .collect();
    // Nearly every session would trigger these bugs, and other findings would be attributed to them.
    let avoids_masking_bugs = stream.below(20) != 0;
    let masking: Vec<_> = std::iter::once(player)
        .chain(setup.other_store().map(|_| other))
        .flat_map(|player| bugs::of_store(&player.subject.pin))
        .filter_map(|(bug, _)| bug.hunt_avoids)
        .collect();
    let is_masking = if avoids_masking_bugs {
        is_among
    } else {
        is_unattributable
    };
    let unwanted = |line: &Line| match line.fault() {
        Some(_) if plain => true,
        Some(Fault::Join) => [Feature::Clusters, Feature::Membership, Feature::Learner]
            .into_iter()
            .any(lacks),
        Some(Fault::Cut) => lacks(Feature::PeerProxies),
        Some(_) => false,
        None => {
            let shape = Shape::of(line);
            avoid.iter().any(|(trigger, _)| trigger.is_in(&shape))
                || masking.iter().any(|avoided| is_masking(line, *avoided))
                || NEEDS
                    .iter()
                    .any(|(call, feature)| line.call.starts_with(call) && lacks(*feature))
        }
    };
    let sequence = draw::sequence(seed, setup, REQUESTS, unwanted);
    let shown = show(player, &ShownBy::Requests(sequence), 1)?;
    // Minor releases may differ by design. What matters is whether that splits a cluster of both.
    if let ShownBy::Requests(sent) = &shown.by
        && ahead == Some(1)
        && shown
            .seen
            .iter()
            .any(|seen| seen.sign.what.starts_with(twin::STORES_DIFFER))
    {
        let mut sequence = sent.clone();
        sequence.setup = Setup {
            mixed: Some(spec.into()),
            ..Setup::of(3, 1)
        };
        let member = 1 + stream.below(2) as u32;
        sequence
            .lines
            .iter_mut()
            .for_each(|line| line.member = member);
        shown.remove()?;
        return Ok((at, show(player, &ShownBy::Requests(sequence), 1)?));
    }
    Ok((at, shown))
}

/// How many minor releases the other is newer, if both are etcd.
fn minors_ahead(player: &Player, other: &Player) -> Option<i64> {
    let minor = |player: &Player| Some(player.subject.pin.release()?.minor.cast_signed());
    Some(minor(other)? - minor(player)?)
}
