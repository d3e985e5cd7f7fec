//! Generates one case's history and passes it to one checker.

use linearizability::{Model, Operation, Options, Verdict, check, models};

use crate::cases::{Case, Workload};
use crate::generate::{Object, generate};
use crate::measure::{Outcome, report};
use crate::{Checker, objects, peers};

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
        }
    }

    fn measure<M, P>(&self, object: impl Object<Op = M::Op>, model: M, peer_model: P)
    where
        M: Model,
        P: Model<Op: From<M::Op>> + Default,
    {
        let records = generate(&model, object, &self.case, self.seed);
        let processes: Vec<_> = records.iter().map(|record| record.process).collect();
        let history: Vec<_> = records.into_iter().map(|record| record.operation).collect();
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
            Checker::Stateright => self.measure_peer(peers::stateright(
                &peer_model,
                &convert(history),
                &processes,
            )),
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
