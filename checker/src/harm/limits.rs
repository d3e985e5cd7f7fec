//! Describes what the checks of a run could not cover.
//!
//! The search for an order can reach its step limit if many writes of the same value time out, or a hundred leases
//! expire at once. `linearizable` is then inconclusive, and expired leases and repeated writes are not looked for.

use crate::history::words::{and, count, printable};
use crate::history::{ClientEventKind, UnmodelledEffect};
use crate::run::{Class, Run};
use crate::verdict::Guarantee;

use crate::harm::clients::Clients;
use crate::harm::revisions::Ordering;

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

/// Whether a member created leased keys on behalf of a client. Such keys are not traced to their owners.
pub(crate) fn uses_lock_service(run: &Run<'_>) -> bool {
    run.traffic()
        .iter()
        .any(|op| op.lock_request().is_some_and(|call| call.acquires()))
}

/// One sentence for each reason that a check was limited.
#[derive(Default)]
pub(crate) struct Limits {
    pub all: Vec<String>,
    /// The limits that can have hidden a client's mistake.
    pub skipped: Vec<String>,
}

impl Limits {
    fn add(&mut self, text: &str, hides_mistakes: bool) {
        self.all.push(text.to_owned());
        if hides_mistakes {
            self.skipped.push(text.to_owned());
        }
    }
}

pub(crate) fn describe(run: &Run<'_>, clients: &Clients<'_>, ordering: Ordering) -> Limits {
    let mut limits = Limits::default();
    for (what, affects) in unmodelled(run) {
        if what == crate::history::MISSING_GATEWAY {
            limits.add(
                "A client used HTTP/1, but this store has only gRPC and no JSON gateway. Pass a release of etcd, such as \
                 --store etcd@3.6.",
                true,
            );
            continue;
        }
        let guarantees = Guarantee::ALL.into_iter();
        let limited = guarantees.filter(|guarantee| guarantee.is_limited_by(affects));
        let names = Vec::from_iter(limited.map(Guarantee::name));
        let consequence = if names.is_empty() {
            "Those requests are not in the history".to_owned()
        } else {
            format!("This limits the checks of {}", and(names))
        };
        // A watch that is not recorded affects no guarantee, but its client cannot be checked.
        let hides_mistakes =
            Guarantee::Lease.is_limited_by(affects) || what.to_lowercase().contains("watch");
        let what = printable(what);
        let text = format!("A client used {what}, which gauntlet does not model. {consequence}.");
        limits.add(&text, hides_mistakes);
    }
    if uses_lock_service(run) {
        limits.add(
            "A client used the Lock or Election service, so expired leases were not looked for.",
            true,
        );
    }
    let mut events = run.client_events();
    if events.any(|record| record.event == ClientEventKind::ValueOrderHidden) {
        limits.add(
            "Values are recorded as hashes, so comparisons of values with < or >, and the keys of a limited range \
             sorted by value, were not checked. Pass --values to check them.",
            false,
        );
    }
    match ordering {
        Ordering::Found => {}
        Ordering::Unknown => limits.add(
            "The history has no complete order, so expired leases and repeated writes were not looked for.",
            true,
        ),
        Ordering::Violated => limits.add("The store violated linearizability, so clients were not checked.", true),
    }
    if !clients.unidentified.is_empty() {
        let text = format!(
            "The process that sent {} could not be identified, so its behaviour was not checked.",
            count(clients.unidentified.len(), "request")
        );
        // A process that exits while it connects cannot be identified either, but it receives nothing to react to.
        let completed = run.traffic().iter().filter(|op| op.class != Class::Unknown);
        let watches = run
            .watches
            .iter()
            .filter(|watch| !watch.messages.is_empty());
        let mut served = completed
            .map(|op| op.id)
            .chain(watches.map(|watch| watch.op.id));
        limits.add(&text, served.any(|id| clients.unidentified.contains(&id)));
    }
    limits
}
