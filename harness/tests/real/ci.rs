//! `gauntlet ci`, as a pipeline calls it.

use std::io::Write as _;
use std::net::TcpListener;
use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;

use crate::support::{Gauntlet, text};

#[test]
fn ci_rejects_a_bug_that_none_of_its_scenarios_reproduces() {
    let output = Gauntlet::new().call(&["ci", "watch-progress", "--bug", "14685"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(64), "{message}");
    assert!(message.contains("try defrag-crash"), "{message}");
}

#[test]
fn junit_says_what_a_pass_did_not_check() {
    let gauntlet = Gauntlet::new();
    let out = gauntlet.out.path();
    let scenario = r#"
        name = "other-release"
        title = "A limit for etcd only"
        cluster.members = 1
        # No request of this profile can fail, which would add to the list.
        traffic = { profile = "writes", time = "1 s", request_timeout = "30 s" }
        [[limit]]
        measure = "elections"
        max = 9
        releases = "3.6"
    "#;
    std::fs::write(out.join("limit.toml"), scenario).unwrap();
    let output = gauntlet.call(&["ci", "limit.toml"]);
    assert!(output.status.success(), "{output:?}");
    let junit = text(&out.join("runs/junit_gauntlet.xml"));
    assert_eq!(junit.matches("Not checked: 1 limit").count(), 1, "{junit}");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        printed.contains("Not covered  parts of other-release (1 limit"),
        "{printed}"
    );
}

#[test]
fn ci_fails_on_a_new_violation_and_writes_every_report() {
    let gauntlet = Gauntlet::new();
    let out = gauntlet.out.path();
    let args = ["ci", "defrag-crash", "--bug", "14685", "--seed", "1"];
    let output = gauntlet
        .command(&args)
        .env("GITHUB_ACTIONS", "true")
        .env("GITHUB_STEP_SUMMARY", out.join("summary.md"))
        .output()
        .unwrap();
    let reported = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{reported}");
    assert!(
        reported.contains("::error title=defrag-crash on the embedded store::"),
        "{reported}"
    );
    // The suite repeats the scenario if a run misses the bug.
    assert!(reported.contains("1 failed in "), "{reported}");

    let results: serde_json::Value =
        serde_json::from_str(&text(&out.join("runs/results.json"))).unwrap();
    assert_eq!(results["control"]["caught"], true, "{results}");
    let run = results["cells"][0]["runs"]
        .as_array()
        .unwrap()
        .last()
        .unwrap();
    let dir = out.join("runs").join(run["dir"].as_str().unwrap());
    assert!(dir.join("report.html").is_file(), "{run}");
    assert!(text(&out.join("runs/junit_gauntlet.xml")).contains("<failure"));
    assert!(text(&out.join("runs/index.html")).contains("1 failed"));
    assert!(text(&out.join("summary.md")).contains("1 failed"));

    let checked = gauntlet.call(&["check", "runs"]);
    let printed = String::from_utf8_lossy(&checked.stdout);
    assert_eq!(checked.status.code(), Some(1), "{checked:?}");
    assert!(printed.contains(run["dir"].as_str().unwrap()), "{printed}");
}

/// Writes scenarios of one member and brief traffic, as `NAME.toml`.
fn write_scenarios(gauntlet: &Gauntlet, names: &[&str]) {
    for name in names {
        let scenario = format!(
            "name = '{name}'\ntitle = 'Brief traffic'\n[cluster]\nmembers = 1\n[traffic]\ntime = '500..900 ms'\nclients = 2\n"
        );
        std::fs::write(gauntlet.out.path().join(format!("{name}.toml")), scenario).unwrap();
    }
}

/// Asserts the exit code. Returns the output, with each run of white space as one space.
fn expect(gauntlet: &Gauntlet, line: &str, code: i32) -> String {
    let args = shlex::split(line).unwrap();
    let output = gauntlet.call(&Vec::from_iter(args.iter().map(String::as_str)));
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{line}\n{printed}");
    Vec::from_iter(printed.split_whitespace()).join(" ")
}

#[test]
#[ignore = "slow"]
fn shards_with_different_seeds_run_each_scenario_once() {
    let gauntlet = Gauntlet::new();
    write_scenarios(&gauntlet, &["a", "b", "c"]);
    let mut all = Vec::new();
    for (line, covered) in [
        (
            "ci a.toml b.toml c.toml --shard 1/2 --seed 3",
            "2 of 2 scenarios of shard 1/2",
        ),
        (
            "ci c.toml a.toml b.toml --shard 2/2 --seed 4",
            "1 of 1 scenario of shard 2/2",
        ),
    ] {
        let printed = expect(&gauntlet, line, 0);
        assert!(
            printed.contains(&format!("{covered} (the whole suite has 3)")),
            "{printed}"
        );
        let results = text(&gauntlet.out.path().join("runs/results.json"));
        let results: serde_json::Value = serde_json::from_str(&results).unwrap();
        let cells = results["cells"].as_array().unwrap().iter();
        all.extend(cells.map(|cell| cell["scenario"].as_str().unwrap().to_owned()));
    }
    all.sort();
    assert_eq!(all, ["a", "b", "c"]);
}

#[test]
#[ignore = "slow"]
fn an_empty_shard_is_not_a_pass_and_does_not_wait_for_its_time() {
    let printed = expect(&Gauntlet::new(), "ci steady --shard 2/2 --for 10h", 4);
    assert!(printed.contains("This shard has no scenarios"), "{printed}");
}

#[test]
#[ignore = "needs etcd 3.5.1"]
fn a_suite_keeps_and_names_one_report_of_a_known_bug() {
    let gauntlet = Gauntlet::new();
    let printed = expect(
        &gauntlet,
        "ci defrag-crash --store etcd@3.5.1 --runs 2 --seed 1",
        0,
    );
    let (_, row) = printed.split_once("#14685 ").unwrap();
    let page = row.split(' ').find(|word| word.ends_with("report.html"));
    let report = gauntlet.out.path().join(page.unwrap());
    assert!(text(&report).contains("#14685"), "{printed}");
    let kept = std::fs::read_dir(gauntlet.out.path().join("runs/defrag-crash")).unwrap();
    assert_eq!(
        kept.count(),
        printed.matches("report.html").count(),
        "{printed}"
    );
}

#[test]
#[ignore = "needs etcd 3.5.1"]
fn a_known_bug_does_not_stand_in_for_an_expected_one() {
    let gauntlet = Gauntlet::new();
    let bug = "[[bug]]\nid = 'imagined'\ntitle = 'watches skip events'\ncosts = 'stale caches'\nseverity = 'answers'\n\
               breaks = ['watch']\nreleases = ['3.5.0..']\nscenarios = ['watch-tombstone']\nmarks = ['exit']\nsource = 'run'\n";
    std::fs::write(gauntlet.out.path().join("bugs.toml"), bug).unwrap();
    let printed = expect(
        &gauntlet,
        "ci watch-tombstone --store etcd@3.5.1 --known bugs.toml",
        1,
    );
    let (known_bugs, summary) = printed.split_at(printed.find('✕').expect(&printed));
    assert!(
        known_bugs.starts_with("Known bugs that reproduced:"),
        "{printed}"
    );
    assert!(summary.starts_with("✕ 1 failed in 3 runs"), "{printed}");
    assert!(printed.contains("did not reproduce: imagined"), "{printed}");
    assert!(printed.contains("#18089"), "{printed}");
}

#[test]
#[ignore = "slow"]
fn a_failed_upload_is_reported_and_a_violation_still_wins() {
    let gauntlet = Gauntlet::new();
    let line = "ci defrag-crash --bug 14685 --seed 1 --upload-command 'echo >> attempts; false'";
    assert!(expect(&gauntlet, line, 1).contains("The upload failed"));
    assert!(text(&gauntlet.out.path().join("attempts")).lines().count() >= 5);
    let junit = text(&gauntlet.out.path().join("runs/junit_gauntlet.xml"));
    assert!(
        junit.contains(r#"<error message="The upload failed"#),
        "{junit}"
    );
}

#[test]
#[ignore = "slow"]
fn a_failed_upload_fails_a_hunt_that_would_pass() {
    let gauntlet = Gauntlet::new();
    let hunt =
        "hunt --store embedded --by requests --for 1s --jobs 1 --seed 1 --allow-known --shard 1/2";
    let printed = expect(&gauntlet, &format!("{hunt} --upload-command false"), 70);
    assert!(printed.contains("The upload failed"), "{printed}");
    assert!(expect(&gauntlet, "hunt --list --allow-known", 2).contains("Shard 2/2 is missing"));
}

#[test]
fn a_url_without_a_scheme_is_rejected_before_anything_runs() {
    let gauntlet = Gauntlet::new();
    for command in ["ci", "hunt --store embedded"] {
        let printed = expect(
            &gauntlet,
            &format!("{command} --upload 127.0.0.1:1/x?sig=hidden"),
            64,
        );
        assert!(!printed.contains("hidden"), "{printed}");
    }
    assert_eq!(std::fs::read_dir(gauntlet.out.path()).unwrap().count(), 0);
}

#[test]
#[ignore = "slow"]
fn an_upload_trusts_the_certificates_of_the_machine() {
    let gauntlet = Gauntlet::new();
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let trusted = gauntlet.out.path().join("trusted.pem");
    std::fs::write(&trusted, identity.cert.pem()).unwrap();
    let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
    let config = rustls::ServerConfig::builder_with_provider(install::http::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = config.with_single_cert(vec![identity.cert.der().clone()], key);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}/all.tar.gz", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let config = Arc::new(config.unwrap());
        for stream in listener.incoming() {
            let connection = rustls::ServerConnection::new(config.clone()).unwrap();
            let mut stream = rustls::StreamOwned::new(connection, stream.unwrap());
            let _ = stream.write_all(b"HTTP/1.1 201 Created\r\ncontent-length: 0\r\n\r\n");
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    let hunt = "hunt --store embedded --by requests --for 1s --jobs 1 --seed 1 --allow-known --shard 1/1 --upload";
    let mut command = gauntlet.command(&Vec::from_iter(hunt.split(' ').chain([url.as_str()])));
    let output = command.env("SSL_CERT_FILE", trusted).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

#[test]
#[ignore = "needs etcd"]
fn unknown_gates_are_flipped_unless_members_do_not_start_with_that() {
    let gauntlet = Gauntlet::new();
    let out = gauntlet.out.path();
    // etcd starts with this gate only if LeaseCheckpoint is on too.
    let renamed = ("LeaseCheckpointPersist", "LeaseCheckpointUnknown");
    crate::anchors::write_changed_build(&gauntlet, "3.7.5", &[renamed]);
    let scenario = "name = 'a'\ntitle = 'A'\ncluster.members = 1\ntraffic.time = '300 ms'\n";
    std::fs::write(out.join("a.toml"), scenario).unwrap();
    let without = format!(
        "{scenario}cluster.member = [{{ name = 'm1', flags = ['--feature-gates=LeaseCheckpoint=false'] }}]"
    );
    std::fs::write(out.join("b.toml"), without.replace("'a'", "'b'")).unwrap();
    // Returns whether the unknown gate was tested, and what the flipped run did not check.
    let job = |arguments: &str, announcement: &str| {
        let printed = expect(
            &gauntlet,
            &format!("ci {arguments} --store ./etcd --runs 2"),
            0,
        );
        let line = format!("{announcement}: the feature gate LeaseCheckpointUnknown.");
        assert!(printed.contains(&line), "{printed}");
        let results = text(&out.join("runs/results.json"));
        let results: serde_json::Value = serde_json::from_str(&results).unwrap();
        let runs = results["cells"][0]["runs"].as_array().unwrap();
        let flipped = runs.iter().find(|run| run["gates"].is_array()).unwrap();
        let command = flipped["command"].as_str().unwrap();
        assert!(command.contains(" --etcd-arg=--feature-gates=FastLeaseKeepAlive=false"));
        let is_tested = results["stores"][0]["unknown"][0]["tested"] == true;
        assert_eq!(command.contains("LeaseCheckpointUnknown=true"), is_tested);
        (is_tested, flipped["not_checked"].to_string())
    };
    let needed = "--etcd-arg=--feature-gates=LeaseCheckpoint=true";
    assert!(job(&format!("a.toml {needed}"), "To be tested").0);
    assert!(!job("a.toml", "Not covered").0);
    // A member's own flag overrides the job's.
    let (is_tested, not_checked) = job(&format!("b.toml {needed}"), "To be tested");
    assert!(
        !is_tested && not_checked.contains("LeaseCheckpointUnknown=true (members do not start"),
        "{not_checked}"
    );
}

#[test]
fn a_hunts_requests_keep_the_flags_of_its_command() {
    let gauntlet = Gauntlet::new();
    let out = gauntlet.out.path();
    let requests = "{\"members\":1,\"clients\":1}\n{\"call\":\"Maintenance/Status\"}";
    std::fs::write(out.join("requests.jsonl"), requests).unwrap();
    let replay = "hunt --store embedded --replay requests.jsonl --etcd-arg";
    let flag = "--quota-backend-bytes=123456789";
    expect(&gauntlet, &format!("{replay}={flag}"), 0);
    for file in ["plan.toml", "requests.jsonl"] {
        assert!(
            text(&out.join("hunt/replays/latest").join(file)).contains(flag),
            "{file}"
        );
    }
    expect(&gauntlet, &format!("{replay}=--no-such-flag"), 64);
}
