//! The defects in the files of one stopped member.

use checker::history::DefectSymptom::{
    AppliedTwice, DroppedEntry, LostEntry, StaleDatabase, UncommittedWrites,
};
use checker::history::{DefectSymptom, EffectKind};

use super::{Files, HEALTHY, write_members};
use crate::find_defects;

fn effects(files: Files, is_forced: bool) -> Vec<EffectKind> {
    let dir = tempfile::tempdir().unwrap();
    find_defects(&write_members(dir.path(), &[files])[0], is_forced).unwrap()
}

fn defects(files: Files, is_forced: bool) -> Vec<(DefectSymptom, Option<u64>)> {
    let defect = |effect| match effect {
        EffectKind::Defect { symptom, entry } => Some((symptom, entry)),
        _ => None,
    };
    Vec::from_iter(effects(files, is_forced).into_iter().filter_map(defect))
}

#[test]
fn a_database_that_only_lags_behind_its_wal_has_no_defect() {
    let lagging = Files {
        writes: 20,
        applied: 20,
        ..HEALTHY
    };
    let read = || EffectKind::ReadFiles {
        index: 30,
        revision: 31,
    };
    assert_eq!(effects(HEALTHY, false), [read()]);
    assert_eq!(effects(lagging, false), [read()]);
}

#[test]
fn a_wrong_consistent_index_is_a_defect_that_names_the_entry() {
    for (writes, applied, symptom, entry) in [
        (29, 30, LostEntry, 30),
        (30, 25, AppliedTwice, 26),
        (12, 12, StaleDatabase, 13),
    ] {
        let files = Files {
            writes,
            applied,
            ..HEALTHY
        };
        assert_eq!(defects(files, false), [(symptom, Some(entry))]);
    }
}

#[test]
fn an_earlier_difference_is_not_attributed_to_this_exit() {
    let lost = Files {
        lost: Some(20),
        ..HEALTHY
    };
    let changed = Files {
        changed_value: 20,
        ..HEALTHY
    };
    assert_eq!(defects(lost, false), []);
    assert_eq!(defects(changed, false), []);
}

#[test]
fn uncommitted_writes_are_a_defect_only_before_a_forced_start() {
    let files = Files {
        writes: 27,
        applied: 27,
        uncommitted: 3,
        ..HEALTHY
    };
    assert_eq!(defects(files, false), []);
    assert_eq!(defects(files, true), [(UncommittedWrites, Some(28))]);
}

#[test]
fn a_forced_start_can_drop_applied_and_unapplied_writes_at_once() {
    let files = Files {
        writes: 29,
        applied: 29,
        uncommitted: 3,
        ..HEALTHY
    };
    assert_eq!(defects(files, false), []);
    assert_eq!(
        defects(files, true),
        [(DroppedEntry, Some(28)), (UncommittedWrites, Some(30))]
    );
}
