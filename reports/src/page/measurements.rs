//! Renders the table of a run's measurements.

use std::collections::BTreeSet;

use checker::measure::{Measurement, Measurements};
use maud::{Markup, html};

use crate::clip;
use crate::recorded::Recorded;

const ROWS_MAX: usize = 300;
const MEMBERS_MAX: usize = 12;

pub(super) fn table(recorded: &Recorded<'_>, measurements: &Measurements) -> Markup {
    // Each kind of call in each step would crowd out the other rows.
    let is_listed = |value: &&Measurement| value.step.is_none() || !value.name.starts_with("call_");
    let listed: Vec<_> = measurements.without_metrics().filter(is_listed).collect();
    let members = listed.iter().filter_map(|value| value.member.as_deref());
    let members = Vec::from_iter(BTreeSet::from_iter(members).into_iter().take(MEMBERS_MAX));
    let rows: Vec<_> = listed
        .chunk_by(|a, b| (&a.name, a.step) == (&b.name, b.step))
        .collect();
    html! {
        @if rows.is_empty() {
            p.small { "Nothing was measured." }
        } @else {
            @if let Some(number) = recorded.segment { p.small { "Steps are those of segment " (number) ". The other values include all earlier segments." } }
            @if measurements.starved { p.small { "The machine was overloaded, so times say little about the store." } }
            div.scroll tabindex="0" role="group" aria-label="Measurements" {
                table.small.numbers {
                    thead { tr {
                        td {}
                        th scope="col" { "cluster" }
                        @for member in &members { th scope="col" { (clip(member)) } }
                    } }
                    tbody { @for values in rows.iter().take(ROWS_MAX) { (row(values, &members)) } }
                }
            }
            @if rows.len() > ROWS_MAX {
                p.small { (rows.len() - ROWS_MAX) " more: see " code { "measurements.json" } "." }
            }
        }
    }
}

/// One measurement's values for the cluster and its members.
fn row(values: &[&Measurement], members: &[&str]) -> Markup {
    let of_cluster = Measurement {
        member: None,
        ..values[0].clone()
    };
    let columns = [None].into_iter().chain(members.iter().copied().map(Some));
    html! {
        tr {
            th scope="row" title=[checker::measure::describe(&of_cluster.name)] { (clip(&of_cluster.label())) }
            @for member in columns {
                @let found = values.iter().find(|value| value.member.as_deref() == member);
                td.time { @if let Some(found) = found { (found.unit.format(found.value)) } }
            }
        }
    }
}
