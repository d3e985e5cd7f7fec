//! Marks: signatures that identify a known bug in any scenario.

use serde::{Deserialize, Deserializer};

use super::causes;
use crate::history::words::quote;
use crate::run::Run;
use crate::verdict::{Finding, Guarantee, Kind};

/// What a finding is, and what was done before it, where that is one known bug and nothing else.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Mark {
    /// What is wrong, one of these, as in the finding's [`Kind`].
    #[serde(deserialize_with = "one_or_more")]
    pub what: Vec<String>,
    /// The kind of request, as there.
    pub request: String,
    /// Options that the request must have; it may have others.
    pub options: Vec<String>,
    /// The field of the answer, as there.
    pub field: String,
    /// Words that the process ended with.
    pub says: String,
    /// A part of the name of a function that the process ended in, or the [fingerprint] of the innermost, where its
    /// name would say too much of a bug that is not fixed.
    pub site: String,
    /// What was done before, in this order: actions of the plan, and what [`deeds`] lists.
    #[serde(deserialize_with = "one_or_more")]
    pub after: Vec<String>,
}

/// A finding that bears a mark.
pub(super) struct Borne {
    /// Since when the bug can have shown.
    pub(super) since: u64,
    /// The number of things done that the mark names.
    pub(super) deeds: usize,
    /// The mark with what it was found on, for readers to check; empty where the kind says it all.
    pub(super) by: String,
}

impl Mark {
    /// Whether the kind of finding says it all.
    fn is_kind(&self) -> bool {
        self.says.is_empty() && self.site.is_empty() && self.after.is_empty()
    }

    /// Whether it goes by what was done, and other bugs can leave the same behind.
    pub(super) fn is_trace(&self) -> bool {
        self.says.is_empty() && self.site.is_empty() && !self.after.is_empty()
    }

    /// Whether what breaks this guarantee has to bear the mark to be the bug. Other guarantees can break by
    /// what the bug has left behind.
    pub(super) fn is_due(&self, guarantee: Guarantee) -> bool {
        let by_end = !self.says.is_empty() || !self.site.is_empty();
        let leaves_nothing = self.after.iter().any(|name| causes::leaves_nothing(name));
        self.is_kind() || leaves_nothing || by_end && guarantee == Guarantee::ProcessStaysUp
    }

    /// How a finding bears it, if it does. Why a process ended is known by its words, or not at all.
    pub(super) fn on(
        &self,
        run: &Run<'_>,
        guarantee: Guarantee,
        finding: &Finding,
    ) -> Option<Borne> {
        let open = self.what.is_empty() && self.says.is_empty() && self.site.is_empty();
        if open && guarantee == Guarantee::ProcessStaysUp {
            return None;
        }
        let kind = finding.kind.as_ref().filter(|kind| self.fits(kind))?;
        let site = finding.facts.site.as_str();
        if !finding.says.contains(&self.says)
            || !site.contains(&self.site) && fingerprint(site) != self.site
        {
            return None;
        }
        let mut since = 0;
        let mut done = Vec::new();
        for name in &self.after {
            let deed = causes::before(name, run, finding, since)?;
            since = deed.at;
            done.push(deed.text);
        }
        let mut by = match (self.says.as_str(), self.site.as_str()) {
            ("", "") if self.is_kind() => String::new(),
            ("", "") => describe(kind),
            ("", site) => format!("a process that ended in {site}"),
            (says, _) => format!("a process that ended with {}", quote(says)),
        };
        if done.is_empty() {
            since = finding.at.unwrap_or(0);
        } else {
            by = format!("{by} after {}", done.join(", then "));
        }
        Some(Borne {
            since,
            deeds: done.len(),
            by,
        })
    }

    fn fits(&self, kind: &Kind) -> bool {
        // Old records that lack the request lack the field, too.
        let open = !self.is_kind() || kind.request.is_empty();
        let is = |own: &String, other| own == other || own.is_empty() && open;
        (self.what.contains(&kind.what) || self.what.is_empty() && !self.is_kind())
            && is(&self.request, &kind.request)
            && is(&self.field, &kind.field)
            && self.options.iter().all(|one| kind.options.contains(one))
    }
}

/// What stands for the innermost of the functions that a process ended in: FNV-1a of its name.
pub fn fingerprint(site: &str) -> String {
    let innermost = site.split(" < ").next().unwrap_or_default();
    let hash = innermost
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
    format!("{hash:016x}")
}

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
    #[serde(untagged, expecting = "expected a text, or a list of texts")]
    enum Given {
        One(String),
        More(Vec<String>),
    }
    Ok(match Given::deserialize(from)? {
        Given::One(one) => vec![one],
        Given::More(more) => more,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::run::{About, Recorded, Records};

    /// A run with these client requests, answered at once, and these steps of the plan.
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

    fn by(mark: Value, recorded: &Recorded, finding: &Finding) -> Option<String> {
        let mark: Mark = from_value(mark).unwrap();
        let run = Run::of(recorded, About::default());
        Some(mark.on(&run, Guarantee::Durable, finding)?.by)
    }

    #[test]
    fn a_store_is_emptied_by_a_last_delete_of_all_its_keys() {
        let delete = |from: &str, revision| {
            let answer = json!({"op": "delete", "header": header(revision), "deleted": 1});
            let request = json!({"op": "delete", "key": from, "range_end": "\u{0}"});
            ("m1", request, json!({"status": "ok", "response": answer}))
        };
        let leased = |key, revision| {
            let mut put = put(key, revision);
            put.1["lease"] = "7".into();
            put
        };
        let revoke = |revision| {
            let answer = json!({"op": "lease_revoke", "header": header(revision)});
            let request = json!({"op": "lease_revoke", "id": "7"});
            ("m1", request, json!({"status": "ok", "response": answer}))
        };
        for (requests, is_emptied) in [
            (vec![put("a", 2), put("b", 3), delete("a", 4)], true),
            (vec![put("a", 2), put("b", 3), delete("b", 4)], false),
            (vec![put("a", 2), put("b", 4), delete("a", 3)], false),
            (vec![], false),
            (vec![leased("a", 2), revoke(3)], true),
            (vec![leased("a", 2), put("a", 3), revoke(3)], false),
            (vec![put("a", 2), delete("a", 3), put("b", 4)], false),
        ] {
            let mark = json!({"after": "emptied"});
            let mut finding = finding("lost", &[]);
            finding.at = Some(2_000_000_000);
            let found = by(mark, &run(requests, &[]), &finding);
            assert_eq!(found.is_some(), is_emptied, "{found:?}");
        }
        // A member that was killed may lack the last put.
        let just_put = run(vec![put("a", 2), delete("a", 3), put("b", 4)], &[]);
        let mark = json!({"after": "emptied"});
        assert!(by(mark, &just_put, &finding("lost", &[])).is_some());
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
        let is_borne = |cited| {
            let mut finding = finding("presence", &[]);
            finding.operations = vec![from_value(json!(cited)).unwrap()];
            by(json!({"after": "negative-stream"}), &run, &finding).is_some()
        };
        assert_eq!([0, 1, 2].map(is_borne), [true, false, false]);
    }

    #[test]
    fn a_crash_is_known_by_its_words_after_what_brings_it() {
        let txn = json!({"op": "txn", "compare": [], "failure": [], "success": [
            {"op": "delete", "key": "a", "range_end": "\u{0}"}, {"op": "put", "key": "b", "value": "v"}]});
        let done = json!({"status": "ok", "response":
            {"op": "txn", "header": header(7), "succeeded": true, "responses": []}});
        let compact = |revision| {
            let answer =
                json!({"status": "ok", "response": {"op": "compact", "header": header(8)}});
            (
                "m2",
                json!({"op": "compact", "revision": revision, "physical": true}),
                answer,
            )
        };
        let mark =
            json!({"what": ["exit"], "says": "no revision pair", "after": "compacted-rewrite"});
        let mut crash = finding("exit", &["m2"]);
        crash.says = "range found no revision pair".into();

        let at_it = run(vec![("m1", txn.clone(), done.clone()), compact(7)], &[]);
        let text = by(mark.clone(), &at_it, &crash).unwrap();
        assert!(
            text.contains("\"no revision pair\" after a compaction (operation 1) at revision 7"),
            "{text}"
        );
        let elsewhere = run(vec![("m1", txn, done), compact(6)], &[]);
        assert_eq!(by(mark.clone(), &elsewhere, &crash), None);
        crash.says = "invalid memory address".into();
        assert_eq!(
            by(mark, &at_it, &crash),
            None,
            "another crash in the same run"
        );
    }

    #[test]
    fn a_crash_is_known_by_the_function_that_it_was_in() {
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
    fn only_the_last_write_before_a_forced_start_is_lost_by_it() {
        let steps = [("force_new_cluster", "m1", 500)];
        let recorded = run(vec![put("a", 2), put("b", 3), put("c", 4)], &steps);
        let lost = |operations: &[u64]| {
            let mut lost = finding("lost", &[]);
            lost.operations = operations.to_vec();
            by(json!({"after": "forced-after-write"}), &recorded, &lost)
        };
        assert!(lost(&[2]).is_some_and(|by| by.contains("operation 2")));
        assert_eq!(lost(&[1]), None);
        assert_eq!(lost(&[1, 2]), None, "more is lost than that");
    }

    #[test]
    fn a_member_differs_after_it_refused_what_the_others_applied() {
        let txn = json!({"op": "txn", "compare": [], "failure": [], "success": [
            {"op": "put", "key": "b", "value": "v"}, {"op": "range", "key": "a", "revision": 2}]});
        let refused = json!({"status": "error", "code": 11, "origin": "server",
            "message": "etcdserver: mvcc: required revision has been compacted"});
        let recorded = run(vec![("m3", txn, refused)], &[("kill", "m2", 300)]);
        let by = |mark, odd| by(mark, &recorded, &finding("revision", &[odd]));
        let mark = json!({"what": "revision", "after": "refused-read-in-txn"});
        assert!(by(mark.clone(), "m3").is_some());
        assert_eq!(by(mark, "m1"), None);
        // Steps of the plan count for the members that they were done to.
        assert!(by(json!({"what": "revision", "after": ["kill"]}), "m2").is_some());
        assert_eq!(
            by(json!({"what": "revision", "after": ["kill"]}), "m3"),
            None
        );
    }

    #[test]
    fn what_brings_a_bug_is_looked_for_on_the_members_concerned() {
        let steps = [
            ("cut", "m3", 300),
            ("member_promote", "m4", 400),
            ("member_remove", "m4", 500),
        ];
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
        assert!(by("promoted-and-removed", &["m1"], &[]));
        assert!(!by("out-of-space", &["m1"], &[]) && !by("tls", &["m1"], &[]));
    }
}
