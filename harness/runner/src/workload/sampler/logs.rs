//! Counts the log lines that a scenario's limits refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use checker::history::{LogMatches, ObservationRecord};
use checker::measure::limits::Settings;
use deploy::secrets;
use tokio::sync::Mutex;

use crate::cluster::LogTail;
use crate::workload::admin::Admin;

const LINE_CHARS_MAX: usize = 1_000;

/// A search that reads each line once, so that a long run can discard old lines.
#[derive(Clone)]
pub(crate) struct LogSearch {
    texts: BTreeSet<String>,
    members: Arc<Mutex<BTreeMap<String, MemberLog>>>,
}

struct MemberLog {
    /// The offset of the first unread line.
    offset: u64,
    has_mask: bool,
    /// For each text, its matches in the whole run, and how many of them are recorded.
    matches: Vec<(LogMatches, u64)>,
}

impl LogSearch {
    pub(super) fn new(settings: &Settings<'_>) -> Self {
        Self {
            texts: settings
                .applicable()
                .filter_map(|limit| limit.log.clone())
                .collect(),
            members: Arc::default(),
        }
    }

    /// Searches the new lines, and returns the matches in the whole run.
    pub(super) async fn advance(&self, admin: &Admin) -> anyhow::Result<Vec<LogMatches>> {
        if self.texts.is_empty() {
            return Ok(Vec::new());
        }
        let mut files = BTreeMap::from_iter(admin.cluster().host().log_files().await);
        let (texts, mut members) = (self.texts.clone(), self.members.clone().lock_owned().await);
        let search = move || {
            files.retain(|_, file| file.exists());
            members.retain(|member, _| files.contains_key(member));
            for (member, file) in files {
                members
                    .entry(member)
                    .or_insert_with_key(|member| MemberLog::new(member, &texts))
                    .advance(&file)?;
            }
            let all = members.values().flat_map(|log| &log.matches);
            anyhow::Ok(Vec::from_iter(all.map(|(matches, _)| matches.clone())))
        };
        tokio::task::spawn_blocking(search).await?
    }

    /// Stops counting the texts that no member has logged or can log, and returns them.
    pub(super) async fn take_stale(&self, admin: &Admin) -> Vec<&str> {
        let mut members = self.members.lock().await;
        let mut stale = Vec::new();
        for text in &self.texts {
            let mut is_stale = !members.is_empty();
            for (member, log) in members.iter() {
                is_stale = is_stale
                    && !log.has_logged(text)
                    && admin.cluster().instruments().cannot_log(member, text).await;
            }
            if is_stale {
                stale.push(text.as_str());
            }
        }
        for log in members.values_mut() {
            log.forget(&stale);
        }
        stale
    }

    /// Stops counting the texts that no member has logged, and that a mask may have replaced. Returns them.
    pub(super) async fn take_masked(&self, admin: &Admin) -> Vec<&str> {
        let mut members = self.members.lock().await;
        if admin.cluster().host().log_filter().is_none()
            || !members.values().any(|log| log.has_mask)
        {
            return Vec::new();
        }
        let mut masked = Vec::new();
        for text in self.texts.iter().filter(|text| secrets::may_hide(text)) {
            if !members.values().any(|log| log.has_logged(text)) {
                masked.push(text.as_str());
            }
        }
        for log in members.values_mut() {
            log.forget(&masked);
        }
        masked
    }

    /// Records the matches that were found since the last call.
    pub(super) async fn record(&self, admin: &Admin) -> anyhow::Result<()> {
        let (recorder, mut members) = (admin.recorder(), self.members.lock().await);
        for log in members.values_mut() {
            for matches in log.take_new(recorder.clock().now()) {
                recorder
                    .observe(ObservationRecord::LogMatches(matches))
                    .await?;
            }
        }
        Ok(())
    }
}

impl MemberLog {
    fn new(member: &str, texts: &BTreeSet<String>) -> Self {
        let no_matches = |text: &String| LogMatches {
            at: 0,
            member: member.to_owned(),
            text: text.clone(),
            count: 0,
            first: String::new(),
        };
        Self {
            offset: 0,
            has_mask: false,
            matches: texts.iter().map(|text| (no_matches(text), 0)).collect(),
        }
    }

    fn advance(&mut self, file: &Path) -> anyhow::Result<()> {
        let mut tail = LogTail::open(file, self.offset)?;
        tail.each_line(|line| {
            self.has_mask |= line.contains(secrets::MASK);
            for (matches, _) in self
                .matches
                .iter_mut()
                .filter(|(matches, _)| line.contains(&matches.text))
            {
                if matches.count == 0 {
                    matches.first = line.trim_end().chars().take(LINE_CHARS_MAX).collect();
                }
                matches.count += 1;
            }
        })?;
        self.offset = tail.offset()?;
        Ok(())
    }

    fn has_logged(&self, text: &str) -> bool {
        let mut matches = self.matches.iter();
        matches.any(|(all, _)| all.text == text && all.count > 0)
    }

    fn forget(&mut self, texts: &[&str]) {
        self.matches.retain(|(all, _)| !texts.contains(&&*all.text));
    }

    fn take_new(&mut self, at: u64) -> Vec<LogMatches> {
        let new = self.matches.iter_mut().map(|(all, recorded)| LogMatches {
            at,
            count: all.count - std::mem::replace(recorded, all.count),
            ..all.clone()
        });
        new.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn each_line_is_counted_once_even_if_a_boundary_splits_it() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut log = MemberLog::new("m1", &["slow".to_owned()].into());
        let counts = ["slow\nsl", "ow\nfast\nslow\n", ""].map(|text| {
            file.write_all(text.as_bytes()).unwrap();
            log.advance(file.path()).unwrap();
            log.take_new(0)[0].count
        });
        assert_eq!(counts, [1, 2, 0]);
    }
}
