//! Generates a plan from a scenario file and a seed.

use std::cell::RefCell;
use std::collections::BTreeSet;

use checker::verdict::Guarantee;
use toml::de::DeTable;

use crate::cluster::{AuthPlan, UserPlan};
use crate::compose::swarm::CHOICES;
use crate::compose::{COMPOSED, is_from_earlier_release};
use crate::draft::Draft;
use crate::error::{At, Error, Flaw, Problem};
use crate::field::{Source, Table};
use crate::fields::Fields;
use crate::origin::ScenarioOrigin;
use crate::plan::{
    ExpectedVerdict, MoreRounds, Note, PLAN_MAJOR, PLAN_MINOR, Plan, PlanOrigin, SEED_SCHEME,
};
use crate::stores::pin::StorePin;
use crate::variation::{KEEPS_KNOWN_BUGS, VARIATIONS};
use crate::{Overrides, Scenario, bugs, check, cluster, edit, library, overrides, steps, traffic};

/// The number of seeds with which a scenario file is validated: enough to sample every option of a field that has only
/// a few.
const CHECKED_SEEDS: u64 = 64;

/// If a scenario file states a longer time than this, its steps repeat as with `--for`.
const ONE_ROUND_MS_MAX: u64 = 3_600_000;

/// Generates a scenario's plan. The same seed and overrides give the same plan, byte for byte.
/// Fails with [`Error::Set`] if an override is invalid, or [`Error::Plan`] if the overridden plan cannot be run.
pub fn plan(scenario: &Scenario, seed: u64, overrides: &Overrides) -> Result<Plan, Error> {
    overrides::check_flags(overrides)?;
    // The runner applies the choices, since they depend on the store.
    if overrides.set.iter().any(|(path, _)| path == CHOICES) && scenario.combination().is_some() {
        let mut others = overrides.clone();
        others.set.retain(|(path, _)| path != CHOICES);
        return plan(scenario, seed, &others);
    }
    // A `--set` that does not fit the plan is tried as a field of the scenario.
    let mut edits = Vec::new();
    let mut result = generate(scenario, seed, overrides, &edits);
    while let Err(Error::Set {
        path,
        value,
        message,
    }) = &mut result
        && edit::is_editable(path)
    {
        edits.push((path.clone(), value.clone()));
        match generate_with_companions(scenario, seed, overrides, &mut edits) {
            Err(Error::File { problems, .. }) => {
                let problems = problems.iter();
                message.extend(
                    problems.map(|problem| {
                        format!("\n  as a field of the scenario: {}", problem.message)
                    }),
                );
                break;
            }
            edited => result = edited,
        }
    }
    result
}

/// Like [`generate`]. Some fields are valid only together, so if the edited scenario is invalid, this adds the other `--set`
/// values to `edits`, except those that add a problem or are not needed.
fn generate_with_companions(
    scenario: &Scenario,
    seed: u64,
    overrides: &Overrides,
    edits: &mut Vec<(String, String)>,
) -> Result<Plan, Error> {
    let count_problems =
        |edits: &[(String, String)]| match generate(scenario, seed, overrides, edits) {
            Err(Error::File { problems, .. }) => problems.len(),
            _ => 0,
        };
    if count_problems(edits) > 0 {
        let mut all = overrides.set.clone();
        all.retain(|(path, _)| edit::is_editable(path));
        for companion in overrides.set.iter().filter(|set| !edits.contains(set)) {
            let mut without = all.clone();
            without.retain(|set| set != companion);
            if count_problems(&without) < count_problems(&all).max(1) {
                all = without;
            }
        }
        *edits = all;
    }
    generate(scenario, seed, overrides, edits)
}

/// Generates a plan. `edits` are those of `overrides.set` that apply to the scenario.
fn generate(
    scenario: &Scenario,
    seed: u64,
    overrides: &Overrides,
    edits: &[(String, String)],
) -> Result<Plan, Error> {
    let Scenario { file, text, .. } = scenario;
    let sample = |overrides: &Overrides| {
        read_edited(file, text, edits, |root| {
            GeneratedPlan::new(root, seed, overrides)
        })
    };
    let mut drawn = sample(overrides)?;
    if overrides.time_ms.is_none() && drawn.plan.traffic.time_ms > ONE_ROUND_MS_MAX {
        drawn = sample(&Overrides {
            time_ms: Some(drawn.plan.traffic.time_ms),
            ..overrides.clone()
        })?;
    }
    if !drawn.draft.flaws.is_empty() {
        return Err(check::refuse(&drawn.plan, &drawn.draft.flaws));
    }
    let bounds = drawn.draft.bounds.unwrap_or_default();
    let mut plan = overrides::apply(drawn.plan, overrides, edits, &bounds)?;
    if drawn.draft.has_more_rounds {
        plan.more_rounds = Some(MoreRounds::new(
            text,
            drawn.draft.releases,
            &overrides.set,
            edits,
        ));
    }
    let flaws = check::flaws(&plan);
    if !flaws.is_empty() {
        return Err(check::refuse(&plan, &flaws));
    }
    let flaws = check::cluster_fit::flaws(&plan);
    // Hunt directories hold scenarios that earlier versions composed. Like stored plans, they still run.
    if flaws.is_empty() || plan.is_composed() {
        return Ok(plan);
    }
    let placed = read_edited(file, text, edits, |root| {
        GeneratedPlan::new(root, seed, overrides).report(root.source, &flaws);
    });
    Err(placed.err().unwrap_or_else(|| check::refuse(&plan, &flaws)))
}

/// Builds the error for a step that the store cannot execute, located in the scenario file. `step` counts from 0.
pub fn refuse_step(scenario: &Scenario, plan: &Plan, step: usize, message: String) -> Error {
    let flaws = [Flaw {
        at: At::Step(step),
        message,
    }];
    let placed = read(&scenario.file, &scenario.text, |root| {
        let drawn = GeneratedPlan::new(root, plan.seed, &Overrides::default());
        drawn.report(root.source, &flaws);
    });
    placed.err().unwrap_or_else(|| check::refuse(plan, &flaws))
}

impl Scenario {
    /// Parses a scenario file. `file` is its name in error messages.
    ///
    /// Also checks the plans of several seeds, to find problems that only some samples cause, such as restarting a
    /// member that was never stopped. The error lists every problem with its line and column.
    pub fn parse(file: &str, text: &str) -> Result<Self, Error> {
        let mut scenario = Self::checked(file, text, CHECKED_SEEDS)?;
        scenario.origin = ScenarioOrigin::of_file(&scenario.name, text);
        Ok(scenario)
    }

    /// Parses a built-in scenario. A test validates these fully, so startup checks only one seed.
    pub(crate) fn built_in(file: &str, text: &str) -> Result<Self, Error> {
        Self::checked(file, text, 1)
    }

    fn checked(file: &str, text: &str, seeds: u64) -> Result<Self, Error> {
        let checked = |root: &Table<'_>, seed| {
            let drawn = GeneratedPlan::new(root, seed, &Overrides::default());
            drawn.report_flaws(root.source);
            drawn
        };
        let first = read(file, text, |root| {
            let first = checked(root, 0);
            (1..seeds)
                .take_while(|_| root.source.is_valid())
                .for_each(|seed| drop(checked(root, seed)));
            first
        })?;
        let of_targets = first.locate(&check::warnings(&first.plan));
        let GeneratedPlan { plan, about, draft } = first;
        let warnings = Problem::all_at(text, [of_targets, draft.warnings].concat());
        Ok(Self {
            name: plan.scenario,
            title: plan.title,
            issue: plan.issue,
            about,
            releases: draft.releases,
            passed_over: warnings,
            file: file.into(),
            text: text.into(),
            origin: ScenarioOrigin::File,
            generates_requests: plan.traffic.requests.is_some(),
        })
    }
}

/// Calls `with` on a file's root table, and fails with every problem that it reported.
pub(crate) fn read<T>(
    file: &str,
    text: &str,
    with: impl FnOnce(&Table<'_>) -> T,
) -> Result<T, Error> {
    read_edited(file, text, &[], with)
}

/// Like [`read`], after setting the fields at these paths to these values.
pub(crate) fn read_edited<T>(
    file: &str,
    text: &str,
    edits: &[(String, String)],
    with: impl FnOnce(&Table<'_>) -> T,
) -> Result<T, Error> {
    let refuse = |problems| Error::File {
        file: file.into(),
        problems,
    };
    let mut content =
        DeTable::parse(text).map_err(|error| refuse(vec![Problem::from_toml(text, &error)]))?;
    for (path, value) in edits {
        edit::set(content.get_mut(), path, value)
            .map_err(|message| refuse(vec![Problem::at(text, 0..0, message)]))?;
    }
    let source = Source {
        text,
        problems: RefCell::default(),
    };
    let done = with(&Table {
        source: &source,
        label: String::new(),
        place: content.span(),
        content: Some(content.get_ref()),
    });
    match source.problems.take() {
        problems if problems.is_empty() => Ok(done),
        problems => Err(refuse(Problem::all_at(text, problems))),
    }
}

/// The plan generated from a file and a seed. Meaningless if the file has problems.
pub(crate) struct GeneratedPlan {
    pub(crate) plan: Plan,
    about: String,
    pub(crate) draft: Draft,
}

impl GeneratedPlan {
    pub(crate) fn new(root: &Table<'_>, seed: u64, overrides: &Overrides) -> Self {
        let mut draft = Draft::new(seed);
        draft.bounds = (!overrides.set.is_empty()).then(Vec::new);
        let mut f = Fields::new(root.clone(), "", &mut draft);
        let name = f.require("name", "");
        if let Some(name) = &name {
            f.draft.origin(At::Head, name.place(), "name");
        }
        let name = name.and_then(|name| name.string()).unwrap_or_default();
        let title = f.string("title");
        let issue = f.optional("issue").unwrap_or_default();
        let about = f.optional("about").unwrap_or_default();
        let origin = if f.boolean(COMPOSED, is_from_earlier_release(&name, &title)) {
            f.draft.note(COMPOSED, "true");
            PlanOrigin::Composed
        } else {
            PlanOrigin::Scenario
        };
        f.draft.releases = releases(&mut f, overrides);
        let known = Guarantee::ALL.map(|guarantee| (guarantee.name(), guarantee));
        let tests = f
            .take("tests")
            .map(|field| field.known(&field.strings(), "guarantee", &known));
        let table = f.section("cluster");
        let cluster = f.read_part(At::Cluster, table, "cluster", |f| {
            cluster::read(f, overrides)
        });
        let auth = f.take("auth").map(|field| field.table());
        let auth = auth.map(|table| f.read_part(At::Auth, table, "auth", self::auth));
        let traffic = f.section("traffic");
        f.draft.cast.members = cluster.members;
        f.draft.component("steps");
        let (mut steps, mut rounds) = (Vec::new(), Vec::new());
        if let Some(field) = f.take("step") {
            steps::read(&mut f, &field, &mut steps);
            if let Some(time) = overrides.time_ms {
                rounds = steps::rounds::read(&mut f, &field, time, &mut steps);
            }
        }
        let traffic = f.read_part(At::Traffic, traffic, "traffic", |f| {
            traffic::read(f, auth.as_ref(), overrides)
        });
        let limits = f.take("limit");
        let keeps_known_bugs = read_variations(&mut f);
        f.finish();
        let shadows_built_in =
            !keeps_known_bugs && library::shadows_built_in(&name, root.source.text);
        let mut expect = bugs::expectations_of(&name, shadows_built_in);
        // A variation may remove the trigger of a bug.
        if keeps_known_bugs
            && expect
                .iter()
                .any(|row| row.verdict == ExpectedVerdict::Violated)
        {
            expect.clear();
        }
        let mut plan = Plan {
            typed: Vec::new(),
            major: PLAN_MAJOR,
            minor: PLAN_MINOR,
            build: "gauntlet".into(),
            scenario: name,
            shadows_built_in,
            title,
            issue,
            seed,
            seed_scheme: SEED_SCHEME.into(),
            origin,
            shrunk: false,
            external_clients: false,
            store: StorePin::default(),
            notes: std::mem::take(&mut f.draft.notes),
            rounds,
            more_rounds: None,
            reached_ms: None,
            tests: tests.unwrap_or_default(),
            cluster,
            auth,
            traffic,
            planted: None,
            swaps: Vec::new(),
            under_test: None,
            steps,
            limits: Vec::new(),
            expect,
        };
        if let Some(field) = limits {
            plan.limits = crate::limits::read(&mut f, &field, &plan);
        }
        plan.add_delay_environment();
        Self { plan, about, draft }
    }

    /// Adds the problems of meaning to those of form, except for any that may only follow from those.
    fn report_flaws(&self, source: &Source<'_>) {
        let Draft {
            flaws: unresolved,
            incomplete,
            invalid_parts,
            ..
        } = &self.draft;
        let unknown_targets = unresolved
            .iter()
            .filter_map(|flaw| Some((flaw.at.step()?, true)));
        let incomplete = Vec::from_iter(incomplete.iter().copied().chain(unknown_targets));
        // The placeholder of a target is "all".
        let is_unknown = |(index, is_kept): &&(usize, bool)| {
            !is_kept
                || self
                    .plan
                    .steps
                    .get(*index)
                    .is_none_or(|step| step.action.target() == Some(&steps::Target::All))
        };
        let first = incomplete
            .iter()
            .filter(is_unknown)
            .map(|(index, _)| *index)
            .min();
        let placeholders = BTreeSet::from_iter(
            incomplete
                .iter()
                .filter(|(_, is_kept)| *is_kept)
                .map(|(index, _)| *index),
        );
        let is_certain = |flaw: &Flaw| match flaw.at.step() {
            Some(step) => {
                let has_invalid_setup = invalid_parts
                    .iter()
                    .any(|part| matches!(part, At::Cluster | At::Auth));
                let is_consequence =
                    first.is_some_and(|first| first <= step) && flaw.depends_on_earlier_steps();
                !placeholders.contains(&step) && !has_invalid_setup && !is_consequence
            }
            None => {
                source.is_valid() || flaw.at == At::Cluster && !invalid_parts.contains(&At::Cluster)
            }
        };
        let mut flaws = check::flaws(&self.plan);
        // The command line can repair these, so they do not fail a file on their own.
        if !source.is_valid() || !flaws.is_empty() || !unresolved.is_empty() {
            let unfit = check::cluster_fit::flaws(&self.plan).into_iter();
            let flawed = BTreeSet::from_iter(flaws.iter().filter_map(|flaw| flaw.at.step()));
            flaws.extend(
                unfit.filter(|flaw| flaw.at.step().is_none_or(|step| !flawed.contains(&step))),
            );
            flaws.extend(check::warnings(&self.plan));
        }
        flaws.retain(is_certain);
        self.report(source, &[unresolved.clone(), flaws].concat());
    }

    fn report(&self, source: &Source<'_>, flaws: &[Flaw]) {
        source.problems.borrow_mut().extend(self.locate(flaws));
    }

    /// The byte offset in the file and the message of each flaw.
    fn locate(&self, flaws: &[Flaw]) -> Vec<(usize, String)> {
        let locate = |Flaw { at, message }: &Flaw| {
            let origin = self.draft.origins.iter().find(|origin| origin.0 == *at);
            let (offset, label) =
                origin.map_or((0, "expect"), |(_, place, label)| (place.start, label));
            (offset, format!("{label}: {message}"))
        };
        flaws.iter().map(locate).collect()
    }
}

impl<'t> Fields<'t, '_> {
    /// Reads a section such as `[cluster]`, and notes if it is invalid.
    fn read_part<T>(
        &mut self,
        at: At,
        table: Table<'t>,
        name: &str,
        read: impl FnOnce(Fields<'t, '_>) -> T,
    ) -> T {
        self.draft.origin(at, table.place.clone(), name);
        let problems = self.table.source.count_problems();
        let part = read(self.of(table, format!("{name}.")));
        if self.table.source.count_problems() > problems {
            self.draft.invalid_parts.push(at);
        }
        part
    }
}

/// Records the variations of a varied scenario, and returns whether it keeps the known bugs of its name. The fields are
/// taken only if present, so that errors never suggest them.
fn read_variations(f: &mut Fields<'_, '_>) -> bool {
    if f.table
        .content
        .is_none_or(|file| file.get(VARIATIONS).is_none())
    {
        return false;
    }
    let names = f.strings(VARIATIONS).unwrap_or_default();
    f.draft.note(VARIATIONS, names.join(", "));
    f.boolean(KEEPS_KNOWN_BUGS, false)
}

/// The stores that members are upgraded or downgraded to. The command line can override the scenario's list.
fn releases(f: &mut Fields<'_, '_>, overrides: &Overrides) -> Vec<String> {
    let named = f.strings("releases");
    if overrides.releases.is_empty() {
        return named.unwrap_or_default();
    }
    if named.is_none() {
        f.draft.flaws.push(Flaw {
            at: At::Head,
            message: "--releases is for scenarios that have a list of releases, such as upgrade"
                .into(),
        });
    }
    let given = Note::given("releases", overrides.releases.join(", "));
    f.draft.notes.push(given);
    overrides.releases.clone()
}

fn auth(mut f: Fields<'_, '_>) -> AuthPlan {
    let users = f.section("users").entries().into_iter();
    let write_only = f.section("write_only").entries();
    f.finish();
    let mut users: Vec<_> = users
        .map(|(name, field)| UserPlan {
            name: name.into_inner(),
            prefixes: field.strings(),
            write_only: Vec::new(),
        })
        .collect();
    for (name, field) in write_only {
        let (name, write_only) = (name.into_inner(), field.strings());
        match users.iter_mut().find(|user| user.name == name) {
            Some(user) => user.write_only = write_only,
            None => users.push(UserPlan {
                name,
                prefixes: Vec::new(),
                write_only,
            }),
        }
    }
    AuthPlan { users }
}
