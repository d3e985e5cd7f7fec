//! Stores findings: one directory per cause, with a README, the reproducer, and a run that reproduced it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::history::read_text;
use checker::known::Failure;
use checker::verdict::Guarantee;
use runner::cluster::sparse::make_sparse;
use runner::judging;
use runner::system::console::short_path;
use runner::system::output::{if_readable, write_own};
use scenarios::plan::Plan;
use sha2::{Digest as _, Sha256};

use crate::hunter::avoid::{FEW, have_one_cause};
use crate::hunter::find::{HuntFinding, REQUESTS, Reproducer, SCENARIO};
use crate::hunter::launch::Launch;
use crate::hunter::page::page;
use crate::hunter::script::PROTOSET;
use crate::hunter::symptom::Symptom;
use crate::hunter::withheld::{WithheldFindings, must_withhold};
use runner::campaign::withheld::link_all;
use runner::sequence::Sequence;

const FIND: &str = "find.json";

#[derive(Clone, Debug)]
pub struct StoredFinding {
    pub finding: HuntFinding,
    pub(crate) repro: Reproducer,
}

impl StoredFinding {
    /// Whether the finding was reproduced by a scenario or a short sequence.
    pub(crate) fn is_shrunk(&self) -> bool {
        let is_long =
            matches!(&self.repro, Reproducer::Requests(sequence) if sequence.lines.len() > 3 * FEW);
        self.finding.is_confirmed() && !is_long
    }

    /// Whether a later occurrence should replace this finding as the one to shrink. A finding that matches no known bug
    /// and has reproduced is replaced only if it needed several clients and the later occurrence needs one, because
    /// races between clients prevent shrinking.
    pub(crate) fn is_superseded_by(&self, later: &Reproducer) -> bool {
        let clients = |by: &Reproducer| match by {
            Reproducer::Requests(sequence) => Some(sequence.setup.clients),
            Reproducer::Scenario(_) => None,
        };
        let is_surer = clients(&self.repro) > Some(1) && clients(later) == Some(1);
        let is_kept = self.finding.known.is_none() && self.finding.is_confirmed() && !is_surer;
        !self.finding.pending && !self.is_shrunk() && !is_kept
    }

    /// Whether two findings have the same cause. A new finding never merges with a known bug, since only a signature
    /// can attribute it.
    pub(crate) fn has_cause_of(&self, other: &Self) -> bool {
        let by_requests = || match (&self.repro, &other.repro) {
            (Reproducer::Requests(one), Reproducer::Requests(other)) => have_one_cause(one, other),
            _ => false,
        };
        let (one, other) = (&self.finding, &other.finding);
        one.known == other.known
            && (one.known.is_some()
                || one.shows(&other.failure)
                || other.shows(&one.failure)
                || by_requests())
    }

    fn read(dir: &Path) -> anyhow::Result<Self> {
        let text =
            |name| read_text(&dir.join(name)).with_context(|| dir.join(name).display().to_string());
        let mut finding: HuntFinding = serde_json::from_str(&text(FIND)?)
            .with_context(|| dir.join(FIND).display().to_string())?;
        // Ignore the name in the file: the directory may have been copied, or be untrusted.
        finding.name = dir.file_name().unwrap_or_default().to_string_lossy().into();
        let requests = dir.join(REQUESTS);
        let repro = if requests.exists() {
            Reproducer::Requests(Sequence::parse(
                &requests.display().to_string(),
                &text(REQUESTS)?,
            )?)
        } else {
            Reproducer::Scenario(text(SCENARIO)?)
        };
        Ok(Self { finding, repro })
    }
}

/// Merges findings with the same cause and adds up how often they were seen. The most severe finding comes first.
pub fn by_cause<'a>(entries: impl Iterator<Item = &'a StoredFinding>) -> Vec<HuntFinding> {
    let mut entries: Vec<_> = entries.collect();
    entries.sort_by_key(|entry| (entry.finding.sort_key(), entry.finding.pending));
    let mut causes: Vec<StoredFinding> = Vec::new();
    for entry in entries {
        match causes.iter_mut().find(|cause| cause.has_cause_of(entry)) {
            Some(cause) => cause.finding.times += entry.finding.times,
            None => causes.push(entry.clone()),
        }
    }
    causes.into_iter().map(|entry| entry.finding).collect()
}

/// The command that repeats the run of the finding in `dir`, from the job's artifact or else the hunt's working directory.
pub fn reproduce_command(dir: &Path, plan: &Plan) -> String {
    let run = dir.join("run");
    reports::artifact::reproduce_command(&run, plan)
        .unwrap_or_else(|| reports::reproduce_trusted(&short_path(&run).to_string_lossy(), plan))
}

pub struct FindingStore {
    dir: PathBuf,
    entries: BTreeMap<String, StoredFinding>,
    /// Set if `dir` may be published.
    private: Option<WithheldFindings>,
}

impl FindingStore {
    pub fn open(dir: PathBuf) -> anyhow::Result<Self> {
        let mut entries = BTreeMap::new();
        for entry in fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))? {
            let path = entry?.path();
            if path.join(FIND).exists() {
                let entry = StoredFinding::read(&path)?;
                entries.insert(entry.finding.name.clone(), entry);
            }
        }
        Ok(Self {
            dir,
            entries,
            private: None,
        })
    }

    /// From now on, keeps the findings that must not be published in `private`.
    pub(crate) fn withhold_in(&mut self, private: WithheldFindings) {
        self.private = Some(private);
    }

    /// The directory that has a finding's reproducer.
    pub(crate) fn dir_of(&self, name: &str) -> PathBuf {
        match &self.private {
            Some(private) if private.dir.join(name).join(FIND).exists() => private.dir.join(name),
            _ => self.dir.join(name),
        }
    }

    /// Describes a withheld finding in the public directory, unless it is a known bug.
    fn publish_effect(&self, finding: &HuntFinding) -> anyhow::Result<()> {
        let public = self.dir.join(&finding.name);
        if let Some(private) = &self.private
            && finding.known.is_none()
            && self.dir_of(&finding.name) != public
        {
            fs::create_dir_all(&public)?;
            write_own(&public.join("README.md"), private.page(finding).as_bytes())?;
        }
        Ok(())
    }

    pub fn all(&self) -> impl Iterator<Item = &StoredFinding> + Clone {
        self.entries.values()
    }

    /// An unused name for a finding. It ends in the shard's number, so that names from different machines never collide.
    pub(crate) fn name_for(&self, failure: &Failure, shard: Option<usize>) -> String {
        let text = match failure.site.split(" < ").next() {
            None | Some("") => {
                let guarantee = failure.guarantee.map_or("", Guarantee::name);
                format!(
                    "{} {} {guarantee}",
                    failure.request(),
                    failure.kind_with_field()
                )
            }
            Some(function) => function.to_owned(),
        };
        let text = format!("{:.40}", text.to_lowercase());
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
        let slug = words
            .filter(|word| !word.is_empty())
            .collect::<Vec<_>>()
            .join("-");
        let shard = shard.map_or(String::new(), |part| format!("-{part}"));
        let symptom = Symptom::from(failure);
        let names = (0..u32::MAX).map(|number| {
            let hash = Sha256::digest(format!("{symptom:?}{number}"));
            format!("{slug}-{:02x}{:02x}{shard}", hash[0], hash[1])
        });
        { names }
            .find(|name| !self.entries.contains_key(name))
            .unwrap_or_default()
    }

    /// Writes a finding, replacing any with the same name. If `run` is given, it replaces the stored run.
    pub(crate) fn put(&mut self, entry: StoredFinding, run: Option<&Path>) -> anyhow::Result<()> {
        let StoredFinding { finding, repro } = &entry;
        let old_dir = self.dir_of(&finding.name);
        let old_run = old_dir.join("run");
        let dir = match &self.private {
            Some(private) if must_withhold(&entry, run.unwrap_or(&old_run)) => &private.dir,
            _ => &self.dir,
        };
        let dir = dir.join(&finding.name);
        let is_moved = dir != old_dir && old_dir.join(FIND).exists();
        let run = match run {
            None if is_moved && old_run.exists() => Some(old_run.as_path()),
            run => run,
        };
        fs::create_dir_all(&dir)?;
        let (file, text, stale) = match repro {
            Reproducer::Requests(sequence) => (REQUESTS, sequence.text(), SCENARIO),
            Reproducer::Scenario(text) => (SCENARIO, text.clone(), REQUESTS),
        };
        write_own(&dir.join(file), text.as_bytes())?;
        let _ = fs::remove_file(dir.join(stale));
        let steps = crate::hunter::issue::plan_section(finding, run.unwrap_or(&dir.join("run")))?;
        let plan = if_readable(judging::read_plan(run.unwrap_or(&dir.join("run"))))?;
        let command = plan.map(|plan| reproduce_command(&dir, &plan));
        write_own(
            &dir.join("README.md"),
            page(finding, repro, &steps, command.as_deref()).as_bytes(),
        )?;
        if matches!(Launch::of(&finding.store), Some(Launch::Command(_))) {
            write_own(&dir.join(PROTOSET), api::pb::DESCRIPTORS)?;
        }
        if let Some(run) = run {
            let own = dir.join("run");
            let _ = fs::remove_dir_all(&own);
            make_sparse(&run.join("members"))?;
            link_all(run, &own).context("cannot save the finding's run directory")?;
            judging::judge_and_write(&own, false)?;
        }
        // Written last: a directory without this file is not a finding.
        write_own(&dir.join(FIND), &serde_json::to_vec_pretty(finding)?)?;
        if is_moved {
            remove_files(&old_dir)?;
        }
        self.publish_effect(finding)?;
        self.entries.insert(finding.name.clone(), entry);
        Ok(())
    }

    pub(crate) fn update(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut HuntFinding),
    ) -> anyhow::Result<()> {
        let entry = self.entries.get_mut(name).context("no such finding")?;
        let finding = &mut entry.finding;
        change(finding);
        let finding = finding.clone();
        write_own(
            &self.dir_of(name).join(FIND),
            &serde_json::to_vec_pretty(&finding)?,
        )?;
        self.publish_effect(&finding)
    }

    /// Deletes a finding. Files that the user added to its directory stay.
    pub fn remove(&mut self, name: &str) -> std::io::Result<()> {
        self.entries.remove(name);
        let dir = self.dir_of(name);
        remove_files(&dir)?;
        let public = self.dir.join(name);
        if dir != public {
            let _ = fs::remove_file(public.join("README.md"));
            let _ = fs::remove_dir(public);
        }
        Ok(())
    }
}

fn remove_files(dir: &Path) -> std::io::Result<()> {
    // Removed first, so that no partial finding remains if the hunt is killed now.
    fs::remove_file(dir.join(FIND))?;
    for file in [REQUESTS, SCENARIO, PROTOSET, "README.md"] {
        let _ = fs::remove_file(dir.join(file));
    }
    if runner::run::run_dir::added_file(&dir.join("run")).is_none() {
        let _ = fs::remove_dir_all(dir.join("run"));
    }
    let _ = fs::remove_dir(dir);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hunter::find::ReproductionRate;
    use runner::sequence::{Line, Setup};

    #[test]
    fn long_reproducer_with_eight_clients_is_superseded_by_one_with_a_single_client() {
        let by = |clients, lines| {
            Reproducer::Requests(Sequence {
                setup: Setup::of(1, clients),
                lines: vec![Line::new(client::calls::Call::Put, serde_json::Value::Null); lines],
            })
        };
        let confirmed = |repro| {
            let tried = vec![ReproductionRate {
                store: "etcd".into(),
                shown: 2,
                runs: 5,
            }];
            let finding = HuntFinding {
                tried,
                ..HuntFinding::default()
            };
            StoredFinding { finding, repro }
        };
        assert!(confirmed(by(8, 200)).is_superseded_by(&by(1, 400)));
        assert!(!confirmed(by(8, 200)).is_superseded_by(&by(8, 400)));
        assert!(!confirmed(by(8, 2)).is_superseded_by(&by(1, 400)));
        assert!(!confirmed(by(1, 200)).is_superseded_by(&by(1, 400)));
    }

    #[test]
    fn findings_of_several_machines_are_merged_by_cause() {
        let dir = tempfile::tempdir().unwrap();
        let mut finds = FindingStore::open(dir.path().into()).unwrap();
        for (what, known) in [
            ("a", None),
            ("a", None),
            ("b", None),
            ("a", Some("#1")),
            ("c", Some("#1")),
        ] {
            let failure = Failure {
                kind: [what, "", ""].map(str::to_owned),
                ..Failure::default()
            };
            let finding = HuntFinding {
                name: finds.name_for(&failure, None),
                failure,
                known: known.map(Into::into),
                times: 1,
                ..HuntFinding::default()
            };
            let repro = Reproducer::Scenario(String::new());
            finds.put(StoredFinding { finding, repro }, None).unwrap();
        }
        let causes = by_cause(FindingStore::open(dir.path().into()).unwrap().all());
        let causes: Vec<_> = causes
            .iter()
            .map(|f| (f.known.is_some(), f.times))
            .collect();
        assert_eq!(causes, [(false, 2), (false, 1), (true, 2)]);
    }

    #[test]
    fn findings_of_one_cause_from_two_shards_merge_into_the_finished_one() {
        let dir = tempfile::tempdir().unwrap();
        // Both shards open the directory before either writes to it.
        let shards = [1, 2].map(|shard| (shard, FindingStore::open(dir.path().into()).unwrap()));
        for (shard, mut finds) in shards {
            let finding = HuntFinding {
                name: finds.name_for(&Failure::default(), Some(shard)),
                pending: shard == 1,
                times: 1,
                ..HuntFinding::default()
            };
            let repro = Reproducer::Scenario(String::new());
            finds.put(StoredFinding { finding, repro }, None).unwrap();
        }
        let causes = by_cause(FindingStore::open(dir.path().into()).unwrap().all());
        let causes = Vec::from_iter(causes.iter().map(|f| (f.pending, f.times)));
        assert_eq!(causes, [(false, 2)]);
    }

    #[test]
    fn a_public_directory_has_only_the_effect_of_a_crash_and_nothing_of_a_known_bug() {
        let public = tempfile::tempdir().unwrap();
        let private = tempfile::tempdir().unwrap();
        let mut finds = FindingStore::open(public.path().into()).unwrap();
        finds.withhold_in(WithheldFindings {
            dir: private.path().into(),
            first_seed: 7,
        });
        for (name, by, known) in [
            ("crash", "process-stays-up", None),
            ("known", "linearizable", Some("#1")),
            ("wrong", "linearizable", None),
        ] {
            let finding = HuntFinding {
                name: name.into(),
                failure: Failure {
                    guarantee: Some(by.parse().unwrap()),
                    ..Failure::default()
                },
                known: known.map(Into::into),
                ..HuntFinding::default()
            };
            let repro = Reproducer::Requests(Sequence {
                setup: Setup::of(1, 1),
                lines: Vec::new(),
            });
            finds.put(StoredFinding { finding, repro }, None).unwrap();
            assert!(finds.dir_of(name).join(REQUESTS).exists());
        }
        let crash = public.path().join("crash");
        assert_eq!(fs::read_dir(&crash).unwrap().count(), 1);
        let page = fs::read_to_string(crash.join("README.md")).unwrap();
        assert!(page.contains("--seed 7"), "{page}");
        assert!(!public.path().join("known").exists());
        assert!(public.path().join("wrong").join(REQUESTS).exists());
        finds.remove("crash").unwrap();
        assert!(!crash.exists());
    }

    #[test]
    fn removing_a_finding_keeps_the_users_files() {
        let root = tempfile::tempdir().unwrap();
        let mut store = FindingStore::open(root.path().into()).unwrap();
        for (name, file, is_kept) in [
            ("a", "run/plan.toml", false),
            ("b", "notes", true),
            ("c", "run/notes", true),
        ] {
            let dir = root.path().join(name);
            fs::create_dir_all(dir.join("run")).unwrap();
            for file in [FIND, SCENARIO, file] {
                fs::write(dir.join(file), "").unwrap();
            }
            store.remove(name).unwrap();
            assert_eq!([dir.exists(), dir.join(file).exists()], [is_kept; 2]);
        }
    }
}
