//! The results of nemeses under workloads, as a grid with a row for each nemesis.

use std::collections::BTreeSet;

use maud::{Markup, html};
use scenarios::combination::{Combination, Nemesis, Workload, nemeses, workloads};

use super::{Cell, Outcome, Suite, log, page, rows};
use crate::Text;

/// The results on one store.
pub(super) struct Grid<'a> {
    store: &'a str,
    workloads: Vec<&'static Workload>,
    rows: Vec<GridRow<'a>>,
    /// The stages and failpoints that the nemeses aim at, and at which no run's fault fired.
    unreached: Vec<&'a str>,
}

struct GridRow<'a> {
    nemesis: &'static Nemesis,
    /// The result under each of the grid's workloads; `None` if the job does not have that combination.
    cells: Vec<Option<&'a Cell>>,
}

/// The combination of a cell that belongs in the grid, which has one nemesis.
pub(super) fn combination_of(cell: &Cell) -> Option<Combination> {
    let combination = Combination::parse(&cell.scenario)?.ok()?;
    (combination.nemeses.len() == 1).then_some(combination)
}

/// A grid for each store on which the suite has combinations.
pub(super) fn grids(suite: &Suite) -> impl Iterator<Item = Grid<'_>> {
    let grids = (0..suite.stores.len()).map(|store| Grid::of(suite, store));
    grids.filter(|grid| !grid.rows.is_empty())
}

/// The label of a cell in the grid.
fn word(cell: &Cell) -> &'static str {
    match cell.outcome {
        _ if cell.runs.is_empty() => "",
        Outcome::New => "violated",
        Outcome::Failed | Outcome::Absent => "failed",
        Outcome::Undecided => "inconclusive",
        Outcome::NotRun => "skipped",
        Outcome::Known => "known",
        Outcome::Passed => "passed",
    }
}

impl<'a> Grid<'a> {
    fn of(suite: &'a Suite, store: usize) -> Self {
        let cells = suite.cells.iter().filter(|cell| cell.store == store);
        let cells: Vec<_> = cells
            .filter_map(|cell| Some((combination_of(cell)?, cell)))
            .collect();
        let find = |nemesis: &Nemesis, workload: &Workload| {
            let (_, cell) = cells.iter().find(|(combination, _)| {
                combination.nemeses[0].name == nemesis.name
                    && combination.workload.name == workload.name
            })?;
            Some(*cell)
        };
        let is_used = |workload: &&Workload| {
            let mut used = cells.iter().map(|(combination, _)| combination.workload);
            used.any(|used| used.name == workload.name)
        };
        let workloads: Vec<_> = workloads().iter().filter(is_used).collect();
        let rows = nemeses().iter().map(|nemesis| GridRow {
            nemesis,
            cells: workloads
                .iter()
                .map(|workload| find(nemesis, workload))
                .collect(),
        });
        Self {
            store: &suite.stores[store].name,
            rows: rows
                .filter(|row| row.cells.iter().any(Option::is_some))
                .collect(),
            unreached: unreached(&cells),
            workloads,
        }
    }

    /// A sentence about the stages that were not reached, if there are any.
    pub(super) fn describe_unreached(&self) -> Option<String> {
        let names = self.unreached.join(", ");
        let store = self.store;
        (!names.is_empty())
            .then(|| format!("Stages and failpoints not reached on {store}: {names}."))
    }

    fn cells(&self) -> impl Iterator<Item = &'a Cell> {
        self.rows
            .iter()
            .flat_map(|row| &row.cells)
            .flatten()
            .copied()
    }

    /// Each reason for skipping cells, after the cells' name or number.
    fn describe_skipped(&self) -> Vec<String> {
        let pairs = self
            .cells()
            .filter_map(|cell| Some((cell.scenario.as_str(), cell.skip_reason()?)));
        let groups = rows::group_by_reason(pairs, 1).into_iter();
        groups
            .map(|(reason, names)| format!("{names} ({reason})"))
            .collect()
    }

    pub(super) fn html(&self) -> Markup {
        html! {
            section.grid {
                h2 { "Nemeses and workloads on " (self.store) }
                div.scrolls tabindex="0" role="group" aria-label={ "Results on " (self.store) } {
                    table {
                        thead {
                            tr {
                                th { span.sr { "Nemesis" } }
                                @for workload in &self.workloads {
                                    th.workload scope="col" title=(workload.about) { (workload.name) }
                                }
                            }
                        }
                        tbody { @for row in &self.rows { (self.row_html(row)) } }
                    }
                }
                @for line in self.describe_skipped() { p.small { "Skipped: " (line) "." } }
                @if self.cells().any(|cell| cell.runs.is_empty()) { p.small { "The empty cells have no finished run." } }
                @if let Some(unreached) = self.describe_unreached() { p.note { (unreached) } }
            }
        }
    }

    fn row_html(&self, row: &GridRow<'_>) -> Markup {
        html! {
            tr {
                th scope="row" title=(row.nemesis.about) { (row.nemesis.name) span { (row.nemesis.about) } }
                @for cell in &row.cells {
                    td { @if let Some(cell) = cell { (page::mark(cell, self.store, word(cell))) } }
                }
            }
        }
    }

    /// A line for each nemesis with mixed results. The others are only named.
    fn write(&self, text: &mut Text<'_>) {
        text.line(&format!("Nemeses and workloads on {}:", self.store));
        let (unstarted, started): (Vec<_>, Vec<_>) =
            self.rows.iter().partition(|row| row.is_unstarted());
        let (uniform, mixed): (Vec<_>, Vec<_>) = started
            .into_iter()
            .partition(|row| row.is_always(Outcome::Passed) || row.is_always(Outcome::NotRun));
        let names = self.workloads.iter().map(|workload| workload.name.as_str());
        if !mixed.is_empty() {
            text.line(&self.text_line("", names));
        }
        for row in mixed {
            let marks = row.cells.iter();
            let marks = marks.map(|cell| match cell {
                Some(cell) if !cell.runs.is_empty() => cell.outcome.mark(),
                _ => "",
            });
            text.line(&self.text_line(row.nemesis.name, marks));
        }
        for (label, outcome) in [
            ("All passed", Outcome::Passed),
            ("All skipped", Outcome::NotRun),
        ] {
            let rows = uniform.iter().filter(|row| row.is_always(outcome));
            let names: Vec<_> = rows.map(|row| row.nemesis.name).collect();
            if !names.is_empty() {
                text.row(label, &names.join(", "));
            }
        }
        for line in self.describe_skipped() {
            text.row("Skipped", &line);
        }
        if !unstarted.is_empty() {
            let names: Vec<_> = unstarted.iter().map(|row| row.nemesis.name).collect();
            text.row("Not started", &names.join(", "));
        }
        if !self.unreached.is_empty() {
            text.row("Not reached", &self.unreached.join(", "));
        }
        text.end();
    }

    fn text_line<'t>(&self, label: &str, cells: impl Iterator<Item = &'t str>) -> String {
        let mut line = format!("  {label:14}");
        for (cell, workload) in cells.zip(&self.workloads) {
            let width = workload.name.len().max(Outcome::Known.mark().len());
            line += &format!("  {cell:width$}");
        }
        line.trim_end().to_owned()
    }
}

impl GridRow<'_> {
    fn is_always(&self, outcome: Outcome) -> bool {
        let mut cells = self.cells.iter().flatten();
        cells.all(|cell| cell.outcome == outcome && !cell.runs.is_empty())
    }

    fn is_unstarted(&self) -> bool {
        self.cells.iter().flatten().all(|cell| cell.runs.is_empty())
    }
}

fn unreached<'a>(cells: &[(Combination, &'a Cell)]) -> Vec<&'a str> {
    let runs = cells.iter().flat_map(|(_, cell)| &cell.runs);
    let stories: Vec<_> = runs.filter_map(|run| run.story.as_ref()).collect();
    let planned = cells
        .iter()
        .filter(|(_, cell)| !cell.runs.is_empty())
        .flat_map(|(combination, _)| combination.stages());
    let missed = stories.iter().flat_map(|story| &story.guarantees.missed);
    let mut names: BTreeSet<&str> = planned.map(|stage| stage.name).collect();
    names.extend(missed.map(String::as_str));
    for name in stories.iter().flat_map(|story| &story.guarantees.reached) {
        names.remove(name.as_str());
    }
    names.into_iter().collect()
}

/// The short form of each grid. It precedes the summary, which must stay short.
pub fn grid_text(suite: &Suite) -> String {
    let mut text = Text::new(log::WIDTH).whole();
    for grid in grids(suite) {
        grid.write(&mut text);
    }
    text.text(false)
}

impl Cell {
    /// Whether a run of this combination reached or missed a stage that none of the stored stories names as such.
    pub fn learns_stages_from(&self, story: &crate::Story) -> bool {
        let stored = || self.runs.iter().filter_map(|run| run.story.as_ref());
        let is_new_hit = |name| stored().all(|old| !old.guarantees.reached.contains(name));
        let is_new_miss = |name| stored().all(|old| !old.guarantees.missed.contains(name));
        combination_of(self).is_some()
            && (story.guarantees.reached.iter().any(is_new_hit)
                || story.guarantees.missed.iter().any(is_new_miss))
    }
}
