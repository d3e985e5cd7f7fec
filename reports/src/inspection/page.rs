//! Renders an inspection as an HTML page.

use checker::history::words::printable;
use maud::{Markup, html};

use super::usage::Table;
use super::{Advice, Inspection, Verdict, View};
use crate::document::{Document, command};

/// The number of differing keys, and of Kubernetes kinds and namespaces, that the page shows without `--keys`.
const KEYS: usize = 1_000;
const USAGE_ROWS: usize = 15;

impl Inspection {
    /// Renders the inspection as an HTML page.
    pub fn html(&self, view: View) -> String {
        let sentence = printable(&self.sentence());
        let document = Document {
            title: &format!("{sentence} · gauntlet"),
            build: &self.build,
            style: concat!(
                include_str!("../../assets/theme.css"),
                include_str!("../../assets/inspection.css")
            ),
            script: include_str!("../../assets/copy.js"),
            served: false,
        };
        let notes = [self.notes(), self.coverage_sentences()].concat();
        document.around(&html! {
            main {
                p.small { "gauntlet inspect" }
                h1 { span.odd[self.verdict != Verdict::Same] { (sentence) } }
                @if let Some(known) = self.known_bug() { p { (known) } }
                (table(&self.member_table()))
                @if let Some(answers) = self.answer_table() { (table(&answers)) }
                @for finding in self.findings() { p { (printable(&finding)) } }
                @for procedure in &self.advice { (advice(procedure)) }
                (self.key_table(view))
                @if let Some(usage) = &self.usage {
                    h2 { "Space" }
                    p { (printable(&usage.sentence())) }
                    div.columns {
                        @for rows in usage.tables(if view.all_keys { usize::MAX } else { USAGE_ROWS }) { (table(&rows)) }
                    }
                }
                @if !notes.is_empty() { h2 { "Notes" } }
                @for note in notes { p.quiet { (printable(&note)) } }
            }
        })
    }

    fn key_table(&self, view: View) -> Markup {
        let shown = self
            .keys
            .len()
            .min(if view.all_keys { usize::MAX } else { KEYS });
        html! {
            @if shown > 0 {
                h2 { (self.keys_heading()) }
                p.quiet {
                    @if shown < self.keys_differ { "The first " (shown) " are listed. " }
                    @if view.values { "Values are shown where they first differ. Secrets are redacted." }
                    @else { "Values are hidden; equal letters mean equal values. --values shows them, except Secrets." }
                }
                div.scroll tabindex="0" { table.keys {
                    thead { tr { th { "Key" } @for member in &self.members { th { (printable(&member.name)) } } } }
                    tbody {
                        @for key in &self.keys[..shown] {
                            tr {
                                td { (printable(key.title())) }
                                @for (number, member) in self.members.iter().enumerate() {
                                    @let (summary, excerpt) = key.held_by(number, member, view);
                                    td.odd[member.wrong.is_some()] {
                                        (summary)
                                        @if let Some(excerpt) = excerpt { code { (printable(excerpt)) } }
                                    }
                                }
                            }
                        }
                    }
                } }
            }
        }
    }
}

fn table(table: &Table) -> Markup {
    let is_problem =
        |cell: &str| cell == "NO" || cell.starts_with("NOSPACE") || cell.starts_with("CORRUPT");
    html! {
        div.scroll tabindex="0" { table {
            thead { tr { @for head in &table.heads { th { (head) } } } }
            tbody {
                @for row in &table.rows {
                    tr { @for cell in row { td.odd[is_problem(cell)] { (printable(cell)) } } }
                }
            }
        } }
    }
}

fn advice(advice: &Advice) -> Markup {
    html! {
        h2 { (printable(&advice.title)) }
        ol {
            @for step in &advice.steps {
                li {
                    (printable(&step.text))
                    @for line in step.command.iter().flat_map(|command| command.lines()) { (command(line)) }
                }
            }
        }
        @if let Some(text) = &advice.kubeadm { p { b { "kubeadm: " } (printable(text)) } }
        @if let Some(text) = &advice.k3s { p { b { "k3s: " } (printable(text)) } }
    }
}
