//! The histories that are measured.

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Workload {
    /// Reads, writes and compare-and-sets of five values. The anomaly is a loss of the value.
    Cas,
    /// The same, with a stale read as the anomaly.
    CasStale,
    /// Reads, and writes of unique values.
    Unique,
    UniqueCas,
    /// Gets, appends and puts on five keys.
    Kv,
    /// The same, but one value can be the end of another.
    KvPlain,
    Mutex,
    Queue,
    /// Adds, and a read as every tenth operation.
    Set,
    /// Adds, and only a final read.
    SetFinal,
    Own(OwnModel),
}

/// The models of [`crate::own`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum OwnModel {
    Cas,
    Versioned,
    Counter,
    Log,
    Bank,
    Transactions,
    Maybe,
}

/// Where a response is falsified. If values repeat, another order may still explain it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Anomaly {
    None,
    Early,
    Late,
    /// A late read returns the initial state, as if the key were lost.
    Lost,
}

#[derive(Clone, Copy)]
pub(crate) struct Case {
    pub(crate) workload: Workload,
    pub(crate) clients: usize,
    pub(crate) operations: usize,
    pub(crate) timeout_percent: usize,
    pub(crate) anomaly: Anomaly,
}

impl Case {
    const fn new(
        workload: Workload,
        clients: usize,
        operations: usize,
        timeout_percent: usize,
        anomaly: Anomaly,
    ) -> Self {
        Self {
            workload,
            clients,
            operations,
            timeout_percent,
            anomaly,
        }
    }

    pub(crate) fn name(&self) -> String {
        let workload = match self.workload {
            Workload::Cas => "cas",
            Workload::CasStale => "cas-stale",
            Workload::Unique => "unique",
            Workload::UniqueCas => "unique-cas",
            Workload::Kv => "kv",
            Workload::KvPlain => "kv-plain",
            Workload::Mutex => "mutex",
            Workload::Queue => "queue",
            Workload::Set => "set",
            Workload::SetFinal => "set-final",
            Workload::Own(model) => &format!("own-{model:?}").to_lowercase(),
        };
        let anomaly = match self.anomaly {
            Anomaly::None => "none",
            Anomaly::Early => "early",
            Anomaly::Late => "late",
            Anomaly::Lost => "lost",
        };
        format!(
            "{workload}/{}/{}/{}%/{anomaly}",
            self.clients, self.operations, self.timeout_percent
        )
    }
}

pub(crate) const COMPARED: &[Case] = &[
    Case::new(Workload::Cas, 5, 200, 20, Anomaly::None),
    Case::new(Workload::Cas, 5, 200, 20, Anomaly::Late),
    Case::new(Workload::Cas, 5, 1_000, 10, Anomaly::None),
    Case::new(Workload::Cas, 5, 1_000, 10, Anomaly::Late),
    Case::new(Workload::Cas, 10, 1_000, 2, Anomaly::None),
    Case::new(Workload::Cas, 10, 1_000, 2, Anomaly::Late),
    Case::new(Workload::Cas, 10, 10_000, 0, Anomaly::None),
    Case::new(Workload::Cas, 10, 10_000, 0, Anomaly::Late),
    Case::new(Workload::Cas, 10, 10_000, 2, Anomaly::None),
    Case::new(Workload::Cas, 10, 10_000, 2, Anomaly::Late),
    Case::new(Workload::Cas, 30, 10_000, 20, Anomaly::None),
    Case::new(Workload::Cas, 30, 10_000, 20, Anomaly::Late),
    Case::new(Workload::Cas, 30, 10_000, 20, Anomaly::Early),
    Case::new(Workload::Cas, 5, 1_000, 10, Anomaly::Early),
    Case::new(Workload::Cas, 20, 2_000, 10, Anomaly::None),
    Case::new(Workload::CasStale, 5, 1_000, 0, Anomaly::Late),
    Case::new(Workload::CasStale, 10, 1_000, 2, Anomaly::Late),
    Case::new(Workload::Unique, 10, 1_000, 2, Anomaly::None),
    Case::new(Workload::Unique, 10, 1_000, 2, Anomaly::Late),
    Case::new(Workload::Unique, 30, 10_000, 10, Anomaly::None),
    Case::new(Workload::Unique, 30, 10_000, 10, Anomaly::Late),
    Case::new(Workload::UniqueCas, 30, 10_000, 10, Anomaly::None),
    Case::new(Workload::UniqueCas, 30, 10_000, 10, Anomaly::Late),
    Case::new(Workload::Kv, 30, 10_000, 10, Anomaly::None),
    Case::new(Workload::Kv, 30, 10_000, 10, Anomaly::Late),
    Case::new(Workload::KvPlain, 30, 10_000, 10, Anomaly::None),
    Case::new(Workload::Mutex, 30, 10_000, 10, Anomaly::None),
    Case::new(Workload::Mutex, 30, 10_000, 10, Anomaly::Early),
    Case::new(Workload::Mutex, 10, 1_000, 2, Anomaly::Late),
    Case::new(Workload::Queue, 5, 200, 0, Anomaly::None),
    Case::new(Workload::Queue, 5, 200, 0, Anomaly::Late),
    Case::new(Workload::Queue, 5, 1_000, 0, Anomaly::None),
    Case::new(Workload::Queue, 10, 1_000, 2, Anomaly::Early),
    Case::new(Workload::Set, 10, 1_000, 2, Anomaly::None),
    Case::new(Workload::Set, 10, 1_000, 2, Anomaly::Late),
    Case::new(Workload::SetFinal, 5, 10_000, 0, Anomaly::None),
    Case::new(Workload::SetFinal, 5, 5_000, 2, Anomaly::None),
    Case::new(Workload::SetFinal, 10, 1_000, 2, Anomaly::Late),
];

/// Every own model, with each number of clients and share of timeouts, valid and with a stale read. Two also lose their keys.
pub(crate) fn own() -> Vec<Case> {
    use OwnModel::{Bank, Cas, Counter, Log, Maybe, Transactions, Versioned};
    let mut cases = Vec::new();
    for model in [Cas, Versioned, Counter, Log, Bank, Transactions, Maybe] {
        for (clients, percent) in [(5, 0), (5, 5), (20, 0), (20, 1), (50, 0), (50, 5)] {
            let case = |anomaly| Case::new(Workload::Own(model), clients, 2_000, percent, anomaly);
            cases.extend([Anomaly::None, Anomaly::Late].map(case));
        }
    }
    // About 60, 100 and 200 timeouts.
    for percent in [3, 5, 10] {
        let case = |model| Case::new(Workload::Own(model), 5, 2_000, percent, Anomaly::Lost);
        cases.extend([Cas, Transactions].map(case));
    }
    cases
}

/// Pairs of histories that differ only in length.
pub(crate) fn growth() -> [[Case; 2]; 3] {
    [Workload::SetFinal, Workload::Queue, Workload::Unique].map(|workload| {
        [100_000, 1_000_000].map(|operations| Case::new(workload, 10, operations, 2, Anomaly::None))
    })
}
