use super::*;

/// Each row fits together with one of these sets of rows.
const CONTEXTS: [[&str; 2]; 2] = [
    ["members:3", "setting:auth"],
    ["members:3", "setting:simulated-disk"],
];

#[test]
fn every_row_can_be_part_of_a_scenario() {
    let is_omitted = |wanted: &&Row| {
        CONTEXTS.iter().all(|context| {
            let is_chosen = |row: &Row| row.name == wanted.name || context.contains(&&*row.name);
            let draft = Draft::new("s", "", Length::Long);
            let composed = extend(draft, 1, |row| u8::from(is_chosen(row)).into());
            !composed.rows.contains(&&*wanted.name)
        })
    };
    let omitted: Vec<_> = rows()
        .iter()
        .filter(is_omitted)
        .map(|row| &row.name)
        .collect();
    assert_eq!(omitted, [""; 0]);
}

#[test]
fn an_action_without_an_entry_joins_with_the_action_that_undoes_it() {
    let composed = compose_with("s", 1, "", |row| {
        u8::from(row.name == "step:terminate").into()
    });
    let plan = crate::plan(&composed.scenario, 1, &Overrides::default()).unwrap();
    let actions: Vec<_> = plan.steps.iter().map(|step| step.action.name()).collect();
    assert_eq!(actions, ["terminate", "restart", "heal", "heal"]);
}

#[test]
fn the_faults_of_a_comparison_are_brief() {
    for wanted in rows().iter().filter(|row| row.name.starts_with("step:")) {
        let is_chosen = |row: &Row| row.name == wanted.name || row.name == "members:3";
        let composed = compose_with("s", 1, "", |row| u8::from(is_chosen(row)).into());
        let plan = crate::plan(&composed.scenario, 1, &Overrides::default()).unwrap();
        let longest = plan.steps.iter().map(|step| step.after_us).max();
        assert!(longest < Some(1_500_000), "{}", wanted.name);
    }
}

#[test]
fn a_row_that_contradicts_the_others_is_omitted() {
    let is_chosen = |row: &Row| ["step:move_leader", "step:compact"].contains(&&*row.name);
    let composed = compose_with("s", 1, "", |row| u8::from(is_chosen(row)).into());
    assert_eq!(composed.rows, ["step:compact"]);
}

#[test]
fn no_follower_falls_behind_if_the_quorum_needs_it() {
    let is_chosen = |row: &Row| ["members:2", "step:fall_behind"].contains(&&*row.name);
    let composed = compose_with("s", 1, "", |row| u8::from(is_chosen(row)).into());
    assert_eq!(composed.rows, ["members:2"]);
}

#[test]
#[ignore = "slow"]
fn a_composed_scenario_is_valid_with_any_seed() {
    for seed in 0..40 {
        let fields = ["", CRASH_STATES][seed as usize % 2];
        let text = compose_with("s", seed, fields, |row| row.probability)
            .scenario
            .text;
        for text in [with_function_kill(&text, seed), text] {
            let scenario = Scenario::parse("composed.toml", &text)
                .unwrap_or_else(|error| panic!("{error}\n{text}"));
            let plan = crate::plan(&scenario, seed, &Overrides::default()).unwrap();
            assert!(plan.is_composed(), "{text}");
        }
    }
    assert_eq!(compose(3), compose(3));
}

#[test]
fn a_title_makes_only_an_older_scenario_composed() {
    let plan_of = |fields: &str| {
        let text = format!("title = '{TITLE}'\n{fields}");
        let scenario = Scenario::parse("s.toml", &text).unwrap();
        crate::plan(&scenario, 1, &Overrides::default()).unwrap()
    };
    assert!(!plan_of("name = 'own'").is_composed());
    assert!(plan_of("name = 'composed-7'").is_composed());
    let mut marked = plan_of("name = 'own'\ncomposed = true");
    marked.note_left_out("a flag".into());
    marked.clear_choices();
    assert!(marked.is_composed());
    assert_eq!(marked.omissions(crate::plan::Omission::Part), ["a flag"]);
}
