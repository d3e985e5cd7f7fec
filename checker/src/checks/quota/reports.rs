//! Compares the alarms that responses report with the model.

use api::errors::messages::is_no_leader;

use crate::checks::findings::Rule;
use crate::history::words::quote;
use crate::history::{Response, StatusResponse};
use crate::run::{Op, OptionalRule, Run};
use crate::state::Window;
use crate::state::alarms::{Alarm, Alarms};
use crate::verdict::FindingKind;

const LIST: Rule = Rule::new(FindingKind::Alarm, "alarms", "");
const STATUS: Rule = Rule::new(FindingKind::Alarm, "errors", "");
const STATUS_TEXTS: Rule = STATUS
    .observed_as("The errors of Status are its alarms, and \"no leader\" if it names no leader.");

/// Describes what is wrong with the alarms in a response: the rule, and the predicate of a sentence.
pub(super) fn find_mismatch(run: &Run<'_>, alarms: &Alarms, op: &Op<'_>) -> Option<(Rule, String)> {
    match op.response()? {
        Response::Alarms { alarms: list, .. } => Some((LIST, judge_alarm_call(alarms, op, list)?)),
        Response::Status(status) => judge_status(run, alarms, op, status),
        _ => None,
    }
}

/// Every Alarm call goes through Raft. Raising returns the alarm, and clearing returns it if it was active (`Alarm` in
/// apply/backend.go; apply.go before 3.6).
fn judge_alarm_call(alarms: &Alarms, op: &Op<'_>, list: &[String]) -> Option<String> {
    let mut reported = Vec::new();
    // etcd also stores alarms of undefined types. They have no effect, and the history omits their requests.
    for text in list.iter().filter(|text| !text.ends_with(": None")) {
        match Alarm::from_list(text) {
            Some(alarm) => reported.push(alarm),
            None => return Some(format!("reports the unknown alarm {}", quote(text))),
        }
    }
    let window = Window::linearizable(op);
    match Alarm::changed_by(op.request) {
        Some((alarm, true)) => {
            (reported != [alarm]).then(|| format!("raised {alarm}, but returned {list:?}"))
        }
        Some((alarm, false)) if reported.iter().any(|other| *other != alarm) => {
            Some(format!("cleared {alarm}, but returned {list:?}"))
        }
        Some((alarm, false)) => compare(alarms, reported, window, |other| other == alarm),
        None => compare(alarms, reported, window, |_| true),
    }
}

/// The errors of Status are "no leader" if its `leader` is 0, and the member's local alarms (`Status` in
/// api/v3rpc/maintenance.go). Other stores may add errors of their own.
fn judge_status(
    run: &Run<'_>,
    alarms: &Alarms,
    op: &Op<'_>,
    status: &StatusResponse,
) -> Option<(Rule, String)> {
    let errors = || status.errors.iter();
    if run.applies(OptionalRule::StatusErrors) {
        if errors().filter(|text| is_no_leader(text)).count() != usize::from(status.leader == 0) {
            let predicate = format!(
                "reports leader {:x} together with the errors {:?}",
                status.leader, status.errors
            );
            return Some((STATUS_TEXTS, predicate));
        }
        let is_alarm = |text: &str| {
            text.is_empty() || text.starts_with("memberID:") || text.starts_with("alarm:")
        };
        // The embedded store names its planted bugs here, also when it stands in for an etcd binary.
        let mut others = errors().filter(|text| !text.starts_with("planted bug #"));
        if let Some(text) = others.find(|text| !is_no_leader(text) && !is_alarm(text)) {
            return Some((
                STATUS_TEXTS,
                format!("reports the unknown error {}", quote(text)),
            ));
        }
    }
    if alarms.is_empty() && status.errors.is_empty() {
        return None;
    }
    let reported = errors()
        .filter_map(|text| Alarm::from_status(text))
        .collect();
    let predicate = compare(alarms, reported, run.local_windows().window(op), |_| true)?;
    Some((STATUS, predicate))
}

/// Checks that `reported` may be exactly the active alarms among those that were requested.
fn compare(
    alarms: &Alarms,
    mut reported: Vec<Alarm>,
    window: Window,
    is_requested: impl Fn(Alarm) -> bool,
) -> Option<String> {
    reported.sort_unstable();
    if let Some(pair) = reported.windows(2).find(|pair| pair[0] == pair[1]) {
        return Some(format!("reports {} twice", pair[0]));
    }
    if let Some(alarm) = reported
        .iter()
        .find(|alarm| !alarms.may_be_active(**alarm, window))
    {
        return Some(format!("reports {alarm}, which was not active"));
    }
    let (alarm, _) = alarms
        .certain(window)
        .find(|(alarm, _)| is_requested(*alarm) && !reported.contains(alarm))?;
    Some(format!(
        "does not report {alarm}, which no request had cleared"
    ))
}
