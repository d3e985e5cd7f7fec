//! The cluster's alarms, as the recorded changes imply them.

use std::collections::BTreeMap;
use std::fmt;

use super::epochs::Epoch;
use super::{Change, Register, Window};
use crate::history::{MaintenanceRequest, Request, Response};
use crate::run::{Class, Op, OptionalRule, Run};
use crate::run::{REMEMBERED, Selection};

/// A quarter of etcd's default quota. A database that Status never reports above this size was never full.
const FAR_FROM_FULL: i64 = 512 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AlarmKind {
    NoSpace,
    Corrupt,
}

impl fmt::Display for AlarmKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoSpace => "NOSPACE",
            Self::Corrupt => "CORRUPT",
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Alarm {
    pub(crate) kind: AlarmKind,
    pub(crate) member: u64,
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} alarm of member {:x}", self.kind, self.member)
    }
}

impl Alarm {
    /// The alarm that a request changes, and whether it raises it.
    pub(crate) fn changed_by(request: &Request) -> Option<(Self, bool)> {
        use MaintenanceRequest::{AlarmClear, AlarmRaise};
        let Request::Maintenance(
            call @ (AlarmRaise { member, corrupt } | AlarmClear { member, corrupt }),
        ) = request
        else {
            return None;
        };
        let kind = if *corrupt {
            AlarmKind::Corrupt
        } else {
            AlarmKind::NoSpace
        };
        Some((
            Self {
                kind,
                member: *member,
            },
            matches!(call, AlarmRaise { .. }),
        ))
    }

    /// Parses an element of [`Response::Alarms`].
    pub(crate) fn from_list(text: &str) -> Option<Self> {
        let (member, kind) = match text.split_once(": ")? {
            (member, "Nospace") => (member, AlarmKind::NoSpace),
            (member, "Corrupt") => (member, AlarmKind::Corrupt),
            _ => return None,
        };
        Some(Self {
            kind,
            member: u64::from_str_radix(member, 16).ok()?,
        })
    }

    /// Parses an error of a Status response: protobuf's text format, with varying spaces, and without an ID of 0.
    pub(crate) fn from_status(text: &str) -> Option<Self> {
        let (member, kind) = match text.trim().split_once("alarm:")? {
            (member, "NOSPACE") => (member, AlarmKind::NoSpace),
            (member, "CORRUPT") => (member, AlarmKind::Corrupt),
            _ => return None,
        };
        let member = match member.trim() {
            "" => 0,
            field => field.strip_prefix("memberID:")?.parse().ok()?,
        };
        Some(Self { kind, member })
    }
}

/// The alarms during one [`Epoch`].
pub(crate) struct Alarms {
    is_active: BTreeMap<Alarm, Register<bool>>,
    /// The times from which members may have raised each kind of alarm without a request.
    may_fill_from: u64,
    may_detect_corruption_from: u64,
}

impl Alarms {
    pub(crate) fn of(run: &Run<'_>, epoch: &Epoch) -> Self {
        let mut alarms = Self::without_requests(run, epoch);
        let mut changes: BTreeMap<Alarm, Vec<Change<bool>>> = BTreeMap::new();
        let mut clears = Vec::new();
        let is_relevant = |op: &&Op<'_>| {
            matches!(op.request, Request::Maintenance(_))
                && matches!(op.class, Class::Ok | Class::Unknown)
                && (op.call >= epoch.start() || op.class == Class::Unknown)
        };
        for op in run.all_ops().filter(is_relevant) {
            if let Some((alarm, raises)) = Alarm::changed_by(op.request) {
                changes
                    .entry(alarm)
                    .or_default()
                    .push(Change::by(op, raises));
                clears.extend((!raises).then(|| Change::possible(false, op.call, op.latest())));
            } else if let Some(Response::Alarms { alarms: list, .. }) = op.response() {
                // A list is the only record of an alarm that a member raised.
                let listed = list.iter().filter_map(|text| Alarm::from_list(text));
                for alarm in listed.filter(|alarm| alarms.may_raise_itself(alarm.kind, op.latest()))
                {
                    changes.entry(alarm).or_default().push(Change::by(op, true));
                }
            }
        }
        let is_exact = run.applies(OptionalRule::AlarmDetails);
        for (alarm, mut changes) in changes {
            changes.push(Change::initial(false));
            if !is_exact {
                // Such a store may clear all alarms at once.
                changes.extend_from_slice(&clears);
            }
            alarms.is_active.insert(alarm, Register::from_iter(changes));
        }
        alarms
    }

    /// A member raises NOSPACE at its quota (`quotaAlarmer.check` in v3rpc/quota.go), and CORRUPT only if a flag
    /// enables hash checks (`triggerCorruptAlarm` in etcdserver/corrupt.go).
    fn without_requests(run: &Run<'_>, epoch: &Epoch) -> Self {
        let is_restored = epoch.start() > 0;
        let (mut largest, mut last_status) = (0, 0);
        for op in run.all_ops().filter(|op| op.client.is_none()) {
            if let Some(Response::Status(status)) = op.response() {
                largest = largest.max(status.db_size);
                last_status = last_status.max(op.latest());
            }
        }
        let may_fill =
            is_restored || largest > FAR_FROM_FULL || !run.applies(OptionalRule::CauselessNoSpace);
        let has_checks = is_restored || !run.applies(OptionalRule::CauselessCorrupt);
        Self {
            is_active: BTreeMap::new(),
            may_fill_from: if may_fill {
                0
            } else {
                last_status.saturating_add(1)
            },
            may_detect_corruption_from: if has_checks { 0 } else { u64::MAX },
        }
    }

    /// Keeps the requests that determine the active and the recently cleared alarms, and the databases' sizes.
    pub(crate) fn select_precedents(&self, selection: &mut Selection<'_>) {
        let (window, ever) = (
            Window::between(selection.since, u64::MAX),
            Window::between(0, u64::MAX),
        );
        let mut registers = Vec::from_iter(self.is_active.values());
        registers
            .sort_by_key(|register| register.visible(window).map(|change| change.earliest).max());
        let mut ids = Vec::new();
        for (age, register) in registers.into_iter().rev().enumerate() {
            if age < REMEMBERED || register.may(window, |is_active| *is_active) {
                ids.extend(register.sources(window));
                let raised = register.visible(ever).find(|change| change.value);
                ids.extend(raised.and_then(|change| change.by));
            }
        }
        let sizes = selection.ops.iter().filter_map(|op| match op.response()? {
            Response::Status(status) if op.client.is_none() => Some((status.db_size, op.id)),
            _ => None,
        });
        ids.extend(sizes.max().map(|(_, id)| id));
        let ops = selection.without_retries(ids);
        selection.keep(ops.iter().map(|op| op.id));
        selection.keep_examples(|op| {
            op.class == Class::Unknown
                && matches!(
                    op.request,
                    Request::Maintenance(MaintenanceRequest::Defragment)
                )
        });
    }

    fn may_raise_itself(&self, kind: AlarmKind, until: u64) -> bool {
        until
            >= match kind {
                AlarmKind::NoSpace => self.may_fill_from,
                AlarmKind::Corrupt => self.may_detect_corruption_from,
            }
    }

    /// Whether no request changed an alarm, and no response listed one.
    pub(crate) fn is_empty(&self) -> bool {
        self.is_active.is_empty()
    }

    pub(crate) fn may_be_active(&self, alarm: Alarm, window: Window) -> bool {
        self.may_raise_itself(alarm.kind, window.until)
            || self
                .is_active
                .get(&alarm)
                .is_some_and(|register| register.may(window, |is_active| *is_active))
    }

    pub(crate) fn may_have(&self, kind: AlarmKind, window: Window) -> bool {
        self.may_raise_itself(kind, window.until)
            || self
                .is_active
                .keys()
                .any(|alarm| alarm.kind == kind && self.may_be_active(*alarm, window))
    }

    /// Whether a request or a response had named an alarm of this kind by then.
    pub(crate) fn was_named(&self, kind: AlarmKind, until: u64) -> bool {
        self.is_active.iter().any(|(alarm, register)| {
            alarm.kind == kind
                && register
                    .visible(Window::between(0, until))
                    .any(|change| change.by.is_some())
        })
    }

    /// The alarms that were certainly active throughout, each with a completed change that proves it.
    pub(crate) fn certain(&self, window: Window) -> impl Iterator<Item = (Alarm, &Change<bool>)> {
        self.is_active
            .iter()
            .filter(move |(_, register)| !register.may(window, |is_active| !is_active))
            .filter_map(move |(alarm, register)| {
                Some((
                    *alarm,
                    register
                        .visible(window)
                        .min_by_key(|change| change.latest)?,
                ))
            })
    }
}
