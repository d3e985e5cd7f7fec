//! Pairs of runs that differ only in the responses that show one harmless known bug. The first of each is clean.

use std::collections::{HashMap, HashSet};

use serde_json::{Value, json};

use super::edits::requests;
use super::records::Records;

/// Calls `visit` with each range of a request that succeeded, and its response.
fn each_range(
    request: &mut Value,
    response: &mut Value,
    visit: &mut impl FnMut(&mut Value, &mut Value),
) {
    match response["op"].as_str() {
        Some("range") => visit(request, response),
        Some("txn") => {
            let branch = if response["succeeded"] == true {
                "success"
            } else {
                "failure"
            };
            let requests = request[branch].as_array_mut().into_iter().flatten();
            for (request, response) in requests.zip(elements(response, "responses")) {
                each_range(request, response, visit);
            }
        }
        _ => {}
    }
}

/// The run after `visit` has changed its clients' ranges and their responses.
fn with_ranges(run: &Records, mut visit: impl FnMut(&mut Value, &mut Value)) -> Records {
    run.with_records(|records| {
        let mut requests = HashMap::new();
        for record in records {
            let id = record["id"].clone();
            if record["type"] == "invoke" {
                requests.insert(id, &mut record["request"]);
            } else if record["type"] == "return"
                && let Some(response) = record.pointer_mut("/outcome/response")
            {
                each_range(requests.get_mut(&id).unwrap(), response, &mut visit);
            }
        }
    })
}

fn elements<'a>(
    object: &'a mut Value,
    list: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object
        .get_mut(list)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
}

/// etcd #22209 in a run that had avoided it: the ranges that return a key with a lease become keys-only.
pub(super) fn omit_leases(run: &Records) -> [Records; 2] {
    [false, true].map(|omits| {
        with_ranges(run, |request, response| {
            if request["sort_target"] == "value"
                || !elements(response, "kvs").any(|kv| kv["lease"].is_string())
            {
                return;
            }
            request["keys_only"] = true.into();
            for kv in elements(response, "kvs") {
                kv["value"] = "".into();
                kv.as_object_mut()
                    .unwrap()
                    .retain(|name, _| !omits || name != "lease");
            }
        })
    })
}

/// etcd #22209 as recorded. The clean run has the leases of the puts.
pub(super) fn restore_leases(run: &Records) -> [Records; 2] {
    let records = run.parse();
    let mut leases = HashMap::new();
    for (record, request) in records.iter().zip(requests(&records)) {
        if request["op"] == "put" && request["lease"].is_string() {
            let revision = &record["outcome"]["response"]["header"]["revision"];
            leases.insert(revision, request["lease"].clone());
        }
    }
    let clean = with_ranges(run, |_, response| {
        for kv in elements(response, "kvs") {
            if let Some(lease) = leases.get(&kv["mod_revision"]) {
                kv["lease"] = lease.clone();
            }
        }
    });
    [clean, run.clone()]
}

/// etcd #18089 as recorded. In the clean run, a watch that lacks the event of its start revision starts after it.
pub(super) fn start_after_tombstones(run: &Records) -> [Records; 2] {
    let clean = run.with_records(|records| {
        let mut first_events = HashMap::new();
        for record in records.iter() {
            if let Some(revision) = record["response"]["events"][0]["kv"]["mod_revision"].as_i64() {
                first_events.entry(record["id"].clone()).or_insert(revision);
            }
        }
        for record in records
            .iter_mut()
            .filter(|record| record["type"] == "invoke")
        {
            if let Some(start) = record["request"]["start_revision"].as_i64()
                && start > 0
                && first_events.get(&record["id"]) > Some(&start)
            {
                record["request"]["start_revision"] = json!(start + 1);
            }
        }
    });
    [clean, run.clone()]
}

/// etcd #15220 in a run without it: on every third watch, a progress notification has the revision of the next event.
pub(super) fn advance_progress(run: &Records) -> [Records; 2] {
    let buggy = run.with_records(|records| {
        let (mut next, mut advanced) = (HashMap::new(), HashSet::new());
        for record in records
            .iter_mut()
            .rev()
            .filter(|record| record["type"] == "watch")
        {
            let (id, response) = (record["id"].as_u64().unwrap(), &mut record["response"]);
            let event = response["events"][0]["kv"]["mod_revision"].as_i64();
            let is_progress =
                event.is_none() && response["created"] != true && response["canceled"] != true;
            if let Some(revision) = next.remove(&id)
                && is_progress
                && id % 3 == 0
                && advanced.insert(id)
            {
                response["header"]["revision"] = json!(revision);
            }
            next.extend(event.map(|revision| (id, revision)));
        }
    });
    [run.clone(), buggy]
}

/// `first-event-without-previous`, on every watch whose first event precedes its creation.
pub(super) fn omit_first_previous(run: &Records) -> [Records; 2] {
    let buggy = run.with_records(|records| {
        let mut created_at = HashMap::new();
        for record in records {
            let id = record["id"].clone();
            if record["response"]["created"] == true {
                created_at.insert(id, record["response"]["header"]["revision"].as_i64());
            } else if let Some(Value::Object(event)) = record.pointer_mut("/response/events/0")
                && created_at.remove(&id) >= Some(event["kv"]["mod_revision"].as_i64())
            {
                event.remove("prev_kv");
            }
        }
    });
    [run.clone(), buggy]
}

/// For each line, whether it belongs to a request or watch that shows the bug, or has an event of such a request.
pub(super) fn affected_lines([clean, buggy]: &[Records; 2]) -> Vec<bool> {
    let (clean, buggy) = (clean.parse(), buggy.parse());
    let differing = clean.iter().zip(&buggy).filter(|(old, new)| old != new);
    let (mut ids, mut revisions) = (HashSet::new(), HashSet::new());
    for (record, _) in differing {
        ids.insert(&record["id"]);
        if record["outcome"]["response"]["op"] == "txn" {
            revisions.insert(&record["outcome"]["response"]["header"]["revision"]);
        }
    }
    let is_affected = |record: &Value| {
        let mut events = record["response"]["events"]
            .as_array()
            .into_iter()
            .flatten();
        record["type"] != "asked" && ids.contains(&record["id"])
            || events.any(|event| revisions.contains(&event["kv"]["mod_revision"]))
    };
    clean.iter().map(is_affected).collect()
}
