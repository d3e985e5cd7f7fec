//! Makes the findings on an etcd history refer to its files: by line, and by the directory of each client.

use std::collections::HashMap;

use checker::history::words::{Detail, request};
use checker::history::{Invoke, Record, Request};
use checker::verdict::CheckReport;

use crate::import::EtcdHistory;

pub(super) fn name(history: &EtcdHistory, report: &mut CheckReport) {
    if report.findings.is_empty() {
        return;
    }
    let requests: HashMap<u64, &Invoke> = history
        .records()
        .iter()
        .filter_map(|record| match record {
            Record::Invoke(invoke) => Some((invoke.id, invoke)),
            _ => None,
        })
        .collect();
    let dirs = ClientDirs::of(history, requests.values().copied());
    report.summary = dirs.rename(&report.summary);
    for finding in &mut report.findings {
        finding.title = dirs.rename(&finding.title);
        for line in &mut finding.explanation {
            *line = dirs.rename(line);
        }
        let cited = finding.operations.iter().filter_map(|id| requests.get(id));
        let places = cited.filter_map(|invoke| {
            let client = match history.client_dir(invoke.id) {
                Some(number) => format!("client-{number}"),
                None => format!("c{}", invoke.client),
            };
            let place = history.place(invoke.id)?;
            Some(format!(
                "{place}: {client} sent {}",
                request(&invoke.request, Detail::SHORT)
            ))
        });
        finding.explanation.extend(places);
    }
}

/// The directory of each client ID. Watches and other requests have separate IDs, so the key also says whether the
/// request is a watch. Empty unless the history is a robustness report.
struct ClientDirs(HashMap<(u32, bool), u32>);

impl ClientDirs {
    fn of<'a>(history: &EtcdHistory, requests: impl Iterator<Item = &'a Invoke>) -> Self {
        let dirs = requests.filter_map(|invoke| {
            let is_watch = matches!(invoke.request, Request::Watch(_));
            Some(((invoke.client, is_watch), history.client_dir(invoke.id)?))
        });
        Self(dirs.collect())
    }

    /// Replaces the checker's names, as in `c8's put`, by those of the directories: `client-9's put`.
    fn rename(&self, text: &str) -> String {
        let words: Vec<_> = text.split(' ').collect();
        let renamed = words.iter().enumerate().map(|(index, word)| {
            let client = word
                .strip_prefix('c')
                .and_then(|rest| rest.strip_suffix("'s")?.parse().ok());
            let is_watch = words.get(index + 1) == Some(&"watch");
            match client.and_then(|client| self.0.get(&(client, is_watch))) {
                Some(number) => format!("client-{number}'s"),
                None => (*word).to_owned(),
            }
        });
        renamed.collect::<Vec<_>>().join(" ")
    }
}
