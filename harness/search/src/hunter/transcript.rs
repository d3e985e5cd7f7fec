//! Sends the same generated requests to two builds, and compares their responses.

use std::collections::BTreeMap;

use client::calls::{Call, GrpcService};
use runner::member_state::differing_fields;
use runner::subject::Subject;
use scenarios::bugs;
use serde_json::{Value, json};

use crate::hunter::draw;
use crate::hunter::session::{HuntRunner, Session};
use runner::judging::state;
use runner::judging::twin;
use runner::judging::twin::TwinResponse;
use runner::run::requests::CheckMode;
use runner::run::requests::avoid::is_among;
use runner::run::requests::support::Support;
use runner::sequence::{Fault, Line, Sequence, Setup};

const REQUESTS: usize = 300;
/// The JSON keys that represent an error response, and a missing response, in a transcript.
const ERROR: &str = "error";
const NO_RESPONSE: &str = "no response";

/// The responses of one build to a sequence.
#[derive(Clone, Debug, Default)]
pub struct Transcript {
    /// The comparable part of each response, by line index.
    pub responses: BTreeMap<usize, Value>,
}

/// A request to which two builds responded differently.
#[derive(Clone, Debug, PartialEq)]
pub struct ResponseDifference {
    /// The index of the request's line.
    pub line: usize,
    pub call: Call,
    pub request: String,
    /// The path of the field that differs, or the error that only one build returned.
    pub field: String,
    pub new: String,
    pub base: String,
}

/// Generates requests for one member and one client, without the calls that are `omitted`. Even seeds use default flags
/// and only calls whose responses are deterministic. Odd seeds use all calls, optional flags and restarts.
pub fn generate(seed: u64, stores: [&Subject; 2], omitted: &[&str]) -> Sequence {
    let is_deterministic = seed.is_multiple_of(2);
    let mut setup = Setup::of(1, 1);
    if !is_deterministic {
        setup.flags = draw::setup(seed, None).flags;
        let is_accepted = |flag: &String| stores.iter().all(|store| store.accepts(flag));
        // Token expiry depends on timing, and without the strict check a single member can be removed.
        let is_stable = |flag: &str| !flag.contains("token-ttl") && !flag.contains("reconfig");
        setup
            .flags
            .retain(|flag| is_accepted(flag) && is_stable(flag));
    }
    // A known bug of both builds that would end most sessions early.
    let [new_bugs, base_bugs] = stores.map(|store| bugs::of_store(&store.pin));
    let shared = new_bugs
        .iter()
        .filter(|(bug, _)| base_bugs.iter().any(|(other, _)| other.id == bug.id));
    let masking = Vec::from_iter(shared.filter_map(|(bug, _)| bug.hunt_avoids));
    let support = Support::of(stores.map(|store| &store.without));
    let unwanted = |line: &Line| match line.call() {
        None => is_deterministic || line.fault() != Some(Fault::Restart),
        Some(call) => {
            (is_deterministic || call == Call::LeaseGrant) && !twin::is_repeatable(line)
                || line.is_disruptive()
                || !support.has_call(call)
                || masking.iter().any(|avoided| is_among(line, *avoided))
        }
    };
    let is_omitted = |line: &Line| {
        line.call()
            .is_some_and(|call| omitted.contains(&call.name()))
    };
    let mut sequence = draw::sequence(&support, seed, setup, REQUESTS, |line| {
        unwanted(line) || is_omitted(line)
    });
    let queries = state::queries().map(|(call, request)| Line::new(call, request));
    let queries = queries.into_iter().filter(|line| !unwanted(line));
    sequence
        .lines
        .extend(queries.filter_map(|line| support.fit(&line)));
    sequence
}

impl Transcript {
    /// Runs a sequence on a fresh cluster, and keeps the run directory.
    pub fn record(
        runner: &HuntRunner,
        sequence: &Sequence,
        seed: u64,
    ) -> anyhow::Result<(Self, Session)> {
        let played = runner.play_once(sequence, seed, CheckMode::Responses)?;
        let responses = played.end.responses.iter().filter_map(|(index, response)| {
            Some((*index, comparable(&sequence.lines[*index], response)?))
        });
        let responses = responses.collect();
        Ok((Self { responses }, played))
    }

    /// The comparable part of the response to a line.
    pub fn response(&self, line: usize) -> Value {
        let response = self.responses.get(&line).cloned();
        response.unwrap_or_else(|| json!({ ERROR: NO_RESPONSE }))
    }

    /// The number of leading lines whose responses can be compared with those of `base`. After a write with different
    /// outcomes, the two stores' data may differ.
    pub(crate) fn comparable_lines(&self, base: &Self, sequence: &Sequence) -> usize {
        let diverges = |(index, line): (usize, &Line)| {
            let is_accepted = |run: &Self| run.response(index)[ERROR].is_null();
            line.call().is_some_and(|call| !is_read(call)) && is_accepted(self) != is_accepted(base)
        };
        let first = sequence.lines.iter().enumerate().position(diverges);
        first.map_or(sequence.lines.len(), |index| index + 1)
    }

    /// The responses to the [comparable lines](Self::comparable_lines) that differ from those of `base`.
    pub fn differences(&self, base: &Self, sequence: &Sequence) -> Vec<ResponseDifference> {
        let mut differences = Vec::new();
        let lines = &sequence.lines[..self.comparable_lines(base, sequence)];
        for (index, line) in lines.iter().enumerate() {
            let Some(call) = line.call() else { continue };
            let (new_response, base_response) = (self.response(index), base.response(index));
            if new_response == base_response {
                continue;
            }
            // A call that only the new build implements is not a difference in behaviour that clients rely on.
            if base.responses.contains_key(&index)
                && let Some((field, new, base)) = describe(&new_response, &base_response)
            {
                differences.push(ResponseDifference {
                    line: index,
                    call,
                    request: line.request.to_string(),
                    field,
                    new,
                    base,
                });
            }
        }
        differences
    }
}

fn is_read(call: Call) -> bool {
    let mut queries = state::queries().into_iter();
    queries.any(|(query, _)| query == call && call != Call::Alarm)
        || matches!(
            call,
            Call::RangeStream
                | Call::LeaseTimeToLive
                | Call::UserGet
                | Call::RoleGet
                | Call::Status
        )
}

/// The field in which two responses differ, and its value in each.
fn describe(new: &Value, base: &Value) -> Option<(String, String, String)> {
    let outcome = |error: Option<&str>| error.map_or("accepted".into(), str::to_owned);
    let (new_error, base_error) = (new[ERROR].as_str(), base[ERROR].as_str());
    if let Some(error) = base_error.or(new_error) {
        let field = error.trim_start_matches("etcdserver: ").to_owned();
        return Some((field, outcome(new_error), outcome(base_error)));
    }
    let show = |value: Value| match value {
        Value::Null => "absent".to_owned(),
        Value::String(text) => text,
        value => value.to_string(),
    };
    let (field, new, base) = differing_fields(new, base).next()?;
    Some((field, show(new), show(base)))
}

/// The part of a response that two correct builds must agree on. If the values depend on time or on random IDs, only
/// the presence of fields is compared.
fn comparable(line: &Line, response: &TwinResponse) -> Option<Value> {
    let call = line.call()?;
    let response = match response {
        TwinResponse::Rejected(message) => return Some(json!({ ERROR: message })),
        TwinResponse::Accepted(response) => response,
    };
    // etcd does not specify the order of keys that compare equal in a sort. The checker verifies sorted reads.
    if line.has_field("sortTarget") {
        return Some(json!({}));
    }
    let has_random_values =
        call == Call::Authenticate || call.service() == GrpcService::Maintenance;
    if has_random_values || !twin::is_repeatable(line) {
        return Some(fields_of(response));
    }
    let mut values = twin::comparable(call, response, 0);
    if let Some(values) = values.as_object_mut() {
        values.insert("header".into(), fields_of(&response["header"]));
    }
    Some(values)
}

fn fields_of(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            // A member omits the leader while it knows none.
            let fields = fields.iter().filter(|(name, _)| *name != "leaderId");
            Value::from_iter(fields.map(|(name, value)| (name.clone(), fields_of(value))))
        }
        Value::Null => Value::Null,
        _ => "present".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_in_a_header_is_not_compared() {
        for call in [Call::Put, Call::Status] {
            let line = Line::new(call, json!({}));
            let of = |header| comparable(&line, &TwinResponse::Accepted(json!({"header": header})));
            let plain = of(json!({"revision": "2"}));
            assert_eq!(of(json!({"revision": "2", "leaderId": "7"})), plain);
            assert_ne!(of(json!({"revision": "2", "memberId": "7"})), plain);
        }
    }

    #[test]
    fn responses_are_compared_until_a_write_has_different_outcomes() {
        let calls = [Call::Range, Call::Status, Call::Put, Call::Range];
        let sequence = Sequence {
            setup: Setup::of(1, 1),
            lines: calls.map(|call| Line::new(call, json!({}))).into(),
        };
        let transcript = |count: &str, size: &str, put: TwinResponse| {
            let range = || TwinResponse::Accepted(json!({"count": count}));
            let status = TwinResponse::Accepted(json!({"dbSize": size}));
            let responses = [range(), status, put, range()];
            let responses = sequence.lines.iter().zip(&responses);
            let responses = responses.filter_map(|(line, response)| comparable(line, response));
            Transcript {
                responses: responses.enumerate().collect(),
            }
        };
        let base = transcript("1", "4096", TwinResponse::Accepted(json!({})));
        let rejected = TwinResponse::Rejected("etcdserver: too large".into());
        let differences = transcript("2", "8192", rejected).differences(&base, &sequence);
        let found = differences
            .iter()
            .map(|found| (found.line, &*found.field, &*found.new, &*found.base));
        let expected = [
            (0, "count", "2", "1"),
            (2, "too large", "etcdserver: too large", "accepted"),
        ];
        assert_eq!(Vec::from_iter(found), expected);
        assert_eq!(base.differences(&base, &sequence), []);
        assert_eq!(base.comparable_lines(&base, &sequence), 4);
    }
}
