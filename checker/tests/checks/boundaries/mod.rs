//! Runs whose cause and effect are in different segments.

mod state;
mod totals;

use checker::history::{
    Boundary, FaultPhase, FaultRecord, ObservationRecord, Phase, Purpose, Request,
};
use checker::judge::{Options, judge};
use checker::run::{About, Conformance, Recorded, Records, Run};
use checker::segments::{Carryover, conclude, ends_run};
use checker::verdict::{CheckReport, Guarantee, Judgement};
use std::mem::take;
use testkit::cluster::{ALL, End, Sim, everything};

/// A simulated run that is judged segment by segment.
struct LongRun {
    sim: Sim,
    faults: Vec<FaultRecord>,
    options: Options<'static>,
    conformance: Conformance,
    /// The [`Carryover`] as JSON.
    start: Option<String>,
    has_ended: bool,
}

impl LongRun {
    fn new(conformance: Conformance) -> Self {
        let mut sim = Sim::new();
        sim.put("m1", "k", "first");
        Self {
            sim,
            faults: Vec::new(),
            options: Options::default(),
            conformance,
            start: None,
            has_ended: false,
        }
    }

    fn step(&mut self, action: &str, target: &str, result: FaultPhase) {
        for phase in [FaultPhase::Begin, result] {
            self.faults.push(FaultRecord::Fault {
                step: 0,
                at: self.sim.tick(),
                action: action.into(),
                targets: vec![target.into()],
                phase,
                detail: String::new(),
            });
        }
    }

    /// Ends a segment, and returns the judgement of the run so far.
    fn seal(&mut self, healed: bool) -> Judgement {
        let sim = &mut self.sim;
        let since = sim.tick();
        if healed {
            sim.liveness();
        }
        let revision = sim.stores["m1"].revision;
        let mut read = everything(false);
        sim.ask(
            Purpose::Boundary,
            0,
            "m1",
            Some("root"),
            read.clone(),
            End::Ok,
        );
        if let Request::Range(range) = &mut read {
            range.revision = revision;
        }
        for member in ALL {
            sim.ask(
                Purpose::ConvergenceContent,
                0,
                member,
                Some("root"),
                read.clone(),
                End::Ok,
            );
        }
        if healed {
            sim.hashes(0);
        }
        self.end_at(since, Some(revision), healed)
    }

    fn end_at(&mut self, since: u64, revision: Option<i64>, healed: bool) -> Judgement {
        let at = self.sim.tick();
        let boundary = Boundary {
            since,
            at,
            revision,
            healed,
        };
        self.sim
            .observations
            .push(ObservationRecord::Boundary(boundary));
        self.judge(|_| {})
    }

    /// Seals enough segments that only deliberately carried state is left.
    fn pass_time(&mut self) {
        for _ in 0..3 {
            self.seal(false);
        }
    }

    fn finish(&mut self) -> Judgement {
        self.sim.liveness();
        self.sim.judge_state();
        self.judge(|_| {})
    }

    fn judge(&mut self, edit: impl FnOnce(&mut Recorded)) -> Judgement {
        let mut recorded = Recorded {
            history: Records::whole(take(&mut self.sim.history)),
            observations: Records::whole(take(&mut self.sim.observations)),
            faults: Records::whole(take(&mut self.faults)),
            ..Recorded::default()
        };
        edit(&mut recorded);
        let start: Option<Carryover> = self
            .start
            .take()
            .map(|json| serde_json::from_str(&json).unwrap());
        start
            .iter()
            .for_each(|start| start.prepend_to(&mut recorded));
        let mut run = Run::of(&recorded, About::default());
        start.iter().for_each(|start| run.continue_from(start));
        run.conformance = self.conformance.clone();
        let own = judge(&mut run, &self.options);
        self.has_ended = ends_run(&own);
        self.start = Carryover::after(&run, &own).map(|next| serde_json::to_string(&next).unwrap());
        self.sim.phase(Phase::Traffic);
        let total = conclude(&run, own);
        for finding in total.checks.iter().flat_map(|check| &check.findings) {
            assert!(
                finding.cited().all(|id| run.op(id).is_some()),
                "{finding:#?}"
            );
        }
        total
    }

    /// Seals a segment, and returns the kinds of the run's violations of one guarantee.
    fn violations(&mut self, guarantee: Guarantee) -> Vec<String> {
        let judgement = self.seal(false);
        let findings = check(&judgement, guarantee).findings.iter();
        findings
            .filter_map(|finding| Some(finding.kind.clone()?.what))
            .collect()
    }
}

fn check(judgement: &Judgement, guarantee: Guarantee) -> &CheckReport {
    judgement
        .checks
        .iter()
        .find(|check| check.guarantee == guarantee)
        .unwrap()
}
