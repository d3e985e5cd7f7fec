//! Renders an inspection for a terminal.

use checker::history::words::{count, printable};

use super::usage::Table;
use super::{Advice, Inspection, Key, Verdict, View};
use crate::text::Text;

const WIDTH: usize = 80;
/// The number of differing keys, and of Kubernetes kinds and namespaces, that the terminal shows without `--keys`.
const KEYS: usize = 3;
const USAGE_ROWS: usize = 5;

impl Inspection {
    /// Renders the inspection as text.
    pub fn text(&self, view: View) -> String {
        let mut text = Text::new(WIDTH).whole();
        let mark = match self.verdict {
            Verdict::Same => "✓ ",
            Verdict::Unknown => "? ",
            Verdict::Differ | Verdict::Damaged => "✕ ",
        };
        text.paragraph(mark, &self.sentence());
        if let Some(known) = self.known_bug() {
            text.paragraph("  ", &known);
        }
        for table in [self.member_table()].iter().chain(&self.answer_table()) {
            add_table(&mut text, table);
        }
        add_paragraphs(&mut text, &self.findings());
        self.add_keys(&mut text, view);
        if let Some(usage) = &self.usage {
            let is_full = self
                .members
                .iter()
                .any(|member| member.alarms.iter().any(|alarm| alarm == "NOSPACE"));
            let is_relevant = is_full || view.all_keys || self.verdict == Verdict::Same;
            add_paragraphs(&mut text, is_relevant.then(|| usage.sentence()).as_slice());
            if is_full || view.all_keys || (is_relevant && usage.is_kubernetes) {
                let limit = if view.all_keys {
                    usize::MAX
                } else {
                    USAGE_ROWS
                };
                usage
                    .tables(limit)
                    .iter()
                    .for_each(|table| add_table(&mut text, table));
            }
        }
        for advice in &self.advice {
            add_advice(&mut text, advice);
        }
        add_paragraphs(
            &mut text,
            &[self.notes(), self.coverage_sentences()].concat(),
        );
        text.text(false)
    }

    fn add_keys(&self, text: &mut Text, view: View) {
        if self.keys.is_empty() {
            return;
        }
        text.end();
        text.line(&format!("  {}:", self.keys_heading()));
        let names = self
            .members
            .iter()
            .map(|member| member.name.chars().count());
        let width = names.max().unwrap_or(0);
        let shown = self
            .keys
            .len()
            .min(if view.all_keys { usize::MAX } else { KEYS });
        for key in &self.keys[..shown] {
            text.line(&format!("  {}", key.title()));
            for (number, member) in self.members.iter().enumerate() {
                let (summary, excerpt) = key.held_by(number, member, view);
                text.line(&format!("    {:width$}  {summary}", member.name));
                if let Some(excerpt) = excerpt {
                    text.line(&format!("    {:width$}  {excerpt}", ""));
                }
            }
        }
        let mut hints = Vec::new();
        match self.keys_differ.saturating_sub(shown) {
            0 => {}
            rest if view.all_keys => hints.push(format!("{} not listed.", count(rest, "more key"))),
            rest => hints.push(format!("--keys lists {}.", count(rest, "more key"))),
        }
        hints.extend((!view.values).then(|| "--values shows values, except Secrets.".into()));
        if !hints.is_empty() {
            text.paragraph("  ", &hints.join(" "));
        }
    }
}

impl Key {
    pub(super) fn title(&self) -> &str {
        self.object.as_deref().unwrap_or(&self.key)
    }

    /// Summarises this key's state on the member with index `number`, with an excerpt of the value if values are shown.
    pub(super) fn held_by(
        &self,
        number: usize,
        member: &super::Member,
        view: View,
    ) -> (&str, Option<&str>) {
        fn cell(cells: &[Option<String>], number: usize) -> Option<&str> {
            cells.get(number)?.as_deref()
        }
        let summary = match cell(&self.summaries, number) {
            Some(summary) => summary,
            None if cell(&self.values, number).is_some() => "has the key",
            None if member.revision == 0 => "not read",
            None => "no such key",
        };
        (
            summary,
            cell(&self.excerpts, number).filter(|_| view.values),
        )
    }
}

fn add_paragraphs(text: &mut Text, paragraphs: &[String]) {
    if !paragraphs.is_empty() {
        text.end();
    }
    for paragraph in paragraphs {
        text.paragraph("  ", paragraph);
    }
}

fn add_table(text: &mut Text, table: &Table) {
    let heads = Vec::from_iter(table.heads.iter().map(|head| head.to_uppercase()));
    let heads = Vec::from_iter(heads.iter().map(String::as_str));
    let escaped = |row: &Vec<String>| Vec::from_iter(row.iter().map(|cell| printable(cell)));
    text.end();
    text.table(&heads, &Vec::from_iter(table.rows.iter().map(escaped)), &[]);
}

fn add_advice(text: &mut Text, advice: &Advice) {
    text.end();
    text.paragraph(
        "  ",
        &format!("{}:", advice.title.trim_end_matches(['.', ':'])),
    );
    for (number, step) in advice.steps.iter().enumerate() {
        text.paragraph(&format!("  {}. ", number + 1), &step.text);
        // A command stays on one line, so that it can be pasted.
        for line in step.command.iter().flat_map(|command| command.lines()) {
            text.line(&format!("       {line}"));
        }
    }
    for (label, variant) in [("  kubeadm: ", &advice.kubeadm), ("  k3s: ", &advice.k3s)] {
        if let Some(variant) = variant {
            text.paragraph(label, variant);
        }
    }
}
