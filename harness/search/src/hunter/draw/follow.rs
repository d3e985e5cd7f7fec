//! Generates follow-up requests, and faults with their recovery.

use checker::history::Request;
use client::calls::{Call, GrpcService};
use client::rpc::recorded;
use serde_json::{Value, json};

use super::{COMMIT_LATE, COMPACT_SLOWLY, FEW_KEYS, Generator, TAKEN_URL, base64};
use runner::sequence::{Fault, Line, all_keys};

/// The number of requests to send while a member is unavailable, so that it needs a snapshot to catch up.
const BEHIND: usize = 80;

/// A watch on all keys from the last compacted revision, which is still available.
fn from_compacted() -> Value {
    let mut watch = all_keys();
    watch["startRevision"] = "$compacted".into();
    json!({"createRequest": watch})
}

/// Whether a request may delete keys. If so, compacting at exactly its revision tests that tombstones are kept.
fn deletes(line: &Line) -> bool {
    let operations = |branch: &str| line.request[branch].as_array().into_iter().flatten();
    let mut all = operations("success").chain(operations("failure"));
    line.is_call(Call::DeleteRange)
        || all.any(|operation| operation.get("requestDeleteRange").is_some())
}

impl Generator {
    /// Generates follow-up requests that quickly reveal whether a request worked. Each comes with the number of
    /// sequence lines to leave before it.
    pub(super) fn follow(&mut self, line: &Line) -> Vec<(usize, Line)> {
        let Some(call) = line.call() else {
            return Vec::new();
        };
        let to_same = |call: Call, request| Line {
            member: line.member,
            ..Line::new(call, request)
        };
        let mut follow = Vec::new();
        if call == Call::Txn && self.kubernetes_only && self.per_cent(60) {
            follow.push(self.retry(line));
        }
        match call {
            Call::Alarm if line.request["action"] == "ACTIVATE" => {
                // Until the alarm is deactivated, writes are rejected; with a CORRUPT alarm, reads are too.
                let longest = if line.request["alarm"] == "NOSPACE" {
                    30
                } else {
                    5
                };
                let mut back = line.request.clone();
                back["action"] = "DEACTIVATE".into();
                let after = self.stream.below(longest) as usize;
                return vec![(after, to_same(Call::Alarm, back))];
            }
            Call::Lock | Call::Campaign => return self.hold_and_release(line),
            Call::MemberAdd if !line.is_disruptive() => return self.about_added(),
            Call::Watch if line.request.get("createRequest").is_none() => {}
            Call::Watch if self.per_cent(40) => {
                follow.push(to_same(Call::Watch, json!({"progressRequest": {}})));
            }
            Call::AuthEnable | Call::RoleGrantPermission => {
                follow.extend((0..4).map(|_| self.of_user()));
            }
            // Compact while the watch may still be catching up.
            Call::Watch if self.per_cent(10) => {
                follow.push(to_same(Call::Compact, json!({"revision": "$revision"})));
            }
            _ if deletes(line) && self.per_cent(15) => {
                let compact = json!({"revision": "$revision", "physical": self.per_cent(30)});
                follow.push(to_same(Call::Compact, compact));
                follow.push(to_same(Call::Watch, from_compacted()));
                follow.push(to_same(Call::Range, all_keys()));
            }
            Call::Compact if self.per_cent(30) => {
                follow.push(to_same(Call::Watch, from_compacted()));
            }
            _ => {}
        }
        // Restore the keys after a deletion: batching and pagination need many keys.
        if self.keys.len() > FEW_KEYS && deletes(line) && self.per_cent(30) {
            follow.push(to_same(Call::Txn, self.put_of_all()));
            follow.extend([Call::Range, Call::RangeStream].map(|call| self.of_all(call)));
        }
        // These calls keep working after they respond, so a crash right after them may interrupt that work.
        let rewrites = matches!(call, Call::Defragment | Call::Compact);
        let has = |flag: &str| self.setup.flags.iter().any(|other| other == flag);
        let (is_slow, is_late) = (has(COMPACT_SLOWLY), has(COMMIT_LATE));
        if rewrites && self.per_cent(if is_slow || is_late { 30 } else { 8 }) {
            if is_slow && call == Call::Compact && self.per_cent(50) {
                follow.push(Line::of_fault(Fault::Wait, 1));
            }
            follow.push(self.crash(line.member));
            follow.push(to_same(Call::Watch, from_compacted()));
        }
        follow.into_iter().map(|line| (0, line)).collect()
    }

    fn put_of_all(&mut self) -> Value {
        let keys = Vec::from_iter(self.keys.iter().map(base64));
        let put = |key: Value| json!({"requestPut": {"key": key, "value": self.value()}});
        let puts = Vec::from_iter(keys.into_iter().map(put));
        json!({"success": puts})
    }

    fn of_all(&mut self, call: Call) -> Line {
        let mut line = self.line(call);
        for field in ["key", "rangeEnd"] {
            line.request[field] = all_keys()[field].clone();
        }
        line
    }

    /// Generates requests about a learner that was added but never started. The last usually removes the learner, since
    /// etcd allows only one.
    fn about_added(&mut self) -> Vec<(usize, Line)> {
        let calls = [Call::MemberUpdate, Call::MemberPromote, Call::MoveLeader];
        let mut calls = Vec::from_iter(calls.into_iter().filter(|_| self.per_cent(40)));
        calls.extend(self.per_cent(70).then_some(Call::MemberRemove));
        let mut after = 0;
        let about = |call: Call| {
            let mut line = self.line(call);
            let id = if call.service() == GrpcService::Cluster {
                "ID"
            } else {
                "targetID"
            };
            line.request[id] = "$added".into();
            if call == Call::MemberUpdate && self.per_cent(50) {
                line.request["peerURLs"] = json!([TAKEN_URL]);
            }
            after += 1 + self.stream.below(10) as usize;
            (after, line)
        };
        calls.into_iter().map(about).collect()
    }

    /// Generates requests for the holder of a name, and a later Unlock, which lets waiting calls proceed.
    fn hold_and_release(&mut self, acquisition: &Line) -> Vec<(usize, Line)> {
        let mut follow = Vec::from_iter(
            self.about_elected(acquisition)
                .into_iter()
                .map(|line| (0, line)),
        );
        if let Some(call) = acquisition.call()
            && let Ok(message) = call.encode(&acquisition.request)
            && let Some(Request::Lock(request)) = recorded::request(call, &message)
            && let Some(key) = request.key()
        {
            let unlock = Line {
                request: json!({"key": base64(key.as_slice())}),
                ..self.line(Call::Unlock)
            };
            follow.push((4 + self.stream.below(30) as usize, unlock));
        }
        follow
    }

    /// Generates requests to send after an Election.Campaign request. They succeed only if that election has a leader.
    pub(super) fn about_elected(&mut self, campaign: &Line) -> Vec<Line> {
        let election = json!({"name": campaign.request["name"]});
        let calls = [Call::Leader, Call::Observe];
        let asked = calls.map(|call| Line {
            request: election.clone(),
            ..self.line(call)
        });
        asked.into()
    }

    /// Generates a non-root user's request on the most used key range, which the user's permissions may cover only in
    /// part.
    fn of_user(&mut self) -> Line {
        let calls = [
            Call::Range,
            Call::Put,
            Call::DeleteRange,
            Call::Txn,
            Call::Watch,
        ];
        let call = *self.pick(&calls.each_ref());
        self.on_hot_key = true;
        let line = self.line(call);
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

    /// Generates a fault and its recovery. Each comes with the number of sequence lines to leave before it.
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
        let read = Line::new(Call::Range, all_keys());
        lines.push((end + 5, Line { member, ..read }));
        lines
    }

    /// Generates the steps by which a learner joins and is promoted, and a random member is then killed.
    fn newcomer(&mut self) -> Vec<(usize, Line)> {
        let member = self.members + 1;
        let promote = json!({"ID": format!("$member{member}")});
        let promoted = self.stream.below(10) as usize;
        let killed = 1 + self.stream.below(u64::from(member)) as u32;
        vec![
            (0, Line::of_fault(Fault::Join, member)),
            (promoted, Line::new(Call::MemberPromote, promote)),
            (promoted + 10, self.crash(killed)),
        ]
    }
}
