//! The watch failpoints.

use std::sync::{Arc, Mutex, mpsc};

use crate::support::hub::{Member, QUIET, Reader, revisions_of};
use crate::support::raft::eventually;
use crate::support::serving::{Serving, create_all};
use fail::FailScenario;
use store::watch::{Delivery, STREAM_BUFFER};

#[tokio::test(flavor = "multi_thread")]
async fn watch_failpoints_pause_the_same_stages_as_in_etcd() {
    let scenario = FailScenario::setup();
    let member = Member::new();
    member.put("a", "x");

    fail::cfg("beforeSyncWatchers", "pause").expect("set");
    let mut past = Reader::of_all(&member, 2).await;
    let mut now = Reader::of_all(&member, 0).await;
    member.put("a", "x");
    assert_eq!(now.revisions_to(3).await, [3]);
    past.nothing().await;
    fail::remove("beforeSyncWatchers");
    assert_eq!(past.revisions_to(3).await, [2, 3]);

    fail::cfg("beforeMoveVictims", "pause").expect("set");
    for _ in 0..=STREAM_BUFFER {
        member.put("a", "x");
    }
    for _ in 0..STREAM_BUFFER {
        now.events().await;
    }
    now.nothing().await;
    fail::remove("beforeMoveVictims");
    let last = member.store.rev();
    assert_eq!(now.revisions_to(last).await, [last]);

    fail::cfg("beforeProgressIfSync", "pause").expect("set");
    let Reader { stream, from } = now;
    let asking = std::thread::spawn(move || stream.progress_all());
    tokio::time::sleep(QUIET).await;
    assert_eq!(from.len(), 0);
    fail::remove("beforeProgressIfSync");
    let mut from = from;
    let progress = Delivery::Progress {
        watch_id: -1,
        rev: last,
    };
    assert_eq!(from.recv().await, Some(progress));
    asking.join().expect("asked");

    let serving = Serving::new(member).await;
    let (mut held, mut free) = (serving.open().await, serving.open().await);
    held.create(create_all(0)).await;
    let (release, released) = mpsc::channel::<()>();
    let first = Arc::new(Mutex::new(Some(released)));
    let unclaimed = first.clone();
    let pause_first = move || {
        let released = first.lock().expect("no panic").take();
        released.map(|released| released.recv());
    };
    fail::cfg_callback("beforeSendWatchResponse", pause_first).expect("set");
    serving.member.put("a", "x");
    eventually("the event is held", || {
        unclaimed.lock().expect("no panic").is_none()
    })
    .await;
    // Only sending is paused; the client's requests are still received.
    held.progress().await;
    free.create(create_all(last + 1)).await;
    assert_eq!(revisions_of(&free.next().await.events), [last + 1]);
    held.nothing().await;
    drop(release);
    assert_eq!(revisions_of(&held.next().await.events), [last + 1]);
    assert_eq!(held.next().await.watch_id, -1);
    scenario.teardown();
}
