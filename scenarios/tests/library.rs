//! The built-in scenarios.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use scenarios::plan::{Action, ExpectedVerdict, Plan, WatchStart};
use scenarios::{Overrides, Scenario, find, large_scenarios, library, plan};
use testkit::{Extent, sweep};

fn plans(name: &str) -> impl Iterator<Item = Plan> {
    let scenario = find(name).unwrap();
    (0..200).map(move |seed| plan(&scenario, seed, &Overrides::default()).unwrap())
}

/// Checks the names of the actions, and the wait before each in milliseconds.
#[track_caller]
fn steps(plan: &Plan, expected: &[(&str, RangeInclusive<u64>)]) {
    let names: Vec<_> = plan.steps.iter().map(|step| step.action.name()).collect();
    let wanted: Vec<_> = expected.iter().map(|(name, _)| *name).collect();
    assert_eq!(names, wanted);
    for (step, (name, after_ms)) in plan.steps.iter().zip(expected) {
        let after_us = after_ms.start() * 1000..=after_ms.end() * 1000;
        assert!(
            after_us.contains(&step.after_us),
            "{name}: {} us",
            step.after_us
        );
    }
}

/// Built-in scenarios are not validated when gauntlet starts.
fn every_built_in_scenario_is_valid(extent: Extent) {
    for scenario in extent.cases(library().iter().chain(large_scenarios()), 12) {
        if let Err(error) = Scenario::parse(&scenario.file, &scenario.text) {
            panic!("{error}");
        }
    }
}
sweep!(every_built_in_scenario_is_valid);

fn every_plan_can_be_written_and_read(extent: Extent) {
    for scenario in library().iter().chain(large_scenarios()) {
        for plan in plans(&scenario.name).take(extent.count(5, 5) as usize) {
            let text = plan.to_toml();
            assert_eq!(Plan::from_toml("plan.toml", &text).unwrap(), plan);
        }
    }
}
sweep!(every_plan_can_be_written_and_read);

#[test]
fn every_scenario_is_documented() {
    for scenario in library().iter().chain(large_scenarios()) {
        assert!(
            !scenario.title.is_empty() && scenario.about.len() > 200,
            "{}",
            scenario.name
        );
        let is_generated = scenarios::workloads::is_workload(scenario)
            || scenarios::overlaps::is_overlap(scenario)
            || !matches!(scenario.origin, scenarios::ScenarioOrigin::File);
        let dir = if is_generated {
            "generated"
        } else {
            "scenarios/library"
        };
        assert_eq!(scenario.file, format!("{dir}/{}.toml", scenario.name));
    }
}

#[test]
fn steady_has_no_faults() {
    for plan in plans("steady") {
        assert!(plan.steps.is_empty());
        assert!((2_000..=3_000).contains(&plan.traffic.time_ms));
        assert!((6..=12).contains(&plan.traffic.clients.len()));
        assert_eq!(plan.traffic.profile.name, "default");
    }
}

#[test]
fn random_kills_restarts_the_members_that_it_killed() {
    let mut kinds = [0; 3];
    for plan in plans("random-kills") {
        let rounds = plan.steps.len() / 2;
        assert!((2..=4).contains(&rounds));
        for round in plan.steps.as_chunks::<2>().0 {
            let (
                Action::Kill { target: killed },
                Action::Restart {
                    target,
                    wait_ready: true,
                },
            ) = (&round[0].action, &round[1].action)
            else {
                panic!("{round:?}");
            };
            assert_eq!(killed, target);
            kinds[match killed {
                scenarios::plan::Target::Member(_) => 0,
                scenarios::plan::Target::AllBut(_) => 1,
                _ => 2,
            }] += 1;
        }
        assert_eq!(plan.steps.last().unwrap().action, Action::Sleep);
    }
    assert!(
        kinds[0] > 300 && kinds[1] > 50 && kinds[2] > 50,
        "{kinds:?}"
    );
}

#[test]
fn defrag_crash_is_short_and_kills_the_member_that_it_defragments() {
    for plan in plans("defrag-crash") {
        steps(
            &plan,
            &[
                ("arm", 400..=700),
                ("defragment", 0..=0),
                ("restart", 100..=200),
                ("arm", 200..=400),
                ("defragment", 0..=0),
                ("restart", 100..=200),
                ("defragment", 200..=400),
                ("kill", 0..=20),
                ("restart", 100..=200),
                ("sleep", 500..=700),
            ],
        );
        for step in &plan.steps[..9] {
            assert_eq!(step.action.target(), plan.steps[0].action.target());
        }
        assert!((2_000..=2_500).contains(&plan.traffic.time_ms));
        assert!((9..=12).contains(&plan.traffic.clients.len()));
        assert_eq!(plan.cluster.snapshot_count, 100_000);
    }
}

#[test]
fn consecutive_seeds_cover_every_listed_stage() {
    for (name, seeds, cases) in [("defrag-crash", 2, 4), ("auth-member-crash", 6, 9)] {
        let plans: Vec<_> = plans(name).take(12).collect();
        for window in plans.windows(seeds) {
            let mut covered = BTreeSet::new();
            for pair in window.iter().flat_map(|plan| plan.steps.windows(2)) {
                if let Action::Arm(arm) = &pair[0].action {
                    let is_learner =
                        matches!(pair[1].action, Action::MemberAdd { learner: true, .. });
                    covered.insert((arm.kill_stage().unwrap().name, is_learner));
                }
            }
            assert_eq!(covered.len(), cases, "{covered:?}");
        }
    }
}

#[test]
fn an_invalid_stage_is_rejected() {
    for (fields, why) in [
        ("stage = 'before-cpy'", "did you mean \"before-copy\""),
        ("stage = []", "the array is empty"),
        (
            "stage = ['before-copy', 'before-wal']",
            "different operations",
        ),
        ("stage = 'before-copy', hit = 2", "remove it or \"hit\""),
    ] {
        let text = format!(
            "name = 's'\ntitle = 'S'\nstep = [{{ do = 'arm', fault = 'f', act = 'kill', {fields} }}]"
        );
        let error = Scenario::parse("s.toml", &text).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn auth_member_add_gives_the_new_member_clients() {
    for plan in plans("auth-member-add") {
        steps(
            &plan,
            &[
                ("member_add", 500..=1000),
                ("wait_caught_up", 0..=0),
                ("sleep", 700..=1200),
            ],
        );
        assert!((50..=100).contains(&plan.cluster.snapshot_count));
        assert!(u64::from(plan.traffic.preload_keys) > plan.cluster.snapshot_count);
        let of = |member: &str| {
            let clients = plan
                .traffic
                .clients
                .iter()
                .filter(|client| client.member == member);
            clients
                .map(|client| client.user.clone().unwrap())
                .collect::<Vec<_>>()
        };
        for member in ["m1", "m2", "m3", "m4"] {
            assert_eq!(of(member), ["alice", "bob", "root"]);
        }
    }
}

#[test]
fn auth_stale_permissions_follows_the_recipe() {
    for plan in plans("auth-stale-permissions") {
        steps(
            &plan,
            &[
                ("cut", 500..=800),
                ("grant_permission", 100..=200),
                ("puts", 0..=0),
                ("kill", 0..=50),
                ("restart", 50..=150),
                ("puts", 0..=0),
                ("heal_network", 0..=50),
                ("wait_caught_up", 0..=0),
                ("sleep", 700..=1000),
            ],
        );
        assert!(plan.cluster.peer_proxies);
        assert!((18..=24).contains(&plan.cluster.snapshot_count));
    }
}

/// These scenarios were measured to be violated in nearly every run by `gauntlet ledger`. All others
/// hold.
#[test]
fn expected_verdicts_match_the_measurements_on_each_release() {
    let in_3_4_23 = "auth-trespass auth-txn-read compact-crash compact-resume defrag-snapshot force-new-cluster \
                     force-new-join kubernetes quota space-trespass watch-progress watch-slow watch-snapshot watch-starved \
                     watch-tombstone";
    let in_early_3_5 = format!(
        "{in_3_4_23} corrupt-compacted auth-member-add auth-stale-permissions defrag-crash rolling-restore"
    );
    let in_3_5_5 = format!("{in_early_3_5} auth-member-crash compact-hash-resume corrupt-alarm");
    let in_3_5_1 =
        format!("{in_early_3_5} apply-crash lease-negative lease-revoked reads-given-up wal-crash");
    let in_3_4_23 =
        format!("{in_3_4_23} corrupt-compacted isolated-member lease-clock locks rolling-restore");
    for (version, broken) in [
        ("3.4.23", in_3_4_23.as_str()),
        ("3.5.0", &in_3_5_1),
        ("3.5.1", &in_3_5_1),
        ("3.5.5", &in_3_5_5),
        (
            "3.5.16",
            "auth-trespass auth-txn-read quota compact-resume compact-rewrite corrupt-alarm defrag-snapshot flipped-bit \
             force-new-cluster force-new-join space-trespass watch-snapshot",
        ),
        (
            "3.5.37",
            "auth-txn-read compact-rewrite corrupt-alarm flipped-bit force-new-cluster",
        ),
        (
            "3.6.0-rc.1",
            "auth-trespass auth-txn-read quota compact-rewrite corrupt-alarm defrag-snapshot flipped-bit force-new-cluster \
             force-new-join watch-snapshot upgrade-log",
        ),
        (
            "3.6.17",
            "auth-txn-read compact-rewrite corrupt-alarm flipped-bit force-new-cluster",
        ),
        (
            "3.7.4",
            "compact-rewrite corrupt-alarm flipped-bit force-new-cluster keys-only lease-revoked",
        ),
    ] {
        for scenario in library() {
            let plan = plan(scenario, 1, &Overrides::default()).unwrap();
            let row = plan.expectation(&version.parse().unwrap()).unwrap();
            let violated = row.verdict == ExpectedVerdict::Violated;
            let wanted = broken
                .split_whitespace()
                .chain(["force-removed", "remove-leader"])
                .any(|name| name == scenario.name);
            assert_eq!(violated, wanted, "{} on {version}", scenario.name);
        }
    }
}

#[test]
fn expectation_lists_its_bugs_and_the_guarantees_that_they_violate() {
    let of = |name: &str, version: &str| {
        let plan = plan(&find(name).unwrap(), 1, &Overrides::default()).unwrap();
        plan.expectation(&version.parse().unwrap()).unwrap().clone()
    };
    let both = of("watch-snapshot", "3.5.1");
    assert_eq!(
        (both.versions.as_str(), both.guarantees),
        (">=3.5.0, <3.5.8", vec!["watch".into()])
    );
    assert!(both.because.contains("etcd #15271: ") && both.because.contains("etcd #20221: "));
    assert!(!of("watch-snapshot", "3.5.8").because.contains("15271"));
    assert_eq!(
        of("random-kills", "3.5.1").because,
        "etcd #13766 and etcd PR 17704 can reproduce in this scenario, but not in every run"
    );
}

#[test]
fn watchers_come_from_the_scenario_or_else_from_the_profile() {
    for plan in plans("watch-snapshot") {
        for member in ["m1", "m2", "m3"] {
            let of = |start| {
                let own = plan.traffic.watchers.iter().filter(|w| w.member == member);
                own.filter(|watcher| watcher.starts.contains(&start))
                    .count()
            };
            assert_eq!((of(WatchStart::Past), of(WatchStart::Future)), (3, 6));
        }
        let clients = plan.traffic.clients.iter().map(|client| client.id);
        let mut ids: Vec<_> = clients.collect();
        ids.extend(plan.traffic.watchers.iter().map(|watcher| watcher.id));
        assert_eq!(ids, (1..=ids.len() as u32).collect::<Vec<_>>());
    }
    for plan in plans("watch-starved") {
        let [watcher] = &plan.traffic.watchers[..] else {
            panic!("one watcher")
        };
        assert_eq!((watcher.ids().count(), watcher.together), (51, 4));
    }
    for plan in plans("watch-slow") {
        for watcher in &plan.traffic.watchers {
            assert!((6_000..=7_000).contains(&watcher.slow_ms));
            // Some watchers read one message and close before the next.
            let reads_on = (200..=600).contains(&watcher.pause_ms);
            assert!(reads_on || watcher.lives_ms < watcher.pause_ms);
        }
    }
    assert!(plans("watch-tombstone").all(|plan| plan.traffic.watchers.is_empty()));
    for plan in plans("kubernetes") {
        let watchers = &plan.traffic.watchers;
        assert_eq!(watchers.len(), 24);
        assert!(watchers.iter().all(|w| w.starts == [WatchStart::Listed]));
    }
    let text = "name = \"w\"\ntitle = \"W\"\n[traffic]\nprofile = \"watches\"\n";
    let scenario = Scenario::parse("w.toml", text).unwrap();
    let plan = plan(&scenario, 1, &Overrides::default()).unwrap();
    assert_eq!(plan.traffic.watchers.len(), 12);
    assert_eq!(Plan::from_toml("plan.toml", &plan.to_toml()).unwrap(), plan);
}

#[test]
fn a_file_is_found_by_its_path() {
    let scenario = find(concat!(env!("CARGO_MANIFEST_DIR"), "/library/steady.toml")).unwrap();
    assert_eq!(scenario.name, "steady");
}

#[test]
fn scenarios_in_the_documentation_can_be_run() {
    for name in ["updates", "power-loss"] {
        let docs = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/kine");
        let scenario = find(&format!("{docs}/{name}.toml")).unwrap();
        plan(&scenario, 1, &Overrides::default()).unwrap();
    }
}

/// `random` is one of the initial members, and so may be the member that was removed.
#[test]
fn no_scenario_targets_a_random_member_after_a_removal() {
    for scenario in scenarios::library() {
        let mut later = scenario.text.split("\"member_remove\"").skip(1);
        let is_wrong = later.any(|steps| steps.contains("\"random\""));
        assert!(!is_wrong, "{}", scenario.name);
    }
}
