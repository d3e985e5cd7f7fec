//! Renders `coverage.html`: coverage by package and function, and what each scenario contributes.

use maud::{Markup, html};

use super::{Coverage, Function, Package, percent};
use crate::clock::{about, grouped};
use crate::document::Document;

const STYLE: &str = concat!(
    include_str!("../../assets/theme.css"),
    include_str!("../../assets/coverage.css"),
);

/// Up to this many scenarios are listed by name; more are only counted.
const NAMES: usize = 3;

/// Renders the page, which needs no JavaScript.
pub fn html(coverage: &Coverage) -> String {
    let (all, reached) = (coverage.statements(), coverage.reached());
    let (covered, uncovered) = coverage.covered();
    let uncalled: usize = covered.iter().map(|package| package.uncalled()).sum();
    let heading = format!(
        "{} % of {} is covered",
        percent(reached, all),
        coverage.store
    );
    let document = Document {
        title: &format!("{heading} · gauntlet"),
        build: &coverage.build,
        style: STYLE,
        script: "",
        served: false,
    };
    document.around(&html! {
        main {
            p.small {
                "gauntlet ran " (ran(coverage)) " on " (coverage.began.split('T').next().unwrap_or(""))
                ", in " (about(coverage.took_ms * 1_000_000))
            }
            h1 {
                (heading) "."
                small {
                    (grouped(all - reached)) " of " (grouped(all)) " statements are not covered, and "
                    (grouped(uncalled as u64)) " functions are never called."
                }
            }
            h2 { "Packages, by uncovered statements" }
            div.row.head {
                span { "Package" } span {} span { "Covered" } span { "Left" } span { "Never called" }
            }
            @for package in &covered { (package_details(coverage, package)) }
            @if !uncovered.is_empty() { p.small.note { "No coverage in " (uncovered.join(", ")) "." } }
            h2 { "Scenarios, by unique coverage" }
            (scenarios(coverage))
        }
    })
}

fn ran(coverage: &Coverage) -> String {
    let ran = coverage
        .scenarios
        .iter()
        .filter(|scenario| scenario.runs > 0);
    match ran.clone().count() {
        1 => ran.map(|scenario| scenario.name.as_str()).collect(),
        many => format!("{many} scenarios"),
    }
}

fn package_details(coverage: &Coverage, package: &Package) -> Markup {
    let left = |function: &&Function| function.reached < function.statements;
    let whole = package
        .functions
        .iter()
        .filter(|function| !left(function))
        .count();
    html! {
        details {
            summary.row {
                span { (package.name) }
                (bar(package.reached, package.statements))
                span { (percent(package.reached, package.statements)) " %" }
                span { (grouped(package.statements - package.reached)) }
                span { (package.uncalled()) " of " (package.functions.len()) }
            }
            table {
                @for function in package.functions.iter().filter(left) {
                    tr {
                        td {
                            code { (function.name) }
                            span.small {
                                (function.place)
                                @if !function.left.is_empty() { ", uncovered lines " (function.lines()) }
                            }
                        }
                        td.number {
                            @if function.reached == 0 { span.odd { "never" } }
                            @else { (function.reached) }
                            " of " (function.statements)
                        }
                        td.small { (by(coverage, &function.by)) }
                    }
                }
                @if whole > 0 { tr { td.small colspan="3" { "And " (whole) " fully covered." } } }
            }
        }
    }
}

fn scenarios(coverage: &Coverage) -> Markup {
    let mut order: Vec<_> = (0..coverage.scenarios.len()).collect();
    order.sort_by_key(|place| std::cmp::Reverse(coverage.scenarios[*place].alone));
    let all = coverage.statements();
    html! {
        div.row.head { span { "Scenario" } span {} span { "Covered" } span { "Unique" } span {} }
        @for place in order {
            @let scenario = &coverage.scenarios[place];
            details {
                summary.row {
                    span { (scenario.name) }
                    (bar(scenario.reached, all))
                    @if scenario.runs > 0 {
                        span { (percent(scenario.reached, all)) " %" }
                        span { (grouped(scenario.alone)) }
                    } @else { span { "did not run" } span {} }
                    span {}
                }
                p.small { (scenario.title) "." @if let Some(why) = &scenario.why { " It did not run: " (why) } }
                table {
                    @for package in &coverage.packages {
                        @for function in package.functions.iter().filter(|function| function.by == [place]) {
                            tr {
                                td { code { (package.name) "." (function.name) } }
                                td.number { (function.reached) " of " (function.statements) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn by(coverage: &Coverage, places: &[usize]) -> String {
    let names = places
        .iter()
        .map(|place| coverage.scenarios[*place].name.as_str());
    match places.len() {
        0..=NAMES => names.collect::<Vec<_>>().join(", "),
        many => format!("{many} scenarios"),
    }
}

/// Draws a bar as SVG, because the content security policy forbids inline styles.
fn bar(reached: u64, all: u64) -> Markup {
    html! {
        svg viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true" {
            rect width=(percent(reached, all)) height="1" {}
        }
    }
}
