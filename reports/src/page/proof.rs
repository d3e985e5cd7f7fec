//! Draws the requests that prove a violation.
//!
//! Each member has a lane, and concurrent requests share a column. An arrow joins two requests only if the first ended
//! before the second began, which is the order that the store must respect. On a phone, the requests form a list.

use checker::history::words::printable;
use checker::run::OperationId;
use checker::verdict::Guarantee;
use maud::{Markup, html};

use super::{describe, viewer};
use crate::recorded::Recorded;
use crate::story::NOT_LINEARIZABLE;
use crate::{Proof, Request, Story};

/// Draws the proofs of a run's summary. A second one is collapsed, which leaves room for the overview.
pub(super) fn pictures(recorded: &Recorded<'_>, story: &Story) -> Markup {
    html! {
        @for (index, (guarantee, proof)) in story.proofs().enumerate() {
            @let resolution = time_resolution(proof);
            @let picture = picture(proof, guarantee, &|request| {
                message(request, &label(recorded, request, resolution), request.record(recorded.run))
            });
            @if index == 0 {
                div.proof {
                    p { (verdict(guarantee, ":")) (describe(story, &proof.lead)) " " b { (describe(story, &proof.question)) } }
                    (picture)
                }
            } @else {
                details.proof {
                    summary { span { (verdict(guarantee, " is violated too.")) (printable(&proof.lead)) } }
                    (picture)
                }
            }
        }
    }
}

fn verdict(guarantee: &str, ending: &str) -> Markup {
    html! {
        @if guarantee == Guarantee::Linearizable.name() { b { (NOT_LINEARIZABLE) } " " }
        @else if !guarantee.is_empty() { b { (guarantee) (ending) } " " }
    }
}

/// A request's time, and its lines if it is imported.
fn label(recorded: &Recorded<'_>, request: &Request, resolution: u64) -> String {
    let time = recorded.describe_time(request.from, resolution);
    match request.operation.and_then(|id| recorded.place_in_file(id)) {
        Some(place) if recorded.operations().is_empty() => format!("{time}, {place}"),
        Some(place) => place.to_owned(),
        None => time,
    }
}

fn picture(proof: &Proof, guarantee: &str, message: &dyn Fn(&Request) -> Markup) -> Markup {
    let is_counterexample = guarantee == Guarantee::Linearizable.name();
    let lanes = proof.members();
    let is_wrong = |name: &str| {
        proof
            .requests
            .iter()
            .any(|request| request.odd && request.member == name)
    };
    let columns = proof.columns();
    let orders: Vec<_> = columns
        .windows(2)
        .map(|pair| find_order(&pair[0], &pair[1]))
        .collect();
    html! {
        div.lanes {
            div.names aria-hidden="true" { @for name in &lanes { div.odd[is_wrong(name)] { (printable(name)) } } }
            @for (index, column) in columns.iter().enumerate() {
                div.requests {
                    @for name in &lanes {
                        div {
                            @for request in column.iter().filter(|request| request.member == *name) {
                                (message(request))
                            }
                        }
                    }
                }
                @if let Some(Some((earlier, later))) = orders.get(index) { (arrow(&lanes, earlier, later)) }
            }
        }
        p.small {
            @if is_counterexample { "Linearizable: " (Guarantee::Linearizable.promise()) ". " }
            @if orders.iter().any(Option::is_some) { "Arrow: ended before the next began." }
        }
    }
}

/// The shortest time between two columns. Times need enough digits to show it.
pub(crate) fn time_resolution(proof: &Proof) -> u64 {
    let columns = proof.columns();
    let gaps = columns
        .windows(2)
        .map(|pair| pair[1][0].from - pair[0][0].from);
    gaps.min().unwrap_or(u64::MAX)
}

/// Selects a request of each column such that the first ended before the second began. It prefers wrong responses.
fn find_order<'a>(
    first: &[&'a Request],
    second: &[&'a Request],
) -> Option<(&'a Request, &'a Request)> {
    first
        .iter()
        .flat_map(|earlier| second.iter().map(move |later| (*earlier, *later)))
        .filter(|(earlier, later)| earlier.until.is_some_and(|until| until < later.from))
        .min_by_key(|(earlier, later)| (!later.odd, !earlier.odd))
}

fn arrow(lanes: &[&str], earlier: &Request, later: &Request) -> Markup {
    let height = |request: &Request| {
        let above = lanes.iter().take_while(|name| **name != request.member);
        format!("{}%", (100 * above.count() + 50) / lanes.len())
    };
    let start = height(earlier);
    let end = height(later);
    html! {
        div.then role="img" aria-label="and then" {
            svg {
                line x1="0" x2="40%" y1=(start) y2=(start) {}
                line x1="40%" x2="40%" y1=(start) y2=(end) {}
                line x1="40%" x2="95%" y1=(end) y2=(end) {}
                svg x="100%" y=(end) { path d="M-2 0l-7-4v8z" {} }
            }
        }
    }
}

/// Renders a request and its response, linked to its bar in the timeline.
fn message(request: &Request, label: &str, record: Option<OperationId>) -> Markup {
    html! {
        p.message.odd[request.odd] {
            small { b { (printable(&request.member)) " " } (label) } " "
            @if request.odd { em { "wrong" } " " }
            @match record {
                Some(id) => (viewer::citation(id, &printable(&request.text))),
                None => span { (printable(&request.text)) },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_that_has_ended_gets_an_arrow() {
        for (until, has_arrow) in [(Some(4), true), (Some(6), false), (None, false)] {
            let requests = [(1, until), (5, Some(7))].map(|(from, until)| Request {
                member: "m1".into(),
                from,
                until,
                ..Request::default()
            });
            let proof = Proof {
                requests: requests.into(),
                ..Proof::default()
            };
            let markup = picture(&proof, "", &|_| html! {}).into_string();
            assert_eq!(markup.contains("<svg"), has_arrow, "{markup}");
        }
    }
}
