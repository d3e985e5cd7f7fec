//! The file in which surveys record their values.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

pub(crate) const FILE: &str = "survey.jsonl";

/// One normalised value. If a run has facts with some context, an ID that is not among them was absent. If it has none,
/// nothing was observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fact {
    /// What was observed, such as `response:KV/Put:error`.
    pub id: String,
    /// The member, its state, the user and the request.
    pub context: String,
    pub value: String,
}

/// Values by ID.
pub(super) type Values = BTreeMap<String, String>;

/// The values of one response, scrape or listing: a line of the file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Observation {
    pub(super) context: String,
    pub(super) values: Values,
}

impl Observation {
    pub(super) fn single(context: String, id: String, value: String) -> Self {
        Self {
            context,
            values: [(id, value)].into(),
        }
    }
}

pub(super) fn append(dir: &Path, observations: &[Observation]) -> anyhow::Result<()> {
    let mut lines = Vec::new();
    for observation in observations {
        serde_json::to_writer(&mut lines, observation)?;
        lines.push(b'\n');
    }
    let path = dir.join(FILE);
    let file = std::fs::File::options()
        .create(true)
        .append(true)
        .open(&path);
    file.and_then(|mut file| file.write_all(&lines))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Reads the facts of a run directory, which has none without `survey` steps. If a context was observed repeatedly,
/// the first observation counts.
pub fn read(dir: &Path) -> anyhow::Result<Vec<Fact>> {
    let path = dir.join(FILE);
    if !path.exists() {
        return Ok(Vec::new());
    }
    let text = checker::history::read_text(&path)
        .with_context(|| format!("cannot read {}", path.display()))?;
    let mut contexts = BTreeMap::new();
    // An interrupted run may have an incomplete last line.
    let lines = text
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    for (line, number) in lines.zip(1..) {
        let Observation { context, values } = serde_json::from_str(line)
            .with_context(|| format!("{}:{number} is damaged; repeat the run", path.display()))?;
        contexts.entry(context).or_insert(values);
    }
    let facts = contexts.into_iter().flat_map(|(context, values)| {
        values.into_iter().map(move |(id, value)| Fact {
            id,
            context: context.clone(),
            value,
        })
    });
    Ok(facts.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_are_unique_and_only_the_last_line_may_be_incomplete() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()).unwrap(), []);
        for value in ["first", "second"] {
            append(
                dir.path(),
                &[Observation::single("m1".into(), "id".into(), value.into())],
            )
            .unwrap();
        }
        let mut file = std::fs::File::options()
            .append(true)
            .open(dir.path().join(FILE))
            .unwrap();
        file.write_all(b"{\"cont").unwrap();
        let facts = read(dir.path()).unwrap();
        assert_eq!((facts.len(), facts[0].value.as_str()), (1, "first"));
        file.write_all(b"\n").unwrap();
        assert!(
            read(dir.path())
                .unwrap_err()
                .to_string()
                .contains("survey.jsonl:3")
        );
    }
}
