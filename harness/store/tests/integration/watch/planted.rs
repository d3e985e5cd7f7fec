//! Each planted watch bug, compared with the correct behaviour. #15220 is tested in `service`.

use store::bugs::Bug;
use store::watch::{Delivery, STREAM_BUFFER};

use super::restored::pair;
use crate::support::hub::{Member, Reader, revisions_of};
use crate::support::raft::eventually;

/// The revisions that a watch receives with one event before a snapshot and one in it.
async fn around_a_snapshot(follower: Member) -> Vec<i64> {
    let (leader, follower) = pair(follower);
    let mut reader = Reader::of_all(&follower, 0).await;
    follower.put("a", "x");
    leader.put("a", "x");
    leader.put("a", "y");
    let mut received = reader.revisions_to(6).await;
    follower.take_snapshot_of(&leader);
    received.extend(reader.revisions_to(7).await);
    received
}

#[tokio::test]
async fn planted_15271_repeats_events_after_a_snapshot() {
    assert_eq!(around_a_snapshot(Member::new()).await, [6, 7]);
    let bug = Member::with(Bug::WatchRepeats);
    assert_eq!(around_a_snapshot(bug).await, [6, 6, 7]);
}

/// The revisions that a watch from revision 9 receives when a snapshot arrives at revision 7.
async fn from_nine(follower: Member) -> Vec<i64> {
    let (leader, follower) = pair(follower);
    let mut reader = Reader::of_all(&follower, 9).await;
    leader.put("a", "x");
    leader.put("a", "y");
    follower.take_snapshot_of(&leader);
    reader.nothing().await;
    follower.put("a", "x");
    follower.put("a", "y");
    reader.revisions_to(9).await
}

#[tokio::test]
async fn planted_20221_delivers_events_before_the_start_revision() {
    assert_eq!(from_nine(Member::new()).await, [9]);
    assert_eq!(from_nine(Member::with(Bug::WatchEarly)).await, [8, 9]);
}

/// Stalls a reader until its next revision is compacted. Returns whether the watch silently skips
/// revisions, and whether it is cancelled.
async fn behind_a_compaction(member: Member) -> (bool, bool) {
    let mut reader = Reader::of_all(&member, 0).await;
    let mut last = 0;
    for _ in 0..2 * STREAM_BUFFER {
        last = member.put("a", "x");
    }
    member.compact(last).await;
    let mut received = revisions_of(&reader.events().await);
    // The pending batch takes the free slot, so the stream is full again.
    eventually("the stream is full", || reader.from.len() == STREAM_BUFFER).await;
    // The pass that serves another watcher's history also meets the stalled one.
    Reader::of_all(&member, last).await.events().await;
    let mut canceled = false;
    while !canceled && received.last() <= Some(&last) {
        match reader.next().await {
            Delivery::Events { events, .. } => received.extend(revisions_of(&events)),
            Delivery::Compacted { .. } => canceled = true,
            other => panic!("unexpected: {other:?}"),
        }
        if received.len() == STREAM_BUFFER {
            member.put("a", "y");
        }
    }
    reader.nothing().await;
    let gap = received.windows(2).any(|pair| pair[1] != pair[0] + 1);
    (gap, canceled)
}

#[tokio::test]
async fn planted_17529_skips_compacted_events_without_cancelling() {
    assert_eq!(behind_a_compaction(Member::new()).await, (false, true));
    let bug = Member::with(Bug::WatchSkips);
    assert_eq!(behind_a_compaction(bug).await, (true, false));
}
