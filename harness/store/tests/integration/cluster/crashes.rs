//! A member crashes at each stage of its addition and of a defragmentation, and serves again after a restart.

use api::pb::etcdserverpb as pb;

use super::changes::add;
use crate::support::processes::{Cluster, FEW_ENTRIES};

async fn crash_while_joining(flags: &[&str], point: &str) {
    let mut cluster = Cluster::with_stable_leader(1, flags).await;
    for write in 0..25 {
        cluster.put(0, "a", &write.to_string()).await.unwrap();
    }
    let new = cluster.enlist();
    add(&cluster, new, false).await.unwrap();
    cluster.run_with_failpoints(new, "existing", &[], &format!("{point}=panic"));
    assert_eq!(cluster.members[new].end().await.code(), Some(2), "{point}");
    cluster.run(new, "existing", &[]);
    cluster.ready(new).await;
    assert_eq!(cluster.get(new, "a").await.unwrap(), ["24"], "{point}");
    assert!(cluster.agree(&[0, new]).await, "{point}");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_member_survives_a_crash_at_each_stage_of_its_addition() {
    tokio::join!(
        crash_while_joining(&[], "raftBeforeSave"),
        crash_while_joining(&[], "beforeApplyOneConfChange"),
        crash_while_joining(&FEW_ENTRIES, "raftBeforeSaveSnap"),
        crash_while_joining(&FEW_ENTRIES, "raftAfterSaveSnap"),
        crash_while_joining(&FEW_ENTRIES, "raftBeforeApplySnap"),
        crash_while_joining(&FEW_ENTRIES, "applyAfterOpenSnapshot"),
    );
}

/// Crashes the only member in a defragmentation, between two puts. Returns the revision of the second.
async fn crash_while_defragmenting(flags: &[&str], point: &str) -> i64 {
    let flags = [flags, &["--backend-batch-interval=1h"]].concat();
    let mut cluster = Cluster::with_stable_leader(1, &flags).await;
    cluster.put(0, "a", "first").await.unwrap();
    cluster.members[0].failpoint(point, "panic");
    let mut client = cluster.members[0].maintenance();
    client
        .defragment(pb::DefragmentRequest {})
        .await
        .unwrap_err();
    cluster.members[0].end().await;
    cluster.restart(0).await;
    cluster.put(0, "a", "second").await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_member_survives_a_crash_in_a_defragmentation_and_repeats_a_put_with_14685() {
    let points = store::failpoint::NAMES.iter();
    for point in points.filter(|point| point.starts_with("defrag")) {
        let revisions = tokio::join!(
            crash_while_defragmenting(&[], point),
            crash_while_defragmenting(&["--bug=14685"], point)
        );
        assert_eq!(revisions, (3, 4), "{point}");
    }
}
