//! Generates one case's history and passes it to one checker.

use linearizability::{Model, Operation, Options, Verdict, check, models};

use crate::cases::{Case, OwnModel, Workload};
use crate::generate::{Object, generate};
use crate::measure::{Outcome, report};
use crate::{Checker, objects, own, peers};

pub(crate) struct Job {
    pub(crate) checker: Checker,
    pub(crate) case: Case,
    pub(crate) seed: u64,
    pub(crate) seconds_max: f64,
}

impl Job {
    pub(crate) fn run(&self) {
        let workload = self.case.workload;
        match workload {
            Workload::Cas | Workload::CasStale | Workload::Unique | Workload::UniqueCas => {
                let object = objects::Register {
                    workload,
                    value: None,
                };
                self.measure(object, models::CasRegister, models::CasRegister);
            }
            Workload::Kv | Workload::KvPlain => {
                let object = objects::KeyValue {
                    workload,
                    values: Default::default(),
                };
                self.measure(object, models::KeyValue::default(), peers::SingleKey);
            }
            Workload::Mutex => {
                self.measure(objects::Mutex::default(), models::Mutex, models::Mutex)
            }
            Workload::Queue => {
                self.measure(objects::Queue::default(), models::Queue, models::Queue)
            }
            Workload::Set | Workload::SetFinal => {
                let object = objects::Set {
                    workload,
                    elements: Default::default(),
                };
                self.measure(object, models::Set::default(), peers::BitSet);
            }
            Workload::Own(OwnModel::Cas) => self.measure_own(own::Cas),
            Workload::Own(OwnModel::Versioned) => self.measure_own(own::Versioned),
            Workload::Own(OwnModel::Counter) => self.measure_own(own::Counter),
            Workload::Own(OwnModel::Log) => self.measure_own(own::Log),
            Workload::Own(OwnModel::Bank) => self.measure_own(own::Bank),
            Workload::Own(OwnModel::Transactions) => self.measure_own(own::Transactions),
            Workload::Own(OwnModel::Maybe) => self.measure_own(own::Maybe),
        }
    }

    fn measure_own<M: own::Simulated>(&self, model: M) {
        let history = own::generate(&model, &self.case, self.seed);
        let processes: Vec<_> = (0..history.len()).collect();
        self.measure_history(history, &processes, model.clone(), model);
    }

    fn measure<M, P>(&self, object: impl Object<Op = M::Op>, model: M, peer_model: P)
    where
        M: Model,
        P: Model<Op: From<M::Op>> + Default,
    {
        let records = generate(&model, object, &self.case, self.seed);
        let processes: Vec<_> = records.iter().map(|record| record.process).collect();
        let history: Vec<_> = records.into_iter().map(|record| record.operation).collect();
        self.measure_history(history, &processes, model, peer_model);
    }

    fn measure_history<M, P>(
        &self,
        history: Vec<Operation<M::Op>>,
        processes: &[usize],
        model: M,
        peer_model: P,
    ) where
        M: Model,
        P: Model<Op: From<M::Op>> + Default,
    {
        match self.checker {
            Checker::Gauntlet => report(self.seconds_max, || {
                match check(&model, &history, &Options::default()) {
                    Verdict::Holds { .. } => (Outcome::Holds, 0),
                    Verdict::Violated { witness } => {
                        let results = witness.core.iter().filter_map(|core| core.operation.ret);
                        (Outcome::Violated, results.count())
                    }
                    Verdict::Inconclusive { .. } => (Outcome::Inconclusive, 0),
                }
            }),
            #[cfg(feature = "bench-porcupine")]
            Checker::Porcupine => {
                self.measure_peer(peers::porcupine::prepare(&peer_model, &convert(history)))
            }
            #[cfg(not(feature = "bench-porcupine"))]
            Checker::Porcupine => unreachable!("it is selected only with its feature"),
            Checker::Stateright => {
                self.measure_peer(peers::stateright(&peer_model, &convert(history), processes))
            }
        }
    }

    fn measure_peer(&self, holds: impl FnOnce() -> bool + Send) {
        report(self.seconds_max, || {
            if holds() {
                (Outcome::Holds, 0)
            } else {
                (Outcome::Violated, 0)
            }
        });
    }
}

fn convert<A, B: From<A>>(history: Vec<Operation<A>>) -> Vec<Operation<B>> {
    history
        .into_iter()
        .map(|Operation { op, call, ret }| Operation {
            op: op.into(),
            call,
            ret,
        })
        .collect()
}
