//! Describes what the checks of a run could not cover.

use checker::history::words::{and, count, printable};
use checker::history::{ClientEventKind, UnmodelledEffect};
use checker::run::Run;
use checker::verdict::Guarantee;

use crate::clients::Clients;
use crate::revisions::Ordering;

/// The kinds of request that clients sent and that are not in the history.
pub(crate) fn unmodelled<'a>(
    run: &Run<'a>,
) -> impl Iterator<Item = (&'a str, UnmodelledEffect)> + use<'a> {
    let events = run.client_events();
    events.filter_map(|record| match &record.event {
        ClientEventKind::Unmodelled { what, affects } => Some((what.as_str(), *affects)),
        _ => None,
    })
}

pub(crate) fn describe(run: &Run<'_>, clients: &Clients<'_>, ordering: Ordering) -> Vec<String> {
    let mut limits = Vec::from_iter(unmodelled(run).map(|(what, affects)| {
        let guarantees = Guarantee::ALL.into_iter();
        let limited = guarantees.filter(|guarantee| guarantee.is_limited_by(affects));
        let names = Vec::from_iter(limited.map(Guarantee::name));
        let consequence = if names.is_empty() {
            "Those requests are not in the history".to_owned()
        } else {
            format!("This limits the checks of {}", and(names))
        };
        let what = printable(what);
        format!("A client used {what}, which gauntlet does not model. {consequence}.")
    }));
    let mut events = run.client_events();
    if events.any(|record| record.event == ClientEventKind::ValueOrderHidden) {
        limits.push(
            "Values are recorded as hashes, so comparisons of values with < or >, and the keys of a limited range \
             sorted by value, were not checked. Pass --values to check them."
                .to_owned(),
        );
    }
    match ordering {
        Ordering::Found => {}
        Ordering::Unknown => limits.push(
            "The history has no complete order, so expired leases and repeated writes were not looked for."
                .to_owned(),
        ),
        Ordering::Violated => {
            limits.push("The store violated linearizability, so clients were not checked.".to_owned());
        }
    }
    if clients.unidentified > 0 {
        limits.push(format!(
            "The process that sent {} could not be identified, so its behaviour was not checked.",
            count(clients.unidentified, "request")
        ));
    }
    limits
}
