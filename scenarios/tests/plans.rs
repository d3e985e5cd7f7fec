//! Generating plans from seeds, and the round trip of plans through TOML.

use failpoints::network::How;
use scenarios::plan::{Action, Clients, Note, Plan, SEED_SCHEME, Shape};
use scenarios::{Overrides, Scenario, find, plan};

fn everything() -> Scenario {
    let text = include_str!("seeds/everything.toml");
    Scenario::parse("everything.toml", text).unwrap()
}

fn drawn(scenario: &Scenario, seed: u64) -> Plan {
    plan(scenario, seed, &Overrides::default()).unwrap()
}

/// A seed must keep generating the same plan. If this fails without a deliberate change to the
/// scenario or the plan format, the sampling has changed for every seed: rename `SEED_SCHEME`
/// before you update the expected plan.
#[test]
fn plan_of_seed_42_is_stable() {
    let mut plan = drawn(&everything(), 42);
    plan.build = "any".into();
    let text = plan.to_toml();
    if text != include_str!("seeds/everything-42.plan.toml") {
        let path = concat!(env!("CARGO_TARGET_TMPDIR"), "/everything-42.plan.toml");
        std::fs::write(path, &text).unwrap();
        panic!("the plan differs; it is now in {path}");
    }
    assert_eq!(SEED_SCHEME, "chacha20-named-streams-1");
}

#[test]
fn the_same_seed_gives_the_same_plan_and_another_seed_another() {
    let scenario = everything();
    for seed in [0, 1, 42, u64::MAX] {
        let text = drawn(&scenario, seed).to_toml();
        assert_eq!(text, drawn(&scenario, seed).to_toml());
        assert_ne!(text, drawn(&scenario, seed.wrapping_add(1)).to_toml());
    }
}

#[test]
fn plans_survive_being_written_and_read() {
    let scenario = everything();
    for seed in 0..100 {
        let plan = drawn(&scenario, seed);
        let text = plan.to_toml();
        let read = Plan::from_toml("plan.toml", &text).unwrap();
        assert_eq!(read, plan);
        assert_eq!(read.to_toml(), text);
    }
}

#[test]
fn changing_one_setting_does_not_change_other_random_choices() {
    let text = include_str!("seeds/everything.toml");
    let fewer = text.replace("value_bytes = \"0..100\"\n", "value_bytes = 7\n");
    let (before, after) = (everything(), Scenario::parse("fewer.toml", &fewer).unwrap());
    for seed in 0..20 {
        let (before, after) = (drawn(&before, seed), drawn(&after, seed));
        assert_eq!(before.cluster, after.cluster);
        assert_eq!(before.steps, after.steps);
        let first = |plan: &Plan| plan.traffic.clients[0].seed.clone();
        assert_eq!(first(&before), first(&after));
    }
}

#[test]
fn overrides_do_not_change_other_random_choices() {
    let scenario = find("defrag-crash").unwrap();
    let overrides = Overrides {
        time_ms: Some(9_000),
        tls: Some(true),
        etcd_args: vec!["--pre-vote=false".into()],
        set: vec![
            ("cluster.snapshot_count".into(), "50".into()),
            ("traffic.clients.*.rate".into(), "20".into()),
            ("traffic.profile.weights.put".into(), "99".into()),
            ("steps.2.after_us".into(), "1234".into()),
        ],
        ..Overrides::default()
    };
    let before = drawn(&scenario, 7);
    let after = plan(&scenario, 7, &overrides).unwrap();
    assert_eq!(after.traffic.time_ms, 9_000);
    assert!(after.cluster.tls);
    assert_eq!(after.cluster.flags.last().unwrap(), "--pre-vote=false");
    assert_eq!(after.cluster.flags.len(), before.cluster.flags.len() + 1);
    assert_eq!(after.cluster.snapshot_count, 50);
    assert!(after.traffic.clients.iter().all(|client| client.rate == 20));
    assert_eq!(after.traffic.profile.weights.put, 99);
    assert_eq!(after.steps[1].after_us, 1234);
    assert_eq!(after.steps[0], before.steps[0]);
    assert_eq!(after.traffic.value_bytes, before.traffic.value_bytes);
    let time: Vec<_> = after
        .notes
        .iter()
        .filter(|note| note.name() == "traffic.time_ms")
        .collect();
    assert_eq!(time, [&Note::given("traffic.time_ms", "9000")]);
}

#[track_caller]
fn set_refused(path: &str, value: &str, expected: &str) {
    let scenario = find("defrag-crash").unwrap();
    let set = vec![(path.into(), value.into())];
    let overrides = Overrides {
        set,
        ..Overrides::default()
    };
    let error = plan(&scenario, 7, &overrides).unwrap_err();
    assert_eq!(error.to_string().lines().next(), Some(expected));
}

#[test]
fn invalid_overrides_are_rejected() {
    set_refused(
        "cluster.snapshot_cout",
        "50",
        "--set cluster.snapshot_cout=50: unknown field \"snapshot_cout\"; did you mean \
         \"snapshot_count\"? Allowed: client_proxies, configured_by, election_ms, env, flags, heartbeat_ms, \
         listeners, members, network, peer_proxies, snapshot_count, tls",
    );
    set_refused(
        "cluster.snapshot_count",
        "many",
        "--set cluster.snapshot_count=many: expected a value of type integer; the current value is 100000",
    );
    set_refused(
        "steps.11.after_us",
        "1",
        "--set steps.11.after_us=1: \"11\" is not in steps; allowed: 1 to 10, or *",
    );
    set_refused(
        "seed",
        "3",
        "--set seed=3: \"seed\" identifies the plan and cannot be set",
    );
    set_refused(
        "steps.2.action.target",
        "{ member = \"m9\" }",
        "plan: step 2 (defragment): m9 is not a member at this step",
    );
    set_refused(
        "traffic.clients.1.user",
        "bob",
        "plan: traffic: user \"bob\" needs auth; add [auth] with users",
    );
}

#[test]
fn overrides_have_the_bounds_of_a_file() {
    set_refused(
        "traffic.value_bytes",
        "4000000000",
        "--set traffic.value_bytes=4000000000: 4000000000 is out of bounds; allowed: 0 to 1048576",
    );
    set_refused(
        "cluster.heartbeat_ms",
        "0",
        "--set cluster.heartbeat_ms=0: 0 us is out of bounds; allowed: 5 ms to 10 s",
    );
    let too_long = Overrides {
        time_ms: Some(169 * 3_600_000),
        ..Overrides::default()
    };
    let error = plan(&find("steady").unwrap(), 7, &too_long).unwrap_err();
    assert!(error.to_string().starts_with("--for: "), "{error}");
}

/// The path of each integer in a plan. Of a list other than `steps`, only the first element counts.
fn integer_paths(value: &toml::Value, path: &str, paths: &mut Vec<String>) {
    match value {
        toml::Value::Integer(_) => paths.push(path[1..].to_owned()),
        toml::Value::Table(table) => {
            for (key, value) in table {
                integer_paths(value, &format!("{path}.{key}"), paths);
            }
        }
        toml::Value::Array(array) => {
            let count = if path == ".steps" { array.len() } else { 1 };
            for (number, value) in (1..).zip(array.iter().take(count)) {
                integer_paths(value, &format!("{path}.{number}"), paths);
            }
        }
        _ => {}
    }
}

#[test]
fn no_size_or_time_of_a_plan_can_be_set_without_bound() {
    let scenario = everything();
    let mut paths = Vec::new();
    let value = toml::Value::try_from(drawn(&scenario, 7)).unwrap();
    integer_paths(&value, "", &mut paths);
    assert!(paths.len() > 50, "{paths:?}");
    let is_accepted = |path: &String| {
        [u64::from(u32::MAX), 1 << 62].iter().any(|huge| {
            let overrides = Overrides {
                set: vec![(path.clone(), huge.to_string())],
                ..Overrides::default()
            };
            let may_have_32_bits = path.ends_with(".id") || path.ends_with(".bytes_per_second");
            (*huge > 1 << 32 || !may_have_32_bits) && plan(&scenario, 7, &overrides).is_ok()
        })
    };
    paths.retain(is_accepted);
    assert_eq!(paths, [""; 0]);
}

#[test]
fn members_can_be_overridden_where_the_scenario_allows() {
    let members = |name, members| {
        let overrides = Overrides {
            members: Some(members),
            ..Overrides::default()
        };
        plan(&find(name).unwrap(), 7, &overrides)
    };
    let five = members("steady", 5).unwrap();
    assert_eq!(five.cluster.members, 5);
    assert!(
        five.traffic
            .clients
            .iter()
            .any(|client| client.member == "m5")
    );
    assert_eq!(
        members("steady", 0).unwrap_err().to_string(),
        "--members: 0 is out of bounds; allowed: 1 to 7"
    );
    assert!(members("steady", 8).is_err());
    let of_store = Overrides {
        store_members: Some(12),
        ..Overrides::default()
    };
    let twelve = plan(&find("random-kills").unwrap(), 7, &of_store).unwrap();
    assert_eq!(twelve.traffic.clients.last().unwrap().member, "m12");
    assert_eq!(
        members("auth-stale-permissions", 1)
            .unwrap_err()
            .to_string(),
        "plan: step 4 (kill): all but stale@1 matches no member in a one-member cluster\n\
         plan: step 5 (restart): all but stale@1 matches no member in a one-member cluster"
    );
}

#[test]
fn optional_fields_are_read_and_written_unchanged() {
    let mut text = include_str!("seeds/everything-42.plan.toml").to_owned();
    for (before, added) in [
        (
            "drawn = [",
            r#"shadows_built_in = true
typed = ["everything", "--tls"]
"#,
        ),
        (
            "steps = [",
            r#"planted = { issue = "1", title = "é", flag = "--bug" }
swaps = [
  { spec = "3.5.1", version = "3.5.1", sha256 = "ab" },
]
under_test = "3.5.1"
reached_ms = 5
rounds = [3]
"#,
        ),
        (
            "\n[cluster]",
            r#"points = true
is_wrapper = true
wrapped_etcd = "3.5.0"
name = "ours"
file = "ours.toml"
errors = { "no space. left" = "full" }
"#,
        ),
        (
            "\n[auth]",
            r#"configured_by = "file"
crash_model = "strict"
shrink = true
"#,
        ),
    ] {
        let at = text.find(&format!("\n{before}")).unwrap();
        text.insert_str(at + 1, added);
    }
    text += "\n[more_rounds]\nsource = \"\"\"\n[[step]]\n\"\"\"\nset = [[\"a\", \"b\"]]\ngenerated = 0\n";
    assert_eq!(toml::from_str::<Plan>(&text).unwrap().to_toml(), text);
}

#[test]
fn plan_of_a_newer_major_version_is_rejected() {
    let text = drawn(&everything(), 1)
        .to_toml()
        .replace("\nmajor = 1\n", "\nmajor = 2\n");
    assert_eq!(
        Plan::from_toml("plan.toml", &text).unwrap_err().to_string(),
        "plan.toml:2:9: this plan has format version 2.16; this build reads versions up to 1.x"
    );
}

#[test]
fn fields_of_a_newer_minor_version_are_ignored() {
    let plan = drawn(&everything(), 1);
    let text = plan
        .to_toml()
        .replace("\n[store]\n", "\n[store]\nnew = 1\n");
    assert_eq!(Plan::from_toml("plan.toml", &text).unwrap(), plan);
}

#[test]
fn errors_in_plans_have_a_line() {
    let text = drawn(&everything(), 42).to_toml();
    let refused = |from: &str, to: &str| {
        assert!(text.contains(from), "{text}");
        Plan::from_toml("plan.toml", &text.replace(from, to))
            .unwrap_err()
            .to_string()
    };
    assert_eq!(
        refused("preload_keys = 20", "preload_keys = \"many\""),
        "plan.toml:146:16: invalid type: string \"many\", expected u32"
    );
    assert_eq!(
        refused("\n[store]\n", "\n[store\n"),
        "plan.toml:120:7: unclosed table, expected `]`"
    );
    assert_eq!(
        refused("\nseed = \"42\"", "\nseed = \"x\""),
        "plan.toml:8:8: seed \"x\" is not a number"
    );
    let unknown = refused("do = \"defragment\"", "do = \"defrag\"");
    assert!(
        unknown.starts_with("plan.toml:64:58: unknown variant `defrag`, expected"),
        "{unknown}"
    );
    assert_eq!(
        refused("do = \"pause\"", "do = \"cut\""),
        "plan: step 7 (resume): no earlier step pauses all but m2\n\
         plan: step 9 (resume): no earlier step pauses all but m2\n\
         plan: step 13 (resume): no earlier step pauses m2\n\
         plan: step 15 (resume): no earlier step pauses m2"
    );
}

#[test]
fn cut_in_an_old_plan_keeps_its_defaults() {
    let old = include_str!("seeds/format-1.2.plan.toml");
    let plan = Plan::from_toml("plan.toml", old).unwrap();
    assert!(!plan.cluster.client_proxies);
    let cuts = plan.steps.iter().filter_map(|step| match &step.action {
        Action::Cut(cut) => Some((cut.how, cut.shape, cut.to.is_none(), cut.clients)),
        _ => None,
    });
    let plain = (How::Reset, Shape::Isolate, true, Clients::Spared);
    assert_eq!(cuts.collect::<Vec<_>>(), [plain]);
    let cut = old.lines().find(|line| line.contains("do = \"cut\""));
    assert!(plan.to_toml().contains(cut.unwrap()));
}
