//! The smallest records that meet each precondition. The cluster has m1, m2 and the faulty m3, whose logs were read.

use checker::known::MemberRelease;
use checker::run::{About, Recorded, Records};
use checker::verdict::Finding;
use serde_json::{Value, from_value, json};

/// The time between two records.
const TICK_NS: u64 = 100_000_000;

#[derive(Default)]
pub(super) struct Script {
    now: u64,
    revision: i64,
    term: u64,
    history: Vec<Value>,
    observations: Vec<Value>,
    faults: Vec<Value>,
    about: About,
    finding: Finding,
}

impl Script {
    /// The causes in order, followed by the symptom.
    pub(super) fn of(causes: &[String], symptom: &Finding) -> Self {
        let mut script = Self {
            now: 100 * TICK_NS,
            revision: 1,
            term: 2,
            finding: symptom.clone(),
            ..Self::default()
        };
        script.about.clients = true;
        script.finding.odd = vec!["m3".into()];
        script.finding.members = vec!["m1".into(), "m3".into()];
        if causes.iter().any(|cause| cause == "joined") {
            script.list(&[1, 2], false);
        } else {
            script.list(&[1, 2, 3], false);
            script.process(json!({"kind": "started"}), json!([]));
        }
        script.release();
        causes.iter().for_each(|cause| script.add(cause));
        script
    }

    pub(super) fn finish(mut self) -> (Recorded, About, Finding) {
        let at = self.now + TICK_NS;
        self.finding.at.get_or_insert(at);
        let recorded = Recorded {
            history: Records::whole(from_value(self.history.into()).expect("a history")),
            observations: Records::whole(from_value(self.observations.into()).expect("records")),
            faults: Records::whole(from_value(self.faults.into()).expect("faults")),
            started_unix_ns: None,
        };
        (recorded, self.about, self.finding)
    }

    fn add(&mut self, cause: &str) {
        let maintenance = |call| json!({"op": "maintenance", "call": call});
        let txn = |ops| json!({"op": "txn", "compare": [], "failure": [], "success": ops});
        let read = json!({"op": "range", "key": "a", "revision": 1});
        match cause {
            "received-snapshot" => {
                self.effect("received_snapshot");
            }
            "saved-older-snapshot" => {
                self.effect_on("m3", json!({"kind": "saved_older_snapshot", "index": 705}));
                self.finding.says += " [705, 707]";
            }
            "overloaded-since-snapshot" => {
                self.add("received-snapshot");
                let put = json!({"op": "put", "key": "a", "value": "v"});
                self.fail(put, 8, "etcdserver: too many requests");
            }
            "own-requests" => self.about.clients = false,
            "unknown-cause" => {}
            "lost-snapshot-name" => self.lose_power("names", "member/snap/0a.snap.db"),
            "lost-database-name" => self.lose_power("names", "member/snap/db"),
            "lost-installation" => {
                let rename = json!({"verb": "rename", "path": "member/snap/db", "renamed_from": "member/snap/0a.snap.db"});
                self.crash_state("power loss", rename.clone(), json!({"change": rename}));
            }
            "split-checkpoint" => {
                let commit = json!({"verb": "write", "functions": ["lease.(*lessor).Checkpoint"]});
                self.crash_state("kill", commit, json!("nothing"));
            }
            "lost-first-wal-name" => {
                self.lose_power("names", "wal.tmp/0000000000000000-0000000000000000.wal");
            }
            "lost-wal-data" => self.lose_power("data", "member/wal/01-02.wal"),
            "flipped-bit" => self.effect("started_with_flipped_bit"),
            "corrupted-value" => self.effect("corrupted_value"),
            "forced-new-cluster" => self.effect("forced_new_cluster"),
            "partitioned" => self.fault("cut"),
            "triggered-fault" => self.fault("hit"),
            "faulty-disk" => self.fault("disk_fault"),
            "restored" => self.fault("restore_backup"),
            "damaged-database" => {
                self.observe(
                    json!({"type": "files", "member": "m3", "change": "damaged_database"}),
                );
            }
            "tls" => self.about.tls = true,

            "killed" => self.kill(),
            "defragmented" => self.ask(maintenance("defragment"), json!({"op": "defragment"})),
            "refused-read-in-txn" => {
                let message = "etcdserver: mvcc: required revision has been compacted";
                self.fail(
                    txn(json!([read, {"op": "put", "key": "b", "value": "v"}])),
                    11,
                    message,
                );
                self.kill();
            }
            "out-of-space" => {
                let put = json!({"op": "put", "key": "a", "value": "v"});
                self.fail(put, 8, "etcdserver: mvcc: database space exceeded");
            }
            "corrupt-cluster" => self.fail(read, 15, "etcdserver: corrupt cluster"),
            "negative-stream" => {
                self.fail(
                    json!({"op": "range", "key": "a", "revision": -1, "stream": true}),
                    4,
                    "",
                );
                self.cite();
            }
            "compacted" => self.compact(),
            "compacted-past" | "compacted-delete" => {
                if cause == "compacted-delete" {
                    self.put("v");
                    self.revision += 1;
                    self.ask(
                        json!({"op": "delete", "key": "a"}),
                        json!({"op": "delete", "deleted": 1}),
                    );
                }
                self.finding.revisions = vec![self.revision];
                self.compact();
            }
            "compacted-rewrite" => {
                self.revision += 1;
                let header = self.header("m3");
                let ops = json!([{"op": "delete", "key": "a", "range_end": "b"}, {"op": "put", "key": "a", "value": "v"}]);
                let responses = json!([{"op": "delete", "header": header, "deleted": 1}, {"op": "put", "header": header}]);
                self.ask(
                    txn(ops),
                    json!({"op": "txn", "succeeded": true, "responses": responses}),
                );
                self.compact();
            }

            "negative-lease" => {
                let grant = json!({"op": "lease_grant", "id": "-1", "ttl": 9});
                self.ask(grant.clone(), grant);
            }
            "renewed-at-deadline" => {
                let grant = json!({"op": "lease_grant", "id": "1", "ttl": 1});
                self.ask(grant.clone(), grant);
                let response = json!({"op": "lease_keep_alive", "id": "1", "ttl": 1});
                self.ask(json!({"op": "lease_keep_alive", "id": "1"}), response);
                self.cite();
                self.now += 10 * TICK_NS;
                self.history.last_mut().expect("its response")["at"] = self.now.into();
            }
            "endless-ttl" => {
                let response = json!({"op": "lease_time_to_live", "id": "1", "ttl": 9_223_372_036_i64, "granted_ttl": 9, "keys": []});
                self.ask(json!({"op": "lease_time_to_live", "id": "1"}), response);
                self.cite();
            }
            "repeated-read-index" => {
                self.effect("retried_read_index");
                self.add("ended-term");
            }
            "ended-term" => {
                self.term += 1;
                self.ask_on(
                    "m1",
                    json!({"op": "put", "key": "a", "value": "v"}),
                    json!({"op": "put"}),
                );
                self.cite();
                self.term -= 1;
                self.ask(
                    json!({"op": "range", "key": "a"}),
                    json!({"op": "range", "kvs": [], "count": 0}),
                );
                self.cite();
            }
            "changed-accounts" => self.ask(
                json!({"op": "auth", "change": "enable"}),
                json!({"op": "auth"}),
            ),
            "joined" => {
                self.process(json!({"kind": "started"}), json!([]));
                self.list(&[1, 2, 3], false);
            }
            "added-learner" => self.list(&[1, 2, 3], true),
            "removed" => self.change_member("remove"),
            "purged-in-downgrade" => {
                self.ask(
                    maintenance("downgrade_cancel"),
                    json!({"op": "downgrade", "version": ""}),
                );
                self.effect("purged_wal");
            }
            "changed-release" => self.release(),
            "negative-watch" => self.watch(json!({"start_revision": -1}), &[]),
            "first-events" | "last-events" => {
                let kv = json!({"key": "a", "value": "v", "create_revision": 2, "mod_revision": 3, "version": 2});
                let bare = json!({"events": [{"kind": "put", "kv": kv}]});
                let whole = json!({"events": [{"kind": "put", "kv": kv, "prev_kv": kv}]});
                if cause == "first-events" {
                    self.watch(json!({}), &[bare]);
                    self.finding.at = Some(self.now);
                } else {
                    self.watch(json!({}), &[whole, bare, json!({"canceled": true})]);
                    self.finding.at = Some(self.now - TICK_NS);
                }
                self.cite();
            }
            // This is not a precondition, but an event that rules one out.
            "late-event" => {
                self.watch(json!({}), &[json!({"created": true})]);
                self.cite();
                let id = self.finding.operations[0];
                self.put("v");
                let kv = json!({"key": "a", "value": "v", "create_revision": 1, "mod_revision": self.revision, "version": 2});
                let response =
                    json!({"header": self.header("m3"), "events": [{"kind": "put", "kv": kv}]});
                let at = self.tick();
                self.history
                    .push(json!({"type": "watch", "id": id, "at": at, "response": response}));
                self.finding.at = Some(at);
            }
            _ => panic!("add the records that meet {cause}"),
        }
    }

    fn tick(&mut self) -> u64 {
        self.now += TICK_NS;
        self.now
    }

    fn observe(&mut self, mut record: Value) {
        record["at"] = self.tick().into();
        self.observations.push(record);
    }

    /// If `has_learner`, it is m3.
    fn list(&mut self, numbers: &[u8], has_learner: bool) {
        let member = |number: &u8| json!({"name": format!("m{number}"), "id": number.to_string(), "learner": has_learner && *number == 3, "version": ""});
        let members: Vec<_> = numbers.iter().map(member).collect();
        self.observe(json!({"type": "membership", "members": members}));
    }

    fn release(&mut self) {
        let release = MemberRelease {
            member: "m3".into(),
            since: self.tick(),
            release: self.about.releases.len().to_string(),
            ..MemberRelease::default()
        };
        self.about.releases.push(release);
    }

    fn process(&mut self, event: Value, causes: Value) {
        self.observe(json!({"type": "process", "member": "m3", "pid": 1, "event": event, "planned": true, "causes": causes}));
    }

    fn kill(&mut self) {
        self.process(json!({"kind": "signalled", "signal": 9}), json!([]));
    }

    fn effect_on(&mut self, member: &str, effect: Value) {
        self.observe(json!({"type": "effect", "member": member, "effect": effect}));
    }

    fn effect(&mut self, kind: &str) {
        self.effect_on("m3", json!({"kind": kind}));
    }

    fn lose_power(&mut self, list: &str, path: &str) {
        let mut effect = json!({"kind": "lost_power", "names": [], "data": []});
        effect[list] = json!([path]);
        self.kill();
        self.effect_on("m3", effect);
    }

    /// Makes the finding one about a crash of m3 after this operation.
    fn crash_state(&mut self, crash: &str, mut operation: Value, lost: Value) {
        let at = self.tick();
        operation["at"] = at.into();
        let kind = self.finding.kind.as_ref().map(|kind| &kind.what);
        let window = json!({"member": "m3", "problem": {"kind": kind}, "crashes": [crash], "first": operation, "last": operation, "lost": lost});
        self.observe(json!({"type": "crash_states", "windows": [window]}));
        self.finding.at = Some(at);
    }

    fn fault(&mut self, action: &str) {
        let at = self.tick();
        self.faults.push(json!({"type": "fault", "step": 0, "at": at, "action": action, "targets": ["m3"], "phase": "end"}));
    }

    fn header(&self, member: &str) -> Value {
        json!({"cluster_id": "1", "member_id": member[1..], "revision": self.revision, "raft_term": self.term.to_string()})
    }

    fn invoke(&mut self, member: &str, request: Value) -> u64 {
        let at = self.tick();
        self.history.push(json!({"type": "invoke", "id": at, "at": at, "client": 1, "member": member, "request": request}));
        at
    }

    fn send(&mut self, member: &str, request: Value, outcome: Value) {
        let id = self.invoke(member, request);
        self.history
            .push(json!({"type": "return", "id": id, "at": id + 1, "outcome": outcome}));
    }

    fn ask_on(&mut self, member: &str, request: Value, mut response: Value) {
        response["header"] = self.header(member);
        self.send(
            member,
            request,
            json!({"status": "ok", "response": response}),
        );
    }

    fn ask(&mut self, request: Value, response: Value) {
        self.ask_on("m3", request, response);
    }

    fn fail(&mut self, request: Value, code: i32, message: &str) {
        self.send(
            "m3",
            request,
            json!({"status": "error", "code": code, "origin": "server", "message": message}),
        );
    }

    /// Makes the finding cite the last request.
    fn cite(&mut self) {
        let id = self.history.last().and_then(|record| record["id"].as_u64());
        self.finding.operations.extend(id);
    }

    fn put(&mut self, value: &str) {
        self.revision += 1;
        self.ask(
            json!({"op": "put", "key": "a", "value": value}),
            json!({"op": "put"}),
        );
    }

    fn compact(&mut self) {
        self.ask(
            json!({"op": "compact", "revision": self.revision, "physical": false}),
            json!({"op": "compact"}),
        );
    }

    fn change_member(&mut self, call: &str) {
        self.ask(
            json!({"op": "cluster", "call": call, "id": "3"}),
            json!({"op": "cluster", "members": []}),
        );
    }

    fn watch(&mut self, mut request: Value, responses: &[Value]) {
        request["op"] = "watch".into();
        request["key"] = "a".into();
        let id = self.invoke("m3", request);
        for response in responses {
            let mut response = response.clone();
            response["header"] = self.header("m3");
            let at = self.tick();
            self.history
                .push(json!({"type": "watch", "id": id, "at": at, "response": response}));
        }
    }
}
