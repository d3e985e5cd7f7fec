//! Repeating a scenario's steps in rounds for as long as traffic lasts.

use scenarios::plan::{Action, Plan};
use scenarios::{Overrides, find, library, plan};

fn for_seconds(name: &str, seconds: u64) -> Plan {
    let overrides = Overrides {
        time_ms: Some(seconds * 1_000),
        ..Overrides::default()
    };
    plan(&find(name).unwrap(), 7, &overrides).unwrap()
}

fn note(plan: &Plan) -> &str {
    let (name, text) = &plan.drawn[0];
    assert_eq!(name, "rounds");
    text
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
            "force-new-learner",
            "learner",
            "upgrade",
            "upgrade-log",
            "upgrade-replace",
            "downgrade",
            "wal-purge",
            "snapshot-restore",
            "corrupt-periodic",
            "corrupt-compacted",
            "corrupt-compact-hash",
            "reconfig-strict",
            "removed-stuck-disk",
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

#[test]
fn longer_runs_use_a_lower_request_rate() {
    let rate = |seconds| {
        let long = for_seconds("random-kills", seconds);
        let clients = &long.traffic.clients;
        u64::from(clients[0].rate) * clients.len() as u64
    };
    assert_eq!(rate(10), 0, "as fast as they can");
    assert!((400..=420).contains(&rate(1_200)), "{}", rate(1_200));
}
