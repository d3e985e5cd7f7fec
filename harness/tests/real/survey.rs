//! The values that `survey` steps record.

use std::collections::{BTreeMap, BTreeSet};

use crate::support::{Gauntlet, dir_of};

/// The values of a run by context and ID.
fn survey(extra: &[&str]) -> BTreeMap<(String, String), String> {
    let gauntlet = Gauntlet::new();
    let (lines, code) = gauntlet.run(&[&["survey-users", "--store", "etcd@3.7.4"], extra].concat());
    assert_eq!(code, 0, "{lines:?}");
    let facts = runner::survey::read(&dir_of(&lines[0])).unwrap();
    facts
        .into_iter()
        .map(|fact| ((fact.context, fact.id), fact.value))
        .collect()
}

#[test]
#[ignore = "needs etcd releases"]
fn responses_of_two_runs_differ_only_in_the_changed_setting() {
    let (usual, changed) = (
        survey(&[]),
        survey(&["--etcd-arg=--quota-backend-bytes=1000000000"]),
    );
    let keys = usual.keys().chain(changed.keys());
    let different = keys.filter(|key| usual.get(key) != changed.get(key));
    let mut ids = BTreeSet::from_iter(different.map(|(_, id)| id.as_str()));
    assert!(
        ids.contains("endpoint:/metrics:etcd_server_quota_backend_bytes"),
        "{ids:?}"
    );
    ids.retain(|id| id.starts_with("response:"));
    assert_eq!(ids, ["response:Maintenance/Status:dbSizeQuota"].into());
}
