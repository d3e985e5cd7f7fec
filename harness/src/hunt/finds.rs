//! Stores finds: a directory for each cause, with a page, the requests, and a run that shows it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::history::read_text;
use checker::known::Symptom;
use sha2::{Digest as _, Sha256};

use super::avoid::{FEW, have_one_cause};
use super::find::{Find, REQUESTS, SCENARIO, ShownBy};
use super::page::page;
use super::sequence::Sequence;
use crate::judging;
use crate::run_dir::write_whole;
use crate::sparse::make_sparse;

const FIND: &str = "find.json";

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) find: Find,
    pub(crate) shown_by: ShownBy,
}

impl Entry {
    /// Whether it was reproduced by little.
    pub(crate) fn is_shrunk(&self) -> bool {
        let is_long = matches!(&self.shown_by, ShownBy::Requests(one) if one.lines.len() > 3 * FEW);
        self.find.is_confirmed() && !is_long
    }

    /// Whether a later sighting is to be shrunk in its place. What is new and was reproduced gives way only where eight
    /// clients showed it and now one does: races among clients keep a sequence from being shrunk.
    pub(crate) fn gives_way_to(&self, later: &ShownBy) -> bool {
        let clients = |by: &ShownBy| match by {
            ShownBy::Requests(sequence) => Some(sequence.setup.clients),
            ShownBy::Scenario(_) => None,
        };
        let is_surer = clients(&self.shown_by) > Some(1) && clients(later) == Some(1);
        let is_kept = self.find.known.is_none() && self.find.is_confirmed() && !is_surer;
        !self.find.pending && !self.is_shrunk() && !is_kept
    }

    /// Whether both have one cause. What is new is never taken for a known bug here: only its mark says so.
    pub(crate) fn has_cause_of(&self, other: &Self) -> bool {
        let by_requests = || match (&self.shown_by, &other.shown_by) {
            (ShownBy::Requests(one), ShownBy::Requests(other)) => have_one_cause(one, other),
            _ => false,
        };
        let (one, other) = (&self.find, &other.find);
        one.known == other.known
            && (one.known.is_some()
                || one.shows(&other.sign)
                || other.shows(&one.sign)
                || by_requests())
    }

    fn read(dir: &Path) -> anyhow::Result<Self> {
        let text =
            |name| read_text(&dir.join(name)).with_context(|| dir.join(name).display().to_string());
        let find = serde_json::from_str(&text(FIND)?);
        let mut find: Find = find.with_context(|| dir.join(FIND).display().to_string())?;
        // Not what the file says: it may have been copied, or come from a stranger.
        find.name = dir.file_name().unwrap_or_default().to_string_lossy().into();
        let requests = dir.join(REQUESTS);
        let shown_by = match requests.exists() {
            true => ShownBy::Requests(Sequence::parse(
                &requests.display().to_string(),
                &text(REQUESTS)?,
            )?),
            false => ShownBy::Scenario(text(SCENARIO)?),
        };
        Ok(Self { find, shown_by })
    }
}

/// One find for each cause, the worst first, with the sightings of all.
pub(crate) fn by_cause<'a>(entries: impl Iterator<Item = &'a Entry>) -> Vec<Find> {
    let mut entries: Vec<_> = entries.collect();
    entries.sort_by_key(|entry| (entry.find.place(), entry.find.pending));
    let mut causes: Vec<Entry> = Vec::new();
    for entry in entries {
        match causes.iter_mut().find(|cause| cause.has_cause_of(entry)) {
            Some(cause) => cause.find.times += entry.find.times,
            None => causes.push(entry.clone()),
        }
    }
    causes.into_iter().map(|entry| entry.find).collect()
}

/// The finds of a directory, by name.
pub(crate) struct Finds {
    dir: PathBuf,
    entries: BTreeMap<String, Entry>,
}

impl Finds {
    pub(crate) fn open(dir: PathBuf) -> anyhow::Result<Self> {
        let mut entries = BTreeMap::new();
        for entry in fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))? {
            let path = entry?.path();
            if path.join(FIND).exists() {
                let entry = Entry::read(&path)?;
                entries.insert(entry.find.name.clone(), entry);
            }
        }
        Ok(Self { dir, entries })
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Entry> + Clone {
        self.entries.values()
    }

    /// A name that no find has. It ends in the number of the shard, so that no machine's find replaces another's where
    /// they come together.
    pub(crate) fn name_for(&self, sign: &Symptom, shard: Option<usize>) -> String {
        let text = match sign.site.split(" < ").next() {
            None | Some("") => format!("{} {} {}", sign.call, sign.what, sign.by),
            Some(function) => function.to_owned(),
        };
        let text = format!("{:.40}", text.to_lowercase());
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
        let slug = words
            .filter(|word| !word.is_empty())
            .collect::<Vec<_>>()
            .join("-");
        let shard = shard.map_or(String::new(), |part| format!("-{part}"));
        let names = (0..u32::MAX).map(|number| {
            let hash = Sha256::digest(format!("{sign:?}{number}"));
            format!("{slug}-{:02x}{:02x}{shard}", hash[0], hash[1])
        });
        { names }
            .find(|name| !self.entries.contains_key(name))
            .unwrap_or_default()
    }

    /// Writes a find, in place of the one of its name. With a run, that replaces the one that is there.
    pub(crate) fn put(&mut self, entry: Entry, run: Option<&Path>) -> anyhow::Result<()> {
        let Entry { find, shown_by } = &entry;
        let dir = self.dir.join(&find.name);
        fs::create_dir_all(&dir)?;
        let (file, text, stale) = match shown_by {
            ShownBy::Requests(sequence) => (REQUESTS, sequence.text(), SCENARIO),
            ShownBy::Scenario(text) => (SCENARIO, text.clone(), REQUESTS),
        };
        write_whole(&dir.join(file), text.as_bytes())?;
        let _ = fs::remove_file(dir.join(stale));
        write_whole(&dir.join("README.md"), page(find, shown_by).as_bytes())?;
        if let Some(run) = run {
            let own = dir.join("run");
            let _ = fs::remove_dir_all(&own);
            make_sparse(&run.join("members"))?;
            link_all(run, &own).context("cannot keep the run")?;
            judging::judge_and_write(&own, false)?;
        }
        // Last: a directory without it is no find.
        write_whole(&dir.join(FIND), &serde_json::to_vec_pretty(find)?)?;
        self.entries.insert(find.name.clone(), entry);
        Ok(())
    }

    /// Changes what `find.json` alone has.
    pub(crate) fn update(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Find),
    ) -> anyhow::Result<()> {
        let find = &mut self.entries.get_mut(name).context("no such find")?.find;
        change(find);
        write_whole(
            &self.dir.join(name).join(FIND),
            &serde_json::to_vec_pretty(find)?,
        )
    }

    pub(crate) fn remove(&mut self, name: &str) -> std::io::Result<()> {
        self.entries.remove(name);
        // First, so that nothing is left half if the hunt is killed now.
        fs::remove_file(self.dir.join(name).join(FIND))?;
        fs::remove_dir_all(self.dir.join(name))
    }
}

/// Copies a directory, by links where the file system has them: one run can show several finds.
fn link_all(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        match entry.file_type()?.is_dir() {
            true => link_all(&from, &to)?,
            false => fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop))?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hunt::find::Tried;
    use crate::hunt::sequence::{Line, Setup};

    #[test]
    fn a_long_find_of_eight_clients_gives_way_to_a_sighting_by_one() {
        let by = |clients, lines| {
            ShownBy::Requests(Sequence {
                setup: Setup::of(1, clients),
                lines: vec![Line::new("KV/Put", serde_json::Value::Null); lines],
            })
        };
        let confirmed = |shown_by| {
            let tried = vec![Tried {
                store: "etcd".into(),
                shown: 2,
                runs: 5,
            }];
            let find = Find {
                tried,
                ..Find::default()
            };
            Entry { find, shown_by }
        };
        assert!(confirmed(by(8, 200)).gives_way_to(&by(1, 400)));
        assert!(!confirmed(by(8, 200)).gives_way_to(&by(8, 400)));
        assert!(!confirmed(by(8, 2)).gives_way_to(&by(1, 400)));
        assert!(!confirmed(by(1, 200)).gives_way_to(&by(1, 400)));
    }

    #[test]
    fn finds_of_several_machines_are_merged_by_cause() {
        let dir = tempfile::tempdir().unwrap();
        let mut finds = Finds::open(dir.path().into()).unwrap();
        for (what, known) in [
            ("a", None),
            ("a", None),
            ("b", None),
            ("a", Some("#1")),
            ("c", Some("#1")),
        ] {
            let sign = Symptom {
                what: what.into(),
                ..Symptom::default()
            };
            let find = Find {
                name: finds.name_for(&sign, None),
                sign,
                known: known.map(Into::into),
                times: 1,
                ..Find::default()
            };
            let shown_by = ShownBy::Scenario(String::new());
            finds.put(Entry { find, shown_by }, None).unwrap();
        }
        let causes = by_cause(Finds::open(dir.path().into()).unwrap().all());
        let causes: Vec<_> = causes
            .iter()
            .map(|find| (find.known.is_some(), find.times))
            .collect();
        assert_eq!(causes, [(false, 2), (false, 1), (true, 2)]);
    }

    #[test]
    fn shards_keep_their_finds_of_one_cause_and_the_finished_one_is_listed() {
        let dir = tempfile::tempdir().unwrap();
        // Each has opened the directory before the other wrote to it.
        let shards = [1, 2].map(|shard| (shard, Finds::open(dir.path().into()).unwrap()));
        for (shard, mut finds) in shards {
            let find = Find {
                name: finds.name_for(&Symptom::default(), Some(shard)),
                pending: shard == 1,
                times: 1,
                ..Find::default()
            };
            let shown_by = ShownBy::Scenario(String::new());
            finds.put(Entry { find, shown_by }, None).unwrap();
        }
        let causes = by_cause(Finds::open(dir.path().into()).unwrap().all());
        let causes = Vec::from_iter(causes.iter().map(|find| (find.pending, find.times)));
        assert_eq!(causes, [(false, 2)]);
    }
}
