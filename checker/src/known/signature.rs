//! Signatures, which identify a known bug in any scenario.

use serde::{Deserialize, Deserializer};

use super::fingerprints::{fingerprint, fingerprint_of_text, is_fingerprint, mentions};
use super::preconditions::{self, Precondition, Trigger};
use super::releases::Scope;
use crate::history::words::quote;
use crate::history::{DefectSymptom, EventKind};
use crate::run::Run;
use crate::verdict::{
    AFTER_MEMBERSHIP_CHANGE, DATA_RACE, FAILURE_BRANCH, Finding, FindingKind, Guarantee, Kind,
};

/// The `what` of a signature that describes a defect. No finding has this kind.
const DEFECT: &str = "defect";

/// A description of the findings that one bug produces, and of the events that precede them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Signature {
    /// Names of [`FindingKind`]s, one of which the finding must have.
    #[serde(deserialize_with = "one_or_more")]
    pub what: Vec<String>,
    pub request: String,
    /// Options that the request must have; it may have others.
    pub options: Vec<String>,
    pub field: String,
    /// Text in the last log message of a crashed process.
    pub says: String,
    /// Part of the name of a function in which the process crashed, or the [fingerprint] of the innermost one if
    /// the name would disclose an unfixed bug.
    pub site: String,
    /// Events that must have occurred before the finding, in the listed order. Each is the name of a [`Precondition`]
    /// or of a plan action, such as `kill`.
    #[serde(deserialize_with = "one_or_more")]
    pub after: Vec<String>,
    /// The kinds of event, one of which a watch must have skipped.
    pub missing: Vec<EventKind>,
    /// Whether this describes a finding that the bug can cause, but that does not identify it.
    #[serde(skip)]
    pub is_consequence: bool,
}

pub(super) struct SignatureMatch {
    /// The earliest time at which the bug can have had an effect.
    pub(super) since: u64,
    /// Selects the member processes of which at least one must run a release that has the bug.
    pub(super) scope: Scope,
    /// Describes why the signature matched, for the report. Empty if the kind of finding is sufficient.
    pub(super) evidence: String,
    /// Whether the evidence is the bug's cause, and not only its symptom.
    pub(super) has_cause: bool,
}

impl Signature {
    /// The values that a signature's `request` can have for findings of the checker. Findings that `gauntlet hunt`
    /// makes itself name a gRPC method instead.
    pub const REQUESTS: &[&str] = &[
        "range",
        "put",
        "delete",
        "txn",
        "compact",
        "lease_grant",
        "lease_revoke",
        "lease_keep_alive",
        "lease_time_to_live",
        "lease_list",
        "watch",
        "authenticate",
        "auth",
        "accounts",
        "cluster",
        "maintenance",
    ];

    pub const OPTIONS: &[&str] = &[
        "serializable",
        "keys_only",
        "sort_target",
        "count_only",
        "stream",
        "limit",
        "revision",
        "sort_order",
        "default_sort_order",
        "min_mod_revision",
        "max_mod_revision",
        "min_create_revision",
        "max_create_revision",
        "prev_kv",
        "ignore_value",
        "ignore_lease",
        FAILURE_BRANCH,
        AFTER_MEMBERSHIP_CHANGE,
    ];

    /// The common values of a signature's `field`. Findings that `gauntlet hunt` makes itself can name any response
    /// field.
    pub const FIELDS: &[&str] = &[
        "mod_revision",
        "create_revision",
        "compact_revision",
        "version",
        "value",
        "lease",
        "lease_id",
        "leases",
        "ahead",
        "behind",
        "apart",
        "old-term",
        "progress",
        "created",
        "replaced_permission",
        "outdated_token",
        DATA_RACE,
    ];

    /// Describes a bug's defect, and the events that must precede it, as an element of
    /// [`KnownBug::shows`](super::KnownBug::shows).
    pub fn of_defect(symptom: DefectSymptom, after: &[String]) -> Self {
        Self {
            what: vec![DEFECT.to_owned()],
            field: symptom.name().to_owned(),
            after: after.to_vec(),
            ..Self::default()
        }
    }

    pub(super) fn defect_symptom(&self) -> Option<DefectSymptom> {
        let mut symptoms = DefectSymptom::ALL.iter().copied();
        symptoms.find(|symptom| self.what == [DEFECT] && self.field == symptom.name())
    }

    /// Whether the finding has the signature's kind, crash message and crash site. Preconditions are not evaluated.
    pub fn describes(&self, finding: &Finding) -> bool {
        let site = finding.facts.site.as_str();
        // A signature that lists a harmless form of a kind matches no other such form.
        let form = finding.finding_kind().and_then(FindingKind::harmful_form);
        let mut listed = FindingKind::ALL
            .iter()
            .filter(|kind| self.what.iter().any(|name| name == kind.name()));
        let is_exact = form.is_some() && listed.any(|kind| kind.harmful_form() == form);
        let mut kinds = finding.kinds().take(if is_exact { 1 } else { 2 });
        kinds.any(|kind| self.matches_kind(kind))
            && (self.missing.is_empty()
                || finding
                    .facts
                    .missing
                    .is_some_and(|kind| self.missing.contains(&kind)))
            && mentions(&finding.says, &self.says)
            && self.has_site(site)
    }

    /// Whether the signature allows a crash in these functions.
    pub fn has_site(&self, site: &str) -> bool {
        site.contains(&self.site) || fingerprint(site) == self.site
    }

    /// Narrows this signature for a minor bug, so that the bug cannot explain a harmful finding. A finding kind that
    /// has harmless special cases is replaced by those cases, unless the signature names a request.
    pub fn for_minor_bug(&self) -> Self {
        let narrow = |name: &String| {
            let is_case =
                |kind: &&FindingKind| kind.harmful_form().is_some_and(|form| form.name() == name);
            let cases = FindingKind::ALL.iter().filter(is_case);
            let cases: Vec<_> = cases.map(ToString::to_string).collect();
            if cases.is_empty() || !self.request.is_empty() {
                vec![name.clone()]
            } else {
                cases
            }
        };
        Self {
            what: self.what.iter().flat_map(narrow).collect(),
            ..self.clone()
        }
    }

    pub(super) fn identifies_crash(&self) -> bool {
        !self.says.is_empty() || !self.site.is_empty()
    }

    /// Whether the signature names an earlier event that makes the bug occur.
    pub(super) fn has_trigger(&self) -> bool {
        let only_confirms =
            |name: &String| Precondition::from_name(name).is_some_and(Precondition::only_confirms);
        !self.after.iter().all(only_confirms)
    }

    /// Whether the finding's [`Kind`] describes the bug's effect completely.
    fn is_kind_only(&self) -> bool {
        !self.identifies_crash() && !self.has_trigger()
    }

    /// Whether the signature relies on preconditions. A match is then uncertain, since another bug could produce the
    /// same finding after the same events.
    pub(super) fn is_circumstantial(&self) -> bool {
        !self.identifies_crash() && self.has_trigger()
    }

    /// Whether a violation of `guarantee` must match a signature to be attributed to the bug. If not, it can also be
    /// attributed as a consequence of damage that the bug did earlier.
    pub(super) fn is_required_for(&self, guarantee: Guarantee) -> bool {
        self.is_kind_only()
            || self
                .preconditions()
                .any(Precondition::only_selects_response)
            || self.identifies_crash() && guarantee == Guarantee::ProcessStaysUp
    }

    fn preconditions(&self) -> impl Iterator<Item = Precondition> {
        self.after
            .iter()
            .filter_map(|name| Precondition::from_name(name))
    }

    /// The events that meet the preconditions, if all are met.
    pub(super) fn triggers(&self, run: &Run<'_>, finding: &Finding) -> Option<Vec<Trigger>> {
        let mut triggers: Vec<Trigger> = Vec::new();
        for name in &self.after {
            let since = triggers.last().map_or(0, |trigger| trigger.at);
            triggers.push(preconditions::find(name, run, finding, since)?);
        }
        Some(triggers)
    }

    /// Whether the preconditions were met before a finding by any members. An unknown cause cannot be looked for.
    pub(super) fn was_triggered_anywhere(&self, run: &Run<'_>, finding: &Finding) -> bool {
        let mut known = self.clone();
        known
            .after
            .retain(|name| Precondition::from_name(name) != Some(Precondition::UnknownCause));
        let on_any_member = Finding {
            odd: Vec::new(),
            members: run
                .rosters()
                .flat_map(|(_, members)| members)
                .map(|member| member.name.clone())
                .collect(),
            ..finding.clone()
        };
        known.triggers(run, &on_any_member).is_some()
    }

    /// Whether the members in which the bug occurs can be the majority.
    fn can_outvote(&self) -> bool {
        self.preconditions().any(Precondition::involves_all_members)
    }

    /// Whether the bug affects all members, whichever of them met the preconditions. Entries that one member loses from its
    /// WAL can be lost to all.
    pub(super) fn affects_all_members(&self) -> bool {
        self.can_outvote()
            || self
                .after
                .iter()
                .any(|name| name == "flip_bit" || name == "flipped-bit")
    }

    /// Whether a finding has this signature's symptom, and the run's records meet its preconditions.
    pub fn matches(&self, run: &Run<'_>, guarantee: Guarantee, finding: &Finding) -> bool {
        self.match_finding(run, guarantee, finding).is_some()
    }

    /// Matches a finding against this signature, including its preconditions. A signature that has only preconditions
    /// never matches a crash.
    pub(super) fn match_finding(
        &self,
        run: &Run<'_>,
        guarantee: Guarantee,
        finding: &Finding,
    ) -> Option<SignatureMatch> {
        let matches_any_kind = self.what.is_empty() && !self.identifies_crash();
        if matches_any_kind && guarantee == Guarantee::ProcessStaysUp || !self.describes(finding) {
            return None;
        }
        let triggers = self.triggers(run, finding)?;
        let mut evidence = match (self.says.as_str(), self.site.as_str()) {
            ("", "") if self.is_kind_only() => String::new(),
            ("", "") => describe(finding.kind.as_ref()?),
            ("", site) => format!("a crash in {site}"),
            (says, _) => match guarantee {
                _ if finding.facts.data_race => format!("the race detector's report of {says}"),
                Guarantee::Limits => format!(
                    "a missed limit or expectation that mentions {}",
                    quote(says)
                ),
                _ => format!("a crash with {}", quote(says)),
            },
        };
        let texts: Vec<_> = triggers
            .iter()
            .map(|trigger| trigger.text.as_str())
            .collect();
        let has_cause = self.names_cause(run, finding);
        let last = if self.has_trigger() {
            triggers.last()
        } else {
            None
        };
        let Some(last) = last else {
            let parts = std::iter::once(evidence.as_str()).chain(texts);
            let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
            return Some(SignatureMatch {
                since: finding.at.unwrap_or(0),
                scope: Scope::Producers,
                evidence: parts.join(", and "),
                has_cause,
            });
        };
        evidence = format!("{evidence} after {}", texts.join(", then "));
        let scope = if self.can_outvote() {
            Scope::ClusterSince(last.at)
        } else if self
            .preconditions()
            .any(Precondition::only_selects_response)
        {
            Scope::Producers
        } else {
            Scope::ProducersSince(last.at)
        };
        Some(SignatureMatch {
            since: last.at,
            scope,
            evidence,
            has_cause,
        })
    }

    /// Whether a finding that matches has the very frames of a crash, accesses of a data race, or missing sync that the
    /// signature names.
    pub(super) fn names_cause(&self, run: &Run<'_>, finding: &Finding) -> bool {
        let site = finding.facts.site.as_str();
        let is_frame = |function: &str| {
            let mut frames = site.split(" < ");
            frames.any(|frame| frame == function || frame.ends_with(&format!(".{function}")))
        };
        let has_frames = !self.site.is_empty()
            && (fingerprint(site) == self.site || self.site.split(" < ").all(is_frame));
        has_frames
            || finding.facts.data_race && finding.says == self.says
            || self.preconditions().any(Precondition::is_cause)
                && preconditions::has_known_loss(run, finding)
    }

    fn matches_kind(&self, kind: &Kind) -> bool {
        // Old verdicts that lack the request also lack the field.
        let empty_matches_any = !self.is_kind_only() || kind.request.is_empty();
        let matches = |wanted: &String, actual: &String| {
            wanted == actual
                || wanted.is_empty() && empty_matches_any
                || is_fingerprint(wanted) && *wanted == fingerprint_of_text(actual)
        };
        (self.what.contains(&kind.what) || self.what.is_empty() && !self.is_kind_only())
            && matches(&self.request, &kind.request)
            && matches(&self.field, &kind.field)
            && self
                .options
                .iter()
                .all(|option| kind.options.contains(option))
    }
}

/// Formats a finding's kind, request type, request options and field for a message, for example
/// `the finding "content" of a range (keys_only), field lease`.
fn describe(kind: &Kind) -> String {
    let mut text = format!("the finding {:?}", kind.what);
    if !kind.request.is_empty() {
        text = format!("{text} of a {}", kind.request);
    }
    if !kind.options.is_empty() {
        text = format!("{text} ({})", kind.options.join(", "));
    }
    if !kind.field.is_empty() {
        text = format!("{text}, field {}", kind.field);
    }
    text
}

fn one_or_more<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string, or a list of strings")]
    enum Given {
        One(String),
        More(Vec<String>),
    }
    Ok(match Given::deserialize(from)? {
        Given::One(text) => vec![text],
        Given::More(more) => more,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::run::{About, Recorded, Records};

    /// A run with these client requests, which return immediately, and these plan steps.
    fn run(requests: Vec<(&str, Value, Value)>, steps: &[(&str, &str, u64)]) -> Recorded {
        let mut history = Vec::new();
        for (id, (member, request, outcome)) in (0..).zip(requests) {
            let at = 100 * (id + 1);
            history.push(json!({"type": "invoke", "id": id, "at": at, "client": 1, "member": member, "request": request}));
            history.push(json!({"type": "return", "id": id, "at": at + 10, "outcome": outcome}));
        }
        let steps = steps.iter().map(|(action, target, at)| {
            json!({"type": "fault", "step": 0, "at": at, "action": action, "targets": [target], "phase": "begin"})
        });
        let ends = steps.clone().map(|step| {
            json!({"type": "process", "at": step["at"].as_u64().unwrap() + 5, "member": step["targets"][0], "pid": 1,
                "event": {"kind": "signalled", "signal": 9}, "planned": true})
        });
        Recorded {
            history: Records::whole(from_value(history.into()).unwrap()),
            observations: Records::whole(from_value(ends.collect()).unwrap()),
            faults: Records::whole(from_value(steps.collect()).unwrap()),
            started_unix_ns: None,
        }
    }

    fn header(revision: i64) -> Value {
        json!({"cluster_id": "1", "member_id": "1", "revision": revision, "raft_term": "2"})
    }

    fn put(key: &str, revision: i64) -> (&'static str, Value, Value) {
        let answer = json!({"status": "ok", "response": {"op": "put", "header": header(revision)}});
        ("m1", json!({"op": "put", "key": key, "value": "v"}), answer)
    }

    fn finding(what: &str, odd: &[&str]) -> Finding {
        let mut finding = Finding::new(what, vec![]);
        finding.kind = Some(Kind {
            what: what.into(),
            ..Kind::default()
        });
        finding.odd = odd.iter().map(ToString::to_string).collect();
        finding.at = Some(1_000);
        finding
    }

    fn by(signature: Value, recorded: &Recorded, finding: &Finding) -> Option<String> {
        let signature: Signature = from_value(signature).unwrap();
        let run = Run::of(recorded, About::default());
        Some(
            signature
                .match_finding(&run, Guarantee::Durable, finding)?
                .evidence,
        )
    }

    #[test]
    fn a_negative_revision_counts_only_in_the_stream_that_a_finding_is_about() {
        let range = |revision, stream| {
            let answer = json!({"op": "range", "header": header(2), "kvs": [], "count": 0});
            let request =
                json!({"op": "range", "key": "a", "revision": revision, "stream": stream});
            ("m1", request, json!({"status": "ok", "response": answer}))
        };
        let run = run(vec![range(-1, true), range(0, true), range(-1, false)], &[]);
        let matches = |cited| {
            let mut finding = finding("presence", &[]);
            finding.operations = vec![from_value(json!(cited)).unwrap()];
            by(json!({"after": "negative-stream"}), &run, &finding).is_some()
        };
        assert_eq!([0, 1, 2].map(matches), [true, false, false]);
    }

    #[test]
    fn a_crash_matches_by_its_message_after_its_precondition() {
        let txn = json!({"op": "txn", "compare": [], "failure": [], "success": [
            {"op": "delete", "key": "a", "range_end": "\u{0}"}, {"op": "put", "key": "b", "value": "v"}]});
        let done = json!({"status": "ok", "response":
            {"op": "txn", "header": header(7), "succeeded": true, "responses": [
                {"op": "delete", "header": header(7), "deleted": 1}, {"op": "put", "header": header(7)}]}});
        let compact = |revision| {
            let answer =
                json!({"status": "ok", "response": {"op": "compact", "header": header(8)}});
            (
                "m2",
                json!({"op": "compact", "revision": revision, "physical": true}),
                answer,
            )
        };
        let signature =
            json!({"what": ["exit"], "says": "no revision pair", "after": "compacted-rewrite"});
        let mut crash = finding("exit", &["m2"]);
        crash.says = "range found no revision pair".into();

        let at_it = run(vec![("m1", txn.clone(), done.clone()), compact(7)], &[]);
        let text = by(signature.clone(), &at_it, &crash).unwrap();
        assert!(
            text.contains("\"no revision pair\" after a compaction (operation 1) at revision 7"),
            "{text}"
        );
        let mut no_tombstone = done.clone();
        no_tombstone["response"]["responses"][0]["deleted"] = 0.into();
        let no_tombstone = run(vec![("m1", txn.clone(), no_tombstone), compact(7)], &[]);
        assert_eq!(by(signature.clone(), &no_tombstone, &crash), None);
        let elsewhere = run(vec![("m1", txn, done), compact(6)], &[]);
        assert_eq!(by(signature.clone(), &elsewhere, &crash), None);
        crash.says = "invalid memory address".into();
        assert_eq!(
            by(signature, &at_it, &crash),
            None,
            "another crash in the same run"
        );
    }

    #[test]
    fn crash_signature_matches_by_function() {
        let mut crash = finding("exit", &["m1"]);
        crash.facts.site = "auth.(*authStore).Check < etcdserver.apply".into();
        let recorded = run(Vec::new(), &[]);
        let by = |site: &str| by(json!({"what": "exit", "site": site}), &recorded, &crash);
        assert!(by("(*authStore).Check").is_some() && by("apply").is_some());
        assert_eq!(by("(*authStore).Other"), None);
        assert!(by(&fingerprint("auth.(*authStore).Check")).is_some());
        assert_eq!(by(&fingerprint("etcdserver.apply")), None);
    }

    #[test]
    fn only_whole_frames_are_the_cause_of_a_crash() {
        let mut crash = finding("exit", &["m1"]);
        crash.facts.site = "auth.(*authStore).Check < etcdserver.apply".into();
        let recorded = run(Vec::new(), &[]);
        let run = Run::of(&recorded, About::default());
        for (site, has_cause) in [
            ("auth.(*authStore).Check", true),
            ("Check < etcdserver.apply", true),
            (&fingerprint("auth.(*authStore).Check"), true),
            ("auth.", false),
            ("eck", false),
            ("", false),
        ] {
            let signature: Signature = from_value(json!({"what": "exit", "site": site})).unwrap();
            let found = signature.match_finding(&run, Guarantee::ProcessStaysUp, &crash);
            assert_eq!(found.unwrap().has_cause, has_cause, "{site}");
        }
    }

    #[test]
    fn a_missed_limit_is_not_described_as_a_crash() {
        let mut limit = finding("limit", &["m1"]);
        limit.says = "watches end".into();
        let signature: Signature = from_value(json!({"what": "limit", "says": "end"})).unwrap();
        let recorded = run(Vec::new(), &[]);
        let run = Run::of(&recorded, About::default());
        let found = signature.match_finding(&run, Guarantee::Limits, &limit);
        assert!(found.unwrap().evidence.starts_with("a missed limit"));
    }

    #[test]
    fn read_rejected_in_a_transaction_explains_only_that_members_divergence() {
        let txn = json!({"op": "txn", "compare": [], "failure": [], "success": [
            {"op": "put", "key": "b", "value": "v"}, {"op": "range", "key": "a", "revision": 2}]});
        let refused = json!({"status": "error", "code": 11, "origin": "server",
            "message": "etcdserver: mvcc: required revision has been compacted"});
        let recorded = run(
            vec![put("a", 2), ("m3", txn, refused)],
            &[("kill", "m2", 300)],
        );
        let by = |signature, odd| by(signature, &recorded, &finding("revision", &[odd]));
        let signature = json!({"what": "revision", "after": "refused-read-in-txn"});
        assert!(by(signature.clone(), "m3").is_some());
        assert_eq!(by(signature, "m1"), None);
        // A plan step is a precondition only for the members that it targeted.
        assert!(by(json!({"what": "revision", "after": ["kill"]}), "m2").is_some());
        assert_eq!(
            by(json!({"what": "revision", "after": ["kill"]}), "m3"),
            None
        );
    }

    fn error(code: i32, message: &str) -> Value {
        json!({"status": "error", "code": code, "origin": "server", "message": message})
    }

    #[test]
    fn a_rejected_transaction_is_a_precondition_only_if_its_write_can_be_applied() {
        let read = json!({"op": "range", "key": "a", "revision": 90});
        let write = json!({"op": "delete", "key": "a"});
        let txn =
            |ops: &[&Value]| json!({"op": "txn", "compare": [], "failure": [], "success": ops});
        let future = error(
            11,
            "etcdserver: mvcc: required revision is a future revision",
        );
        let bad_token = error(16, "etcdserver: invalid auth token");
        let kill = [("kill", "m1", 500)];
        for (member, request, outcome, steps, matches) in [
            ("m2", txn(&[&read, &write]), &future, &[][..], true),
            ("m2", txn(&[&read]), &future, &[], false),
            // It never reached the WAL.
            ("m2", txn(&[&read, &write]), &bad_token, &[], false),
            // A single member applies the write only when it replays its WAL.
            ("m1", txn(&[&read, &write]), &future, &[], false),
            ("m1", txn(&[&read, &write]), &future, &kill, true),
        ] {
            let recorded = run(
                vec![put("a", 2), (member, request.clone(), outcome.clone())],
                steps,
            );
            let hash = finding("hash", &[]);
            let found = by(
                json!({"what": "hash", "after": "refused-read-in-txn"}),
                &recorded,
                &hash,
            );
            assert_eq!(
                found.is_some(),
                matches,
                "{member} {request} {outcome} {steps:?}"
            );
        }
    }

    #[test]
    fn preconditions_apply_to_the_members_of_the_finding() {
        let steps = [("cut", "m3", 300)];
        let compact = json!({"op": "compact", "revision": 5, "physical": false});
        let answer = json!({"status": "ok", "response": {"op": "compact", "header": header(8)}});
        let recorded = run(vec![("m1", compact, answer)], &steps);
        let by = |after: &str, members: &[&str], revisions: &[i64]| {
            let mut found = finding("odd", &[]);
            found.members = members.iter().map(ToString::to_string).collect();
            found.revisions = revisions.to_vec();
            by(json!({"what": "odd", "after": after}), &recorded, &found).is_some()
        };
        assert!(by("away", &["m3"], &[]) && !by("away", &["m1"], &[]));
        assert!(by("compacted-past", &[], &[4, 9]) && !by("compacted-past", &[], &[6]));
        assert!(!by("out-of-space", &["m1"], &[]) && !by("tls", &["m1"], &[]));
    }

    #[test]
    fn a_fingerprint_stands_for_words_of_a_message_and_for_a_request() {
        let phrase = fingerprint_of_text("store: no key");
        assert!(mentions("failed to apply: store: no key", &phrase));
        assert!(!mentions("failed to apply: store: no lease", &phrase));
        let signature = Signature {
            what: vec!["hash".into()],
            request: fingerprint_of_text("KV/Put"),
            ..Signature::default()
        };
        let kind = |request: &str| Kind {
            what: "hash".into(),
            request: request.into(),
            ..Kind::default()
        };
        assert!(signature.matches_kind(&kind("KV/Put")));
        assert!(!signature.matches_kind(&kind("KV/Txn")));
    }
}
