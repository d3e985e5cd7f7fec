//! Cases that run a faulty store beside each feature that excuses or pauses a check.
//!
//! The cases `faulty-NN` cover every feasible pair of fault, kind of store, excuse (a known bug, damage, replaced
//! damage or delays), outage (a kill, a power loss, either restore or crash states), cluster shape, auth and segments.

use std::sync::LazyLock;

use scenarios::stream::Stream;

use super::array::{cover_from, missing_pairs};
use super::case::{Case, SMALL_SEGMENTS, ScenarioFile, Shape, Truth};
use super::episodes::{BACKUP, DAMAGE, DELAYS, RESTORE};
use super::faults::{Fault, MARKER};
use super::machine::Machine;
use super::stores::Store;

/// A known bug of watches, which explains neither a loss of data nor a watch that stops.
const KNOWN_BUG: &str = "18089";

/// Traffic that reproduces that bug.
const KNOWN_BUG_TRAFFIC: &str = "traffic = { watches_max = 16, weights.compact_delete = 20 }";

/// Damages m1's database, and lets a snapshot replace it. A restarted leader's log begins at its last snapshot.
const REPLACED_DAMAGE: &str = "do = 'terminate', target = 'm1', as = 'damaged'
    do = 'damage_files', target = 'm1', paths = 'db', how = 'flip', at = 1
    do = 'restart', target = 'm1'
    do = 'kill', target = 'm1'
    do = 'puts', count = 60, prefix = 'missed/'
    do = 'kill', after = '200 ms', target = 'all but damaged'
    do = 'restart', target = 'all but damaged'
    do = 'restart', target = 'm1'";

const STORES: [Store; 6] = [
    Store::Wrapper("3.4.23"),
    Store::Wrapper("3.7.4"),
    Store::Command("3.4.23"),
    Store::EmbeddedCommand,
    Store::Path("3.4.23"),
    Store::Release("3.5.16"),
];

const SHAPES: [Shape; 2] = [Shape::One, Shape::Three];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Excuse {
    None,
    KnownBug,
    /// Of another member than the faulty one.
    Damage,
    ReplacedDamage,
    Delays,
}

const EXCUSES: [Excuse; 5] = [
    Excuse::None,
    Excuse::KnownBug,
    Excuse::Damage,
    Excuse::ReplacedDamage,
    Excuse::Delays,
];

/// The steps after which members recover from their files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    Kill,
    PowerLoss,
    Restore,
    RestoreBackup,
}

const OUTAGES: [Outage; 4] = [
    Outage::Kill,
    Outage::PowerLoss,
    Outage::Restore,
    Outage::RestoreBackup,
];

type Row = [usize; 7];

/// A fault and whether crash states replace the outage form one dimension, since other checks find the fault in each way.
const SIZES: Row = [
    2 * Fault::ALL.len(),
    STORES.len(),
    EXCUSES.len(),
    OUTAGES.len(),
    SHAPES.len(),
    2,
    2,
];

struct Features {
    fault: Fault,
    crash_states: bool,
    store: Store,
    excuse: Excuse,
    outage: Outage,
    shape: Shape,
    auth: bool,
    segments: bool,
}

impl Features {
    fn of(row: Row) -> Self {
        Self {
            fault: Fault::ALL[row[0] / 2],
            crash_states: row[0].is_multiple_of(2),
            store: STORES[row[1]],
            excuse: EXCUSES[row[2]],
            outage: OUTAGES[row[3]],
            shape: SHAPES[row[4]],
            auth: row[5] == 1,
            segments: row[6] == 1,
        }
    }

    fn labels(&self) -> [String; 7] {
        [
            format!("fault={:?} crash_states={}", self.fault, self.crash_states),
            format!("store={:?}", self.store),
            format!("excuse={:?}", self.excuse),
            format!("outage={:?}", self.outage),
            format!("shape={:?}", self.shape),
            format!("auth={}", self.auth),
            format!("segments={}", self.segments),
        ]
    }

    fn scenario(&self) -> ScenarioFile {
        let mut file = self.shape.scenario().set("traffic.profile = 'writes'");
        let mut user = "";
        if self.auth {
            user = "root";
            file = file.set("auth.users.alice = ['k/']\ntraffic = { clients = 2, rate = 20, users = ['root', 'alice'] }");
        }
        file = file.set(&self.fault.settings().replace("USER", user));
        if self.crash_states {
            // Damage ends the recording of file operations.
            return self
                .with_excuse(self.with_writes(file))
                .set("cluster.crash_states = 30");
        }
        file = self.with_writes(self.with_excuse(file));
        self.with_outage(file)
            .append(&self.fault.steps_after_recovery())
    }

    fn with_excuse(&self, file: ScenarioFile) -> ScenarioFile {
        match self.excuse {
            Excuse::None => file,
            Excuse::KnownBug => file.set(KNOWN_BUG_TRAFFIC),
            Excuse::Damage => file.append(DAMAGE),
            Excuse::ReplacedDamage => file
                .set("cluster.snapshot_count = 20")
                .append(REPLACED_DAMAGE),
            Excuse::Delays => file.append(DELAYS),
        }
    }

    fn with_writes(&self, file: ScenarioFile) -> ScenarioFile {
        file.append(&self.fault.steps_before_recovery())
            .append(&format!(
                "do = 'puts', count = 3, prefix = 'early/'
                do = 'wait_caught_up', target = 'all'
                do = 'puts', count = 10, prefix = '{MARKER}'
                do = 'wait_caught_up', after = '600 ms', target = 'all'"
            ))
    }

    fn with_outage(&self, file: ScenarioFile) -> ScenarioFile {
        match self.outage {
            Outage::Kill => {
                file.append("do = 'kill', target = 'm1'\ndo = 'restart', target = 'm1'")
            }
            Outage::PowerLoss => file
                .set("cluster.disk = true")
                .append("do = 'power_loss', target = 'all'\ndo = 'restart', target = 'all'"),
            Outage::Restore => file.append("do = 'restore', target = 'm1'"),
            Outage::RestoreBackup => file.append(BACKUP).append(RESTORE),
        }
    }

    /// Whether the fault is certain to do harm that a client can see, once it has recorded so.
    fn is_visible(&self) -> bool {
        let is_embedded = self.store.release().is_none();
        let loses_power = self.outage == Outage::PowerLoss;
        match self.fault {
            Fault::RecoveryExits => true,
            // A command's member, or one that starts together with its peers, may get its data back from them.
            Fault::RecoveryLosesData => {
                self.crash_states
                    || self.shape == Shape::One
                    || self.store.is_etcd_binary() && self.outage == Outage::Kill
            }
            // In a crash state, the edit may hit a page that was never committed. A command is not declared to list
            // accounts and leases as etcd does.
            Fault::RecoveryRevivesPermission | Fault::RecoveryRevivesLease => {
                !self.crash_states && self.store.is_etcd_binary()
            }
            // A kill loses no unsynced data.
            Fault::SkippedSync => self.crash_states || loses_power,
            // Go does not sync through the C library.
            Fault::LateSync => self.crash_states && is_embedded,
            Fault::UnsyncedDatabase => loses_power,
            // After the restore, a watcher waits for a revision of the discarded history.
            Fault::DeadWatch => !self.crash_states && self.outage != Outage::RestoreBackup,
            Fault::DroppedWrite | Fault::EndlessLease => !self.crash_states,
        }
    }

    fn is_feasible(&self) -> bool {
        let is_traceable = matches!(self.store, Store::Release(_) | Store::Path(_));
        let has_known_bug = self.store.release().is_some_and(|release| {
            let bug = scenarios::bugs::find(KNOWN_BUG).unwrap();
            bug.releases.affects(&release.parse().unwrap())
        });
        let conflicts = [
            self.fault.is_in_wrapper() == is_traceable,
            self.excuse == Excuse::Delays && !is_traceable,
            self.excuse == Excuse::KnownBug && !has_known_bug,
            self.crash_states && self.outage != Outage::Kill,
            self.crash_states && self.excuse == Excuse::ReplacedDamage,
            // Such a run is never split.
            self.segments && self.outage == Outage::RestoreBackup,
        ];
        !conflicts.contains(&true)
            && self.is_visible()
            && self.scenario().plan(self.store).is_some()
    }
}

fn rows(seed: u64) -> Vec<Row> {
    let mut stream = Stream::new(seed, "faulty/rows");
    cover_from(feasible_rows(), &mut stream)
}

fn feasible_rows() -> &'static [Row] {
    static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
        let row_at = |mut number: usize| {
            SIZES.map(|size| {
                let index = number % size;
                number /= size;
                index
            })
        };
        (0..SIZES.iter().product())
            .map(row_at)
            .filter(|row| Features::of(*row).is_feasible())
            .collect()
    });
    &ROWS
}

pub(super) fn cases(seed: u64) -> Vec<Case> {
    let mut stream = Stream::new(seed, "faulty/cases");
    let case = |(index, row)| {
        let features = Features::of(row);
        Case {
            name: format!("faulty-{index:02}"),
            features: features.labels().join(" "),
            scenario: features.scenario(),
            seed: stream.bits(),
            store: features.store,
            machine: Machine::Plain,
            segment_size: features.segments.then_some(SMALL_SEGMENTS),
            truth: Truth::Faulty(features.fault),
        }
    };
    rows(seed).into_iter().enumerate().map(case).collect()
}

#[test]
#[ignore = "slow"]
fn the_rows_have_every_pair_of_an_exhaustive_search() {
    let feasible: Vec<_> = feasible_rows().iter().copied().map(Features::of).collect();
    for fault in Fault::ALL {
        assert!(feasible.iter().any(|row| row.fault == fault), "{fault:?}");
    }
    for excuse in EXCUSES {
        assert!(
            feasible.iter().any(|row| row.excuse == excuse),
            "{excuse:?}"
        );
    }
    for outage in OUTAGES {
        assert!(
            feasible.iter().any(|row| row.outage == outage),
            "{outage:?}"
        );
    }
    let missing = |rows: &[Row]| missing_pairs(SIZES, rows, |row| Features::of(row).labels());
    for seed in 1..=3 {
        assert_eq!(missing(&rows(seed)), missing(feasible_rows()));
    }
}
