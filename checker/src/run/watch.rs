//! A watch with its messages.

use super::Op;
use crate::history::{Bytes, Response, WatchDelivery, WatchRequest};

#[derive(Clone, Debug)]
pub struct Watch<'a> {
    /// The operation that created the watch.
    pub op: Op<'a>,
    pub request: &'a WatchRequest,
    pub messages: Vec<&'a WatchDelivery>,
}

impl Watch<'_> {
    /// The number of messages that the client counted, if the watch ended normally.
    pub fn counted(&self) -> Option<u64> {
        match self.op.response() {
            Some(Response::WatchEnd { messages, .. }) => Some(*messages),
            _ => None,
        }
    }

    pub fn name(&self) -> String {
        let client = self.op.client.unwrap_or_default();
        let on = match self.op.member {
            "" => String::new(),
            member => format!(" on {member}"),
        };
        format!("c{client}'s watch of {}{on} ({})", self.range(), self.op.id)
    }

    fn range(&self) -> String {
        let (key, range_end) = (self.request.first_key(), &self.request.range_end);
        if range_end.is_empty() {
            key.to_string()
        } else if key.as_slice() == [0] && range_end.as_slice() == [0] {
            "all keys".to_owned()
        } else if key.prefix_end() == *range_end {
            format!("{key}*")
        } else if *range_end == Bytes::from([0]) {
            format!("keys from {key}")
        } else {
            format!("[{key}, {range_end})")
        }
    }
}
