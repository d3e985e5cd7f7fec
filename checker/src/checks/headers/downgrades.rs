//! Downgrade responses and errors, and the downgrade that Status reports.
//!
//! Source: `downgradeValidate`, `downgradeEnable` and `downgradeCancel` in `v3_server.go` and, from 3.6,
//! `version.Manager`. From 3.6, a cancellation reports success even if it failed.

use std::fmt::Arguments;

use api::errors::{is_downgrade_in_progress, is_no_downgrade};
use api::release::Release;

use super::status::releases;
use super::{Findings, rules};
use super::{failed_with, follows_recorded_changes};
use crate::history::MaintenanceRequest::{DowngradeCancel, DowngradeEnable, DowngradeValidate};
use crate::history::words::quote;
use crate::history::{ProcessEventKind, Request, Response};
use crate::run::{Class, Op, Run};
use crate::state::{Change, Register, Window};

rules! {
    "Status reports the target of a downgrade that was enabled."
        TARGET Status "downgrade_to" if IntactData;
    "A downgrade is in progress from when it is enabled until it is canceled or complete. No other is valid meanwhile."
        IN_PROGRESS Maintenance "downgrade" if IntactData;
    "The cluster version is at most the members' release, and the target of a downgrade is older."
        VERSION Maintenance "version";
}

pub(super) fn check(run: &Run<'_>, findings: &mut Findings) {
    let (targets, is_recorded) = (targets(run), follows_recorded_changes(run));
    let newest = releases(run).pop_last().map(Release::branch);
    for op in run
        .ops
        .iter()
        .filter(|op| matches!(op.request, Request::Maintenance(_)))
    {
        if is_recorded(op) {
            check_progress(op, &targets, findings);
        }
        let mut wrong = |rule, claim: Arguments<'_>| findings.wrong(rule, op, op.latest(), claim);
        if let (Some(Response::Downgrade { version, .. }), Some(newest)) = (op.response(), newest) {
            if minor_version(version).is_none_or(|version| version > newest) {
                wrong(
                    VERSION.observed_as(
                        "A downgrade response has a version that is at most the members' release.",
                    ),
                    format_args!("the impossible cluster version {}", quote(version)),
                );
            }
            if let Some(target) = target(op).filter(|target| minor_version(target) >= Some(newest))
            {
                wrong(
                    VERSION,
                    format_args!("{} as a valid target of a downgrade", quote(target)),
                );
            }
        }
    }
}

fn minor_version(version: &str) -> Option<Release> {
    Release::parse(version).map(Release::branch)
}

fn target<'a>(op: &Op<'a>) -> Option<&'a str> {
    match op.request {
        Request::Maintenance(DowngradeValidate { version } | DowngradeEnable { version }) => {
            Some(version)
        }
        _ => None,
    }
}

/// The target of the downgrade in progress, if any.
fn targets(run: &Run<'_>) -> Register<Option<Release>> {
    let may_end = |from| Change::possible(None, from, u64::MAX);
    let ops = run.all_ops().filter(|op| op.class != Class::Definite);
    let requested = ops.filter_map(|op| match op.request {
        Request::Maintenance(DowngradeEnable { version }) => {
            Some(Change::by(op, minor_version(version)))
        }
        Request::Maintenance(DowngradeCancel) => Some(Change {
            by: Some(op.id),
            ..may_end(op.call)
        }),
        _ => None,
    });
    // The leader ends a downgrade once all members have restarted with the target release.
    let exit = run
        .all_processes()
        .find(|event| event.event != ProcessEventKind::Started);
    requested
        .chain(exit.map(|exit| may_end(exit.at)))
        .chain([Change::initial(None)])
        .collect()
}

fn check_progress(op: &Op<'_>, targets: &Register<Option<Release>>, findings: &mut Findings) {
    let window = Window::linearizable(op);
    let at = window.until;
    let mut wrong = |rule, claim: Arguments<'_>| findings.wrong(rule, op, at, claim);
    if let Some(Response::Status(status)) = op.response() {
        let reported = &status.downgrade_to;
        let is_reported =
            |target: &Option<Release>| target.is_some_and(|target| *reported == target.to_string());
        if !reported.is_empty() && !targets.may(Window::between(0, at), is_reported) {
            let is_respelled =
                |target: &Option<Release>| target.is_some() && *target == minor_version(reported);
            let rule = if targets.may(Window::between(0, at), is_respelled) {
                TARGET.observed_as("Status reports the target of a downgrade in the form 3.5.0.")
            } else {
                TARGET
            };
            wrong(
                rule,
                format_args!(
                    "a downgrade to {}, which was never enabled",
                    quote(reported)
                ),
            );
        }
    } else if failed_with(op, is_downgrade_in_progress) && !targets.may(window, Option::is_some) {
        wrong(
            IN_PROGRESS,
            format_args!("a downgrade in progress, although none was enabled"),
        );
    } else if (failed_with(op, is_no_downgrade) || op.class == Class::Ok && target(op).is_some())
        && !targets.may(window, Option::is_none)
    {
        wrong(
            IN_PROGRESS,
            format_args!("no downgrade in progress, although one was enabled"),
        );
    }
}
