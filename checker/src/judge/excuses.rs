//! Derives the excuses that set violations aside, because they may be only consequences of something else.
//!
//! Each rule declares what it [assumes](Assumption), such as intact data. An assumption is false only if that is proven:
//! by another violation, or by a record of damage, an untracked write or an exhausted machine.
//!
//! * A new violation that proves wrong data or accounts covers the rules that assume them, on the faulty members, from
//!   the first request of its proof. For a known bug's violation, see [`of_bug`].
//! * Flipped bits in a WAL, or an unprotected change of files, cover all but `limits` on all members. They cover the
//!   crashes of only the damaged member, until its files are repaired.
//! * A forced new cluster or a restore that may lack a change of accounts or leases covers `permitted`, or the state of
//!   leases, from that step on.
//! * A write that a long run stopped tracking covers `durable`, `watch`, `lease`, `locks` and `errors` in its segment.
//! * A lack of disk space or memory covers `live` in its segment. A [suspension](super::suspension) covers time limits.
//!
//! The rules that assume intact data concern header revisions, hashes, downgrades, the state of leases, errors about
//! keys, and locks. For watches, they concern headers, the order within a revision, and deletes that no response lists.
//! The rules that assume intact accounts concern logins, auth errors and lists of accounts.
//!
//! A response from before the end of a cause stays covered, even if it is contradicted only later.

use super::mixed_restore;
use super::planned::flipped;
use crate::checks::allowed;
use crate::history::{FaultAction, FileChange, How};
use crate::known::{BugExcuse, Excuse, Members, Part, Violation, involved, with_copies};
use crate::linearizable::{DROPPED_WRITE, has_stray_event};
use crate::run::{Damage, Run};
use crate::verdict::{Assumption, Finding, FindingKind, Guarantee};

/// The findings about which events a watch delivers and which leases exist. A lost write causes them too.
const EVENTS_AND_LEASES: &[FindingKind] = &[
    FindingKind::Reliable,
    FindingKind::Resumable,
    FindingKind::Atomic,
    FindingKind::Bookmarkable,
    FindingKind::PrevKv,
    FindingKind::IsCreate,
    FindingKind::WatchHeader,
    FindingKind::Prompt,
    FindingKind::EndedEarly,
    FindingKind::Outlived,
    FindingKind::RenewedWhenGone,
    FindingKind::ShownWhenGone,
];

/// The findings about which leases exist, and with which TTL and keys.
const LEASE_STATES: &[FindingKind] = &[
    FindingKind::LeaseMissing,
    FindingKind::PhantomLease,
    FindingKind::LeaseResponse,
];

/// Why an assumption is false.
#[derive(Clone, Debug)]
pub(super) enum Cause {
    Machine(Box<Finding>),
    DroppedWrite,
    FlippedBits(String),
    UnprotectedChange(String),
    MixedRestore(String),
    Rollback,
    WrongData(Guarantee),
    WrongAccounts(Guarantee),
}

impl Cause {
    pub(super) fn is_violation(&self) -> bool {
        matches!(self, Self::WrongData(_) | Self::WrongAccounts(_))
    }

    /// The reason for which a check is inconclusive once `finding` is set aside.
    pub(super) fn describe(&self, finding: &Finding) -> Finding {
        let cause = match self {
            Self::Machine(reason) => return (**reason).clone(),
            Self::DroppedWrite => DROPPED_WRITE.to_owned(),
            Self::FlippedBits(member) => {
                format!("the plan flipped bits in data that {member} read")
            }
            Self::UnprotectedChange(member) => {
                format!(
                    "the plan changed the data of {member} while {}",
                    FaultAction::UNPROTECTED
                )
            }
            Self::MixedRestore(member) => mixed_restore::describe(member),
            Self::Rollback => "the replaced cluster may lack an acknowledged change".to_owned(),
            Self::WrongData(by) => format!("`{by}` found that a member may have wrong data"),
            Self::WrongAccounts(by) => {
                format!("`{by}` found that a member may have wrong accounts")
            }
        };
        let title = format!(
            "as {cause}, this may be only a consequence: {}",
            finding.title
        );
        Finding::new(title, Vec::new())
    }
}

/// The excuses that the run's records prove without any violation.
pub(super) fn of_records(run: &Run<'_>, needs_dropped_write: bool) -> Vec<Excuse<Cause>> {
    // Members share the machine, and a shortage is noticed only when one fails. A dropped write precedes the segment.
    let of_whole_run = |cause, assumption| Excuse {
        cause,
        members: Members::All,
        since: 0,
        until: None,
        part: Part::Assumed(assumption),
    };
    let mut excuses = Vec::new();
    if let Some(exhaustion) = run.exhaustion().first() {
        let cause = Cause::Machine(Box::new(Finding::of_exhaustion(exhaustion)));
        excuses.push(of_whole_run(cause, Assumption::SoundMachine));
    }
    excuses.extend(super::suspension::excuses(run));
    for (member, since) in flipped(run) {
        excuses.extend(of_flipped_bits(run, member, since));
    }
    excuses.extend(of_undone_writes(run));
    excuses.extend(of_rollbacks(run));
    if needs_dropped_write || has_stray_event(run) {
        excuses.push(of_whole_run(Cause::DroppedWrite, Assumption::KnownWrites));
    }
    excuses
}

/// The excuses of the steps that may have undone committed writes.
pub(super) fn of_undone_writes(run: &Run<'_>) -> Vec<Excuse<Cause>> {
    let mut excuses = Vec::new();
    for damage in run.damage(FileChange::Unprotected) {
        let cause = Cause::UnprotectedChange(damage.member.clone());
        excuses.extend(of_damage(&cause, &damage));
    }
    if let Some(mixed) = mixed_restore::find(run) {
        excuses.push(Excuse {
            cause: Cause::MixedRestore(mixed.member),
            members: Members::All,
            since: mixed.at,
            until: None,
            part: Part::Guarantees(Guarantee::ALL.to_vec()),
        });
    }
    excuses
}

fn of_rollbacks(run: &Run<'_>) -> impl Iterator<Item = Excuse<Cause>> {
    let rollbacks = run.rollbacks();
    let parts = [
        (
            rollbacks.accounts,
            Part::Guarantees(vec![Guarantee::Permitted]),
        ),
        (rollbacks.leases, Part::Kinds(LEASE_STATES.to_vec())),
    ];
    parts.into_iter().filter_map(|(since, part)| {
        Some(Excuse {
            cause: Cause::Rollback,
            members: Members::All,
            since: since?,
            until: None,
            part,
        })
    })
}

/// The damage of each member in which a step corrupted a value, and of the members that copied it.
pub(super) fn corrupted_values(run: &Run<'_>) -> Vec<(Cause, Vec<Damage>)> {
    let mut members = flipped(run);
    members.retain(|member, _| !may_have_flipped_wal(run, member));
    let with_damage = |(member, since): (&str, u64)| {
        let damage = Damage {
            until: run.repaired_at(member, last_corruption(run, member).unwrap_or(since)),
            ..Damage::from_time(member, since)
        };
        (
            Cause::FlippedBits(member.to_owned()),
            with_copies(run, &[damage]),
        )
    };
    members.into_iter().map(with_damage).collect()
}

/// The excuses of a member that first read flipped bits at `since`. Its crashes are excused until its files are repaired.
fn of_flipped_bits(run: &Run<'_>, member: &str, since: u64) -> Vec<Excuse<Cause>> {
    let cause = Cause::FlippedBits(member.to_owned());
    let [data, mut crashes] = of_damage(&cause, &Damage::from_time(member, since));
    crashes.until = run.repaired_at(member, since);
    let mut excuses = vec![crashes];
    if may_have_flipped_wal(run, member) {
        excuses.push(data);
    }
    // Bits may have been flipped again after a repair.
    let mut events = run
        .processes()
        .filter(|event| event.member == member)
        .peekable();
    while let Some(exit) = events.next() {
        let next_start = events.peek().map(|start| start.at);
        for read in allowed::of_exit(exit).filter(|read| read.cause.how == How::Damaged) {
            excuses.push(Excuse {
                cause: cause.clone(),
                members: read.members,
                since: read.since,
                until: next_start.into_iter().chain(read.until).min(),
                part: read.part,
            });
        }
    }
    excuses
}

fn last_corruption(run: &Run<'_>, member: &str) -> Option<u64> {
    let last = run
        .all_steps()
        .rfind(|step| step.action == "corrupt_value" && step.has_target(member))?;
    Some(last.last_at())
}

/// Whether more than a value may be damaged. Entries that one member loses from its WAL can be lost to all.
fn may_have_flipped_wal(run: &Run<'_>, member: &str) -> bool {
    run.all_steps().any(|step| {
        run.about.flips.contains(&step.index)
            && step.action != "corrupt_value"
            && step.has_target(member)
    })
}

/// Damage that can lose entries excuses wrong state on all members, but only the damaged member's crashes.
fn of_damage(cause: &Cause, damage: &Damage) -> [Excuse<Cause>; 2] {
    let damaged = Members::one(&damage.member);
    [
        (Members::All, Part::Assumed(Assumption::IntactFiles)),
        (damaged, Part::Guarantees(vec![Guarantee::ProcessStaysUp])),
    ]
    .map(|(members, part)| Excuse {
        cause: cause.clone(),
        members,
        since: damage.since,
        until: damage.until,
        part,
    })
}

/// The excuses that follow if a known bug caused a violation. They reach as far as the bug, and only to what it breaks.
pub(super) fn of_bug(violation: &Violation<'_>, excuse: &BugExcuse<'_>) -> Vec<Excuse<Cause>> {
    let by = violation.guarantee;
    let bug = excuse.cause.bug;
    let breaks = |guarantee| bug.breaks.contains(&guarantee);
    let disproved = by.disproves(violation.finding);
    // Signatures limit what a bug causes that only makes responses wrong.
    let can_cause_any = bug.damages_state() || bug.shows.is_empty();
    let has_wrong_data = disproved == Some(Assumption::IntactData) && can_cause_any
        || by == Guarantee::Linearizable && breaks(Guarantee::Durable);
    let mut parts = Vec::new();
    if has_wrong_data {
        parts.push((Cause::WrongData(by), Part::Kinds(bug.caused_kinds())));
        parts.push((Cause::WrongData(by), Part::Assumed(Assumption::IntactData)));
    }
    if has_wrong_data && bug.can_break(Guarantee::Durable) {
        parts.push((
            Cause::WrongData(by),
            Part::Kinds(EVENTS_AND_LEASES.to_vec()),
        ));
    }
    if (has_wrong_data || disproved.is_some()) && breaks(Guarantee::AuthConsistent) {
        parts.push((
            Cause::WrongAccounts(by),
            Part::Assumed(Assumption::IntactAccounts),
        ));
    }
    let to_excuse = |(cause, part)| Excuse {
        cause,
        members: excuse.members.clone(),
        since: excuse.since,
        until: excuse.until,
        part,
    };
    parts.into_iter().map(to_excuse).collect()
}

/// The excuse that follows from a violation whose cause is unknown. It starts with the first request of the proof.
pub(super) fn of_violation(run: &Run<'_>, violation: &Violation<'_>) -> Option<Excuse<Cause>> {
    let Violation {
        guarantee, finding, ..
    } = *violation;
    let assumption = guarantee.disproves(finding)?;
    let cause = if assumption == Assumption::IntactData {
        Cause::WrongData(guarantee)
    } else {
        Cause::WrongAccounts(guarantee)
    };
    let faulty = if finding.odd.is_empty() {
        involved(run, finding)
    } else {
        finding.odd.iter().cloned().collect()
    };
    let since = run.start_of_proof(finding);
    Some(Excuse {
        cause,
        members: Members::affected_by(run, faulty, since),
        since,
        until: None,
        part: Part::Assumed(assumption),
    })
}
