//! Stores started by a `cmd:` command. The embedded store stands in for a third party's.

use crate::support::{Gauntlet, dir_of, text};

const GAUNTLET: &str = env!("CARGO_BIN_EXE_gauntlet");

#[test]
fn multi_member_command_store_runs_with_its_own_flags() {
    let gauntlet = Gauntlet::new();
    let store = format!(
        "cmd:{GAUNTLET} store --name {{name}} --data-dir {{data_dir}} \
         --listen-client-urls {{client_url}} --advertise-client-urls {{client_url}} \
         --listen-peer-urls {{peer_url}} --initial-advertise-peer-urls {{advertised_peer_url}} \
         --initial-cluster {{initial_cluster}} --initial-cluster-state {{initial_cluster_state}} \
         --initial-cluster-token {{token}} --heartbeat-interval {{heartbeat_ms}} \
         --election-timeout {{election_ms}} --snapshot-count {{snapshot_count}}"
    );
    let args = [
        "steady",
        "--store",
        &store,
        "--without",
        "lease,hashkv",
        "--seed",
        "1",
    ];
    let line = gauntlet.run_sound(&args);
    let dir = dir_of(&line);
    let plan = text(&dir.join("plan.toml"));
    assert!(
        plan.contains("kind = \"command\"") && plan.contains("lease_grant = 0"),
        "{plan}"
    );
    assert!(plan.contains("traffic.left_out"), "{plan}");
    assert!(text(&dir.join("verdict.json")).contains("the store has no HashKV"));
    let again = gauntlet.call(&["check", &dir.display().to_string()]);
    let printed = String::from_utf8_lossy(&again.stdout).into_owned();
    assert!(
        printed.contains("the same as the stored verdict"),
        "{printed}"
    );
}

#[test]
#[ignore = "slow"]
fn single_member_store_runs_and_skips_scenarios_that_need_more() {
    let gauntlet = Gauntlet::new();
    let file = gauntlet.out.path().join("alone.toml");
    let command = format!(
        "command = \"{GAUNTLET} store --data-dir {{data_dir}} --listen-client-urls {{client_url}} \
         --advertise-client-urls {{client_url}} --listen-peer-urls http://{{peer_host}}:{{peer_port}}\"\n\
         without = [\"auth\"]\nsingle = true\n"
    );
    std::fs::write(&file, command).unwrap();
    let store = format!("cmd-file:{}", file.display());
    let (lines, code) = gauntlet.run(&["steady", "--store", &store, "--seed", "1"]);
    assert_eq!(code, 0, "{lines:?}");
    assert!(text(&dir_of(&lines[0]).join("plan.toml")).contains("\nmembers = 1\n"));
    let (lines, code) = gauntlet.run(&["auth-member-add", "--store", &store]);
    assert_eq!(code, 4, "{lines:?}");
    let why = lines[0]["error"].as_str().unwrap();
    assert!(why.contains("auth") && why.contains("membership"), "{why}");
}

#[test]
#[ignore = "slow"]
fn scenario_is_skipped_if_the_store_lacks_a_required_feature() {
    let gauntlet = Gauntlet::new();
    for (scenario, lacking, part) in [
        ("watch-progress", "watch", "[[traffic.watchers]]"),
        ("lease-keepalive", "lease", "lease_keep_alive"),
        ("list-append", "txn", "list_append"),
    ] {
        let (lines, code) = gauntlet.run(&[scenario, "--store", "embedded", "--without", lacking]);
        assert_eq!((code, lines.len()), (4, 1), "{scenario}: {lines:?}");
        assert_eq!(lines[0]["verdict"], "skipped");
        let why = lines[0]["error"].as_str().unwrap();
        let reason = format!("needs {lacking}, which the store lacks");
        assert!(why.contains(part) && why.contains(&reason), "{why}");
    }
}

#[test]
fn invalid_store_command_is_reported() {
    let gauntlet = Gauntlet::new();
    for (store, says) in [
        ("cmd:foo --data {data}", "{data}; allowed: {name}"),
        ("cmd:foo {data_dir}", "{client_url} or {client_port}"),
        (
            "cmd:nowhere-to-be-found {etcd_flags}",
            "nowhere-to-be-found",
        ),
        ("cmd-file:/nowhere.toml", "/nowhere.toml"),
    ] {
        let refused = gauntlet.call(&["run", "steady", "--store", store]);
        let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert_eq!(refused.status.code(), Some(64), "{printed}");
        assert!(printed.contains(says), "{store}: {printed}");
    }
    let unknown = gauntlet.call(&["run", "steady", "--without", "leases"]);
    let printed = String::from_utf8_lossy(&unknown.stderr).into_owned();
    assert_eq!(unknown.status.code(), Some(64));
    assert!(printed.contains("--without: unknown"), "{printed}");
    assert!(printed.contains("lease, auth, watch"), "{printed}");
}

#[test]
#[ignore = "slow"]
fn watches_of_one_stream_are_created_one_at_a_time() {
    let gauntlet = Gauntlet::new();
    let file = gauntlet.out.path().join("shared-streams.toml");
    let scenario = "name = \"shared-streams\"\ntitle = \"Three watches on each stream\"\n\
        [cluster]\nmembers = 1\n[traffic]\nprofile = \"watches\"\ntime = \"3 s\"\nclients = 1\nrate = 20\n\
        [[traffic.watchers]]\neach = 2\ntogether = 3\nstart = \"now\"\n";
    std::fs::write(&file, scenario).unwrap();
    let store = format!("cmd:{GAUNTLET} store {{etcd_flags}}");
    let (lines, _) = gauntlet.run(&[file.to_str().unwrap(), "--store", &store, "--seed", "1"]);
    let recorded = checker::run::Recorded::read(&dir_of(&lines[0])).unwrap();
    let run = checker::run::Run::of(&recorded, Default::default());
    let mut later_watches = 0;
    for (index, watch) in run.watches.iter().enumerate() {
        let Some(stream) = watch.request.stream else {
            continue;
        };
        let mut earlier = run.watches[..index].iter();
        let previous =
            earlier.rfind(|other| other.request.stream.unwrap_or(other.op.id.number()) == stream);
        let confirmation = previous.unwrap().messages[0];
        assert!(confirmation.response.created && confirmation.at <= watch.op.call);
        later_watches += 1;
    }
    assert!(later_watches > 0, "{lines:?}");
}
