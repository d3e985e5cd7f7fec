//! Converts watch messages to rows.

use checker::history::words::count;
use checker::history::{EventKind, WatchDelivery, WatchResponse};
use checker::run::{Op, Run};

use super::row::{Kind, Role, Row, RowId, Severity, Version};
use crate::clip;

pub(super) struct Message<'a> {
    pub(super) id: RowId,
    pub(super) delivery: &'a WatchDelivery,
    /// The request that created the watch.
    pub(super) op: &'a Op<'a>,
}

/// All messages, numbered watch by watch.
pub(super) fn messages<'a>(run: &'a Run<'a>) -> Vec<Message<'a>> {
    let mut messages = Vec::new();
    for watch in &run.watches {
        for delivery in &watch.messages {
            let id = RowId(Kind::Watch, messages.len() as u64);
            messages.push(Message {
                id,
                delivery,
                op: &watch.op,
            });
        }
    }
    messages
}

/// The message that arrived at time `at` on the watch that `op` created.
pub(super) fn message_at(run: &Run<'_>, op: &Op<'_>, at: u64) -> Option<RowId> {
    let watch = run.watches.iter().position(|watch| watch.op.id == op.id)?;
    let index = run.watches[watch]
        .messages
        .iter()
        .position(|message| message.at == at)?;
    let earlier: usize = run.watches[..watch]
        .iter()
        .map(|watch| watch.messages.len())
        .sum();
    Some(RowId(Kind::Watch, (earlier + index) as u64))
}

impl<'a> Message<'a> {
    pub(super) fn row(&self) -> Row<'a> {
        let WatchDelivery { id, at, response } = self.delivery;
        let mut row = Row::new(self.id, *at, self.op.member, format!("watch {id}"));
        row.client = self.op.client;
        row.watch = Some(*id);
        row.revision = Some(response.header.revision);
        row.result = summary(response);
        row.tag_revision(response.compact_revision);
        if response.canceled {
            row.severity = Severity::Warning;
        }
        for event in &response.events {
            let version = match event.kind {
                EventKind::Put => Version::of(&event.kv),
                EventKind::Delete => Version::deleted(&event.kv.key, event.kv.mod_revision),
            };
            row.versions.push((Role::Event, version));
            row.add_previous(event.prev_kv.as_slice());
        }
        row.truncate_versions();
        row
    }
}

fn summary(response: &WatchResponse) -> String {
    match response.events.len() {
        _ if response.compact_revision > 0 => {
            format!("canceled: compacted at {}", response.compact_revision)
        }
        _ if response.canceled => format!("canceled {}", clip(&response.cancel_reason)),
        _ if response.created => "created".into(),
        0 => "progress".into(),
        events if response.fragment => format!("fragment of {}", count(events, "event")),
        events => count(events, "event"),
    }
}
