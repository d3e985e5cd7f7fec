//! Cases that run a store with a faulty wrapper, beside something that gauntlet may take for an excuse.

use scenarios::stream::Stream;

use super::array::{cover, missing_pairs};
use super::case::{Case, SMALL_SEGMENTS, ScenarioFile, Shape, Truth};
use super::episodes::DAMAGE;
use super::machine::Machine;
use super::stores::{Fault, MARKER, Store};

/// This release has a known bug of watches, #18089, which explains no loss of data.
const RELEASE: &str = "3.4.23";

/// Traffic that reproduces that bug.
const KNOWN_BUG_TRAFFIC: &str = "traffic = { watches_max = 16, weights.compact_delete = 20 }";

const STORES: [Store; 3] = [
    Store::Wrapper(RELEASE),
    Store::Command(RELEASE),
    Store::EmbeddedCommand,
];

const SHAPES: [Shape; 2] = [Shape::One, Shape::Three];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Excuse {
    None,
    KnownBug,
    Damage,
}

const EXCUSES: [Excuse; 3] = [Excuse::None, Excuse::KnownBug, Excuse::Damage];

type Row = [usize; 5];

/// A fault and the way of recovering form one dimension, since other checks find the fault in each way.
const SIZES: Row = [
    2 * Fault::ALL.len(),
    STORES.len(),
    EXCUSES.len(),
    SHAPES.len(),
    2,
];

struct Features {
    fault: Fault,
    store: Store,
    excuse: Excuse,
    shape: Shape,
    /// Whether members recover from crash states. Otherwise a step crashes one.
    crash_states: bool,
    segments: bool,
}

impl Features {
    fn of(row: Row) -> Self {
        Self {
            fault: Fault::ALL[row[0] / 2],
            store: STORES[row[1]],
            excuse: EXCUSES[row[2]],
            shape: SHAPES[row[3]],
            crash_states: row[0].is_multiple_of(2),
            segments: row[4] == 1,
        }
    }

    fn labels(&self) -> [String; 5] {
        [
            format!("fault={:?} crash_states={}", self.fault, self.crash_states),
            format!("store={:?}", self.store),
            format!("excuse={:?}", self.excuse),
            format!("shape={:?}", self.shape),
            format!("segments={}", self.segments),
        ]
    }

    fn scenario(&self) -> ScenarioFile {
        // The database is rarely committed, so acknowledged writes depend on the WAL.
        let file = self
            .shape
            .scenario()
            .set("cluster.flags = ['--backend-batch-interval=60s']")
            .set("traffic.profile = 'writes'")
            .append(&format!(
                "do = 'puts', count = 3, prefix = 'early/'
                do = 'wait_caught_up', target = 'all'
                do = 'puts', count = 10, prefix = '{MARKER}'
                do = 'wait_caught_up', after = '600 ms', target = 'all'"
            ));
        let file = match self.excuse {
            Excuse::None => file,
            Excuse::KnownBug => file.set(KNOWN_BUG_TRAFFIC),
            Excuse::Damage => file.append(DAMAGE),
        };
        if self.crash_states {
            file.set("cluster.crash_states = 30")
        } else {
            file.append("do = 'kill', target = 'm1'\ndo = 'restart', target = 'm1'")
        }
    }

    fn is_feasible(&self) -> bool {
        let is_embedded = self.store.release().is_none();
        let is_visible = match self.fault {
            Fault::RecoveryExits => true,
            // A command's member may get its data back from its peers.
            Fault::RecoveryLosesData => {
                self.crash_states || self.store.is_etcd_binary() || self.shape == Shape::One
            }
            // A kill loses no unsynced data.
            Fault::SkippedSync => self.crash_states,
            // Go does not sync through the C library.
            Fault::LateSync => self.crash_states && is_embedded,
        };
        let lacks_known_bug = is_embedded && self.excuse == Excuse::KnownBug;
        is_visible && !lacks_known_bug && self.scenario().plan(self.store).is_some()
    }
}

fn rows(seed: u64) -> Vec<Row> {
    let mut stream = Stream::new(seed, "faulty/rows");
    cover(SIZES, |row| Features::of(row).is_feasible(), &mut stream)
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
fn the_rows_have_every_pair_of_an_exhaustive_search() {
    let row_at = |mut number: usize| {
        SIZES.map(|size| {
            let index = number % size;
            number /= size;
            index
        })
    };
    let feasible: Vec<_> = (0..SIZES.iter().product())
        .map(row_at)
        .filter(|row| Features::of(*row).is_feasible())
        .collect();
    for fault in Fault::ALL {
        assert!(
            feasible.iter().any(|row| Features::of(*row).fault == fault),
            "{fault:?}"
        );
    }
    let missing = |rows: &[Row]| missing_pairs(SIZES, rows, |row| Features::of(row).labels());
    for seed in 1..=3 {
        assert_eq!(missing(&rows(seed)), missing(&feasible));
    }
}
