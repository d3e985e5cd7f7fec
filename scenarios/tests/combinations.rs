//! Scenarios that combine nemeses with a workload.

use std::collections::BTreeSet;

use scenarios::combination::{Combination, Support, nemeses, workloads};
use scenarios::plan::{Act, Action, Arm, Omission, Plan, Stage};
use scenarios::swarm::Swarm;
use scenarios::{Overrides, Scenario, find, plan};
use testkit::{Extent, sweep};

/// The failpoints at which etcd's `tests/robustness/failpoint/gofail.go` panics.
const ETCD_CRASHES: &str = "beforeCommit afterCommit raftBeforeSave raftAfterSave defragBeforeCopy defragBeforeRename \
    commitBeforePreCommitHook commitAfterPreCommitHook beforeStartDBTxn afterStartDBTxn beforeWritebackBuf afterWritebackBuf \
    compactBeforeCommitScheduledCompact compactAfterCommitScheduledCompact compactBeforeSetFinishedCompact \
    compactAfterSetFinishedCompact compactBeforeCommitBatch compactAfterCommitBatch raftBeforeLeaderSend raftBeforeFollowerSend \
    raftBeforeApplySnap raftAfterApplySnap raftAfterWALRelease raftBeforeSaveSnap raftAfterSaveSnap applyBeforeOpenSnapshot";

/// The failpoints at which etcd's robustness tests sleep.
const ETCD_SLEEPS: &str = "beforeApplyOneConfChange raftBeforeSave raftAfterSave beforeSendWatchResponse beforeSyncWatchers \
    beforeMoveVictims beforeProgressIfSync";

fn combination(name: &str) -> Combination {
    Combination::parse(name).unwrap().unwrap()
}

fn plan_of(name: &str, seed: u64) -> Plan {
    plan(&find(name).unwrap(), seed, &Overrides::default()).unwrap()
}

fn arms(plan: &Plan) -> impl Iterator<Item = &Arm> {
    plan.steps.iter().filter_map(|step| match &step.action {
        Action::Arm(arm) => Some(arm),
        _ => None,
    })
}

fn support<'a>(has_stage: &'a dyn Fn(&Stage) -> bool, failpoints: &'a [String]) -> Support<'a> {
    Support {
        has_stage,
        failpoints,
        has_tls: true,
        can_shrink: true,
        has_catch_up_flag: true,
    }
}

fn every_combination_is_valid_and_ends_healed(extent: Extent) {
    let mut combinations = Vec::new();
    for (index, first) in nemeses().iter().enumerate() {
        let under_each = workloads().iter();
        combinations.extend(under_each.map(|workload| Combination::new(&[first], workload)));
        for (other, second) in nemeses().iter().enumerate().skip(index + 1) {
            let workload = &workloads()[other % workloads().len()];
            combinations.push(Combination::new(&[first, second], workload));
        }
    }
    let all: Vec<_> = nemeses().iter().collect();
    combinations.insert(0, Combination::new(&all, &workloads()[0]));
    for combination in extent.cases(&combinations, 16) {
        let name = combination.to_string();
        let scenario = find(&name).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(
            scenario.passed_over.is_empty(),
            "{name}: {:?}",
            scenario.passed_over
        );
        for seed in 0..4 {
            let plan = plan(&scenario, seed, &Overrides::default()).unwrap();
            let mut actions = plan.steps.iter().map(|step| step.action.name());
            let last = actions.rfind(|action| *action != "sleep").unwrap();
            assert!(["heal", "rolling_restart"].contains(&last), "{name}");
            assert!(!plan.tests.is_empty(), "{name}");
        }
    }
}
sweep!(every_combination_is_valid_and_ends_healed);

/// The plan of a run with these choices, or else with those of its seed.
fn varied_plan(name: &str, seed: u64, members: u32, choices: Option<&str>) -> Plan {
    let combination = combination(name);
    let choices = match choices {
        Some(list) => combination.parse_choices(list).unwrap(),
        None => combination.sample_choices(seed),
    };
    let swarm = Swarm::new(seed, members, choices);
    let failpoints = ["brandNew".to_owned()];
    let scenario = combination.scenario_with(&support(&|_| true, &failpoints), Some(&swarm));
    let plan = scenario.and_then(|scenario| plan(&scenario, seed, &Overrides::default()));
    plan.unwrap_or_else(|error| panic!("{name} with {}: {error}", swarm.names()))
}

fn actions(plan: &Plan) -> String {
    let names: Vec<_> = plan.steps.iter().map(|step| step.action.name()).collect();
    names.join(" ")
}

fn the_choices_of_every_seed_are_valid_and_end_with_a_restart(extent: Extent) {
    for seed in 0..extent.count(2, 28) {
        for (index, nemesis) in nemeses().iter().enumerate() {
            let workload = &workloads()[(index + seed as usize) % workloads().len()];
            let name = format!("{}-under-{}", nemesis.name, workload.name);
            let actions = actions(&varied_plan(&name, seed, 3, None));
            assert!(
                actions.ends_with("power_cycle heal sleep sleep"),
                "{name}: {actions}"
            );
        }
    }
}
sweep!(the_choices_of_every_seed_are_valid_and_end_with_a_restart);

/// Otherwise every run whose seed has that choice would leave it out.
fn each_choice_is_valid_by_itself(extent: Extent) {
    let mut invalid = BTreeSet::new();
    let mut turn = 0;
    for (index, nemesis) in nemeses().iter().enumerate() {
        let workload = &workloads()[index % workloads().len()];
        let combination = Combination::new(&[nemesis], workload);
        let failpoints = ["brandNew".to_owned()];
        let support = support(&|_| true, &failpoints);
        for choice in combination.possible_choices() {
            turn += 1;
            let members = [1, 3, 5][turn as usize / 7 % 3];
            if turn % extent.count(7, 1) != 0 || combination.why_unfit(&support, members).is_some()
            {
                continue;
            }
            let swarm = Swarm::new(turn, members, vec![choice]);
            let scenario = combination.scenario_with(&support, Some(&swarm));
            if let Err(error) = scenario.and_then(|it| plan(&it, turn, &Overrides::default())) {
                invalid.insert(format!(
                    "{combination}, {members} members, {}: {error}",
                    swarm.names()
                ));
            }
        }
    }
    assert!(invalid.is_empty(), "{invalid:#?}");
}
sweep!(each_choice_is_valid_by_itself);

#[test]
fn a_long_hold_stops_one_thread_or_the_plan_says_otherwise() {
    let plan_with = |fields: &str| {
        let step = "{ do = 'arm', target = 'm1', fault = 'f', stage = 'before-rename', act = 'hold', for = '6 s' }";
        let text = format!("name = 's'\ntitle = 's'\nstep = [{step}]\n{fields}");
        plan(
            &Scenario::parse("s.toml", &text).unwrap(),
            1,
            &Overrides::default(),
        )
        .unwrap()
    };
    let plain = plan_with("");
    assert_eq!(
        plain.cluster.env,
        ["GOMAXPROCS=8", "GOGC=off", "GOMEMLIMIT=2GiB"]
    );
    assert!(plain.omissions(Omission::Part).is_empty());
    assert_eq!(plain.needs_consent(), [&plain.store.spec]);
    let own = plan_with("cluster.env = ['GOGC=50']");
    assert!(own.omissions(Omission::Part)[0].contains("can stop the whole member"));
}

#[test]
fn a_plan_without_its_delays_keeps_its_steps_and_is_valid() {
    let delayed = varied_plan("pause-under-leases", 1, 3, Some("method:delays"));
    let mut plan = delayed.clone();
    plan.omit_delays("why");
    let plan = Plan::from_toml("plan.toml", &plan.to_toml()).unwrap();
    assert_eq!(plan.omissions(Omission::Part), ["delayed threads (why)"]);
    assert!(
        matches!(&plan.steps[0].action, Action::DelayThreads(step) if step.functions.is_empty())
    );
    assert_eq!(plan.steps[1..], delayed.steps[1..]);
}

#[test]
fn auth_grants_and_revokes_a_permission_under_every_nemesis() {
    let names = nemeses().iter().map(|nemesis| (nemesis.name, 3));
    for (nemesis, members) in names.chain([("kill", 1), ("kill-and-pause", 5)]) {
        let actions = actions(&varied_plan(
            &format!("{nemesis}-under-auth"),
            1,
            members,
            Some(""),
        ));
        let changes = ["grant_permission", "revoke_permission"];
        assert!(
            changes.iter().all(|change| actions.contains(change)),
            "{nemesis}"
        );
    }
}

#[test]
fn seeds_omit_requests_but_never_those_that_define_the_workload() {
    let plans = (0..12).map(|seed| varied_plan("pause-under-leases", seed, 3, None));
    let weights: Vec<_> = plans.map(|plan| plan.traffic.profile.weights).collect();
    assert!(
        weights
            .iter()
            .all(|it| it.put_lease > 0 && it.lease_revoke > 0)
    );
    let lists: BTreeSet<_> = weights.iter().map(|it| it.lease_list > 0).collect();
    assert_eq!(lists.len(), 2);
}

#[test]
fn a_second_fault_or_a_power_loss_hits_the_first_victim() {
    for (nemesis, choice, expected) in [
        (
            "hold-storage",
            "second:defragment",
            "sleep defragment disarm",
        ),
        ("partition", "second:kill", "cut heal_network kill restart"),
        (
            "crash-commit",
            "method:power-loss",
            "arm sleep power_loss restart",
        ),
    ] {
        let plan = varied_plan(&format!("{nemesis}-under-kv"), 1, 3, Some(choice));
        assert!(actions(&plan).contains(expected), "{}", actions(&plan));
    }
}

#[test]
fn the_nemeses_crash_and_sleep_wherever_etcds_tests_do() {
    let mut crashes = BTreeSet::new();
    let mut holds = BTreeSet::new();
    for nemesis in nemeses() {
        let plan = plan_of(&format!("{}-under-kv", nemesis.name), 1);
        for arm in arms(&plan).filter(|arm| arm.stage().is_some()) {
            let points = if arm.act == Act::Kill {
                &mut crashes
            } else {
                &mut holds
            };
            points.extend(arm.point.clone());
        }
    }
    for (expected, count, found) in [(ETCD_CRASHES, 26, crashes), (ETCD_SLEEPS, 7, holds)] {
        assert_eq!(expected.split_whitespace().count(), count);
        for point in expected.split_whitespace() {
            assert!(found.contains(point), "{point}");
        }
    }
}

#[test]
fn each_stage_is_recognised_by_its_location() {
    for stage in &scenarios::plan::STAGES {
        assert_eq!(stage.kill().stage(), Some(stage));
    }
}

#[test]
fn a_second_nemesis_acts_while_the_first_is_active() {
    let plan = plan_of("pause-and-defrag-under-leases", 1);
    let mut is_paused = false;
    let mut defragmentations = 0;
    for step in &plan.steps {
        match step.action {
            Action::Pause { .. } => is_paused = true,
            Action::Resume { .. } => is_paused = false,
            Action::Defragment { .. } => {
                assert!(is_paused);
                defragmentations += 1;
            }
            _ => {}
        }
    }
    assert!(defragmentations > 0 && !is_paused);
    assert_eq!(plan.cluster.members, 5);
}

#[test]
fn the_seed_varies_the_cluster_and_a_long_fault_outlasts_its_timers() {
    let plans: Vec<_> = (0..24)
        .map(|seed| plan_of("pause-under-auth", seed))
        .collect();
    let values = |of: fn(&Plan) -> u64| plans.iter().map(of).collect::<BTreeSet<_>>().len();
    assert_eq!(values(|plan| plan.cluster.members.into()), 3);
    assert_eq!(values(|plan| plan.cluster.tls.into()), 2);
    assert_eq!(
        values(|plan| plan.cluster.election_ms / plan.cluster.heartbeat_ms),
        4
    );
    for plan in &plans {
        let longest_ms = plan
            .steps
            .iter()
            .map(|step| step.after_us / 1000)
            .max()
            .unwrap();
        assert!(longest_ms > 2 * plan.cluster.election_ms);
        assert!(longest_ms > 1000 * u64::from(plan.auth_token_ttl().unwrap()));
    }
}

#[test]
fn only_the_stages_that_the_store_has_are_armed() {
    let lacks_hooks = |stage: &Stage| !stage.name.ends_with("-hook");
    let scenario =
        combination("crash-commit-under-kv").scenario_with(&support(&lacks_hooks, &[]), None);
    let stages = plan(&scenario.unwrap(), 1, &Overrides::default())
        .unwrap()
        .stages();
    assert_eq!(stages.len(), 6);
    assert!(stages.into_iter().all(lacks_hooks));

    let nothing = support(&|_| false, &[]);
    let why = |name, members| combination(name).why_unfit(&nothing, members);
    assert!(
        why("crash-commit-under-kv", 3)
            .unwrap()
            .contains("crash-commit needs failpoints")
    );
    assert!(why("crash-other-under-kv", 3).unwrap().contains("+gofail"));
    assert!(why("partition-under-kv", 1).unwrap().contains("3 members"));
    assert!(
        why("kill-and-pause-under-kv", 1)
            .unwrap()
            .contains("3 members")
    );
    // A kill can fall back to a defragmentation that is in flight.
    assert_eq!(why("crash-defrag-under-kv", 3), None);
}

#[test]
fn a_failpoint_without_a_stage_is_tried() {
    let failpoints = ["beforeCommit", "brandNew", "walBeforeSync"].map(str::to_owned);
    let scenario =
        combination("crash-other-under-kv").scenario_with(&support(&|_| true, &failpoints), None);
    let plan = plan(&scenario.unwrap(), 1, &Overrides::default()).unwrap();
    let tried: Vec<_> = arms(&plan).filter_map(|arm| arm.point.as_deref()).collect();
    assert_eq!(tried, ["brandNew", "walBeforeSync"]);
    let names: Vec<_> = plan.steps.iter().map(|step| step.action.name()).collect();
    let while_armed = [
        "arm",
        "defragment",
        "snapshot",
        "inspect",
        "compact",
        "disarm",
    ];
    assert_eq!(
        names
            .windows(6)
            .filter(|steps| *steps == while_armed)
            .count(),
        2
    );
}

#[test]
fn only_the_unchanged_file_is_the_combination() {
    let text = find("pause-under-leases").unwrap().text;
    let of = |text: &str| {
        Scenario::parse("mine.toml", text)
            .unwrap()
            .combination()
            .cloned()
    };
    assert!(of(&text).is_some());
    assert!(of(&text.replace("clients = 2", "clients = 7")).is_none());
}

#[test]
fn a_misspelled_name_gets_a_suggestion() {
    for (name, hint) in [
        (
            "puase-under-kv",
            "unknown nemesis \"puase\"; did you mean \"pause\"?",
        ),
        (
            "pause-under-lease",
            "unknown workload \"lease\"; did you mean \"leases\"?",
        ),
    ] {
        let error = find(name).unwrap_err().to_string();
        assert!(error.contains(hint), "{error}");
    }
}

#[test]
fn the_faults_repeat_in_a_long_run() {
    let overrides = Overrides {
        time_ms: Some(120_000),
        ..Overrides::default()
    };
    for nemesis in nemeses().iter().filter(|nemesis| nemesis.name != "upgrade") {
        let scenario = find(&format!("{}-under-auth", nemesis.name)).unwrap();
        let plan = plan(&scenario, 1, &overrides).unwrap();
        assert!(!plan.rounds.is_empty(), "{}", nemesis.name);
    }
}
