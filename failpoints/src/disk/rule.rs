//! Matches file operations against fault rules.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::pattern::Pattern;
use crate::rng::{SplitMix64, fnv1a};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RuleId(pub u64);

/// The kind of file operation that a rule applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Op {
    /// read(2) and its variants, and reads through a memory mapping. Excludes reads served by the page cache.
    Read,
    /// write(2) and its variants, truncations, fallocate(2).
    Write,
    /// fsync(2), fdatasync(2), of files and of directories, and the sync that
    /// is part of a write under O_SYNC or O_DSYNC.
    Fsync,
    /// Directory operations: create, link, rename, unlink, mkdir and rmdir.
    Name,
}

/// The fault that a rule injects into matching operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum Effect {
    /// The operation fails with EIO and has no effect. After a failed fsync the data is not durable, and a later fsync
    /// can make it durable. (ext4 would mark the pages clean instead; that is not modelled.)
    Eio { op: Op },
    /// Writes to matching files fail with ENOSPC if all of the disk's files together would exceed a quota. The rule's
    /// `hit` and `times` count only such writes. Existing data and writes to allocated space are not affected.
    Enospc {
        /// The quota in bytes. Usage is counted in blocks of 4 KiB.
        bytes: u64,
    },
    /// Delays fsync and fdatasync. A power loss or removing the rule ends the delay early; SIGKILL does not.
    SlowFsync { for_ms: u64 },
    /// Reads, including those through a memory mapping, see one flipped bit in every `every` bytes, always the same
    /// bit. The stored data is unchanged, and the rule's `hit` and `times` do not apply.
    BitFlip {
        /// The number of bytes per flipped bit; at least 1.
        every: u64,
        /// The seed that, together with the file's path, selects the bits to flip.
        #[serde(with = "crate::decimal")]
        seed: u64,
    },
}

impl Effect {
    pub fn op(self) -> Op {
        match self {
            Self::Eio { op } => op,
            Self::Enospc { .. } => Op::Write,
            Self::SlowFsync { .. } => Op::Fsync,
            Self::BitFlip { .. } => Op::Read,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Eio { .. } => "eio",
            Self::Enospc { .. } => "enospc",
            Self::SlowFsync { .. } => "slow_fsync",
            Self::BitFlip { .. } => "bit_flip",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// A glob over file paths relative to the mount (`member/wal/*.wal`; `*` stays within a component, `**` does not).
    /// A pattern without `/` matches the last component: `*.wal`, `db`.
    pub paths: String,
    /// The first matching operation to affect, counted from 1 after the rule is armed.
    pub hit: u64,
    /// The number of operations to affect; 0 means no limit.
    pub times: u64,
    pub kind: Effect,
}

impl Rule {
    /// A rule that affects every matching operation.
    pub fn new(paths: impl Into<String>, kind: Effect) -> Self {
        Self {
            paths: paths.into(),
            hit: 1,
            times: 0,
            kind,
        }
    }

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
struct ActiveRule {
    id: RuleId,
    rule: Rule,
    pattern: Pattern,
    seen: u64,
    hits: u64,
    /// The times at which the rule first and last affected an operation.
    acted: Option<(Instant, Instant)>,
}

impl ActiveRule {
    fn act(&mut self) {
        let now = Instant::now();
        self.hits += 1;
        self.acted = Some((self.acted.map_or(now, |(first, _)| first), now));
    }

    /// Counts a matching operation and returns whether the rule affects it.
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
pub(super) struct InjectedFaults {
    pub(super) error: bool,
    /// The longest delay that any matching rule imposes on the file operation, and that rule's ID.
    pub(super) delay: Option<(Duration, RuleId)>,
    /// The quotas that apply to the file operation, in bytes, each with its rule's ID.
    pub(super) quotas: Vec<(u64, RuleId)>,
    /// The bit-flip faults that apply to the file operation, each as (seed, bytes per flipped bit).
    pub(super) flips: Vec<(u64, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    armed: Mutex<(u64, Vec<ActiveRule>)>,
    count: AtomicUsize,
}

const MAX_RULES: usize = 256;

impl Rules {
    fn lock(&self) -> MutexGuard<'_, (u64, Vec<ActiveRule>)> {
        self.armed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn arm(&self, rule: Rule) -> Result<RuleId, String> {
        rule.check()?;
        let pattern = rule.pattern()?;
        let mut armed = self.lock();
        if armed.1.len() == MAX_RULES {
            return Err(format!("at most {MAX_RULES} rules can be active at a time"));
        }
        armed.0 += 1;
        let id = RuleId(armed.0);
        armed.1.push(ActiveRule {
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

    /// Removes a rule and returns the number of operations that it affected.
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

    pub(super) fn acted(&self, id: RuleId) -> Option<(Duration, Duration)> {
        let armed = self.lock();
        let (first, last) = armed.1.iter().find(|it| it.id == id)?.acted?;
        Some((first.elapsed(), last.elapsed()))
    }

    /// Runs a write under each of its quotas, from the lowest, until it succeeds or a rule lets it fail with ENOSPC.
    pub(super) fn write_within<T>(
        &self,
        faults: &InjectedFaults,
        write: impl Fn(Option<u64>) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut quotas = faults.quotas.clone();
        quotas.sort_unstable();
        for (bytes, id) in quotas {
            let result = write(Some(bytes));
            let is_full = |error: &io::Error| error.raw_os_error() == Some(libc::ENOSPC);
            if !result.as_ref().is_err_and(is_full) {
                return result;
            }
            let mut armed = self.lock();
            let rule = armed.1.iter_mut().find(|it| it.id == id);
            if rule.is_some_and(ActiveRule::hit) {
                return result;
            }
        }
        write(None)
    }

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

    /// Returns the faults to inject into an operation. Calls `path` only if a rule is active.
    pub(super) fn faults_for(
        &self,
        op: Op,
        path: impl FnOnce() -> Option<std::path::PathBuf>,
    ) -> InjectedFaults {
        let mut faults = InjectedFaults::default();
        if self.count.load(Ordering::Acquire) == 0 {
            return faults;
        }
        let Some(path) = path() else { return faults };
        for armed in self
            .lock()
            .1
            .iter_mut()
            .filter(|it| it.rule.kind.op() == op)
        {
            let matches_path = armed.pattern.matches(&path);
            let effect = armed.rule.kind;
            match effect {
                Effect::Enospc { bytes } if matches_path => faults.quotas.push((bytes, armed.id)),
                Effect::BitFlip { every, seed } if matches_path => {
                    let name = fnv1a(path.as_os_str().as_encoded_bytes());
                    faults.flips.push((seed ^ name, every));
                    armed.act();
                }
                Effect::Eio { .. } if matches_path => faults.error |= armed.hit(),
                Effect::SlowFsync { for_ms } if matches_path && armed.hit() => {
                    let delay = Duration::from_millis(for_ms);
                    if faults.delay.is_none_or(|(longest, _)| longest < delay) {
                        faults.delay = Some((delay, armed.id));
                    }
                }
                _ => {}
            }
        }
        faults
    }
}

/// Flips one bit per `every` bytes of a file, in the part that was read into `bytes` from offset `at`.
pub(super) fn flip(bytes: &mut [u8], at: u64, (seed, every): (u64, u64)) {
    let end = at + bytes.len() as u64;
    let mut chunk = at / every;
    while chunk * every < end {
        let mut rng = SplitMix64::new(seed ^ chunk.wrapping_mul(0x2545_f491_4f6c_dd1d));
        let byte = chunk * every + rng.below(every);
        if (at..end).contains(&byte) {
            bytes[(byte - at) as usize] ^= 1 << rng.below(8);
        }
        chunk += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fails(rules: &Rules, op: Op, path: &str) -> bool {
        rules.faults_for(op, || Some(path.into())).error
    }

    #[test]
    fn pattern_without_a_slash_matches_the_last_path_component() {
        let rules = Rules::default();
        let id = rules
            .arm(Rule::new("*.wal", Effect::Eio { op: Op::Write }))
            .unwrap();
        assert!(fails(&rules, Op::Write, "member/wal/0-0.wal"));
        assert!(!fails(&rules, Op::Write, "member/snap/db"));
        assert!(!fails(&rules, Op::Read, "member/wal/0-0.wal"));
        assert_eq!(rules.clear(id), Some(1));
        rules
            .arm(Rule::new("member/*", Effect::Eio { op: Op::Read }))
            .unwrap();
        assert!(fails(&rules, Op::Read, "member/x"));
        assert!(!fails(&rules, Op::Read, "member/snap/db"));
        assert!(!fails(&rules, Op::Write, "0-0.wal"), "cleared");
    }

    #[test]
    fn rule_acts_from_the_nth_hit_for_the_given_number_of_times() {
        let rules = Rules::default();
        let mut rule = Rule::new("db", Effect::Eio { op: Op::Fsync });
        (rule.hit, rule.times) = (3, 2);
        let id = rules.arm(rule).unwrap();
        assert!(!fails(&rules, Op::Fsync, "other"));
        assert_eq!(rules.acted(id), None);
        let faults: Vec<bool> = (0..6).map(|_| fails(&rules, Op::Fsync, "db")).collect();
        assert_eq!(faults, [false, false, true, true, false, false]);
        assert_eq!(rules.hits(id), Some(2));
        assert!(rules.acted(id).is_some_and(|(first, last)| first >= last));
    }

    /// Which of three operations on a full disk's file `db` a rule affects.
    fn affected(rule: Rule) -> [bool; 3] {
        let rules = Rules::default();
        let op = rule.kind.op();
        rules.arm(rule).unwrap();
        [(); 3].map(|()| {
            let faults = rules.faults_for(op, || Some("db".into()));
            let written = rules.write_within(&faults, |quota| match quota {
                Some(_) => Err(io::Error::from_raw_os_error(libc::ENOSPC)),
                None => Ok(()),
            });
            written.is_err() || faults.error || faults.delay.is_some() || !faults.flips.is_empty()
        })
    }

    #[test]
    fn every_effect_follows_the_fields_of_its_rule() {
        for kind in [
            Effect::Eio { op: Op::Write },
            Effect::Enospc { bytes: 1 },
            Effect::SlowFsync { for_ms: 1 },
            Effect::BitFlip { every: 1, seed: 1 },
        ] {
            assert_eq!(affected(Rule::new("db", kind)), [true; 3], "{kind:?}");
            assert_eq!(affected(Rule::new("db.*", kind)), [false; 3], "{kind:?}");
            let only_second = Rule {
                paths: "db".into(),
                hit: 2,
                times: 1,
                kind,
            };
            let expected = match kind {
                Effect::Eio { .. } | Effect::Enospc { .. } | Effect::SlowFsync { .. } => {
                    [false, true, false]
                }
                // Scenarios warn about these fields.
                Effect::BitFlip { .. } => [true; 3],
            };
            assert_eq!(affected(only_second), expected, "{kind:?}");
        }
    }

    #[test]
    fn invalid_rules_are_rejected() {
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
