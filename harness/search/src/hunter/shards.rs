//! Records that a shard of a hunt ran, so that collected findings can be checked for missing shards.
//!
//! A record is uploaded as `shard-I-of-N-ID`. `hunt --list` exits with 2 if a shard is missing, ran twice, stopped
//! early or tested other builds. If the directory also has a local hunt, it exits with 2 if that hunt stopped early,
//! and with 4 if it tested nothing.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::history::read_text;
use runner::campaign::random_seed;
use runner::campaign::shard::{Shard, ShardResult, gaps};
use runner::system::output::write_own;
use runner::system::usage::usage;
use serde::{Deserialize, Serialize};

use crate::hunter::session::HuntRunner;

/// The name of the file that records that a shard ran. Its directory is beside the findings, so that it is collected
/// with them.
const FILE: &str = "shard.json";

#[derive(Serialize, Deserialize)]
pub struct ShardRecord {
    pub shard: Shard,
    /// The stores that the shard tested: releases by name, and other stores by SHA-256.
    stores: Vec<String>,
    /// Whether the shard tested something and ran for its full time.
    complete: bool,
    /// A summary of the time spent and the requests and runs made.
    covered: String,
}

impl ShardRecord {
    pub fn new(shard: Shard, runners: &[HuntRunner], complete: bool, covered: String) -> Self {
        let pins = runners.iter().map(|runner| &runner.subject.pin);
        let stores = pins.map(|pin| {
            if pin.spec.starts_with("etcd@") {
                pin.spec.clone()
            } else {
                format!("the binary with SHA-256 {:.12}", pin.sha256)
            }
        });
        Self {
            shard,
            stores: stores.collect(),
            complete,
            covered,
        }
    }

    /// Writes the shard's record, replacing earlier ones, and returns its directory.
    pub fn write(&self, finds: &Path) -> anyhow::Result<PathBuf> {
        let Shard { part, parts } = self.shard;
        for (dir, earlier) in read_all(finds)? {
            if earlier.shard == self.shard {
                std::fs::remove_file(dir.join(FILE))?;
                let _ = std::fs::remove_dir(dir);
            }
        }
        // The suffix keeps both records if two machines run the same shard.
        let dir = finds.join(format!(
            "shard-{part}-of-{parts}-{:04x}",
            random_seed() as u16
        ));
        std::fs::create_dir_all(&dir)
            .with_context(|| format!("cannot create {}", dir.display()))?;
        write_own(&dir.join(FILE), &serde_json::to_vec_pretty(self)?)?;
        Ok(dir)
    }
}

/// The shard records that were collected with these findings, each with its directory.
pub fn read_all(finds: &Path) -> anyhow::Result<Vec<(PathBuf, ShardRecord)>> {
    let mut records = Vec::new();
    for entry in std::fs::read_dir(finds)? {
        let dir = entry?.path();
        let file = dir.join(FILE);
        if file.exists() {
            let record = || anyhow::Ok(serde_json::from_str(&read_text(&file)?)?);
            let record = record().map_err(|error| usage(format!("{}: {error}", file.display())))?;
            records.push((dir, record));
        }
    }
    records.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(records)
}

/// The reasons why these shard records do not form one complete hunt, one sentence each.
pub fn problems(records: &[(PathBuf, ShardRecord)]) -> Vec<String> {
    let name = |dir: &Path| {
        dir.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    };
    let results = records.iter().map(|(dir, record)| ShardResult {
        source: name(dir),
        shard: record.shard,
        settings: vec![("stores", record.stores.join(" and "))],
    });
    let mut problems = gaps(&Vec::from_iter(results));
    let incomplete = records.iter().filter(|(_, record)| !record.complete);
    problems.extend(incomplete.map(|(dir, record)| {
        format!(
            "{} tested nothing or stopped early, after {}",
            name(dir),
            record.covered
        )
    }));
    problems
}
