//! Says where the plan's crashes landed: "m2 was killed during defragmentation, before the rename".
//!
//! The operation comes from the recorded requests, and never from what the plan intended. A crash is inside a request
//! if the member that had it never responded. It is inside an addition from the request until the new member serves.
//! Only an armed fault shows the stage: one that killed the member, or held it until the crash.

use std::ops::RangeInclusive;

use checker::history::words::{and, count, verb};
use checker::history::{
    ClusterRequest, EffectKind, FaultAction, HitKind, How, MaintenanceRequest, Phase, ProcessEvent,
    ProcessEventKind, Request, Response,
};
use checker::run::{Class, Op};
use checker::verdict::Verdict;
use scenarios::plan::{Action, Arm, Stage, StagedOperation};
use serde::{Deserialize, Serialize};

use super::Story;
use crate::clock::moment;
use crate::faults::{FaultSpan, describe_place};
use crate::recorded::Recorded;

/// An exit is "just after" a step that ended this shortly before it.
pub(super) const JUST_AFTER_NS: u64 = 500_000_000;

/// The most sentences about a run's crashes.
pub(crate) const SENTENCES_MAX: usize = 6;

/// A crash that the plan caused. Times are in nanoseconds since the start of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    pub member: String,
    /// When the process's exit was recorded.
    pub at: u64,
    pub kind: CrashKind,
    /// Where an armed fault fired, such as `in bbolt.Open`.
    pub place: Option<String>,
    /// `None` if the crash fell neither into an operation nor just after one.
    pub landing: Option<Landing>,
    /// The member's role in its last Status response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// The member's part in a transfer of a snapshot that the crash interrupted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<Transfer>,
    /// Whether the step `power_cycle` killed the member, together with all others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_power_cycle: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Leader,
    Follower,
    Learner,
    /// It last reported that it led, but the others had elected a successor.
    DeposedLeader,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Transfer {
    Sending,
    Receiving,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CrashKind {
    Kill,
    PowerLoss,
    /// A failpoint made the member panic.
    Panic,
}

/// An operation, and where in it a crash fell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Landing {
    pub operation: Operation,
    /// The member that was being added, or else the member that had the request.
    pub member: String,
    pub from: u64,
    /// When the operation finished or failed.
    pub until: u64,
    /// False if the crash came just after the operation.
    pub is_during: bool,
    /// The stage's name in a scenario file, if it is known.
    pub stage: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    Defragment,
    MemberAdd,
    MemberPromote,
    MemberRemove,
    Compact,
    Snapshot,
    MoveLeader,
}

impl Operation {
    fn of(request: &Request) -> Option<Self> {
        Some(match request {
            Request::Maintenance(MaintenanceRequest::Defragment) => Self::Defragment,
            Request::Maintenance(MaintenanceRequest::Snapshot) => Self::Snapshot,
            Request::Maintenance(MaintenanceRequest::MoveLeader { .. }) => Self::MoveLeader,
            Request::Cluster(ClusterRequest::Add { .. }) => Self::MemberAdd,
            Request::Cluster(ClusterRequest::Promote { .. }) => Self::MemberPromote,
            Request::Cluster(ClusterRequest::Remove { .. }) => Self::MemberRemove,
            Request::Compact { .. } => Self::Compact,
            _ => return None,
        })
    }

    /// `None` if the stage's phrase names its operation.
    fn of_stage(stage: &Stage) -> Option<Self> {
        match stage.operation {
            StagedOperation::Defragment => Some(Self::Defragment),
            StagedOperation::MemberAdd => Some(Self::MemberAdd),
            _ => None,
        }
    }
}

/// Finds the landings of a run's crashes.
pub(crate) struct Locator<'r, 'a> {
    recorded: &'r Recorded<'a>,
    /// The requests for operations, without those that were rejected or never sent.
    requests: Vec<(Operation, &'a Op<'a>)>,
    additions: Vec<Landing>,
}

impl<'r, 'a> Locator<'r, 'a> {
    pub(crate) fn new(recorded: &'r Recorded<'a>) -> Self {
        let requests = recorded
            .run
            .ops
            .iter()
            .filter(|op| matches!(op.class, Class::Ok | Class::Unknown))
            .filter_map(|op| Some((Operation::of(op.request)?, op)));
        let mut locator = Self {
            recorded,
            requests: requests.collect(),
            additions: Vec::new(),
        };
        locator.additions = recorded
            .faults
            .iter()
            .filter(|span| span.kind() == Some(FaultAction::MemberAdd))
            .filter_map(|span| locator.addition(span))
            .collect();
        locator
    }

    /// The crashes of this segment, in order.
    pub(super) fn crashes(&self) -> Vec<Crash> {
        let run = self.recorded.run;
        let period = self.recorded.start..run.phase_at(Phase::Stop).unwrap_or(u64::MAX);
        let exits = run.processes().filter(|exit| period.contains(&exit.at));
        exits.filter_map(|exit| self.locate(exit)).collect()
    }

    /// `None` if the event is not a crash that the plan caused.
    pub(super) fn locate(&self, exit: &ProcessEvent) -> Option<Crash> {
        let hit = self.fatal_hit(exit);
        // A request can fail before the exit is recorded, but not before the harness has decided to kill.
        let (kind, decided) = match exit.excuse() {
            Some(_) if hit.is_some() => (CrashKind::Kill, None),
            Some(cause) => match (cause.how, cause.by.as_str()) {
                (How::Killed, "kill") => (CrashKind::Kill, Some(cause.at)),
                (How::Killed, "power_loss") => (CrashKind::PowerLoss, Some(cause.at)),
                (How::Panicked, _) => (CrashKind::Panic, None),
                _ => return None,
            },
            // Old records have no causes.
            None if exit.is_planned()
                && exit.event == (ProcessEventKind::Signalled { signal: 9 }) =>
            {
                (CrashKind::Kill, None)
            }
            None => return None,
        };
        let mut landings = self.in_requests(exit, decided);
        landings.extend(self.in_additions(decided.unwrap_or(exit.at)));
        let crashed = decided.unwrap_or(exit.at);
        let in_power_cycle = self.recorded.faults.iter().any(|span| {
            span.kind() == Some(FaultAction::PowerCycle)
                && (span.from..=span.until).contains(&crashed)
        });
        if in_power_cycle {
            // It is aimed at no operation that has ended.
            landings.retain(|landing| landing.is_during);
        }
        let life = self.start_before(exit)..=crashed;
        let hit = hit.or_else(|| self.lasting_hold(&exit.member, &life));
        let stage = hit.and_then(|(_, arm)| arm.stage());
        if let Some(stage) = stage {
            // A stage's function may also run outside its operation.
            for landing in &mut landings {
                if landing.is_during && Some(landing.operation) == Operation::of_stage(stage) {
                    landing.stage = Some(stage.name.to_owned());
                }
            }
        }
        let rank = |landing: &Landing| (landing.stage.is_some(), landing.is_during, landing.from);
        let place = match stage.filter(|stage| Operation::of_stage(stage).is_none()) {
            Some(stage) => Some(stage.phrase.to_owned()),
            None => hit.map(|(span, arm)| describe_place(span, arm)),
        };
        Some(Crash {
            member: exit.member.clone(),
            at: exit.at,
            kind,
            place,
            landing: landings.into_iter().max_by_key(rank),
            role: self.role(&exit.member, &life),
            transfer: self.transfer(&exit.member, &life),
            in_power_cycle,
        })
    }

    /// The hit that killed a process, and its fault. Several steps may arm the same name, so the nearest hit decides.
    fn fatal_hit(&self, exit: &ProcessEvent) -> Option<(&'r FaultSpan<'a>, &'a Arm)> {
        let cause = exit.excuse().filter(|cause| cause.how == How::Killed)?;
        let steps = &self.recorded.report.plan.steps;
        let hits = self
            .recorded
            .faults
            .iter()
            .filter(|span| {
                span.kind() == Some(FaultAction::Hit) && span.targets.contains(&exit.member)
            })
            .filter_map(|span| match &steps.get(span.step)?.action {
                Action::Arm(arm) if arm.act.kills() && arm.fault == cause.by => Some((span, arm)),
                _ => None,
            });
        hits.min_by_key(|(span, _)| span.from.abs_diff(exit.at))
    }

    /// When the process of an exit started.
    fn start_before(&self, exit: &ProcessEvent) -> u64 {
        let events = self.recorded.run.processes();
        let earlier = events.filter(|event| event.member == exit.member && event.at < exit.at);
        earlier.map(|event| event.at).max().unwrap_or(0)
    }

    /// The hit that still held a thread at the end of a process's `life`, and its fault.
    fn lasting_hold(
        &self,
        member: &String,
        life: &RangeInclusive<u64>,
    ) -> Option<(&'r FaultSpan<'a>, &'a Arm)> {
        let own = || {
            let spans = self.recorded.faults.iter();
            spans.filter(|span| span.targets.contains(member) && life.contains(&span.from))
        };
        own().rev().find_map(|span| {
            let (arm, longest) = span.hold()?;
            let is_released = own().any(|later| {
                later.step == span.step
                    && later.from > span.from
                    && later.hit == Some(HitKind::Release)
            });
            (!is_released && span.from.saturating_add(longest) > *life.end()).then_some((span, arm))
        })
    }

    fn role(&self, member: &str, life: &RangeInclusive<u64>) -> Option<Role> {
        let statuses = || {
            let earlier = self
                .recorded
                .run
                .asked()
                .filter(|asked| asked.until <= *life.end());
            earlier.filter_map(|asked| match asked.outcome.response()? {
                Response::Status(status) if status.header.raft_term > 0 => Some((asked, status)),
                _ => None,
            })
        };
        let (_, own) = statuses()
            .filter(|(asked, _)| asked.member == member && life.contains(&asked.until))
            .max_by_key(|(asked, _)| asked.until)?;
        // A leader that is held or cut off does not know of its successor.
        let is_replaced = statuses()
            .any(|(_, other)| other.leader != 0 && other.header.raft_term > own.header.raft_term);
        let mut ops = self.recorded.run.ops.iter();
        let has_later_term =
            ops.any(|op| op.latest() <= *life.end() && op.term() > Some(own.header.raft_term));
        match (own.learner, own.leader == own.header.member_id) {
            (true, _) => Some(Role::Learner),
            (false, true) if is_replaced => Some(Role::DeposedLeader),
            // The member may have won or lost an election since its last status.
            (false, _) if has_later_term => None,
            (false, true) => Some(Role::Leader),
            (false, false) => Some(Role::Follower),
        }
    }

    fn transfer(&self, member: &str, life: &RangeInclusive<u64>) -> Option<Transfer> {
        let count = |kind: EffectKind| {
            let effects = self.recorded.effects.iter();
            effects
                .filter(|effect| {
                    effect.effect == kind && effect.member == member && life.contains(&effect.at)
                })
                .count()
        };
        if count(EffectKind::SendingSnapshot) > count(EffectKind::StoppedSendingSnapshot) {
            Some(Transfer::Sending)
        } else if count(EffectKind::ReceivedSnapshot) > count(EffectKind::SavedReceivedSnapshot) {
            Some(Transfer::Receiving)
        } else {
            None
        }
    }

    /// The requests that an exit interrupted, and a defragmentation that the same process had just finished.
    fn in_requests(&self, exit: &ProcessEvent, decided: Option<u64>) -> Vec<Landing> {
        let life = self.start_before(exit)..=decided.unwrap_or(exit.at);
        let recently = exit.at.saturating_sub(JUST_AFTER_NS);
        let mut landings = Vec::new();
        for &(operation, op) in &self.requests {
            if operation == Operation::MemberAdd
                || op.member != exit.member
                || !life.contains(&op.call)
                || self.was_paused(&exit.member, op.call, exit.at)
            {
                continue;
            }
            let until = op.ret.unwrap_or(exit.at);
            let is_during = op.class == Class::Unknown && until >= decided.unwrap_or(recently);
            let is_just_after =
                op.class == Class::Ok && operation == Operation::Defragment && until >= recently;
            if is_during || is_just_after {
                landings.push(Landing {
                    operation,
                    member: exit.member.clone(),
                    from: op.call,
                    until,
                    is_during,
                    stage: None,
                });
            }
        }
        landings
    }

    /// Whether a member was paused for this whole time, and so began no request.
    fn was_paused(&self, member: &String, from: u64, until: u64) -> bool {
        let is_own = |span: &&FaultSpan<'_>| span.targets.contains(member);
        let mut own = self.recorded.faults.iter().filter(is_own);
        // A new process is not paused.
        let latest = own.rfind(|span| {
            span.from <= from
                && matches!(span.kind(), Some(FaultAction::Pause | FaultAction::Restart))
        });
        latest.is_some_and(|span| span.kind() == Some(FaultAction::Pause) && span.until >= until)
    }

    fn in_additions(&self, at: u64) -> impl Iterator<Item = Landing> {
        self.additions
            .iter()
            .filter(move |addition| {
                addition.from <= at && at.saturating_sub(addition.until) <= JUST_AFTER_NS
            })
            .map(move |addition| Landing {
                is_during: at <= addition.until,
                ..addition.clone()
            })
    }

    /// The time span of a `member_add` step's addition. `None` if the cluster took no request for it.
    pub(crate) fn addition(&self, step: &FaultSpan<'_>) -> Option<Landing> {
        let member = step.targets.first()?;
        let ended = step.ended.unwrap_or(self.recorded.end);
        let from = self
            .requests
            .iter()
            .filter(|(operation, op)| {
                *operation == Operation::MemberAdd && (step.from..=ended).contains(&op.call)
            })
            .map(|(_, op)| op.call)
            .min()?;
        // The step does not wait for a member that the plan has killed or cut off.
        let served = self
            .recorded
            .run
            .ops
            .iter()
            .filter(|op| op.member == member && op.call >= from && op.class == Class::Ok)
            .filter_map(|op| op.ret)
            .min();
        let until = served.unwrap_or(ended);
        Some(Landing {
            operation: Operation::MemberAdd,
            member: member.clone(),
            from,
            until,
            is_during: true,
            stage: None,
        })
    }
}

impl Crash {
    /// Describes the crash with its time and the member's state.
    fn describe(&self) -> String {
        let landing = self.describe_landing();
        let mut sentence = describe_group(landing.as_deref(), &[self]);
        let time = landing.map(|_| format!("at {}", moment(self.at)));
        let role = self.role.map(|role| match role {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Learner => "learner",
            Role::DeposedLeader => "deposed leader",
        });
        let transfer = self.transfer.map(|transfer| match transfer {
            Transfer::Sending => "sending a snapshot",
            Transfer::Receiving => "receiving a snapshot",
        });
        let facts: Vec<_> = role
            .into_iter()
            .chain(transfer)
            .chain(time.as_deref())
            .collect();
        if !facts.is_empty() {
            sentence += &format!(" ({})", facts.join(", "));
        }
        sentence
    }

    /// Completes "m2 was killed …", if the records say where.
    pub(super) fn describe_landing(&self) -> Option<String> {
        let Some(landing) = &self.landing else {
            return self.place.clone();
        };
        let operation = match landing.operation {
            Operation::Defragment => "defragmentation",
            Operation::MemberAdd => &format!("the addition of {}", landing.member),
            Operation::MemberPromote => "a promotion",
            Operation::MemberRemove => "a member's removal",
            Operation::Compact => "a compaction",
            Operation::Snapshot => "a snapshot's download",
            Operation::MoveLeader => "a leadership transfer",
        };
        let stage = scenarios::plan::STAGES
            .iter()
            .find(|stage| landing.stage.as_deref() == Some(stage.name));
        let detail = stage.map(|stage| stage.phrase).or(self.place.as_deref());
        Some(match (landing.is_during, detail) {
            (true, Some(detail)) => format!("during {operation}, {detail}"),
            (true, None) => format!("during {operation}, at an unknown stage"),
            (false, Some(detail)) => format!("just after {operation}, {detail}"),
            (false, None) => format!("just after {operation}"),
        })
    }
}

impl Story {
    /// A sentence for each group of crashes that landed alike, without a full stop.
    pub(crate) fn crash_lines(&self) -> Vec<String> {
        self.crash_lines_up_to(SENTENCES_MAX)
    }

    /// Like [`Self::crash_lines`]. A last line counts the crashes of any further groups.
    pub(crate) fn crash_lines_up_to(&self, sentences_max: usize) -> Vec<String> {
        // The final restart of a combination says nothing about an earlier violation.
        let is_later_cycle = |crash: &Crash| {
            crash.in_power_cycle && self.since.is_some_and(|since| since < crash.at)
        };
        let mut groups = self
            .crash_groups()
            .filter(|(_, group)| !is_later_cycle(group[0]));
        let shown = groups.by_ref().take(sentences_max);
        let mut lines: Vec<_> = shown.map(|(sentence, _)| sentence).collect();
        let omitted: usize = groups.map(|(_, group)| group.len()).sum();
        if omitted > 0 {
            lines.push(format!("story.json has {omitted} more"));
        }
        if let (Some(number @ 2..), Some(first)) = (self.segments, lines.first_mut()) {
            *first = format!("In segment {number}, {first}");
        }
        lines
    }

    /// The crashes that landed alike, with a sentence for each group. Those outside any operation come last. A pass has
    /// room to tell a few crashes one by one.
    pub(crate) fn crash_groups(&self) -> impl Iterator<Item = (String, Vec<&Crash>)> {
        let crashes = &self.guarantees.crashes;
        let is_alone = |crash: &&Crash| !crash.in_power_cycle || crash.describe_landing().is_some();
        let alone = crashes.iter().filter(is_alone).count();
        let lines = alone + usize::from(alone < crashes.len());
        let is_itemized = self.verdict == Verdict::Holds && lines <= SENTENCES_MAX;
        let (itemized, grouped): (Vec<_>, Vec<_>) = crashes
            .iter()
            .partition(|crash| is_itemized && is_alone(crash));
        let mut groups: Vec<(Option<String>, Vec<&Crash>)> = Vec::new();
        for crash in grouped {
            let landing = crash.describe_landing();
            match groups.iter_mut().find(|(other, group)| {
                *other == landing
                    && group[0].kind == crash.kind
                    && group[0].in_power_cycle == crash.in_power_cycle
            }) {
                Some((_, group)) => group.push(crash),
                None => groups.push((landing, vec![crash])),
            }
        }
        groups.sort_by_key(|(landing, _)| landing.is_none());
        let described = groups
            .into_iter()
            .map(|(landing, group)| (describe_group(landing.as_deref(), &group), group));
        let each = itemized
            .into_iter()
            .map(|crash| (crash.describe(), vec![crash]));
        each.chain(described)
    }
}

fn describe_group(landing: Option<&str>, group: &[&Crash]) -> String {
    let mut members: Vec<_> = group.iter().map(|crash| &crash.member).collect();
    members.sort();
    members.dedup();
    let how = match group[0].kind {
        CrashKind::Kill if group[0].in_power_cycle && members.len() > 1 => "were killed together",
        CrashKind::Kill => verb(members.len(), "was killed", "were killed"),
        CrashKind::PowerLoss => "lost power",
        CrashKind::Panic => "panicked at a failpoint",
    };
    let first = moment(group[0].at);
    let last = moment(group[group.len() - 1].at);
    let when = match landing {
        Some(landing) => landing.to_owned(),
        None if first == last || group[0].in_power_cycle && group.len() == members.len() => {
            format!("at {first}")
        }
        None => format!("between {first} and {last}"),
    };
    let mut sentence = format!("{} {how} {when}", and(&members));
    if group.len() > members.len() {
        sentence += &format!(" ({})", count(group.len(), "time"));
    }
    sentence
}
