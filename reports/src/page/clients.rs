//! Renders a finding or note about a client, with a timeline of the requests that prove it.

use checker::harm::{ClientFinding, Evidence};
use maud::{Markup, html};

use crate::test_result::NOTE_PREFIX;
use crate::{clip, clock};

pub(super) fn finding(finding: &ClientFinding) -> Markup {
    article(finding, &html! { h2.odd { (clip(&finding.title)) } })
}

pub(super) fn note(note: &ClientFinding) -> Markup {
    article(note, &html! { h2 { (NOTE_PREFIX) (clip(&note.title)) } })
}

fn article(finding: &ClientFinding, heading: &Markup) -> Markup {
    let times = || {
        let cited = finding.evidence.iter().map(|evidence| evidence.at);
        cited.chain([finding.from, finding.until])
    };
    let first = times().min().unwrap_or(0);
    let length = (times().max().unwrap_or(0) - first).max(1);
    // Leaves room for a dot at either end.
    let percent = |at: u64| 4.0 + 92.0 * (at - first) as f64 / length as f64;
    let harm_width = (percent(finding.until) - percent(finding.from)).max(1.0);
    html! {
        article.harm {
            (heading)
            p.small {
                (clip(&finding.client)) ", to " (clip(&finding.member))
                @if finding.occurrences > 1 { ". The first of " (finding.occurrences) " times" }
            }
            p { (clip(&finding.detail)) }
            table aria-label="Timeline of the requests that prove it" {
                @for evidence in &finding.evidence {
                    tr {
                        td.time { (clock::moment(evidence.at)) }
                        td.track {
                            svg aria-hidden="true" {
                                rect x=(format!("{:.1}%", percent(finding.from))) width=(format!("{harm_width:.1}%")) height="100%" {}
                                circle cx=(format!("{:.1}%", percent(evidence.at))) cy="14" r="3.5" {}
                            }
                        }
                        td { (describe(evidence)) }
                    }
                }
            }
            p { b { "What to do: " } (clip(&finding.advice)) }
        }
    }
}

/// Renders one piece of evidence for a client finding. If it is a request, it links to the request's bar in the
/// timeline.
fn describe(evidence: &Evidence) -> Markup {
    html! {
        @match evidence.operation {
            Some(id) => button type="button" data-request=(id) title="Show it in the figure" { (clip(&evidence.text)) },
            None => (clip(&evidence.text)),
        }
    }
}
