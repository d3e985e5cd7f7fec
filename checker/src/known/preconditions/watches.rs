//! Preconditions about the watch that a finding cites.

use super::{Trigger, is_written_after};
use crate::checks::CarriedWatches;
use crate::history::Event;
use crate::run::{OperationId, Run, Watch};
use crate::verdict::Finding;

pub(super) fn first_events(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let watch =
        cited_watch(run, finding).filter(|watch| !CarriedWatches::had_previous(run, watch))?;
    // The server knows the watch's options before it confirms the creation.
    let confirmed_at = watch.messages.first()?.at;
    // A later event lacks its previous value rightly if that has been compacted.
    let early = events(watch)
        .take_while(|(_, event)| !is_written_after(run, event.kv.mod_revision, confirmed_at));
    covers_only_leading_events(finding, early).then(|| Trigger {
        at: since,
        text: "the start of the watch, of which these are the first events".into(),
    })
}

pub(super) fn last_events(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let watch = cited_watch(run, finding)?;
    let responses = || watch.messages.iter().map(|message| &message.response);
    let is_canceled =
        responses().any(|response| response.canceled && response.compact_revision == 0);
    // The server keeps the watch's options until it gets the cancel request.
    let requested_at = responses()
        .map(|response| response.meanwhile.taken_back)
        .max();
    if finding.at < requested_at {
        return None;
    }
    (is_canceled && covers_only_leading_events(finding, events(watch).rev())).then(|| Trigger {
        at: since,
        text: "the cancellation of the watch, of which these are the last events".into(),
    })
}

fn cited_watch<'r, 'a>(run: &'r Run<'a>, finding: &Finding) -> Option<&'r Watch<'a>> {
    run.watches.iter().find(|watch| {
        let mut cited = finding.operations.iter();
        cited.any(|id| watch.op.id == OperationId::History(*id))
    })
}

/// A watch's events with their arrival times.
fn events<'w>(watch: &'w Watch<'_>) -> impl DoubleEndedIterator<Item = (u64, &'w Event)> {
    watch.messages.iter().flat_map(|message| {
        let events = message.response.events.iter();
        events.map(|event| (message.at, event))
    })
}

/// A put that creates its key has no previous value.
fn has_previous(event: &Event) -> bool {
    event.kv.version != 1
}

/// Whether all events that the finding reports are in the initial run of `events` that lack `prev_kv`.
fn covers_only_leading_events<'e>(
    finding: &Finding,
    events: impl Iterator<Item = (u64, &'e Event)>,
) -> bool {
    let bare = events.take_while(|(_, event)| event.prev_kv.is_none());
    let lacking = bare.filter(|(_, event)| has_previous(event));
    let mut times: Vec<_> = lacking.map(|(at, _)| Some(at)).collect();
    times.retain(|at| *at >= finding.at);
    finding.more < times.len() as u64 && times.contains(&finding.at)
}
