//! The page that lists the reports of a job of etcd's robustness tests.

use checker::history::words::count;
use checker::verdict::Verdict;
use maud::html;

use super::MEMBERS_NOT_CHECKED;
use crate::clip;
use crate::document::{self, Document};
use crate::page::mark;
use crate::suite::page::{SCRIPT, STYLE};

#[derive(Debug)]
pub struct Entry {
    /// The report's directory in the job's results.
    pub name: String,
    pub verdict: Verdict,
    /// The violated guarantees, the extent of a pass, or the reason for another verdict.
    pub result: String,
    /// The first finding of each violated check.
    pub findings: Vec<String>,
    /// The components of the relative path of the report's own page. Empty if it has none.
    pub page: Vec<String>,
    pub inspect_command: Option<String>,
}

/// Renders the entries in their order. `source` is the archive or directory that has the reports.
pub fn html(source: &str, build: &str, headline: &str, entries: &[Entry]) -> String {
    let verdict = entries
        .first()
        .map_or(Verdict::NotRun, |entry| entry.verdict);
    let document = Document {
        title: &format!("{} {headline} · {}", mark(verdict), clip(source)),
        build,
        style: STYLE,
        script: SCRIPT,
        served: false,
    };
    document.around(&html! {
        main {
            p.small { "gauntlet checked " (clip(source)) ": " (count(entries.len(), "run")) }
            h1 { (headline) }
            @for entry in entries {
                @let is_violated = entry.verdict == Verdict::Violated;
                section.surprise {
                    h2 {
                        span.odd[is_violated] { (mark(entry.verdict)) } " "
                        @if entry.page.is_empty() { (clip(&entry.name)) }
                        @else { a href=(url(&entry.page)) { (clip(&entry.name)) } }
                    }
                    p.odd[is_violated] { (clip(&entry.result)) }
                    @for finding in &entry.findings { p { (clip(finding)) } }
                    @if let Some(command) = &entry.inspect_command {
                        p.small { (MEMBERS_NOT_CHECKED) }
                        (document::command(command))
                    }
                }
            }
        }
    })
}

fn url(components: &[String]) -> String {
    let encoded: Vec<_> = components
        .iter()
        .map(|name| document::url_encode(name))
        .collect();
    format!("./{}", encoded.join("/"))
}
