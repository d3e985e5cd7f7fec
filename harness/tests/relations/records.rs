//! A recorded run as lines of text, which tests edit and then check.

use std::collections::BTreeMap;
use std::path::Path;

use checker::history::Folder;
use checker::verdict::Judgement;
use scenarios::plan::Plan;
use serde_json::Value;

use crate::released::unpack_archive;

const STREAMS: [&str; 3] = ["history.jsonl", "observations.jsonl", "faults.jsonl"];

#[derive(Clone)]
pub(super) struct Line {
    pub stream: &'static str,
    pub text: String,
}

impl Line {
    pub(super) fn parse(&self) -> Value {
        serde_json::from_str(&self.text).unwrap()
    }
}

/// Variants of a run have the same number of lines, so that an index names the same record in all of them.
#[derive(Clone)]
pub(super) struct Records {
    pub name: String,
    plan: String,
    /// The first and the last line of each stream.
    frames: BTreeMap<&'static str, (String, Value)>,
    pub lines: Vec<Line>,
}

impl Records {
    /// Reads `NAME.tar.gz` in the tests' directory.
    pub(super) fn load(name: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        unpack_archive(&format!("../{name}.tar.gz"), dir.path());
        let read = |name| Folder::Dir(dir.path()).read_text(name).unwrap();
        let (mut frames, mut lines) = (BTreeMap::new(), Vec::new());
        for stream in STREAMS {
            let text = read(stream);
            let mut texts = text.lines().map(str::to_owned);
            let (header, footer) = (texts.next().unwrap(), texts.next_back().unwrap());
            frames.insert(stream, (header, serde_json::from_str(&footer).unwrap()));
            let records = texts.filter(|text| !text.starts_with(r#"{"type":"header""#));
            lines.extend(records.map(|text| Line { stream, text }));
        }
        Self {
            name: name.to_owned(),
            plan: read("plan.toml"),
            frames,
            lines,
        }
    }

    pub(super) fn parse(&self) -> Vec<Value> {
        self.lines.iter().map(Line::parse).collect()
    }

    pub(super) fn with_records(&self, change: impl FnOnce(&mut [Value])) -> Self {
        let (mut records, mut changed) = (self.parse(), self.clone());
        change(&mut records);
        for (line, record) in changed.lines.iter_mut().zip(records) {
            line.text = record.to_string();
        }
        changed
    }

    pub(super) fn with_plan(&self, change: impl FnOnce(&mut Plan)) -> Self {
        let mut plan = Plan::from_toml("plan.toml", &self.plan).unwrap();
        change(&mut plan);
        Self {
            plan: plan.to_toml(),
            ..self.clone()
        }
    }

    /// The same run on another etcd release.
    pub(super) fn with_version(&self, version: &str) -> Self {
        let mut old = String::new();
        let mut changed = self.with_plan(|plan| {
            old = std::mem::replace(&mut plan.store.version, version.to_owned());
            plan.store.spec = format!("etcd@{version}");
        });
        let [old, new] = [&old, version].map(|version| format!(r#""version":"{version}""#));
        for line in &mut changed.lines {
            line.text = line.text.replace(&old, &new);
        }
        changed.name += &format!(" as {version}");
        changed
    }

    /// The same run in a format that records the creation and cancellation of watches, which turns on their rules.
    pub(super) fn with_watch_protocol(mut self) -> Self {
        for (header, _) in self.frames.values_mut() {
            let mut fields: Value = serde_json::from_str(header).unwrap();
            fields["minor"] = 8.into();
            *header = fields.to_string();
        }
        self
    }

    /// The files of a run directory with this run's plan and these records.
    pub(super) fn files(&self, lines: &[&Line]) -> BTreeMap<String, Vec<u8>> {
        let mut files = BTreeMap::from([("plan.toml".to_owned(), self.plan.clone().into())]);
        for (stream, (header, footer)) in &self.frames {
            let own = lines.iter().filter(|line| line.stream == *stream);
            let texts = Vec::from_iter(own.map(|line| line.text.as_str()));
            let mut footer = footer.clone();
            footer["records"] = texts.len().into();
            let footer = footer.to_string();
            let text = [&[header.as_str()], &texts[..], &[&footer, ""]].concat();
            files.insert((*stream).to_owned(), text.join("\n").into());
        }
        files
    }

    pub(super) fn write(&self, dir: &Path, lines: &[&Line]) {
        std::fs::create_dir_all(dir).unwrap();
        for (name, bytes) in self.files(lines) {
            std::fs::write(dir.join(name), bytes).unwrap();
        }
    }

    /// Writes the run to `dir`, and checks it.
    pub(super) fn judge(&self, dir: &Path) -> Judgement {
        self.write(dir, &Vec::from_iter(&self.lines));
        runner::judging::judgement(dir).unwrap()
    }
}
