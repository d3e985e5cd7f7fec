//! Cases that take each bug with a defect one step beyond its scenario.
//!
//! The scenario's victim is fixed, so the test knows from the steps alone which members the bug can have damaged. These
//! cases are named `further-ID-STEP`, and run both under `run` and under `ci`.

use scenarios::bugs::{self, Bug};
use scenarios::stream::Stream;
use toml::Value;

use super::bugs::{copy_of, first_affected};
use super::case::{Case, ScenarioFile, Truth};
use super::machine::Machine;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extension {
    Compaction,
    Restart,
    Pause,
    SecondVictim,
    AnotherMember,
}

/// The member that a scenario damages.
#[derive(Clone, Copy)]
enum Victim {
    /// A step chooses it among three members. The case chooses m2, and then m3.
    Chosen,
    /// It joins three members.
    Newcomer,
    /// The steps do not say, or it is the only member left.
    Unknown,
}

impl Victim {
    fn of(steps: &[Value]) -> Self {
        let has_action = |action: &str| steps.iter().any(|step| text(step, "do") == action);
        if has_action("force_new_cluster") {
            Self::Unknown
        } else if has_action("member_add") {
            Self::Newcomer
        } else if steps.iter().any(chooses_victim) {
            Self::Chosen
        } else {
            Self::Unknown
        }
    }

    fn target(self) -> &'static str {
        match self {
            Self::Chosen => "m2",
            Self::Newcomer => "m4",
            Self::Unknown => "leader",
        }
    }

    /// A member that joins later is not among them, since it may copy the damage.
    fn sound_members(self, extension: Extension) -> &'static [&'static str] {
        match (self, extension) {
            (Self::Chosen, Extension::SecondVictim) => &["m1"],
            (Self::Chosen, _) => &["m1", "m3"],
            (Self::Newcomer, _) => &["m1", "m2", "m3"],
            (Self::Unknown, _) => &[],
        }
    }
}

fn text<'a>(step: &'a Value, field: &str) -> &'a str {
    step.get(field).and_then(Value::as_str).unwrap_or_default()
}

fn chooses_victim(step: &Value) -> bool {
    matches!(text(step, "target"), "random" | "follower")
}

/// Replaces each `repeat` by its repetitions.
fn unroll(steps: &[Value]) -> Vec<Value> {
    let unroll_step = |step: &Value| match step.get("repeat").and_then(Value::as_integer) {
        Some(times) => vec![unroll(step["steps"].as_array().unwrap()); times as usize].concat(),
        None => vec![step.clone()],
    };
    steps.iter().flat_map(unroll_step).collect()
}

fn with_victim(steps: &[Value], member: &str) -> Vec<Value> {
    let mut steps = steps.to_vec();
    for step in steps.iter_mut().filter(|step| chooses_victim(step)) {
        step["target"] = member.into();
    }
    steps
}

impl Extension {
    const ALL: [Self; 5] = [
        Self::Compaction,
        Self::Restart,
        Self::Pause,
        Self::SecondVictim,
        Self::AnotherMember,
    ];

    /// `steps` are those of the unchanged scenario.
    fn add_to(self, mut file: ScenarioFile, steps: &[Value], victim: &str) -> ScenarioFile {
        let outage = |start: &str, end: &str| {
            format!(
                "do = '{start}', after = '500 ms', target = '{victim}', as = 'again'
                do = '{end}', after = '700 ms', target = 'again'"
            )
        };
        let file = match self {
            Self::Compaction => file.append("do = 'compact', after = '500 ms'"),
            Self::Restart => file.append(&outage("kill", "restart")),
            Self::Pause => file.append(&outage("pause", "resume")),
            Self::SecondVictim => {
                file.steps().extend(with_victim(steps, "m3"));
                file.steps()
                    .sort_by_key(|step| text(step, "phase") != "setup");
                file
            }
            Self::AnotherMember => file
                .set("cluster.flags = ['--strict-reconfig-check=false']")
                .append(
                    "do = 'member_add', after = '500 ms', learner = true, as = 'another'
                    do = 'member_promote', target = 'another'",
                ),
        };
        file.append("do = 'sleep', after = '800 ms'")
    }
}

/// `None` unless the bug has a scenario, and one of the tested releases has the bug.
fn case(bug: &'static Bug, extension: Extension, seed: u64) -> Option<Case> {
    let scenario = bug.scenarios.first()?;
    let store = first_affected(bug)?;
    let mut file = copy_of(scenario).set("traffic = { rate = 15, readers = 0 }");
    let steps = unroll(file.steps());
    let victim = Victim::of(&steps);
    *file.steps() = with_victim(&steps, "m2");
    let name = format!("further-{}-{extension:?}", bug.id).replace(' ', "-");
    let file = extension.add_to(file, &steps, victim.target());
    assert!(file.plan(store).is_some(), "{name}:\n{}", file.text());
    Some(Case {
        features: format!("scenario={scenario} store={store:?}"),
        scenario: file,
        seed: Stream::new(seed, &name).bits(),
        name,
        store,
        machine: Machine::Plain,
        segment_size: None,
        truth: Truth::Damaging {
            bug,
            sound_members: victim.sound_members(extension),
        },
    })
}

pub(super) fn cases(seed: u64) -> Vec<Case> {
    let with_defect = bugs::record().iter().filter(|bug| bug.defect.is_some());
    let mut extensions = Extension::ALL;
    let mut cases = Vec::new();
    for bug in with_defect {
        // Otherwise the sample of every fifth case would have only one kind of extension.
        extensions.rotate_left(1);
        cases.extend(
            extensions
                .iter()
                .filter_map(|extension| case(bug, *extension, seed)),
        );
    }
    cases
}
