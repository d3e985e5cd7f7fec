//! Recognises the alarms of a running cluster, and describes their repair.

use api::errors::{is_corrupt, is_no_space};
use api::pb::etcdserverpb as pb;
use tonic::Status;

use super::quote;

/// An alarm, which blocks the writes of all clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Alarm {
    NoSpace,
    Corrupt,
}

impl Alarm {
    /// The alarm because of which a request was rejected.
    pub(super) fn of_error(status: &Status) -> Option<Self> {
        let (code, message) = (status.code() as i32, status.message());
        let no_space = is_no_space(code, message).then_some(Self::NoSpace);
        no_space.or(is_corrupt(code, message).then_some(Self::Corrupt))
    }

    /// The alarms that Status lists in the form `memberID:7 alarm:NOSPACE`, each with its member's ID.
    pub(super) fn in_status(status: &pb::StatusResponse) -> impl Iterator<Item = (u64, Self)> {
        status.errors.iter().filter_map(|error| {
            let field = |name| error.split_once(name)?.1.split_whitespace().next();
            let alarm = match field("alarm:")? {
                "NOSPACE" => Self::NoSpace,
                "CORRUPT" => Self::Corrupt,
                _ => return None,
            };
            let member = field("memberID:").and_then(|id| id.parse().ok());
            Some((member.unwrap_or(0), alarm))
        })
    }

    /// The alarm as a noun phrase.
    pub fn description(self) -> &'static str {
        match self {
            Self::NoSpace => "a NOSPACE alarm",
            Self::Corrupt => "a CORRUPT alarm",
        }
    }

    /// Explains how to repair the cluster with these client URLs.
    pub(super) fn repair(self, urls: &[&str]) -> String {
        let endpoints = format!("--endpoints={}", quote(&urls.join(",")));
        let steps = match self {
            Self::NoSpace => format!(
                "Free space with these commands, adding your TLS flags and root's login. The compaction discards the \
                 history of all keys, and keeps their current values.\n  \
                 revision=$(etcdctl {endpoints} endpoint status -w fields | awk '/\"Revision\"/ {{ print $3; exit }}')\n  \
                 etcdctl {endpoints} --command-timeout=10m compact --physical \"$revision\"\n  \
                 etcdctl {endpoints} --command-timeout=10m defrag --cluster\n  \
                 etcdctl {endpoints} alarm disarm\n\
                 If the alarm returns, restart the members with a larger --quota-backend-bytes."
            ),
            Self::Corrupt => format!(
                "Do not disarm it yet. This command, with your TLS flags and root's login, compares the members and \
                 prints the repair:\n  gauntlet inspect {endpoints}"
            ),
        };
        let alarm = self.description();
        format!("the cluster has {alarm}, so no client can write.\n{steps}")
    }
}
