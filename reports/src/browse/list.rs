//! Renders the searchable list of runs, and how often each scenario violated a guarantee.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::words;
use maud::{Markup, html};

use super::{Entry, Hunt, Job, Search, failures, hunts, jobs, page};
use crate::clock::{self, grouped};
use crate::document::url_encode;
use crate::suite::Outcome;

const RUNS_MAX: usize = 100;
/// The label for each outcome other than a new violation. It follows the number of runs, as in "12 passed".
const OTHERS: [(Outcome, &str); 6] = [
    (Outcome::Known, "with only known bugs"),
    (Outcome::Passed, "passed"),
    (Outcome::Absent, "did not reproduce an expected bug"),
    (Outcome::Undecided, "inconclusive"),
    (Outcome::Failed, "failed in the harness"),
    (Outcome::NotRun, "not run"),
];
const REFRESH_SECONDS: u32 = 5;

/// Renders the results of suites and comparisons, and below them the runs. `runs` are sorted newest first, `place` is
/// their directory, and `older` is set if older runs were omitted.
pub fn list(
    runs: &[&Entry],
    hunts: &[Hunt],
    jobs: &[&Job],
    search: &Search,
    place: &str,
    older: bool,
) -> String {
    let jobs = if search.text.is_empty() { jobs } else { &[] };
    let failed_jobs = jobs.iter().filter(|job| job.has_failed).count();
    let found = search.select(runs);
    let picked = search.rejected_pick.as_deref();
    let from = search.page.saturating_mul(RUNS_MAX).min(found.len());
    let until = (from + RUNS_MAX).min(found.len());
    let count = |wanted: Outcome| {
        found
            .iter()
            .filter(|run| run.outcome == Some(wanted) && !run.is_failed_test())
            .count()
    };
    let new = count(Outcome::New);
    let failed_tests = found.iter().filter(|run| run.is_failed_test()).count();
    let others = OTHERS
        .iter()
        .filter_map(|(outcome, words)| match count(*outcome) {
            0 => None,
            some => Some(format!("{} {words}", grouped(some as u64))),
        });
    let others: Vec<_> = others.collect();
    let title = match found.len() {
        1 => "1 run".into(),
        many => format!("{} runs", grouped(many as u64)),
    };
    let rates = rates(&found);
    let body = html! {
        p.small { "gauntlet in " code { (place) } }
        h1 #counts data-live {
            (title)
            @if new > 0 { ", " span.odd { (grouped(new as u64)) " with new violations" } }
            @if failed_tests > 0 { ", " span.odd { (words::count(failed_tests, "failed test")) } }
            @if failed_jobs > 0 { ", " span.odd { (words::count(failed_jobs, "failed job")) } }
            @if !others.is_empty() { small { (others.join(", ")) "." } }
        }
        @if search.text.is_empty() && search.page == 0 { (failures::section(runs)) }
        (jobs::section(jobs))
        form.search role="search" {
            input type="search" name="q" value=(search.text) aria-label="Search" placeholder="defrag-crash 3.5.1 violated";
            button.go { "Search" }
            @if !search.text.is_empty() { a href="/" { "All runs" } }
        }
        p.small {
            "A scenario, a release, a day, a seed, a bug, a phrase in quotes; " code { "failed" } ", " code { "new" } ", " code { "known" } ", "
            code { "passed" } ", " code { "inconclusive" } ", " code { "running" } " or " code { "not covered" } "."
        }
        @if search.text.is_empty() { (hunts::section(hunts)) }
        section #rates data-live hidden[rates.is_none()] aria-labelledby="rates-head" {
            h2 #rates-head { "How often a guarantee was violated" }
            @if let Some(rates) = rates { (rates) }
        }
        section #runs data-live aria-labelledby="runs-head" {
            div.head {
                h2 #runs-head { "Runs" }
                @if found.len() > 1 {
                    form #pair action="/#runs" {
                        input type="hidden" name="q" value=(search.text);
                        input type="hidden" name="page" value=(search.page);
                        button.quiet name="pair" value="1" { "Show two side by side" }
                    }
                }
            }
            @if let Some(picked) = picked {
                p.odd role="alert" { "Tick exactly two runs to compare them. You ticked " (picked.len()) "." }
            }
            @if runs.is_empty() && !jobs.is_empty() { p { "No run was kept." } }
            @else if runs.is_empty() { p { "There are no runs yet. " code { "gauntlet run steady" } " creates one." } }
            @else if found.is_empty() { p { "No run matches this search." } }
            @else {
                table.runs { tbody { @for run in &found[from..until] { (row(run, picked.unwrap_or_default())) } } }
            }
            @if found.len() > RUNS_MAX {
                p.pages {
                    (grouped(from as u64 + 1)) " to " (grouped(until as u64)) " of " (grouped(found.len() as u64)) ". "
                    @if from > 0 { a href=(page_url(search, search.page - 1)) { "Newer" } " " }
                    @if until < found.len() { a href=(page_url(search, search.page + 1)) { "Older" } }
                }
            }
            @if older { p.small { "Only the newest " (grouped(runs.len() as u64)) " runs are listed." } }
        }
    };
    page(&title, Some(REFRESH_SECONDS), &body)
}

fn page_url(search: &Search, page: usize) -> String {
    format!("/?q={}&page={page}", url_encode(&search.text))
}

fn row(run: &Entry, picked: &[String]) -> Markup {
    let on = run.place();
    html! {
        tr {
            td.pick {
                @if let Some(dir) = &run.dir {
                    input type="checkbox" name="run" value=(dir) form="pair" checked[picked.contains(dir)] aria-label={ "Pick " (on) ", " (run.when()) };
                }
            }
            td.when title={ "Seed " (run.seed) } { (run.when()) }
            td.of { a href={ "/?q=" (url_encode(&Search::of(&run.scenario, &run.store))) } { (on) } }
            td.trend { (run.sign()) " " (run.result()) (run.gaps()) }
            td.took { @if run.took_ms > 0 { (crate::clock::run_length(run.took_ms.saturating_mul(1_000_000))) } }
        }
    }
}

const ROWS_MAX: usize = 24;
const BUCKETS: u64 = 24;

/// Counts the runs that reached a verdict, and the known and new violations among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Rate {
    runs: usize,
    known: usize,
    new: usize,
}

impl Rate {
    fn add(&mut self, outcome: Outcome) {
        self.runs += 1;
        self.known += usize::from(outcome == Outcome::Known);
        self.new += usize::from(outcome == Outcome::New);
    }

    fn violated(self) -> usize {
        self.known + self.new
    }

    fn words(self) -> String {
        format!("{} of {}", self.violated(), self.runs)
    }
}

#[derive(Default)]
struct Rates {
    all: Rate,
    buckets: [Rate; BUCKETS as usize],
}

/// Renders violation rates for the scenarios that had a violation on any store. `None` if there were none.
fn rates(runs: &[&Entry]) -> Option<Markup> {
    let decided = runs.iter().filter_map(|run| match run.outcome? {
        outcome @ (Outcome::New | Outcome::Known | Outcome::Passed | Outcome::Absent) => {
            Some((*run, outcome))
        }
        _ => None,
    });
    let decided: Vec<_> = decided.collect();
    let times = || decided.iter().map(|(run, _)| run.began);
    let (first, last) = (times().min()?, times().max()?);
    let mut rows: BTreeMap<(&str, Vec<u64>, &str), Rates> = BTreeMap::new();
    for (run, outcome) in &decided {
        let row = (run.scenario.as_str(), numbers(&run.store), &*run.store);
        let row = rows.entry(row).or_default();
        let bucket = (run.began - first) * BUCKETS / (last - first + 1);
        row.all.add(*outcome);
        row.buckets[usize::try_from(bucket).unwrap_or(0)].add(*outcome);
    }
    let of = |violated: fn(Rate) -> bool| -> BTreeSet<&str> {
        let rows = rows.iter().filter(|(_, row)| violated(row.all));
        rows.map(|((scenario, ..), _)| *scenario).collect()
    };
    let (violated, new) = (of(|rate| rate.violated() > 0), of(|rate| rate.new > 0));
    let mut shown: Vec<_> = rows
        .iter()
        .filter(|((scenario, ..), _)| violated.contains(scenario))
        .collect();
    shown.sort_by_key(|((scenario, ..), _)| !new.contains(scenario));
    let left = shown.len().saturating_sub(ROWS_MAX);
    let day = |seconds: u64| -> String {
        clock::utc(seconds.saturating_mul(1_000_000_000))
            .chars()
            .take(10)
            .collect()
    };
    (!shown.is_empty()).then(|| html! {
        table {
            thead { tr {
                th { "Scenario" } th { "Store" } th { "Runs" }
                th { (day(first)) @if day(first) != day(last) { " to " (day(last)) } }
            } }
            tbody {
                @for ((scenario, _, store), row) in shown.iter().take(ROWS_MAX) {
                    tr {
                        td { (scenario) }
                        td { (store) }
                        td {
                            a.odd[row.all.new > 0] href={ "/?q=" (url_encode(&Search::of(scenario, store))) } {
                                (row.all.words())
                            }
                        }
                        td { (trend(row)) }
                    }
                }
            }
        }
        @if left > 0 { p.small { (left) " more: search to narrow the list." } }
    })
}

/// Draws one bar per time bucket, whose height is the share of runs that violated a guarantee.
fn trend(row: &Rates) -> Markup {
    const HEIGHT: usize = 20;
    let high = |count: usize, rate: &Rate| (count * HEIGHT).div_ceil(rate.runs);
    let rates_shown: Vec<_> = row
        .buckets
        .iter()
        .filter(|rate| rate.runs > 0)
        .map(|rate| rate.words())
        .collect();
    let width = BUCKETS * 6;
    html! {
        svg.trend viewBox={ "0 0 " (width) " " (HEIGHT + 1) } width=(width) height=(HEIGHT + 1) role="img"
            aria-label={ "Over time: " (rates_shown.join(", ")) } {
            @for (place, rate) in row.buckets.iter().enumerate().filter(|(_, rate)| rate.runs > 0) {
                @let (new, all) = (high(rate.new, rate), high(rate.violated(), rate));
                g {
                    title { (rate.words()) }
                    rect.ran x=(place * 6) y=(HEIGHT) width="5" height="1" {}
                    rect.known x=(place * 6) y=(HEIGHT - all) width="5" height=(all) {}
                    rect.new x=(place * 6) y=(HEIGHT - new) width="5" height=(new) {}
                }
            }
        }
    }
}

/// The numbers in a store's name, used to sort releases.
fn numbers(store: &str) -> Vec<u64> {
    let parts = store.split(|char: char| !char.is_ascii_digit());
    parts.filter_map(|part| part.parse().ok()).collect()
}
