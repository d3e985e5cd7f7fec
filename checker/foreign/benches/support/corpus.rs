//! Recorded histories with known verdicts.

use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;

use foreign::import::{jepsen_log, porcupine_kv};
use linearizability::Operation;
use linearizability::models::{CasRegisterOp, KeyValueOp};

pub(crate) struct Corpus {
    pub(crate) logs: Vec<(Vec<Operation<CasRegisterOp>>, bool)>,
    pub(crate) key_values: Vec<(String, Vec<Operation<KeyValueOp>>, bool)>,
}

/// Reads the corpus in `GAUNTLET_CORPUS`, if that is set.
pub(crate) fn open() -> Option<Corpus> {
    let folder = PathBuf::from(std::env::var_os("GAUNTLET_CORPUS")?).join("porcupine");
    let table = std::fs::read_to_string(folder.join("verdicts.tsv")).ok()?;
    let mut corpus = Corpus {
        logs: Vec::new(),
        key_values: Vec::new(),
    };
    for (file, verdict) in table.lines().filter_map(|line| line.split_once('\t')) {
        let Ok(opened) = File::open(folder.join(file)) else {
            continue;
        };
        let reader = BufReader::new(opened);
        let holds = verdict == "holds";
        if file.starts_with("jepsen/") {
            corpus
                .logs
                .push((jepsen_log(reader).expect("a log").operations, holds));
        } else {
            let history = porcupine_kv(reader).expect("a history").operations;
            corpus.key_values.push((file.to_owned(), history, holds));
        }
    }
    Some(corpus)
}
