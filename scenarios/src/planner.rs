//! Draws a plan from a scenario file and a seed.

use std::cell::RefCell;

use checker::verdict::Guarantee;
use toml::de::DeTable;

use crate::cluster::{AuthPlan, UserPlan};
use crate::draft::Draft;
use crate::error::{At, Error, Flaw, Problem};
use crate::field::{Source, Table};
use crate::fields::Fields;
use crate::plan::{PLAN_MAJOR, PLAN_MINOR, Plan, SEED_SCHEME};
use crate::steps::Cast;
use crate::stores::pin::StorePin;
use crate::stream::Stream;
use crate::{Overrides, Scenario, bugs, check, cluster, overrides, steps, traffic};

/// Seeds of the plans that a file is checked with: enough that any choice among a few is met.
const CHECKED_SEEDS: u64 = 64;

/// Draws the plan of a scenario: the same seed and overrides give the same plan, byte for byte.
/// Fails with [`Error::Set`] where an override does not fit, [`Error::Plan`] where the plan cannot be run with the
/// overrides (a scenario alone was checked when it was read).
pub fn plan(scenario: &Scenario, seed: u64, overrides: &Overrides) -> Result<Plan, Error> {
    if let Some(members) = overrides.members {
        cluster::members(members)
            .map_err(|message| Error::Plan(vec![format!("--members: {message}")]))?;
    }
    let Scenario { file, text, .. } = scenario;
    let drawn = read(file, text, |root| Drawn::new(root, seed, overrides))?;
    if !drawn.draft.flaws.is_empty() {
        return Err(check::refuse(&drawn.plan, &drawn.draft.flaws));
    }
    let plan = overrides::apply(drawn.plan, overrides)?;
    let flaws = check::flaws(&plan);
    if !flaws.is_empty() {
        return Err(check::refuse(&plan, &flaws));
    }
    let flaws = check::cluster_fit::flaws(&plan);
    // Hunt directories hold scenarios that earlier versions composed. Like stored plans, they still run.
    if flaws.is_empty() || plan.title == crate::compose::TITLE {
        return Ok(plan);
    }
    let placed = read(file, text, |root| {
        Drawn::new(root, seed, overrides).report(root.source, &flaws);
    });
    Err(placed.err().unwrap_or_else(|| check::refuse(&plan, &flaws)))
}

/// What is wrong with a step of a scenario's plan, counted from 0, that only its store could show: at its
/// place in the file.
pub fn refuse_step(scenario: &Scenario, plan: &Plan, step: usize, message: String) -> Error {
    let flaws = [Flaw {
        at: At::Step(step),
        message,
    }];
    let seed = plan.seed.parse().unwrap_or_default();
    let placed = read(&scenario.file, &scenario.text, |root| {
        let drawn = Drawn::new(root, seed, &Overrides::default());
        drawn.report(root.source, &flaws);
    });
    placed.err().unwrap_or_else(|| check::refuse(plan, &flaws))
}

impl Scenario {
    /// Reads the text of a scenario file; `file` is what errors call it.
    ///
    /// Besides its syntax, the plans of some seeds are checked, so that what only some draws would
    /// show (a restart of a member that was never stopped) is found here.
    /// The error: every problem found, with line and column.
    pub fn parse(file: &str, text: &str) -> Result<Self, Error> {
        Self::checked(file, text, CHECKED_SEEDS)
    }

    /// One that comes with gauntlet. It is checked by a test, not each time that gauntlet starts.
    pub(crate) fn built_in(file: &str, text: &str) -> Result<Self, Error> {
        Self::checked(file, text, 1)
    }

    fn checked(file: &str, text: &str, seeds: u64) -> Result<Self, Error> {
        let checked = |root: &Table<'_>, seed| {
            let drawn = Drawn::new(root, seed, &Overrides::default());
            if root.source.is_sound() {
                drawn.report_flaws(root.source);
            }
            drawn
        };
        let Drawn { plan, about, draft } = read(file, text, |root| {
            let first = checked(root, 0);
            (1..seeds)
                .take_while(|_| root.source.is_sound())
                .for_each(|seed| drop(checked(root, seed)));
            first
        })?;
        Ok(Self {
            name: plan.scenario,
            title: plan.title,
            issue: plan.issue,
            about,
            releases: draft.releases,
            passed_over: draft.passed_over.into_iter().collect(),
            file: file.into(),
            text: text.into(),
        })
    }
}

/// Does something with a file's table, and gives every problem that was reported meanwhile.
fn read<T>(file: &str, text: &str, with: impl FnOnce(&Table<'_>) -> T) -> Result<T, Error> {
    let refuse = |mut problems: Vec<Problem>| {
        problems.sort();
        problems.dedup();
        Error::File {
            file: file.into(),
            problems,
        }
    };
    let content =
        DeTable::parse(text).map_err(|error| refuse(vec![Problem::from_toml(text, &error)]))?;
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
        problems => Err(refuse(problems)),
    }
}

/// The plan of a file and a seed; of no use where the file has problems.
struct Drawn {
    plan: Plan,
    about: String,
    draft: Draft,
}

impl Drawn {
    fn new(root: &Table<'_>, seed: u64, overrides: &Overrides) -> Self {
        let mut draft = Draft {
            seed,
            stream: Stream::new(seed, "cluster"),
            drawn: Vec::new(),
            cast: Cast::default(),
            step: 0,
            room: 0,
            releases: Vec::new(),
            next: None,
            flaws: Vec::new(),
            passed_over: None,
            origins: Vec::new(),
        };
        let mut f = Fields::new(root.clone(), "", &mut draft);
        let name = f.require("name", "");
        if let Some(name) = &name {
            f.draft.origin(At::Head, name.place(), "name");
        }
        let name = name.and_then(|name| name.string()).unwrap_or_default();
        let title = f.string("title");
        let issue = f.optional("issue").unwrap_or_default();
        let about = f.optional("about").unwrap_or_default();
        f.draft.releases = releases(&mut f, overrides);
        let known = Guarantee::ALL.map(|one| (one.name(), one));
        let tests = f
            .take("tests")
            .map(|field| field.known(&field.strings(), "guarantee", &known));
        let table = f.section("cluster");
        let cluster = cluster::read(f.part(At::Cluster, table, "cluster"), overrides);
        let auth = f.take("auth").map(|field| field.table());
        let auth = auth.map(|table| self::auth(f.part(At::Auth, table, "auth")));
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
        let traffic = f.part(At::Traffic, traffic, "traffic");
        let traffic = traffic::read(traffic, auth.as_ref(), overrides);
        // Files of the first release have it. It is no field of today's, so that nobody is offered it.
        if f.table.content.is_some_and(|it| it.get("expect").is_some()) {
            let expect = f.take("expect");
            f.draft.passed_over = expect.map(|field| {
                let why = "expect: passed over: what is expected follows from the known bugs, see \
                           `gauntlet list --bugs`; add yours by --known FILE";
                Problem::at(field.source.text, field.place(), why)
            });
        }
        f.finish();
        let expect = bugs::expectations(&name);
        let plan = Plan {
            typed: Vec::new(),
            major: PLAN_MAJOR,
            minor: PLAN_MINOR,
            build: "gauntlet".into(),
            scenario: name,
            title,
            issue,
            seed: seed.to_string(),
            seed_scheme: SEED_SCHEME.into(),
            store: StorePin::default(),
            drawn: std::mem::take(&mut draft.drawn),
            rounds,
            tests: tests.unwrap_or_default(),
            cluster,
            auth,
            traffic,
            planted: None,
            swaps: Vec::new(),
            under_test: None,
            steps,
            expect,
        };
        Self { plan, about, draft }
    }

    /// Reports everything wrong with the plan, at its place in the file.
    fn report_flaws(&self, source: &Source<'_>) {
        let flaws = match self.draft.flaws.is_empty() {
            true => check::flaws(&self.plan),
            false => self.draft.flaws.clone(),
        };
        self.report(source, &flaws);
    }

    fn report(&self, source: &Source<'_>, flaws: &[Flaw]) {
        for Flaw { at, message } in flaws {
            let origin = self.draft.origins.iter().find(|origin| origin.0 == *at);
            let (place, label) = match origin {
                Some((_, place, label)) => (place.clone(), label.as_str()),
                None => (0..0, "expect"),
            };
            source.problem(place, format!("{label}: {message}"));
        }
    }
}

impl<'t> Fields<'t, '_> {
    /// The fields of one part of the plan.
    fn part(&mut self, at: At, table: Table<'t>, name: &str) -> Fields<'t, '_> {
        self.draft.origin(at, table.place.clone(), name);
        self.of(table, format!("{name}."))
    }
}

/// The stores that members go through: those of the command line, where the scenario names some.
fn releases(f: &mut Fields<'_, '_>, overrides: &Overrides) -> Vec<String> {
    let named = f.strings("releases");
    if overrides.releases.is_empty() {
        return named.unwrap_or_default();
    }
    if named.is_none() {
        f.draft.flaws.push(Flaw {
            at: At::Head,
            message:
                "--releases is for scenarios that name releases to go through, as upgrade does"
                    .into(),
        });
    }
    let given = format!("{} (given)", overrides.releases.join(", "));
    f.draft.note("releases", given);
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
