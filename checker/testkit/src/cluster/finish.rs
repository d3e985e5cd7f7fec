//! The end of a run: liveness probes, auth probes and reads of the members' final state.

use checker::history::{
    AuthRequest, Boundary, MaintenanceRequest, ObservationRecord, Phase, ProcessEventKind, Purpose,
    Request,
};
use checker::run::{Recorded, Records};

use super::{DENIED, End, Sim, everything, everything_at, get, put, status};

impl Sim {
    fn names(&self) -> Vec<&'static str> {
        self.stores.keys().copied().collect()
    }

    fn voters(&self) -> Vec<&'static str> {
        self.names()
            .into_iter()
            .filter(|name| !self.learners.contains(name))
            .collect()
    }

    pub fn liveness(&mut self) {
        self.phase(Phase::Heal);
        self.phase(Phase::Liveness);
        for member in self.voters() {
            let value = format!("alive-{member}");
            self.ask(
                Purpose::LivenessWrite,
                0,
                member,
                None,
                put("live", &value),
                End::Ok,
            );
            self.ask(Purpose::LivenessRead, 0, member, None, get("live"), End::Ok);
        }
        for member in self.names() {
            self.ask(Purpose::LivenessCatchUp, 0, member, None, status(), End::Ok);
        }
        self.phase(Phase::Final);
    }

    pub fn statuses(&mut self) {
        for round in 0..2 {
            for member in self.names() {
                self.ask(
                    Purpose::ConvergenceStatus,
                    round,
                    member,
                    None,
                    status(),
                    End::Ok,
                );
            }
        }
    }

    pub fn hashes(&mut self, round: u32) {
        let revision = self
            .stores
            .values()
            .map(|store| store.revision)
            .min()
            .unwrap();
        let request = Request::Maintenance(MaintenanceRequest::HashKv { revision });
        for member in self.voters() {
            self.ask(
                Purpose::ConvergenceHash,
                round,
                member,
                None,
                request.clone(),
                End::Ok,
            );
        }
    }

    pub fn contents(&mut self) {
        for serializable in [false, true] {
            let members = if serializable {
                self.names()
            } else {
                self.voters()
            };
            for member in members {
                let purpose = Purpose::ConvergenceContent;
                self.ask(purpose, 0, member, None, everything(serializable), End::Ok);
            }
        }
    }

    /// Ends a segment in the middle of a round: reads all keys from the first voter, and then from every member.
    pub fn boundary(&mut self) {
        let (since, first) = (self.tick(), self.voters()[0]);
        let revision = self.stores[first].revision;
        self.ask(
            Purpose::Boundary,
            0,
            first,
            None,
            everything(false),
            End::Ok,
        );
        for member in self.names() {
            let read = everything_at(self.learners.contains(member), revision);
            self.ask(Purpose::ConvergenceContent, 0, member, None, read, End::Ok);
        }
        self.hashes(0);
        let boundary = Boundary {
            since,
            at: self.tick(),
            revision: Some(revision),
            healed: false,
        };
        self.observations
            .push(ObservationRecord::Boundary(boundary));
    }

    pub fn stop(&mut self) {
        self.phase(Phase::Stop);
        for member in self.names() {
            self.process(member, ProcessEventKind::Exited { code: 0 }, true);
        }
    }

    pub fn judge_state(&mut self) {
        self.statuses();
        self.hashes(0);
        self.contents();
        self.stop();
    }

    /// Records the rest of a correct run, and returns its records.
    pub fn finish(mut self) -> Recorded {
        self.liveness();
        self.judge_state();
        self.records()
    }

    /// Like [`finish`](Self::finish), after advancing the simulated clock by a minute.
    pub fn finish_later(mut self) -> Recorded {
        self.now += 60_000_000_000;
        self.finish()
    }

    pub fn records(self) -> Recorded {
        Recorded {
            history: Records::whole(self.history),
            observations: Records::whole(self.observations),
            faults: Records::whole(self.faults),
            ..Recorded::default()
        }
    }

    /// Records the auth probes, with correct responses.
    pub fn probe_auth(&mut self) {
        for member in self.voters() {
            self.log_in(member, End::Ok);
            self.allowed(member, End::Ok);
            self.denied(member, End::Error(DENIED));
        }
    }

    pub fn log_in(&mut self, member: &str, end: End) -> u64 {
        let request = Request::Authenticate {
            user: "alice".into(),
            password: "alice".into(),
        };
        self.ask(Purpose::AuthLogin, 0, member, None, request, end)
    }

    pub fn allowed(&mut self, member: &str, end: End) -> u64 {
        let value = format!("probe-{member}");
        self.ask(
            Purpose::AuthAllowed,
            0,
            member,
            Some("alice"),
            put("a/probe", &value),
            end,
        )
    }

    pub fn denied(&mut self, member: &str, end: End) -> u64 {
        self.ask(
            Purpose::AuthDenied,
            0,
            member,
            Some("alice"),
            get("z/secret"),
            end,
        )
    }

    pub fn enable_auth(&mut self) {
        let request = Request::Auth(AuthRequest::Enable);
        self.ask(Purpose::Setup, 0, "m1", None, request, End::Ok);
    }
}
