//! Reads the sealed segments of a long run, and renders their reports on demand.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use checker::history::Folder;
use client::recorder::RECORD_FILES;
use reports::SealedSegments;
use runner::judging;
use runner::judging::sealed::{START, SUMMARIES, kept, run_of, summaries};

use super::RunIndex;

/// Held while a segment is in memory.
static RENDERING: Mutex<()> = Mutex::new(());

impl RunIndex {
    pub(super) fn sealed_segments(&self, run: &str) -> SealedSegments {
        let files = BTreeMap::from_iter(self.load(Path::new(run), SUMMARIES));
        let kept = kept(&self.root.join(run)).into_iter();
        SealedSegments {
            summaries: summaries(Folder::Files(&files)),
            kept: kept.map(|(number, _)| number).collect(),
        }
    }

    /// `None` if the segment in `dir` lacks its records or its verdict.
    pub(super) fn segment_report(&self, dir: &str) -> Option<String> {
        let _turn = RENDERING.lock().unwrap_or_else(PoisonError::into_inner);
        let (judgement, dir) = (self.judgement(dir)?, Path::new(dir));
        let required = RECORD_FILES.into_iter().chain(["plan.toml"]);
        let mut files: BTreeMap<_, _> = required
            .map(|name| self.load(dir, name))
            .collect::<Option<_>>()?;
        files.extend(self.load(dir, &format!("{START}.gz")));
        files.extend(self.load(run_of(dir)?, SUMMARIES));
        judging::render_report(
            &Path::new(&self.place).join(dir),
            Folder::Files(&files),
            &judgement,
        )
        .ok()
    }

    fn load(&self, dir: &Path, name: &str) -> Option<(String, Vec<u8>)> {
        Some((name.to_owned(), self.read(dir.join(name).to_str()?)?))
    }
}
