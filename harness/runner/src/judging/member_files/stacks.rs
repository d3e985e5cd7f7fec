//! Groups the goroutines of a Go stack dump.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use checker::history::go_trace;
use reports::{StackFrame, StackGroup};

const GROUPS_MAX: usize = 50;
const FRAMES_MAX: usize = 24;

/// Groups goroutines with the same state and stack. Those blocked on a lock come first, then those that wait for other
/// goroutines to finish, then the larger groups.
pub(super) fn group(member: &str, mut lines: impl Iterator<Item = String>) -> Vec<StackGroup> {
    let mut counts = BTreeMap::new();
    while let Some(state) = lines.find_map(|line| parse_state(&line)) {
        let frames = parse_frames(lines.by_ref().take_while(|line| !line.is_empty()));
        if !frames.is_empty() {
            *counts.entry((state, frames)).or_insert(0) += 1;
        }
    }
    let groups = counts
        .into_iter()
        .map(|((state, frames), count)| StackGroup {
            member: member.to_owned(),
            count,
            state,
            // Before Go 1.20, the state does not distinguish a lock from a wait group.
            is_blocked_on_lock: is_lock(&frames[0].function),
            frames,
        });
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|group| {
        let is_joining = group.frames[0].function == "sync.(*WaitGroup).Wait";
        Reverse((group.is_blocked_on_lock, is_joining, group.count))
    });
    groups.truncate(GROUPS_MAX);
    groups
}

fn is_lock(function: &str) -> bool {
    let locks = ["sync.(*Mutex).", "sync.(*RWMutex)."];
    locks.iter().any(|lock| function.starts_with(lock)) && !function.contains("nlock")
}

/// Extracts `select` from `goroutine 7 [select, 2 minutes]:`.
fn parse_state(line: &str) -> Option<String> {
    let (_, state) = line.strip_prefix("goroutine ")?.split_once('[')?;
    state.split([',', ']']).next().map(String::from)
}

/// Omits the frames of Go's runtime.
fn parse_frames(lines: impl Iterator<Item = String>) -> Vec<StackFrame> {
    const OMITTED: [&str; 3] = ["runtime.", "internal/", "sync.runtime_"];
    let mut frames = go_trace::parse_frames(lines);
    frames.retain(|frame| {
        !OMITTED
            .iter()
            .any(|start| frame.function.starts_with(start))
    });
    frames.truncate(FRAMES_MAX);
    let shorten = |frame: go_trace::Frame| StackFrame {
        function: frame.symbol().to_owned(),
        location: frame.location,
    };
    frames.into_iter().map(shorten).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_stacks_are_grouped_and_locks_come_first() {
        let dump = "SIGQUIT: quit\n\n\
            goroutine 1 [semacquire]:\nsync.(*WaitGroup).Wait(0x1)\n\tsync/w.go:1 +0x1\n\n\
            goroutine 2 [semacquire, 2 minutes]:\nsync.(*WaitGroup).Wait(0x2)\n\tsync/w.go:1 +0x1 fp=0x2\n\n\
            goroutine 3 [idle]:\nruntime.gopark()\n\truntime/proc.go:3\n\n\
            goroutine 4 gp=0x4 m=nil [semacquire]:\nsync.runtime_SemacquireMutex(0x0?)\n\truntime/sema.go:7\n\
            sync.(*Mutex).Lock(...)\n\tsync/mutex.go:9\na.io/b/lease.(*lessor).Renew({0x1, 0x2})\n\tlessor.go:5 +0x2\n\
            created by a.(*b).c in goroutine 1\n\ta.go:1\n\nrax 0x0";
        let groups = group("m1", dump.lines().map(String::from));
        let shapes = groups
            .iter()
            .map(|group| (group.count, group.is_blocked_on_lock, group.frames.len()));
        assert_eq!(Vec::from_iter(shapes), [(1, true, 2), (2, false, 1)]);
        assert_eq!(groups[0].frames[1].function, "lease.(*lessor).Renew");
        assert_eq!(groups[0].frames[1].location, "lessor.go:5");
    }
}
