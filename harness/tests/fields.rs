//! Makes an impossible edit to every response field in the API's descriptors. The checker must report a violation,
//! unless `docs/guarantees.md` lists the field as not judged.
//!
//! `fields/run.tar.gz` has the plan and the records of `gauntlet hunt --replay fields/requests.jsonl --store etcd@3.7.4`,
//! which sends every call. Record it again when the API gets a new call or field.

use std::collections::BTreeSet;
use std::path::Path;

use checker::verdict::Verdict;
use client::calls::Call;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};
use testkit::{Extent, sweep};

/// Fields whose recorded names differ. An empty name means that the field is merged into its
/// parent.
const RECORDED_NAMES: &[(&str, &str)] = &[
    ("AuthRoleGetResponse.perm", "listed"),
    ("AuthRoleListResponse.roles", "listed"),
    ("AuthStatusResponse.enabled", "listed"),
    ("AuthUserGetResponse.roles", "listed"),
    ("AuthUserListResponse.users", "listed"),
    ("DowngradeInfo.enabled", "downgrade_to"),
    ("DowngradeInfo.target_version", "downgrade_to"),
    ("Event.type", "kind"),
    ("Member.is_learner", "learner"),
    ("MemberAddResponse.member", "added"),
    ("RangeStreamResponse.range_response", ""),
    ("SnapshotResponse.blob", "bytes"),
    ("StatusResponse.downgrade_info", ""),
    ("StatusResponse.is_learner", "learner"),
];

/// The paths to all scalar fields. A message is not entered again from within itself.
pub(crate) fn field_paths(
    message: &MessageDescriptor,
    parents: &[FieldDescriptor],
) -> Vec<Vec<FieldDescriptor>> {
    let paths = message.fields().flat_map(|field| {
        let kind = field.kind();
        let path = [parents, &[field]].concat();
        match kind {
            Kind::Message(inner) if path.iter().any(|field| *field.parent_message() == inner) => {
                vec![]
            }
            Kind::Message(inner) => field_paths(&inner, &path),
            _ => vec![path],
        }
    });
    paths.collect()
}

fn recorded_name(field: &FieldDescriptor) -> String {
    let qualified = format!("{}.{}", field.parent_message().name(), field.name());
    if let Some((_, name)) = RECORDED_NAMES.iter().find(|(name, _)| *name == qualified) {
        return (*name).to_owned();
    }
    field.name().to_owned()
}

/// Edits one occurrence of a field in a recorded message, searching lists from index `start`, modulo their length.
/// Returns false if there is none.
pub(crate) fn edit(message: &mut Value, path: &[FieldDescriptor], start: usize) -> bool {
    let (field, rest) = path.split_first().unwrap();
    let name = recorded_name(field);
    match message {
        Value::Null => false,
        Value::Array(elements) => {
            let count = elements.len();
            (start..start + count).any(|index| edit(&mut elements[index % count], path, start))
        }
        Value::String(text) => {
            *text = edit_text(text, field);
            true
        }
        _ if name.is_empty() => edit(message, rest, start),
        _ if field.containing_oneof().is_some() => {
            name.split('_').nth(1) == message["op"].as_str() && edit(message, rest, start)
        }
        _ if rest.is_empty() => {
            message[&name] = impossible_value(&message[&name], field);
            true
        }
        _ => message
            .get_mut(&name)
            .is_some_and(|inner| edit(inner, rest, start)),
    }
}

/// Edits a field of an alarm, a permission or a listed lease, each of which is recorded as one string.
fn edit_text(text: &str, field: &FieldDescriptor) -> String {
    match field.name() {
        "id" => "2a".to_owned(),
        "member_id" => "2a: NOSPACE".to_owned(),
        "alarm" => text.replace("Nospace", "Corrupt"),
        "perm_type" => checker::history::Access::Read.list_entry(&"a".into(), &"c".into()),
        "key" => checker::history::Access::ReadWrite.list_entry(&"b".into(), &"c".into()),
        "range_end" => checker::history::Access::ReadWrite.list_entry(&"a".into(), &"b".into()),
        name => panic!("no edit for {name} in {text:?}"),
    }
}

fn impossible_value(old: &Value, field: &FieldDescriptor) -> Value {
    const OFFSET: u64 = 100_001;
    match (old, field.kind()) {
        _ if recorded_name(field) == "downgrade_to" => json!("3.6.0"),
        (Value::Array(_), Kind::Bool) => json!([if old[0] == "on" { "off" } else { "on" }]),
        (_, Kind::Bool) => json!(old != true),
        (_, Kind::Enum(_)) => json!(if old == "put" { "delete" } else { "put" }),
        _ if field.is_list() => json!(["invented"]),
        (Value::Number(number), _) => json!(number.as_i64().unwrap() ^ OFFSET as i64),
        (_, Kind::Bytes | Kind::String) => json!("invented"),
        (Value::String(number), _) => json!((number.parse::<u64>().unwrap() ^ OFFSET).to_string()),
        _ if ["lease", "leader_id"].contains(&field.name()) => json!(OFFSET.to_string()),
        _ => json!(OFFSET),
    }
}

/// The fields that identify the call of a recorded request.
pub(crate) fn tags(request: &Value) -> Value {
    json!([
        request["op"],
        request["call"],
        request["of"],
        request["stream"] == true
    ])
}

pub(crate) fn tags_of_call(call: Call) -> Value {
    let lines = include_str!("fields/requests.jsonl").lines();
    let mut lines = lines.map(|line| {
        let line = line.replace("$member", "").replace("$added", "1");
        let line = line.replace("$revision-", "").replace("$revision", "1");
        serde_json::from_str::<Value>(&line).unwrap()
    });
    let line = lines.find(|line| line["call"] == call.name());
    let line = line.unwrap_or_else(|| panic!("requests.jsonl lacks {call}"));
    let bytes = call.encode(&line["request"]).unwrap();
    tags(&json!(
        client::rpc::recorded::request(call, &bytes).unwrap()
    ))
}

/// The position of the call's response in a record.
pub(crate) fn response_pointer(call: Call) -> &'static str {
    match call {
        Call::Watch => "/response",
        Call::Observe => "/outcome/response/messages",
        _ => "/outcome/response",
    }
}

/// A copy of the history in which the field is edited in the call's first response that has it.
fn edited_history(history: &[Value], call: Call, path: &[FieldDescriptor]) -> Option<Vec<Value>> {
    let wanted = tags_of_call(call);
    let requests = history
        .iter()
        .filter(|record| tags(&record["request"]) == wanted);
    let ids: Vec<_> = requests.map(|record| &record["id"]).collect();
    let mut edited = history.to_vec();
    let records = edited
        .iter_mut()
        .filter(|record| ids.contains(&&record["id"]));
    let mut responses = records.filter_map(|record| record.pointer_mut(response_pointer(call)));
    responses
        .any(|response| edit(response, path, 0))
        .then_some(edited)
}

fn verdict(dir: &Path, history: &[Value]) -> Verdict {
    let lines: String = history
        .iter()
        .map(|record| record.to_string() + "\n")
        .collect();
    std::fs::write(dir.join("history.jsonl"), lines).unwrap();
    runner::judging::judge(dir).unwrap().0.verdict
}

/// The fields in the first column of the manual's table.
fn documented_exceptions() -> BTreeSet<String> {
    let manual = include_str!("../../docs/guarantees.md");
    let mut sections = manual.split("\n## ");
    let section = sections.find(|section| section.starts_with("Fields that are not judged"));
    let cells = section
        .unwrap()
        .lines()
        .filter_map(|row| row.split('|').nth(1));
    let fields = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    fields.map(str::to_owned).collect()
}

/// Unpacks the recorded run, and returns its history.
fn unpack(dir: &Path) -> Vec<Value> {
    let archive = flate2::read::GzDecoder::new(&include_bytes!("fields/run.tar.gz")[..]);
    tar::Archive::new(archive).unpack(dir).unwrap();
    let history = std::fs::read_to_string(dir.join("history.jsonl")).unwrap();
    history
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Writes a run that violates `errors`, `headers` and `locks`.
pub(crate) fn write_run_with_wrong_responses(dir: &Path) {
    let mut history = unpack(dir);
    for path in field_paths(&Call::Lock.output(), &[]) {
        history = edited_history(&history, Call::Lock, &path).unwrap();
    }
    let read = history
        .iter_mut()
        .find(|record| record["outcome"]["response"]["op"] == "range");
    let message = "etcdserver: requested lease not found";
    read.unwrap()["outcome"] =
        json!({"status": "error", "code": 5, "message": message, "origin": "server"});
    assert_eq!(verdict(dir, &history), Verdict::Violated);
}

fn every_response_field_is_judged_or_documented(extent: Extent) {
    let dir = tempfile::tempdir().unwrap();
    let history = unpack(dir.path());
    assert_ne!(verdict(dir.path(), &history), Verdict::Violated);

    let mut expected = documented_exceptions();
    let mut tested = BTreeSet::new();
    let mut unnoticed = BTreeSet::new();
    let fields = Call::ALL.iter().flat_map(|&call| {
        let paths = field_paths(&call.output(), &[]);
        paths.into_iter().map(move |path| (call, path))
    });
    for (call, path) in extent.cases(fields, 13) {
        let names = Vec::from_iter(path.iter().map(FieldDescriptor::name));
        let name = format!("{call:?}.{}", names.join("."));
        let edited = edited_history(&history, call, &path);
        let edited = edited.unwrap_or_else(|| panic!("no recorded response has {name}"));
        tested.insert(name.clone());
        if verdict(dir.path(), &edited) != Verdict::Violated {
            unnoticed.insert(name);
        }
    }
    if !extent.is_full() {
        expected.retain(|name| tested.contains(name));
    }
    assert_eq!(unnoticed, expected);
}
sweep!(every_response_field_is_judged_or_documented);
