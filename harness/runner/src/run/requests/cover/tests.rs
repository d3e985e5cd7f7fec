use client::calls::Call;
use prost_reflect::MessageDescriptor;
use scenarios::plan::StoreKind;
use serde_json::Value;

use super::*;
use crate::cluster::tls::MEMBER_NAME;
use crate::sequence::Line;

fn cover(spec: &str, version: &str, seed: u64) -> Cover {
    let scenario = scenarios::find("requests-alone").unwrap();
    let mut plan = scenarios::plan(&scenario, seed, &Default::default()).unwrap();
    plan.store.kind = StoreKind::Etcd;
    plan.store.spec = spec.into();
    plan.store.version = version.into();
    Cover::of(&plan).unwrap()
}

fn add_fields(message: &MessageDescriptor, value: &Value, fields: &mut BTreeSet<String>) {
    for item in value.as_array().into_iter().flatten() {
        add_fields(message, item, fields);
    }
    for (name, value) in value.as_object().into_iter().flatten() {
        let field = message.get_field_by_json_name(name).unwrap();
        fields.insert(field.full_name().to_owned());
        if let Some(inner) = field.kind().as_message() {
            add_fields(inner, value, fields);
        }
    }
}

#[test]
fn every_call_and_field_is_sent_and_the_sequence_can_be_replayed() {
    let sequence = cover("./etcd", "3.8.0-alpha.0", 1).sequence;
    assert_eq!(Sequence::parse("", &sequence.text()).unwrap(), sequence);
    let mut sent = BTreeSet::new();
    let mut messages = Vec::new();
    for &call in Call::ALL {
        let lines = || sequence.lines.iter().filter(|line| line.is_call(call));
        assert!(lines().any(|line| line.gateway.is_none()), "{call}");
        assert_eq!(
            lines().any(|line| line.gateway.is_some()),
            call.is_unary(),
            "{call}"
        );
        lines().for_each(|line| add_fields(&call.input(), &line.request, &mut sent));
        messages.push(call.input());
    }
    let mut all = BTreeSet::new();
    while let Some(message) = messages.pop() {
        for field in message.fields() {
            if all.insert(field.full_name().to_owned()) {
                messages.extend(field.kind().as_message().cloned());
            }
        }
    }
    let unsent: Vec<_> = all.difference(&sent).collect();
    assert_eq!(unsent, [""; 0]);
}

#[test]
fn only_cases_whose_requests_were_all_served_are_covered() {
    let cover = cover("etcd@3.7.5", "3.7.5", 1);
    let mut served: BTreeSet<_> = (0..cover.sequence.lines.len()).collect();
    let [options, _, pairs, _] = cover.count(&served);
    // Known bugs rule out some sorted reads.
    assert!(options.covered > 1_000 && options.covered < options.all);
    assert_eq!(pairs.covered, pairs.all);
    let mut cases = cover.cases.iter();
    let pair = cases
        .find(|case| case.kind == CaseKind::Operations)
        .unwrap();
    served.remove(&pair.lines[1]);
    assert_eq!(cover.count(&served)[2].covered, pairs.all - 1);
}

#[test]
fn requests_that_trigger_a_known_bug_of_the_release_are_left_out() {
    let has = |spec, version, is_wanted: fn(&Line) -> bool| {
        cover(spec, version, 2).sequence.lines.iter().any(is_wanted)
    };
    let adds_member_as_user =
        |line: &Line| line.is_call(Call::UserAdd) && line.request["name"] == MEMBER_NAME;
    assert!(has("./etcd", "3.8.0-alpha.0", adds_member_as_user));
    assert!(!has("./etcd", "3.7.5", adds_member_as_user));
    assert!(!has(
        "etcd@3.8.0-alpha.0",
        "3.8.0-alpha.0",
        adds_member_as_user
    ));
    let sorts_stream =
        |line: &Line| line.is_call(Call::RangeStream) && line.request["sortTarget"] == "MOD";
    assert!(!has("etcd@3.7.5", "3.7.5", sorts_stream));
}
