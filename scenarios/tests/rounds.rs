//! Repeating a scenario's steps in rounds for as long as traffic lasts.

use scenarios::plan::{Action, Note, Plan, RoundGenerator};
use scenarios::{Overrides, Scenario, find, library, plan};

fn for_seconds(name: &str, seconds: u64) -> Plan {
    let overrides = Overrides {
        time_ms: Some(seconds * 1_000),
        ..Overrides::default()
    };
    plan(&find(name).unwrap(), 7, &overrides).unwrap()
}

fn note(plan: &Plan) -> &str {
    let Note::Chosen { name, value } = &plan.notes[0] else {
        panic!("{:?}", plan.notes)
    };
    assert_eq!(name, "rounds");
    value
}

#[test]
#[ignore = "slow"]
fn every_scenario_has_a_plan_for_ten_minutes() {
    let mut once = Vec::new();
    for scenario in library() {
        let short = plan(scenario, 7, &Overrides::default()).unwrap();
        let long = for_seconds(&scenario.name, 600);
        assert_eq!(
            long.steps[..short.steps.len()],
            short.steps,
            "{}",
            scenario.name
        );
        assert!(short.rounds.is_empty());
        if long.rounds.is_empty() && !long.steps.is_empty() {
            assert!(note(&long).contains("no faults after it"));
            once.push(scenario.name.as_str());
        }
        let waits: u64 = long.steps.iter().map(|step| step.after_us).sum();
        let least = long.rounds.len() as u64 * 1_000_000;
        assert!(long.rounds.is_empty() || waits.max(least) >= 590_000_000);
    }
    let long = for_seconds("random-kills", 600);
    assert_eq!(Plan::from_toml("plan.toml", &long.to_toml()).unwrap(), long);
    assert_eq!(
        once,
        [
            "compact-crash",
            "compact-resume",
            "force-new-cluster",
            "force-new-join",
            "force-new-learner",
            "learner",
            "upgrade",
            "upgrade-log",
            "upgrade-replace",
            "downgrade",
            "watch-buffer",
            "wal-purge",
            "snapshot-restore",
            "corrupt-periodic",
            "corrupt-compacted",
            "corrupt-compact-hash",
            "reconfig-strict",
            "removed-stuck-disk",
            "damaged-files",
            "rolling-restore",
            "force-removed",
            "remove-leader",
            "removed-leader-reads",
            "replace-member",
            "recovery",
            "recovery-eager",
            "recovery-alone",
            "recovery-extended",
            "defrag-window",
            "storm-auth",
        ]
    );
}

#[test]
fn each_round_starts_by_undoing_the_previous_one() {
    let long = for_seconds("auth-member-add", 60);
    let next = &long.steps[long.rounds[0]..];
    assert_eq!(next[0].action, Action::Heal);
    assert_eq!(next[1].action.name(), "member_remove");
    let long = for_seconds("auth-stale-permissions", 60);
    let next = &long.steps[long.rounds[0]..];
    assert_eq!(next[1].action.name(), "revoke_permission");
}

const DAY: u64 = 86_400;

fn with_rounds(plan: &Plan, count: usize) -> Plan {
    let mut generator = RoundGenerator::new(plan).unwrap().unwrap();
    let mut plan = plan.clone();
    for _ in 0..count {
        plan.push_round(generator.generate(|_| Vec::new()).unwrap());
    }
    plan
}

fn stored(plan: &Plan) -> Plan {
    Plan::from_toml("plan.toml", &plan.to_toml()).unwrap()
}

#[test]
fn generated_rounds_are_those_that_a_shorter_plan_lists() {
    let day = stored(&for_seconds("random-kills", DAY));
    assert_eq!(day.steps, for_seconds("random-kills", 7 * DAY).steps);
    assert!(day.traffic.clients.iter().all(|client| client.rate == 0));
    let listed = for_seconds("random-kills", 200);
    let generated = with_rounds(&day, listed.rounds.len() - day.rounds.len());
    assert_eq!(
        (generated.steps, generated.rounds),
        (listed.steps, listed.rounds)
    );
}

#[test]
#[ignore = "slow"]
fn every_scenario_that_repeats_can_generate_rounds() {
    for scenario in library() {
        if scenario.name == "rolling-restore" {
            continue;
        }
        let day = for_seconds(&scenario.name, DAY);
        if !day.rounds.is_empty() {
            assert_eq!(stored(&with_rounds(&day, 3)).rewound(), day);
        }
    }
}

#[test]
fn a_long_run_cannot_restore_a_backup() {
    let overrides = Overrides {
        time_ms: Some(DAY * 1_000),
        ..Overrides::default()
    };
    let error = plan(&find("rolling-restore").unwrap(), 7, &overrides).unwrap_err();
    assert!(error.to_string().contains("at most 10 min"), "{error}");
}

#[test]
fn a_segments_plan_has_its_own_rounds_and_is_rerun_from_the_first() {
    let day = for_seconds("auth-member-add", DAY);
    let whole = with_rounds(&day, 10);
    let (mut segment, last) = (whole.clone(), *whole.rounds.last().unwrap());
    let next = segment.forget_rounds_before(last, &[]);
    assert_eq!(next, day.steps.len());
    assert_eq!(segment.steps[next..], whole.steps[last..]);
    let added = &segment.traffic.clients[day.traffic.clients.len()..];
    assert!(!added.is_empty() && added.iter().all(|client| client.member == added[0].member));

    segment.note_reached(120_000);
    assert_eq!(stored(&segment).rewound(), day);
    let rerun = stored(&stored(&segment).for_rerun().unwrap());
    assert_eq!(rerun.traffic.time_ms, 240_000);
    assert!(rerun.more_rounds.is_none() && rerun.steps.starts_with(&whole.steps));
}

fn overnight(set: &[(&str, &str)]) -> Plan {
    let text =
        "name = 'n'\ntitle = 'N'\n[traffic]\ntime = '8 h'\n[[step]]\ndo = 'kill'\ntarget = 'm1'\n";
    let overrides = Overrides {
        set: Vec::from_iter(set.iter().map(|&(path, value)| (path.into(), value.into()))),
        ..Overrides::default()
    };
    plan(&Scenario::parse("n.toml", text).unwrap(), 1, &overrides).unwrap()
}

#[test]
fn overrides_and_the_stores_limits_apply_to_generated_rounds() {
    let night = stored(&overnight(&[
        ("step.1.target", "m2"),
        ("steps.*.after_us", "7"),
    ]));
    let last = with_rounds(&night, 1).steps.pop().unwrap();
    assert_eq!(last.after_us, 7);
    assert_eq!(last.action.target().unwrap().to_string(), "m2");
    let mut generator = RoundGenerator::new(&night).unwrap().unwrap();
    assert!(generator.generate(|_| vec!["unsupported".into()]).is_err());
}

#[test]
fn the_source_of_rounds_is_validated_and_cannot_hide_steps() {
    let text = overnight(&[]).to_toml();
    let (listed, _) = text.split_once("[more_rounds]").unwrap();
    for (step, why) in [
        (
            "do = 'swap', target = 'all', store = 'cmd:true'",
            "a round cannot be run",
        ),
        (
            "do = 'pause', target = 'm1'",
            "none of the first rounds' actions",
        ),
        ("do = 'kill', target = 'm9'", "neither a member"),
        ("do = 'kil'", "more_rounds.source:1"),
    ] {
        let text = format!("{listed}[more_rounds]\nsource = \"step = [{{ {step} }}]\"");
        let error = Plan::from_toml("plan.toml", &text).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

/// Earlier releases listed every round of a run of any length.
#[test]
fn a_plan_may_exceed_the_limit_for_toml_by_its_steps() {
    let long = for_seconds("random-kills", 10);
    let padding = " ".repeat(checker::history::limits::TOML.bytes as usize / 4);
    let text = long
        .to_toml()
        .replacen("  { after_us", &format!("{padding}{{ after_us"), 4);
    assert_eq!(Plan::from_toml("plan.toml", &text).unwrap(), long);

    for (right, wrong) in [
        ("background = false", "background = 0"),
        ("time_ms = ", "time_ms = x"),
    ] {
        let (before, after) = text.rsplit_once(right).unwrap();
        let error = Plan::from_toml("plan.toml", &[before, wrong, after].concat()).unwrap_err();
        let place = format!("plan.toml:{}:", before.matches('\n').count() + 1);
        assert!(error.to_string().starts_with(&place), "{place} {error}");
    }
}
