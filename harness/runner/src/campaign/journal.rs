//! Journals the outcome of each run, so that an interrupted campaign can resume.

use std::fs::{File, OpenOptions};
use std::io::{BufRead as _, Write as _};
use std::path::PathBuf;

use anyhow::Context as _;
use checker::history::limits;
use serde::{Deserialize, Serialize};

use crate::BUILD;
use crate::run::Outcome;

#[derive(Serialize, Deserialize)]
struct Line {
    build: String,
    #[serde(flatten)]
    outcome: Outcome,
}

pub struct Journal {
    path: PathBuf,
    file: File,
}

impl Journal {
    /// Opens the journal and passes each outcome to `each`. Skips truncated lines and runs of other gauntlet builds.
    pub fn open(path: PathBuf, mut each: impl FnMut(Outcome)) -> anyhow::Result<Self> {
        let open = OpenOptions::new()
            .create(true)
            .read(true)
            .append(true)
            .open(&path);
        let mut file = open.with_context(|| format!("cannot open {}", path.display()))?;
        let mut whole = true;
        for line in limits::JOURNAL.bound(&file).split(b'\n') {
            let line = line.with_context(|| format!("cannot read {}", path.display()))?;
            let read = serde_json::from_slice::<Line>(&line);
            whole = read.is_ok();
            if let Ok(line) = read
                && line.build == BUILD
            {
                each(line.outcome);
            }
        }
        if !whole {
            file.write_all(b"\n")?;
        }
        Ok(Self { path, file })
    }

    pub fn add(&mut self, outcome: &Outcome) -> anyhow::Result<()> {
        let line = Line {
            build: BUILD.to_owned(),
            outcome: outcome.clone(),
        };
        let mut text = serde_json::to_vec(&line)?;
        text.push(b'\n');
        let written = self.file.write_all(&text);
        written.with_context(|| format!("cannot write {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use checker::verdict::{Guarantee, Verdict};

    use super::*;

    #[test]
    fn a_truncated_journal_resumes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.jsonl");
        let outcome = Outcome {
            scenario: "steady".into(),
            verdict: Some(Verdict::Violated),
            broken: vec![Guarantee::Linearizable],
            exit: 1,
            time_to_verdict_ms: 5000,
            ..Outcome::default()
        };
        let open = || {
            let mut found = Vec::new();
            let journal = Journal::open(path.clone(), |outcome| found.push(outcome));
            (journal.unwrap(), found)
        };
        let (mut journal, _) = open();
        journal.add(&outcome).unwrap();
        journal.add(&outcome).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, &text[..text.len() - 9]).unwrap();

        let (mut journal, found) = open();
        assert_eq!(found, std::slice::from_ref(&outcome));
        journal.add(&outcome).unwrap();
        assert_eq!(open().1.len(), 2);

        let other = std::fs::read_to_string(&path)
            .unwrap()
            .replace(BUILD, "other");
        std::fs::write(&path, other).unwrap();
        assert!(open().1.is_empty());
    }
}
