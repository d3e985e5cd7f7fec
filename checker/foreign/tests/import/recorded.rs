//! Reports from etcd's own robustness test. `etcd-robustness/verdicts.tsv` lists etcd's verdict and
//! ours for each.

use std::fs::File;
use std::path::Path;

use checker::verdict::Verdict;
use foreign::import::judge::{Judged, Options};
use foreign::import::{judge, read_path};
use lzma_rust2::XzReader;

const REPORTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/import/etcd-robustness");

/// Unless the run is thorough, this takes one report of each verdict.
#[test]
fn recorded_reports_get_the_verdicts_in_the_table() {
    let table = std::fs::read_to_string(format!("{REPORTS}/verdicts.tsv")).expect("a table");
    let step = if testkit::is_thorough() { 1 } else { 5 };
    let rows: Vec<_> = table.lines().skip(1).step_by(step).collect();
    let (first, second) = rows.split_at(rows.len() / 2);
    std::thread::scope(|scope| {
        for half in [first, second] {
            scope.spawn(|| half.iter().for_each(|row| comes_to(row)));
        }
    });
}

fn comes_to(row: &str) {
    let fields: Vec<_> = row.split('\t').collect();
    let &[archive, _store, _etcd_says, expected] = fields.as_slice() else {
        panic!("{row:?}");
    };
    let dir = tempfile::tempdir().expect("a directory");
    let file = File::open(Path::new(REPORTS).join(archive)).expect("an archive");
    let mut archive = tar::Archive::new(XzReader::new(file, false));
    archive.unpack(dir.path()).expect("a report");
    let (_, history) = read_path(dir.path(), None).expect("a report");
    let judged = judge(&history, &Options::default()).expect("a judgement");
    assert_eq!(printed(&judged), expected, "{row}: {judged:#?}");
}

/// The first check that does not hold, with the kind of its first finding.
fn printed(judged: &Judged) -> String {
    let broken = judged
        .checks()
        .find(|check| check.verdict != Verdict::Holds);
    broken.map_or("holds".to_owned(), |check| {
        let kind = check.summary.split([':', ';']).next().unwrap_or_default();
        format!("{}: {kind}", check.guarantee)
    })
}
