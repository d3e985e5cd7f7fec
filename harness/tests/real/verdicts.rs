//! Expected verdicts on known releases, and the contents of a run directory.

use crate::cluster::read_history;
use crate::inspect::assert_names_entries_applied_twice;
use crate::support::{Gauntlet, dir_of, text};

/// Whether a request of the plan's clients succeeded. A run waits for that, but the number depends on the machine.
fn has_served_traffic(dir: &std::path::Path) -> bool {
    let clients = runner::judging::read_plan(dir).unwrap().traffic.clients;
    let mut requests = std::collections::BTreeSet::new();
    read_history(dir).lines().any(|line| {
        let record: serde_json::Value = serde_json::from_str(line).unwrap();
        let id = record["id"].as_u64();
        if record["type"] == "invoke" && clients.iter().any(|client| record["client"] == client.id)
        {
            requests.insert(id);
        }
        record["outcome"]["status"] == "ok" && requests.contains(&id)
    })
}

#[test]
#[ignore = "needs etcd releases"]
fn steady_traffic_holds_on_each_release_and_leaves_a_whole_run_directory() {
    let gauntlet = Gauntlet::new();
    for version in [
        "3.4.23", "3.5.0", "3.5.1", "3.5.16", "3.5.37", "3.6.17", "3.7.4",
    ] {
        let store = format!("etcd@{version}");
        let line = &gauntlet.run_sound(&["steady", "--store", &store, "--seed", "7"]);
        assert_eq!(
            (&line["new"], &line["as_expected"]),
            (&0.into(), &true.into())
        );
        assert_eq!(line["version"], version);
        let story: serde_json::Value =
            serde_json::from_str(&text(&dir_of(line).join("story.json"))).unwrap();
        assert!(story["not_checked"].is_null(), "{version}: {story}");
        assert!(has_served_traffic(&dir_of(line)), "no traffic: {line}");
        let dir = dir_of(line);
        for file in [
            "plan.toml",
            "history.jsonl.gz",
            "faults.jsonl",
            "observations.jsonl",
            "verdict.json",
            "witness.txt",
            "report.html",
            "members/m1/log",
        ] {
            assert!(dir.join(file).is_file(), "{file} is missing");
        }
        assert_eq!(
            dir.join("members/m1/data").exists(),
            line["verdict"] == "violated",
            "data is kept only on a violation"
        );
    }
}

/// The canary: if this bug, known to be in the release, is not found, the harness is broken.
/// <https://github.com/etcd-io/etcd/issues/14685>
#[test]
#[ignore = "needs etcd releases"]
fn issue_14685_is_found_in_3_5_1_explained_checked_offline_and_reproduced() {
    let gauntlet = Gauntlet::new();
    let line = gauntlet.run_until_known("14685", &["defrag-crash", "--store=etcd@3.5.1"]);
    let dir = dir_of(&line);
    let witness = text(&dir.join("witness.txt"));
    assert!(witness.contains("revision"), "{witness}");
    assert!(
        dir.join("members/m1/data").exists(),
        "data is kept on a violation"
    );
    let latest = gauntlet.out.path().join("runs/latest-violated");
    assert!(latest.join("verdict.json").is_file());

    let checked = gauntlet
        .command(&["check", dir.to_str().unwrap()])
        .env("XDG_CACHE_HOME", gauntlet.out.path())
        .env("PATH", "")
        .output()
        .unwrap();
    assert_eq!(checked.status.code(), Some(5));
    let printed = String::from_utf8_lossy(&checked.stdout).into_owned();
    assert!(
        printed.contains("the same as the stored verdict"),
        "{printed}"
    );

    assert_names_entries_applied_twice(&gauntlet, &line);
    assert_reproduced_only_without_fix(&gauntlet, dir.to_str().unwrap());
}

fn assert_reproduced_only_without_fix(gauntlet: &Gauntlet, dir: &str) {
    let output = gauntlet.call(&["reproduce", dir]);
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(0), "{printed}");
    assert!(printed.contains("reproduced in 1 of"), "{printed}");

    let fixed = gauntlet.call(&["reproduce", dir, "--store=etcd@3.5.16", "--attempts=1"]);
    assert_eq!(fixed.status.code(), Some(1), "{fixed:?}");
    assert!(String::from_utf8_lossy(&fixed.stderr).contains("The binary differs"));
}

#[test]
#[ignore = "needs etcd releases"]
fn issue_14685_is_fixed_in_3_5_16_and_was_never_in_3_4() {
    let gauntlet = Gauntlet::new();
    for store in ["etcd@3.5.16", "etcd@3.4.23"] {
        gauntlet.run_without("14685", &["defrag-crash", "--store", store, "--seed=1"]);
    }
}

/// <https://github.com/etcd-io/etcd/issues/13883>
#[test]
#[ignore = "needs etcd releases"]
fn issue_13883_is_found_in_3_5_1_and_not_in_3_5_16() {
    let gauntlet = Gauntlet::new();
    gauntlet.run_until_known("13883", &["auth-stale-permissions", "--store=etcd@3.5.1"]);
    gauntlet.run_without(
        "13883",
        &["auth-stale-permissions", "--store=etcd@3.5.16", "--seed=1"],
    );
}

#[test]
#[ignore = "needs etcd releases"]
fn member_added_under_auth_rejects_tokens_in_3_5_1_and_not_in_3_5_16() {
    let gauntlet = Gauntlet::new();
    let line = gauntlet.run_until_known("13205", &["auth-member-add", "--store=etcd@3.5.1"]);
    let broken = line["broken"].as_array().unwrap();
    assert!(broken.contains(&"auth-consistent".into()), "{line}");
    gauntlet.run_without(
        "13205",
        &["auth-member-add", "--store=etcd@3.5.16", "--seed=1"],
    );
}

#[test]
#[ignore = "needs etcd releases"]
fn bisect_finds_nothing_if_both_ends_behave_the_same() {
    let gauntlet = Gauntlet::new();
    let ends = ["--from", "3.5.0", "--to", "v3.5.1", "--runs", "1", "--json"];
    let output = gauntlet.call(&[&["bisect", "steady"][..], &ends].concat());
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(4), "{printed}");
    let answer: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(answer["found"].is_null(), "{answer}");
    let of = |end: usize| &answer["releases"][end];
    for (end, version) in ["3.5.0", "3.5.1"].into_iter().enumerate() {
        assert_eq!(of(end)["version"], version);
        let run = &of(end)["runs"][0];
        assert_eq!(run["verdict"], "holds");
        for field in "seed exit broken known new time_to_verdict_ms dir".split(' ') {
            assert!(run.get(field).is_some(), "{field} is gone: {run}");
        }
    }
}

#[test]
#[ignore = "needs etcd releases"]
fn a_learner_that_skips_the_writes_of_users_has_the_known_bug() {
    let scenario = r#"
        name = "own"
        title = "A learner joins with auth on"
        cluster = { members = 1, snapshot_count = 20 }
        traffic = { profile = "writes", time = "1 s", clients = 2, rate = 30, users = ["alice"] }
        auth.users.alice = ["k/"]
        step = [
          { do = "member_add", learner = true, when = { writes = 30, within = "1 min" }, as = "new" },
          { do = "wait_caught_up", target = "new", when = { writes = 10, within = "1 min" } },
        ]"#;
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("own.toml"), scenario).unwrap();
    let (runs, code) = gauntlet.run(&["own.toml", "--store=etcd@3.5.5"]);
    assert_eq!((code, &runs[0]["known"][0]), (5, &"etcd #14571".into()));
}

#[test]
#[ignore = "needs etcd 3.7.4"]
fn leases_and_certificates_hold_beside_alarms_restores_and_accounts() {
    let leases = "weights = { lease_grant = 20, lease_time_to_live = 40, lease_revoke = 0, lease_keep_alive = 0 }";
    for fields in [
        format!(
            "cluster.members = 1
            traffic = {{ clients = 2, rate = 30, time = '9 s', lease_ttl = '1 s', {leases} }}
            step = [{{ do = 'corrupt_alarm', after = '1500 ms', target = 'm1', for = '1 s' }}]"
        ),
        format!(
            "traffic = {{ clients = 1, rate = 30, {leases} }}
            step = [
              {{ do = 'move_leader', after = '4 s', target = 'follower' }},
              {{ do = 'backup', after = '1 s', target = 'leader' }},
              {{ do = 'kill', target = 'all' }},
              {{ do = 'restore_backup', target = 'all' }},
              {{ do = 'restart', target = 'all' }},
              {{ do = 'sleep', after = '1 s' }},
            ]"
        ),
        "cluster = { members = 1, tls = true, flags = ['--client-cert-auth=true', '--trusted-ca-file=authority'] }
        traffic = { clients = 4, rate = 200, time = '1 s' }
        step = [{ do = 'accounts', count = 3 }]"
            .to_owned(),
    ] {
        let gauntlet = Gauntlet::new();
        let file = gauntlet.out.path().join("s.toml");
        std::fs::write(&file, format!("name = 's'\ntitle = 'S'\n{fields}")).unwrap();
        let (lines, _) = gauntlet.run(&[file.to_str().unwrap(), "--store", "etcd@3.7.4"]);
        // The release has known bugs that these requests can meet.
        assert_eq!(lines[0]["new"], 0, "{fields}: {lines:?}");
        assert!(has_served_traffic(&dir_of(&lines[0])), "{fields}: {lines:?}");
    }
}

#[test]
#[ignore = "needs etcd releases"]
fn a_member_that_lacks_a_lease_without_keys_is_found() {
    let gauntlet = Gauntlet::new();
    let put = "do = \"puts\"\ncount = 1\nprefix = \"last/\"";
    let grant = "do = 'request'\ntarget = 'leader'\nsend = ['lease_grant']";
    let scenario = scenarios::find("force-new-join")
        .unwrap()
        .text
        .replace(put, grant);
    std::fs::write(gauntlet.out.path().join("grant.toml"), scenario).unwrap();
    let line = gauntlet.run_until_known("PR 20071", &["./grant.toml", "--store=etcd@3.5.16"]);
    assert_eq!(line["broken"], serde_json::json!(["converges", "lease"]));
}

#[test]
#[ignore = "needs etcd releases"]
fn a_learner_that_outlasts_a_forced_start_is_a_known_bug() {
    let scenario = r#"
        name = "own"
        title = "A forced start from a snapshot that has a learner"
        cluster = { members = 2, snapshot_count = 20, flags = ["--strict-reconfig-check=false"] }
        traffic = { profile = "writes", time = "500 ms", clients = 1, rate = 30 }
        step = [
          { do = "member_add", learner = true },
          { do = "puts", count = 100, prefix = "a/" },
          { do = "force_new_cluster", target = "leader" },
        ]
    "#;
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("own.toml"), scenario).unwrap();
    gauntlet.run_until_known("PR 20896", &["./own.toml", "--store=etcd@3.5.16"]);
}
