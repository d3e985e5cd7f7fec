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

/// A line of the file. One with `gap` marks a survey that was discarded or stopped early, and has no values.
#[derive(Serialize, Deserialize)]
struct Line {
    #[serde(flatten)]
    observation: Observation,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gap: Option<String>,
}

/// What the surveys of a run recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Surveyed {
    /// The values by context and ID. A context may have none. If it was observed repeatedly, the first observation counts.
    pub contexts: BTreeMap<String, BTreeMap<String, String>>,
    /// The member and state of each survey that is incomplete, with the reason.
    pub gaps: Vec<(String, String)>,
}

/// Appends the observations of the survey of `context`, and the reason why it is incomplete, if it is.
pub(super) fn append(
    dir: &Path,
    context: &str,
    observations: Vec<Observation>,
    gap: Option<String>,
) -> anyhow::Result<()> {
    let gap = gap.map(|gap| {
        let (context, values) = (context.to_owned(), Values::new());
        (Observation { context, values }, Some(gap))
    });
    let observations = observations.into_iter().map(|found| (found, None));
    let mut lines = Vec::new();
    for (observation, gap) in observations.chain(gap) {
        serde_json::to_writer(&mut lines, &Line { observation, gap })?;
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

impl Surveyed {
    /// Reads a run directory's surveys. It has none without `survey` steps.
    pub fn read(dir: &Path) -> anyhow::Result<Self> {
        let (path, mut surveyed) = (dir.join(FILE), Self::default());
        if !path.exists() {
            return Ok(surveyed);
        }
        let text = checker::history::read_text(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        // An interrupted run may have an incomplete last line.
        let lines = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        for (line, number) in lines.zip(1..) {
            let Line { observation, gap } = serde_json::from_str(line).with_context(|| {
                format!("{}:{number} is damaged; repeat the run", path.display())
            })?;
            let Observation { context, values } = observation;
            match gap {
                Some(why) => surveyed.gaps.push((context, why)),
                None => _ = surveyed.contexts.entry(context).or_insert(values),
            }
        }
        Ok(surveyed)
    }
}

/// Reads the values of [`Surveyed`] as a list.
pub fn read(dir: &Path) -> anyhow::Result<Vec<Fact>> {
    let contexts = Surveyed::read(dir)?.contexts;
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
    fn an_observation_without_values_and_an_incomplete_survey_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (context, values) = ("m1, in its metrics".to_owned(), Values::new());
        let empty = Observation { context, values };
        append(dir.path(), "m1", vec![empty], Some("an election".into())).unwrap();
        let Surveyed { contexts, gaps } = Surveyed::read(dir.path()).unwrap();
        assert_eq!(Vec::from_iter(contexts.keys()), ["m1, in its metrics"]);
        assert_eq!(gaps, [("m1".into(), "an election".into())]);
    }

    #[test]
    fn facts_are_unique_and_only_the_last_line_may_be_incomplete() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()).unwrap(), []);
        for value in ["first", "second"] {
            let observation = Observation::single("m1".into(), "id".into(), value.into());
            append(dir.path(), "m1", vec![observation], None).unwrap();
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
