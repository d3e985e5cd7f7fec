//! A process's lists of the keys that it watches. A list makes up for all earlier events, however late it comes.

use crate::history::RangeRequest;
use crate::run::{Class, Op};

use super::ClientWatch;
use crate::harm::baseline::KeyUsage;
use crate::harm::clients::{ClientRequest, Process};
use crate::harm::keys::{KeyRange, reads};
use crate::harm::retries::is_still_trying;
use crate::harm::{EXIT_TIME, REACTION_TIME};

/// The requests with which a process tried to read all keys of a watched range.
pub(super) struct Lists<'p, 'a> {
    process: &'p Process<'a>,
    attempts: Vec<&'p ClientRequest<'a>>,
}

fn covering_read<'a>(op: &Op<'a>, range: KeyRange<'_>) -> Option<&'a RangeRequest> {
    reads(op.request)
        .find(|read| !read.count_only && KeyRange::new(&read.key, &read.range_end).covers(range))
}

/// The revision at which a request read all keys of a range. `None` if it failed or is not such a list.
pub(super) fn list_revision(op: &Op<'_>, range: KeyRange<'_>) -> Option<i64> {
    let (read, current) = (covering_read(op, range)?, op.revision()?);
    Some(if read.revision > 0 {
        read.revision
    } else {
        current
    })
}

/// Whether a read came just before its process exited, as a test's final assertion does.
pub(super) fn is_at_exit(process: &Process<'_>, read: &ClientRequest<'_>) -> bool {
    read.latest().saturating_add(EXIT_TIME) >= process.alive_until
}

impl<'p, 'a> Lists<'p, 'a> {
    pub(super) fn since(process: &'p Process<'a>, range: KeyRange<'_>, at: u64) -> Self {
        let requests = process.requests_since(at).iter();
        let attempts =
            Vec::from_iter(requests.filter(|request| covering_read(request, range).is_some()));
        Self { process, attempts }
    }

    pub(super) fn successful(&self) -> impl Iterator<Item = &'p ClientRequest<'a>> {
        self.attempts
            .iter()
            .copied()
            .filter(|list| list.class == Class::Ok)
    }

    /// Whether the process exited while it was still trying to list the keys.
    pub(super) fn is_pending(&self) -> bool {
        is_still_trying(self.process, &self.attempts)
    }
}

/// The longest time that a process waited with an open watch before it listed the watched keys, counted from the start
/// of the watch or from the previous list. `None` if it made no such list before its exit.
pub(super) fn list_delay(process: &Process<'_>, group: &[ClientWatch<'_>]) -> Option<u64> {
    let lists = Lists::since(process, group[0].range(), group[0].request.call);
    let mut previous = 0;
    let early = lists.successful().filter(|list| !is_at_exit(process, list));
    let delays = early.filter_map(|list| {
        let previous = std::mem::replace(&mut previous, list.call);
        let watch =
            group[..group.partition_point(|watch| watch.request.call <= list.call)].last()?;
        (list.call < watch.ended_at)
            .then(|| list.call.saturating_sub(previous.max(watch.request.call)))
    });
    delays.max()
}

/// Whether a program with these habits might still list its keys after having waited this long. Its delay may be random,
/// so it gets twice the longest one that was observed.
pub(super) fn may_list_later(usage: KeyUsage, waited: u64) -> bool {
    usage
        .list_delay
        .is_some_and(|delay| waited < delay.saturating_mul(2).saturating_add(REACTION_TIME))
}
