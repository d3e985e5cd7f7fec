//! Generates follow-up requests, and faults with their recovery.

use client::calls;
use serde_json::{Value, json};

use super::{COMMIT_LATE, COMPACT_SLOWLY, FEW_KEYS, Generator, TAKEN_URL, base64};
use crate::sequence::{Fault, Line, all_keys};

/// The number of requests to send while a member is unavailable, so that it needs a snapshot to catch up.
const BEHIND: usize = 80;

/// A watch on all keys from the last compacted revision, which is still available.
fn from_compacted() -> Value {
    let mut watch = all_keys();
    watch["startRevision"] = "$compacted".into();
    json!({"createRequest": watch})
}

/// Whether a request may delete keys. A compaction at exactly its revision must keep the tombstones.
fn deletes(line: &Line) -> bool {
    let operations = |branch: &str| line.request[branch].as_array().into_iter().flatten();
    let mut all = operations("success").chain(operations("failure"));
    line.call == "KV/DeleteRange"
        || all.any(|operation| operation.get("requestDeleteRange").is_some())
}

impl Generator {
    /// Follow-up requests that quickly reveal whether a request worked, each with the number of lines to wait before it.
    pub(super) fn follow(&mut self, line: &Line) -> Vec<(usize, Line)> {
        let to_same = |call: &str, request| Line {
            member: line.member,
            ..Line::new(call, request)
        };
        let mut follow = Vec::new();
        match line.call.as_str() {
            "Maintenance/Alarm" if line.request["action"] == "ACTIVATE" => {
                // Until the alarm is deactivated, writes are rejected; with a CORRUPT alarm, reads are too.
                let longest = if line.request["alarm"] == "NOSPACE" {
                    30
                } else {
                    5
                };
                let mut back = line.request.clone();
                back["action"] = "DEACTIVATE".into();
                let after = self.stream.below(longest) as usize;
                return vec![(after, to_same("Maintenance/Alarm", back))];
            }
            "Cluster/MemberAdd" if !line.is_disruptive() => return self.about_added(),
            "Watch/Watch" if line.request.get("createRequest").is_none() => {}
            "Watch/Watch" if self.per_cent(40) => {
                follow.push(to_same("Watch/Watch", json!({"progressRequest": {}})));
            }
            "Auth/AuthEnable" | "Auth/RoleGrantPermission" => {
                follow.extend((0..4).map(|_| self.of_user()));
            }
            // Compact while the watch may still be catching up.
            "Watch/Watch" if self.per_cent(10) => {
                follow.push(to_same("KV/Compact", json!({"revision": "$revision"})));
            }
            _ if deletes(line) && self.per_cent(15) => {
                let compact = json!({"revision": "$revision", "physical": self.per_cent(30)});
                follow.push(to_same("KV/Compact", compact));
                follow.push(to_same("Watch/Watch", from_compacted()));
                follow.push(to_same("KV/Range", all_keys()));
            }
            "KV/Compact" if self.per_cent(30) => {
                follow.push(to_same("Watch/Watch", from_compacted()));
            }
            _ => {}
        }
        // Restore the keys after a deletion: batching and pagination need many keys.
        if self.keys.len() > FEW_KEYS && deletes(line) && self.per_cent(30) {
            follow.push(to_same("KV/Txn", self.put_of_all()));
            follow.extend(["KV/Range", "KV/RangeStream"].map(|call| self.of_all(call)));
        }
        // These calls keep working after they respond, so a crash right after them may interrupt that work.
        let rewrites = ["Maintenance/Defragment", "KV/Compact"].contains(&line.call.as_str());
        let has = |flag: &str| self.setup.flags.iter().any(|other| other == flag);
        let (is_slow, is_late) = (has(COMPACT_SLOWLY), has(COMMIT_LATE));
        if rewrites && self.per_cent(if is_slow || is_late { 30 } else { 8 }) {
            if is_slow && line.call == "KV/Compact" && self.per_cent(50) {
                follow.push(Line::of_fault(Fault::Wait, 1));
            }
            follow.push(self.crash(line.member));
            follow.push(to_same("Watch/Watch", from_compacted()));
        }
        follow.into_iter().map(|line| (0, line)).collect()
    }

    fn put_of_all(&mut self) -> Value {
        let keys = Vec::from_iter(self.keys.iter().map(base64));
        let put = |key: Value| json!({"requestPut": {"key": key, "value": self.value()}});
        let puts = Vec::from_iter(keys.into_iter().map(put));
        json!({"success": puts})
    }

    /// A read of all keys, with random options.
    fn of_all(&mut self, call: &str) -> Line {
        let mut line = self.line_of(call);
        for field in ["key", "rangeEnd"] {
            line.request[field] = all_keys()[field].clone();
        }
        line
    }

    /// Requests about a learner that was added but never started. The last usually removes it, since etcd allows only one.
    fn about_added(&mut self) -> Vec<(usize, Line)> {
        let calls = [
            "Cluster/MemberUpdate",
            "Cluster/MemberPromote",
            "Maintenance/MoveLeader",
        ];
        let mut calls = Vec::from_iter(calls.into_iter().filter(|_| self.per_cent(40)));
        calls.extend(self.per_cent(70).then_some("Cluster/MemberRemove"));
        let mut after = 0;
        let about = |call: &str| {
            let mut line = self.line_of(call);
            let id = if call.starts_with("Cluster/") {
                "ID"
            } else {
                "targetID"
            };
            line.request[id] = "$added".into();
            if call == "Cluster/MemberUpdate" && self.per_cent(50) {
                line.request["peerURLs"] = json!([TAKEN_URL]);
            }
            after += 1 + self.stream.below(10) as usize;
            (after, line)
        };
        calls.into_iter().map(about).collect()
    }

    /// Requests to send after a campaign, which only succeed if the election has a leader.
    pub(super) fn about_elected(&mut self, campaign: &Line) -> Vec<Line> {
        let election = json!({"name": campaign.request["name"]});
        let calls = ["Election/Leader", "Election/Observe"];
        let asked = calls.map(|call| Line {
            request: election.clone(),
            ..self.line_of(call)
        });
        asked.into()
    }

    fn line_of(&mut self, call: &str) -> Line {
        self.line(calls::find(call).unwrap_or_else(|| unreachable!("etcd has {call}")))
    }

    /// A request for the hot key range by a non-root user, who may have permission for part of it.
    fn of_user(&mut self) -> Line {
        let calls = [
            "KV/Range",
            "KV/Put",
            "KV/DeleteRange",
            "KV/Txn",
            "Watch/Watch",
        ];
        let call = self.pick(&calls);
        self.on_hot_key = true;
        let line = self.line_of(call);
        self.on_hot_key = false;
        Line {
            user: Some(self.pick(&["alice", "bob"]).to_owned()),
            ..line
        }
    }

    /// Kills and restarts a member, either during requests or between them.
    fn crash(&mut self, member: u32) -> Line {
        if self.per_cent(40) {
            return Line::of_fault(Fault::Restart, member);
        }
        let micros = ["100", "300", "1000", "3000", "10000"];
        Line {
            request: json!({"micros": self.pick(&micros)}),
            ..Line::of_fault(Fault::Crash, member)
        }
    }

    /// A fault and its recovery, each with the number of lines to wait before it.
    pub(super) fn faults(&mut self) -> Vec<(usize, Line)> {
        if self.members == self.setup.members && self.per_cent(20) {
            return self.newcomer();
        }
        let member = self.member();
        let is_alone = self.setup.members == 1;
        if is_alone || self.per_cent(40) {
            return vec![(0, self.crash(member))];
        }
        let [kill, pause, cut] = [Fault::Kill, Fault::Pause, Fault::Cut];
        let fault = [kill, pause, cut, cut][self.stream.below(4) as usize];
        let mut lines = vec![(0, Line::of_fault(fault, member))];
        let mut end = self.stream.below(20) as usize;
        match self.setup.snapshot_count {
            Some(_) => {
                end += BEHIND;
                // Restart the others: they then have no entries from before their last snapshot, and must send a snapshot.
                let others = (1..=self.members).filter(|other| *other != member);
                lines.extend(others.map(|other| (end, Line::of_fault(Fault::Restart, other))));
            }
            // Let the other members elect a leader.
            None => lines.push((0, Line::of_fault(Fault::Wait, 1))),
        }
        lines.push((end + 5, Line::of_fault(Fault::Heal, member)));
        let read = Line::new("KV/Range", all_keys());
        lines.push((end + 5, Line { member, ..read }));
        lines
    }

    /// A learner joins and is promoted soon after; then a random member is killed.
    fn newcomer(&mut self) -> Vec<(usize, Line)> {
        let member = self.members + 1;
        let promote = json!({"ID": format!("$member{member}")});
        let promoted = self.stream.below(10) as usize;
        let killed = 1 + self.stream.below(u64::from(member)) as u32;
        vec![
            (0, Line::of_fault(Fault::Join, member)),
            (promoted, Line::new("Cluster/MemberPromote", promote)),
            (promoted + 10, self.crash(killed)),
        ]
    }
}
