//! Matches file operations against fault rules.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::draw::{Draw, fnv1a};
use crate::pattern::Pattern;

/// A rule in force, by number; numbers are not used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RuleId(pub u64);

/// What kind of operation a rule is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Op {
    /// read(2) and its like, and reading through a mapping; what the kernel's
    /// page cache answers does not count.
    Read,
    /// write(2) and its like, truncations, fallocate(2).
    Write,
    /// fsync(2), fdatasync(2), of files and of directories, and the sync that
    /// is part of a write under O_SYNC or O_DSYNC.
    Fsync,
    /// Create, link, rename, unlink, mkdir, rmdir.
    Name,
}

/// What a fault does to operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum Effect {
    /// The operation fails with EIO and has no effect: after an fsync that
    /// failed the data are not durable, and a later one may make them so. (ext4
    /// would forget that they are not: that is not modelled.)
    Eio { op: Op },
    /// While the rule is in force, writes fail with ENOSPC if the disk's files
    /// (all, whatever the rule's pattern) would take more space. What is written
    /// already is not affected, nor are writes into space that is allocated. Of
    /// several quotas the lowest counts.
    Enospc {
        /// The space, in bytes; counted in blocks of 4 KiB.
        bytes: u64,
    },
    /// fsync and fdatasync wait first. SIGKILL does not cut that short; a power
    /// loss and the end of the rule do.
    SlowFsync {
        /// For how long, in milliseconds.
        for_ms: u64,
    },
    /// Readers, by mapping too, see one flipped bit in every stretch of so many
    /// bytes, always the same one. The stored bytes stay as they are, and `hit`
    /// and `times` do not apply.
    BitFlip {
        /// The stretch, in bytes; at least 1.
        every: u64,
        /// Where the draws come from; which bit depends on the file's path too.
        #[serde(with = "crate::decimal")]
        seed: u64,
    },
}

impl Effect {
    /// The operations that it is about.
    pub fn op(self) -> Op {
        match self {
            Self::Eio { op } => op,
            Self::Enospc { .. } => Op::Write,
            Self::SlowFsync { .. } => Op::Fsync,
            Self::BitFlip { .. } => Op::Read,
        }
    }

    /// The name, as in files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Eio { .. } => "eio",
            Self::Enospc { .. } => "enospc",
            Self::SlowFsync { .. } => "slow_fsync",
            Self::BitFlip { .. } => "bit_flip",
        }
    }
}

/// A fault of single operations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// Files, as a glob over their path below the mount (`member/wal/*.wal`;
    /// `*` stays within a component, `**` does not). A pattern without `/`
    /// matches the last component: `*.wal`, `db`.
    pub paths: String,
    /// The first operation that it acts on, counted from 1 when it is armed.
    pub hit: u64,
    /// How many operations it acts on; 0 means all from then on.
    pub times: u64,
    pub kind: Effect,
}

impl Rule {
    /// A rule that acts on every such operation.
    pub fn new(paths: impl Into<String>, kind: Effect) -> Self {
        Self {
            paths: paths.into(),
            hit: 1,
            times: 0,
            kind,
        }
    }

    /// What is wrong with it, if anything.
    /// The error: a sentence that names the field.
    pub fn check(&self) -> Result<(), String> {
        self.pattern()?;
        match self.kind {
            Effect::BitFlip { every: 0, .. } => Err("`every` must be at least 1".into()),
            _ if self.hit == 0 => Err("`hit` counts from 1".into()),
            _ => Ok(()),
        }
    }

    fn pattern(&self) -> Result<Pattern, String> {
        Pattern::new(&self.paths).map_err(|error| format!("`paths`: {error}"))
    }
}

#[derive(Debug)]
struct Armed {
    id: RuleId,
    rule: Rule,
    pattern: Pattern,
    seen: u64,
    hits: u64,
    /// When it acted first, and last.
    acted: Option<(Instant, Instant)>,
}

impl Armed {
    fn act(&mut self) {
        let now = Instant::now();
        self.hits += 1;
        self.acted = Some((self.acted.map_or(now, |(first, _)| first), now));
    }

    /// Counts an operation; says whether the rule acts on it.
    fn hit(&mut self) -> bool {
        self.seen += 1;
        let Rule { hit, times, .. } = self.rule;
        let acts = self.seen >= hit && (times == 0 || self.seen - hit < times);
        if acts {
            self.act();
        }
        acts
    }
}

#[derive(Debug, Default)]
pub(super) struct Met {
    pub(super) error: bool,
    /// The longest delay, and whose it is.
    pub(super) delay: Option<(Duration, RuleId)>,
    pub(super) quota: Option<u64>,
    /// The flips, as (seed, stretch).
    pub(super) flips: Vec<(u64, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    armed: Mutex<(u64, Vec<Armed>)>,
    count: AtomicUsize,
}

/// Rules at one time, at most.
const MOST: usize = 256;

impl Rules {
    fn lock(&self) -> MutexGuard<'_, (u64, Vec<Armed>)> {
        self.armed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn arm(&self, rule: Rule) -> Result<RuleId, String> {
        rule.check()?;
        let pattern = rule.pattern()?;
        let mut armed = self.lock();
        if armed.1.len() == MOST {
            return Err(format!("no more than {MOST} rules at a time"));
        }
        armed.0 += 1;
        let id = RuleId(armed.0);
        armed.1.push(Armed {
            id,
            rule,
            pattern,
            seen: 0,
            hits: 0,
            acted: None,
        });
        self.count.store(armed.1.len(), Ordering::Release);
        Ok(id)
    }

    /// Takes a rule out of force; says how many operations it acted on.
    pub(super) fn clear(&self, id: RuleId) -> Option<u64> {
        let mut armed = self.lock();
        let index = armed.1.iter().position(|it| it.id == id)?;
        let rule = armed.1.remove(index);
        self.count.store(armed.1.len(), Ordering::Release);
        Some(rule.hits)
    }

    pub(super) fn clear_all(&self) {
        let mut armed = self.lock();
        armed.1.clear();
        self.count.store(0, Ordering::Release);
    }

    pub(super) fn hits(&self, id: RuleId) -> Option<u64> {
        let armed = self.lock();
        armed.1.iter().find(|it| it.id == id).map(|it| it.hits)
    }

    /// How long ago a rule in force acted first, and last.
    pub(super) fn acted(&self, id: RuleId) -> Option<(Duration, Duration)> {
        let armed = self.lock();
        let (first, last) = armed.1.iter().find(|it| it.id == id)?.acted?;
        Some((first.elapsed(), last.elapsed()))
    }

    /// An operation was refused for want of space: counted for every quota.
    pub(super) fn refused(&self) {
        for armed in &mut self.lock().1 {
            if matches!(armed.rule.kind, Effect::Enospc { .. }) {
                armed.act();
            }
        }
    }

    /// The lowest quota in force.
    pub(super) fn quota(&self) -> Option<u64> {
        let armed = self.lock();
        let quotas = armed.1.iter().filter_map(|it| match it.rule.kind {
            Effect::Enospc { bytes } => Some(bytes),
            _ => None,
        });
        quotas.min()
    }

    pub(super) fn effect(&self, id: RuleId) -> Option<Effect> {
        let armed = self.lock();
        armed.1.iter().find(|it| it.id == id).map(|it| it.rule.kind)
    }

    pub(super) fn is_armed(&self, id: RuleId) -> bool {
        self.hits(id).is_some()
    }

    /// What an operation meets. The path is asked for only if it matters.
    pub(super) fn meet(&self, op: Op, path: impl FnOnce() -> Option<std::path::PathBuf>) -> Met {
        let mut met = Met::default();
        if self.count.load(Ordering::Acquire) == 0 {
            return met;
        }
        let Some(path) = path() else { return met };
        for armed in self
            .lock()
            .1
            .iter_mut()
            .filter(|it| it.rule.kind.op() == op)
        {
            let here = armed.pattern.matches(&path);
            let effect = armed.rule.kind;
            match effect {
                Effect::Enospc { bytes } => {
                    met.quota = Some(met.quota.map_or(bytes, |lowest| lowest.min(bytes)));
                }
                Effect::BitFlip { every, seed } if here => {
                    let name = fnv1a(path.as_os_str().as_encoded_bytes());
                    met.flips.push((seed ^ name, every));
                    armed.act();
                }
                Effect::Eio { .. } if here => met.error |= armed.hit(),
                Effect::SlowFsync { for_ms } if here && armed.hit() => {
                    let delay = Duration::from_millis(for_ms);
                    if met.delay.is_none_or(|(longest, _)| longest < delay) {
                        met.delay = Some((delay, armed.id));
                    }
                }
                _ => {}
            }
        }
        met
    }
}

/// Flips one bit in every stretch of a file that these bytes are a part of.
pub(super) fn flip(bytes: &mut [u8], at: u64, (seed, every): (u64, u64)) {
    let end = at + bytes.len() as u64;
    let mut stretch = at / every;
    while stretch * every < end {
        let mut draw = Draw::new(seed ^ stretch.wrapping_mul(0x2545_f491_4f6c_dd1d));
        let byte = stretch * every + draw.below(every);
        if (at..end).contains(&byte) {
            bytes[(byte - at) as usize] ^= 1 << draw.below(8);
        }
        stretch += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meets(rules: &Rules, op: Op, path: &str) -> bool {
        rules.meet(op, || Some(path.into())).error
    }

    #[test]
    fn a_pattern_without_slash_is_about_the_last_component() {
        let rules = Rules::default();
        let id = rules
            .arm(Rule::new("*.wal", Effect::Eio { op: Op::Write }))
            .unwrap();
        assert!(meets(&rules, Op::Write, "member/wal/0-0.wal"));
        assert!(!meets(&rules, Op::Write, "member/snap/db"));
        assert!(!meets(&rules, Op::Read, "member/wal/0-0.wal"));
        assert_eq!(rules.clear(id), Some(1));
        rules
            .arm(Rule::new("member/*", Effect::Eio { op: Op::Read }))
            .unwrap();
        assert!(meets(&rules, Op::Read, "member/x"));
        assert!(!meets(&rules, Op::Read, "member/snap/db"));
        assert!(!meets(&rules, Op::Write, "0-0.wal"), "cleared");
    }

    #[test]
    fn the_nth_and_how_often() {
        let rules = Rules::default();
        let mut rule = Rule::new("db", Effect::Eio { op: Op::Fsync });
        (rule.hit, rule.times) = (3, 2);
        let id = rules.arm(rule).unwrap();
        assert!(!meets(&rules, Op::Fsync, "other"));
        assert_eq!(rules.acted(id), None);
        let met: Vec<bool> = (0..6).map(|_| meets(&rules, Op::Fsync, "db")).collect();
        assert_eq!(met, [false, false, true, true, false, false]);
        assert_eq!(rules.hits(id), Some(2));
        assert!(rules.acted(id).is_some_and(|(first, last)| first >= last));
    }

    #[test]
    fn rules_that_mean_nothing_are_refused() {
        let refused = |rule: Rule| rule.check().unwrap_err();
        let flip = Effect::BitFlip { seed: 1, every: 0 };
        assert!(refused(Rule::new("*", flip)).contains("every"));
        assert!(refused(Rule::new("[", Effect::Eio { op: Op::Read })).contains("paths"));
        let mut never = Rule::new("*", Effect::Eio { op: Op::Read });
        never.hit = 0;
        assert!(refused(never).contains("hit"));
    }

    #[test]
    fn flips_do_not_depend_on_how_a_file_is_read() {
        let plain = vec![0_u8; 10_000];
        let mut whole = plain.clone();
        flip(&mut whole, 0, (5, 1000));
        let ones: u32 = whole.iter().map(|byte| byte.count_ones()).sum();
        assert_eq!(ones, 10);
        let mut parts = plain;
        for (index, part) in parts.chunks_mut(777).enumerate() {
            flip(part, index as u64 * 777, (5, 1000));
        }
        assert_eq!(whole, parts);
    }
}
