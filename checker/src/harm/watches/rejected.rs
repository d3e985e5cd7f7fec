//! Detects a watch that is reopened again and again with a request that etcd can never accept.

use crate::history::FaultAction;
use crate::history::words::count;
use crate::run::Run;
use api::errors::messages;

use super::lists::{Lists, is_at_exit, list_revision, may_list_later};
use super::{COMPACTION_ADVICE, ClientWatch, WatchEnd, describe_lost};
use crate::harm::REACTION_TIME;
use crate::harm::baseline::KeyUsage;
use crate::harm::clients::Process;
use crate::harm::finding::{ClientFinding, Evidence, HarmKind, Severity, seconds};
use crate::harm::revisions::Revisions;

/// This many rejections in a row are more than a bounded retry or a test of the error would cause.
const LOOP_ATTEMPTS: usize = 10;

const TOKEN_ADVICE: &str =
    "When etcd rejects a token, authenticate again and reopen the watch on a new stream.";

/// The last watches of a group, none of which worked, if etcd rejected at least two of them in a row.
pub(super) struct RejectionLoop<'g, 'a> {
    /// The group's watches before the first rejection.
    pub earlier: &'g [ClientWatch<'a>],
    /// The rejected watches, each of which was requested after the previous one had been rejected.
    attempts: Vec<&'g ClientWatch<'a>>,
}

impl<'g, 'a> RejectionLoop<'g, 'a> {
    pub(super) fn of(run: &Run<'_>, group: &'g [ClientWatch<'a>]) -> Option<Self> {
        let mut faults = run.recorded.faults.list.iter();
        let have_tokens_expired =
            faults.any(|fault| fault.action() == Some(FaultAction::ExpireTokens));
        // Older releases reject a watch with an expired token as if its user lacked the permission.
        let is_rejected = |watch: &ClientWatch<'_>| {
            watch.is_rejected()
                || have_tokens_expired && messages::is_permission_denied(watch.error())
        };
        let (mut compacted, mut earlier) = (0, group);
        let mut attempts: Vec<&ClientWatch<'_>> = Vec::new();
        for (index, watch) in group.iter().enumerate() {
            if let WatchEnd::Compacted { revision } = watch.end {
                compacted = revision.max(compacted);
            }
            // etcd confirms a watch at a compacted revision before it cancels it, and the stream may end in between.
            let is_viable =
                watch.created.is_some() && !(1..compacted).contains(&watch.start_revision());
            if is_rejected(watch) {
                match attempts.last() {
                    None => earlier = &group[..index],
                    Some(previous) if watch.request.call < previous.ended_at => continue,
                    Some(_) => {}
                }
                attempts.push(watch);
            } else if is_viable || watch.has_events() {
                attempts.clear();
            }
        }
        (attempts.len() > 1).then_some(Self { earlier, attempts })
    }

    pub(super) fn last(&self) -> &'g ClientWatch<'a> {
        self.attempts[self.attempts.len() - 1]
    }

    /// Reports the events that the loop cost. It is only a note if the process might yet have left the loop, or may
    /// have been testing the error.
    pub(super) fn check(
        &self,
        process: &Process<'a>,
        revisions: &Revisions<'a>,
        usage: KeyUsage,
    ) -> Option<(Severity, ClientFinding)> {
        let (first, last) = (self.attempts[0], self.last());
        let lists = Lists::since(process, first.range(), first.ended_at);
        // A final assertion, which the program also makes without faults, is not a reaction to the rejections.
        let mut reloads = lists
            .successful()
            .filter(|list| !(usage.lists_at_exit && is_at_exit(process, list)));
        let reload = reloads.next();
        let is_polling = reloads.next().is_some();
        if is_polling {
            return None;
        }
        let listed = reload.and_then(|list| list_revision(list, first.range()));
        let next = self.next_revision(revisions)?.max(listed.unwrap_or(0) + 1);
        let (lost, mut evidence) = describe_lost(&first.unread_events(process, revisions, next))?;

        let reloaded_at = reload.map_or(0, |list| list.call);
        let repeated = &self.attempts[self
            .attempts
            .partition_point(|watch| watch.request.call < reloaded_at)..];
        let since = repeated.first()?.ended_at;
        let is_compacted = matches!(last.end, WatchEnd::Compacted { .. });
        let is_long = last.request.call.saturating_sub(since) >= REACTION_TIME;
        let is_frequent = repeated.len() >= LOOP_ATTEMPTS;
        let is_wanted = usage.kept_for > 0
            || is_long && is_frequent
            || self.earlier.iter().any(ClientWatch::was_interrupted);
        // A client that has fallen back on one list may do so again after as long a time.
        let usage = KeyUsage {
            list_delay: usage
                .list_delay
                .max(reloaded_at.checked_sub(first.ended_at)),
            ..usage
        };
        let had_time = (is_long || is_frequent && is_compacted)
            && !lists.is_pending()
            && !may_list_later(usage, process.alive_until.saturating_sub(since));
        let doubt = match (is_wanted, had_time) {
            (true, true) => "",
            (true, false) => " It may have recovered later: let it run longer to find out.",
            (false, _) => " It may have expected this error.",
        };

        evidence.extend(
            [first, last].map(|watch| Evidence::request(&watch.request, &watch.end.describe())),
        );
        let finding = ClientFinding {
            kind: HarmKind::AbandonedWatch,
            client: process.describe(&first.request),
            member: first.request.member.to_owned(),
            title: format!(
                "A watch of {} was rejected every time it was reopened",
                first.keys()
            ),
            detail: format!(
                "From {} to {}, {} failed because {}. The process never received {lost}.{doubt}",
                seconds(first.ended_at),
                seconds(last.ended_at),
                count(self.attempts.len(), "attempt"),
                last.end.describe()
            ),
            advice: if is_compacted {
                COMPACTION_ADVICE
            } else {
                TOKEN_ADVICE
            }
            .to_owned(),
            from: first.ended_at,
            until: process.alive_until,
            occurrences: 1,
            evidence,
        };
        Some((Severity::mistake_if(is_wanted && had_time), finding))
    }

    /// The first revision that the process asked for and that no earlier watch delivered.
    fn next_revision(&self, revisions: &Revisions<'_>) -> Option<i64> {
        let first = self.attempts[0];
        let requested = match first.start_revision() {
            ..=0 => {
                let mut all = revisions.since(0).iter();
                all.find(|revision| revision.known_at > first.ended_at)?
                    .number
            }
            start => start,
        };
        let positions = self.earlier.iter().map(|watch| watch.next_revision);
        Some(positions.fold(requested, i64::max))
    }
}
