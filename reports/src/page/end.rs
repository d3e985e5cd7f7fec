//! The section on the members' final content.

use checker::history::words::{Detail, and, printable};
use checker::history::{Bytes, KeyValue};
use maud::{Markup, html};

use super::member;
use crate::clock;
use crate::members::{self, Contents, Difference, MemberRow};
use crate::recorded::Recorded;
use crate::story::Story;

const KEYS_MAX: usize = 5;

const VALUES: Detail = Detail {
    value_chars: 16,
    ..Detail::SHORT
};

pub(super) fn section(recorded: &Recorded<'_>, story: &Story) -> Markup {
    let mut rows = members::rows(recorded);
    // A phone has room for only the first columns.
    rows.sort_by_key(|row| (!story.odd.iter().any(|odd| odd == row.name), !row.is_odd()));
    let held = Contents::of(recorded, KEYS_MAX);
    html! {
        section.end aria-labelledby="end-head" {
            h2 #end-head { "At " (recorded.describe_end()) }
            @if rows.is_empty() {
                p.small { "The run ended before the final reads." }
            } @else {
                div.scroll tabindex="0" role="group" aria-labelledby="end-head" {
                    table {
                        thead { tr { th { span.sr { "Key or figure" } } @for row in &rows { th { (member(story, row.name)) } } } }
                        tbody {
                            @for key in &held.values { (key_row(key, &rows, &held.names)) }
                            (others(&held, rows.len()))
                            (fact(&rows, 2, "Revision"))
                            (fact(&rows, 3, "Log entries"))
                            @for (column, name) in [(4, "Hash"), (5, "Compacted")] {
                                @if rows.iter().any(|row| row.cells[column].odd) { (fact(&rows, column, name)) }
                            }
                        }
                    }
                }
                @for row in rows.iter().filter(|row| !row.note.is_empty()) {
                    p.small { (row.name) ": " (row.note) }
                }
            }
        }
    }
}

fn key_row(key: &Difference<'_>, rows: &[MemberRow<'_>], names: &[&str]) -> Markup {
    let most = key.most();
    html! {
        tr {
            th scope="row" { code { (key.key) } }
            @for row in rows {
                @match names.iter().position(|name| *name == row.name) {
                    None => td.quiet { "not read" },
                    Some(place) => {
                        @let value = key.held[place].map(|kv| &kv.value);
                        td.odd[most != Some(value)] { (held_words(key.held[place])) }
                    }
                }
            }
        }
    }
}

fn held_words(held: Option<&KeyValue>) -> Markup {
    html! {
        @match held {
            Some(kv) if kv.value.is_empty() => "empty",
            Some(kv) => code { (short(&kv.value)) },
            None => "not there",
        }
    }
}

/// Strips the traffic generator's padding from a value, unless the value is only padding.
fn short(value: &Bytes) -> String {
    let text = value.to_string();
    match text.trim_end_matches('x') {
        "" => VALUES.key(value),
        start => VALUES.key(&start.into()),
    }
}

fn others(held: &Contents<'_>, members: usize) -> Markup {
    let more = held.values_count - held.values.len();
    let same = held.keys - held.values_count;
    let keys = |count: usize, other: &str| {
        let noun = if count == 1 { "key" } else { "keys" };
        format!("{} {other}{noun}", clock::grouped(count as u64))
    };
    let other = if held.values_count > 0 { "other " } else { "" };
    html! {
        @if more > 0 { tr { th scope="row" { (keys(more, "more ")) } td colspan=(members) { "differ too" } } }
        @if same > 0 {
            tr {
                th scope="row" { (keys(same, other)) }
                td colspan=(members) {
                    "the same values"
                    @if held.names.len() < members { " on " (and(&held.names)) }

                    @if held.revisions_count > 0 { ", " (clock::grouped(held.revisions_count as u64)) " with different revisions" }
                }
            }
        }
    }
}

fn fact(rows: &[MemberRow<'_>], column: usize, name: &str) -> Markup {
    html! {
        @if rows.iter().any(|row| row.cells[column].text.is_some()) {
            tr {
                th scope="row" { (name) }
                @for cell in rows.iter().map(|row| &row.cells[column]) {
                    td.odd[cell.odd] {
                        @match &cell.text {
                            None => "–",
                            Some(text) => @match text.parse::<u64>() {
                                Ok(number) if column != 4 => (clock::grouped(number)),
                                _ => (printable(text)),
                            },
                        }
                    }
                }
            }
        }
    }
}
