//! The exact error messages for malformed scenario files.

use scenarios::{Scenario, find};

/// Checks the errors of a file whose first two lines are its name and title.
#[track_caller]
fn refused(rest: &str, expected: &str) {
    let text = format!("name = \"my\"\ntitle = \"Mine\"\n{rest}");
    match Scenario::parse("my.toml", &text) {
        Ok(_) => panic!("not refused:\n{text}"),
        Err(error) => assert_eq!(error.to_string(), expected, "\n{text}"),
    }
}

#[test]
fn invalid_toml_is_rejected() {
    refused("[cluster\n", "my.toml:3:9: unclosed table, expected `]`");
}

#[test]
fn unknown_table_is_rejected() {
    refused(
        "[clutser]\nmembers = 3\n",
        "my.toml:3:2: unknown field \"clutser\"; did you mean \"cluster\"? \
         Allowed: name, title, issue, about, composed, releases, tests, cluster, auth, traffic, step, limit",
    );
}

#[test]
fn missing_name_is_rejected() {
    let error = Scenario::parse("my.toml", "title = \"Mine\"").unwrap_err();
    assert_eq!(error.to_string(), "my.toml:1:1: field \"name\" is missing");
}

#[test]
fn unknown_action_is_rejected() {
    refused(
        "[[step]]\ndo = \"defragg\"\ntarget = \"m1\"\n",
        "my.toml:4:6: step 1: unknown action \"defragg\"; did you mean \"defragment\"?",
    );
}

#[test]
fn unknown_field_of_a_step_is_rejected() {
    refused(
        "[[step]]\ndo = \"kill\"\ntarget = \"m1\"\nafer = \"1 s\"\n",
        "my.toml:6:1: step 1: unknown field \"afer\"; did you mean \"after\"? \
         Allowed: repeat, do, after, background, phase, when, target, as",
    );
}

#[test]
fn watchers_need_a_valid_start_and_cannot_be_used_with_auth() {
    refused(
        "[[traffic.watchers]]\nstart = [\"now\", \"futur\"]\n",
        "my.toml:4:9: watchers 1: start: unknown \"futur\"; did you mean \"future\"? \
         Allowed: past, now, future, compacted, listed",
    );
    refused(
        "[auth.users]\nalice = [\"k/\"]\n\n[[traffic.watchers]]\nuser = \"bob\"\n",
        "my.toml:6:3: traffic: unknown user \"bob\"; allowed: root, alice",
    );
}

#[test]
fn arm_step_needs_a_valid_location_and_action() {
    let arm =
        |rest: &str| format!("[[step]]\ndo = \"arm\"\ntarget = \"m1\"\nfault = \"f\"\n{rest}");
    refused(
        &arm("act = \"kill\"\n"),
        "my.toml:3:1: step 1: set a location: either \"symbol\", a function, or \"call\", a system call; \
         and \"point\", a failpoint, if there is one; or only \"stage\"",
    );
    refused(
        &arm("symbol = \"a.b\"\npoint = \"return\"\nact = \"kill\"\n"),
        "my.toml:8:9: step 1: point: \"point\" is the name of a failpoint: the end of a function \
         is \"edge\" = \"return\"",
    );
    refused(
        &arm("point = \"raftBeforeSave\"\nact = \"fail\"\n"),
        "my.toml:3:1: step 1: a fault with only a failpoint (\"point\") supports only the actions kill, hold and report",
    );
    refused(
        &arm("symbol = \"a.b\"\nact = \"skip\"\n"),
        "my.toml:3:1: step 1: field \"returns\" is missing: the binary does not say whether the \
         function has results; allowed: nothing, zero, one",
    );
    refused(
        &arm("symbol = \"a.b\"\nact = \"hodl\"\n"),
        "my.toml:8:7: step 1: act: unknown act \"hodl\"; did you mean \"hold\"? \
         Allowed: kill, hold, skip, report, fail, short",
    );
    refused(
        &arm("symbol = \"a.b\"\nact = \"kill\"\nerrno = \"EIO\"\n"),
        "my.toml:3:1: step 1: act \"kill\" takes no \"errno\"",
    );
}

#[test]
fn trigger_must_refer_to_an_earlier_step() {
    let sleep = |when: &str| format!("[[step]]\ndo = \"sleep\"\nafter = 0\nwhen = {when}\n");
    refused(
        &sleep("{}").replace("after = 0", "after = \"1 ms\""),
        "my.toml:6:8: step 1: when: name one event; allowed: hit, log with of, in_flight with at, \
         leads, follows, revision, writes, alarm, needs_snapshot",
    );
    refused(
        &sleep("{ hit = \"torn\" }").replace("after = 0", "after = \"1 ms\""),
        "my.toml:4:6: step 1: no earlier step arms \"torn\"; allowed: none so far",
    );
    refused(
        &sleep("{ in_flight = \"defragment\", at = \"m1\" }")
            .replace("after = 0", "after = \"1 ms\""),
        "my.toml:4:6: step 1: no earlier step does \"defragment\" in the background; allowed: none so far",
    );
}

#[test]
fn every_problem_of_a_file_is_reported() {
    refused(
        "[[step]]\nrepeat = 2\ntarget = \"m1\"\n[[step.steps]]\ndo = \"killl\"\ntarget = \"m1\"\n\
         [cluster]\nmembers = \"two\"\n",
        "my.toml:5:1: step 1: unknown field \"target\"; allowed: repeat, steps\n\
         my.toml:7:6: step 1.1: unknown action \"killl\"; did you mean \"kill\"?\n\
         my.toml:10:11: cluster: members: this is of type string; allowed: 1 to 7, or an array of these to choose from",
    );
}

#[test]
fn restart_of_a_member_that_was_never_stopped_is_rejected() {
    refused(
        "[[step]]\ndo = \"restart\"\ntarget = \"m1\"\n",
        "my.toml:5:10: step 1: no earlier step kills or terminates m1",
    );
}

#[test]
fn restart_is_allowed_after_failing_system_calls_but_not_after_a_hold() {
    let armed = |act: &str| {
        format!(
            "[[step]]\ndo = \"arm\"\ntarget = \"m1\"\nfault = \"log\"\ncall = \"pwrite64\"\n{act}\n\
             [[step]]\ndo = \"restart\"\ntarget = \"m1\"\n"
        )
    };
    let failing = format!(
        "name = \"my\"\ntitle = \"Mine\"\n{}",
        armed("act = \"fail\"")
    );
    Scenario::parse("my.toml", &failing).unwrap();
    refused(
        &armed("act = \"hold\"\nfor = \"1 s\""),
        "my.toml:12:10: step 2: no earlier step kills or terminates m1",
    );
}

#[test]
fn multiple_targets_are_rejected_for_a_single_member_action() {
    refused(
        "[[step]]\ndo = \"force_new_cluster\"\ntarget = \"all\"\n",
        "my.toml:5:10: step 1: the target must be one member, not all",
    );
}

#[test]
fn restart_that_is_invalid_for_some_seeds_is_rejected() {
    refused(
        "[[step]]\ndo = \"kill\"\ntarget = \"random\"\n[[step]]\ndo = \"restart\"\ntarget = \"m1\"\n",
        "my.toml:8:10: step 2: no earlier step kills or terminates m1",
    );
}

#[test]
fn unbound_target_is_rejected() {
    refused(
        "[[step]]\ndo = \"kill\"\ntarget = \"random\"\nas = \"victim\"\n\n\
         [[step]]\ndo = \"restart\"\ntarget = \"victm\"\n",
        "my.toml:10:10: step 2: target \"victm\" is neither a member nor bound by an earlier \
         \"as\"; did you mean \"victim\"? \
         Allowed: random, all, leader, follower, joining, all but NAME, m1, m2, m3, victim",
    );
}

#[test]
fn binding_a_member_name_is_rejected() {
    refused(
        "[[step]]\ndo = \"kill\"\ntarget = \"all\"\nas = \"m2\"\n",
        "my.toml:6:6: step 1: as: \"m2\" cannot be bound; allowed: letters, digits, '_' and '-', \
         but no member's name and none of random, all, leader, follower, but",
    );
}

#[test]
fn all_but_a_group_of_members_is_rejected() {
    refused(
        "[[step]]\ndo = \"kill\"\ntarget = \"all\"\nas = \"x\"\n\
         [[step]]\ndo = \"restart\"\ntarget = \"all but x\"\n",
        "my.toml:9:10: step 2: \"x\" is not one member here, so \"all but x\" is meaningless",
    );
}

#[test]
fn all_but_the_only_member_is_rejected() {
    refused(
        "[cluster]\nmembers = 1\n[[step]]\ndo = \"kill\"\ntarget = \"all but random\"\n",
        "my.toml:7:10: step 1: all but m1 matches no member in a one-member cluster",
    );
}

#[test]
fn unsupported_member_count_is_rejected() {
    refused(
        "[cluster]\nmembers = 8\n",
        "my.toml:4:11: cluster: members: allowed: 1 to 7, or an array of these to choose from",
    );
}

#[test]
fn cut_without_proxies_is_rejected() {
    refused(
        "[[step]]\ndo = \"cut\"\ntarget = \"m1\"\n",
        "my.toml:5:10: step 1: a cut needs peer_proxies = true in [cluster]",
    );
}

#[test]
fn permission_without_auth_is_rejected() {
    refused(
        "[[step]]\ndo = \"grant_permission\"\nuser = \"alice\"\nprefix = \"b/\"\n",
        "my.toml:4:6: step 1: user \"alice\" needs auth; add [auth] with users",
    );
}

#[test]
fn revoking_a_permission_that_was_never_granted_is_rejected() {
    refused(
        "[auth.users]\nalice = [\"k/\"]\n\
         [[step]]\ndo = \"revoke_permission\"\nuser = \"alice\"\nprefix = \"b/\"\n",
        "my.toml:6:6: step 1: user \"alice\" has no permission on \"b/\" at this step",
    );
}

#[test]
fn missing_fields_of_an_action_are_reported() {
    refused(
        "[[step]]\ndo = \"puts\"\ncount = 5\n",
        "my.toml:3:1: step 1: field \"prefix\" is missing",
    );
    refused(
        "[[step]]\ndo = \"sleep\"\n",
        "my.toml:3:1: step 1: field \"after\" is missing: how long to sleep",
    );
}

#[test]
fn invalid_disk_steps_are_rejected() {
    refused(
        "[[step]]\ndo = \"power_loss\"\ntarget = \"random\"\n",
        "my.toml:5:10: step 1: this needs disk = true in [cluster]",
    );
    refused(
        "[cluster]\ndisk = \"strct\"\n",
        "my.toml:4:8: cluster: disk: unknown form of disk \"strct\"; did you mean \"strict\"? \
         Allowed: ordered, strict",
    );
    let on_disk = "[cluster]\ndisk = true\n[[step]]\ntarget = \"m1\"\n";
    refused(
        &format!("{on_disk}do = \"power_loss\"\nsurvival = \"tron\"\n"),
        "my.toml:8:12: step 1: survival: unknown survival \"tron\"; did you mean \"torn\"? \
         Allowed: synced-only, torn, subset",
    );
    let fault = format!("{on_disk}do = \"disk_fault\"\nfault = \"f\"\n");
    refused(
        &format!("{fault}kind = \"enospc\"\n"),
        "my.toml:5:1: step 1: field \"bytes\" is missing: how much space there is",
    );
    refused(
        &format!("{fault}kind = \"eio\"\nevery = 5\n"),
        "my.toml:5:1: step 1: kind \"eio\" takes no \"every\"",
    );
}

#[test]
fn inverted_range_is_rejected() {
    refused(
        "[traffic]\ntime = \"3..2 s\"\n",
        "my.toml:4:8: traffic: time: the range \"3..2 s\" is inverted; write the smaller end first",
    );
}

#[test]
fn time_without_a_unit_is_rejected() {
    refused(
        "[traffic]\ntime = 3\n",
        "my.toml:4:8: traffic: time: this is of type integer; \
         allowed: \"250 ms\", \"0..20 ms\" or [\"1 s\", \"2 s\"]",
    );
}

#[test]
fn number_out_of_bounds_is_rejected() {
    refused(
        "[traffic]\nclients = [2, 99]\n",
        "my.toml:4:11: traffic: clients: 99 is out of bounds; allowed: 0 to 64",
    );
}

#[test]
fn unknown_profile_is_rejected() {
    refused(
        "[traffic]\nprofile = \"writse\"\n",
        "my.toml:4:11: traffic: profile: unknown profile \"writse\"; did you mean \"writes\"? \
         Allowed: default, writes, auth, lists, watches, kubernetes",
    );
}

#[test]
fn all_zero_weights_are_rejected() {
    let names = "get get_serializable list list_limit count put delete txn_cas txn_multi";
    let zeros: String = names
        .split(' ')
        .map(|name| format!("{name} = 0\n"))
        .collect();
    refused(
        &format!("[traffic]\nprofile = \"writes\"\n[traffic.weights]\n{zeros}"),
        "my.toml:3:1: traffic: all operation weights are zero, so clients would send no requests",
    );
    refused(
        &format!("[traffic]\nprofile = \"writes\"\n[traffic.weights]\n{zeros}follow_up = 1"),
        "my.toml:3:1: traffic: follow_up chooses among the other operations, so give some of them a weight",
    );
}

#[test]
fn election_timeout_too_close_to_the_heartbeat_is_rejected() {
    refused(
        "[cluster]\nheartbeat = \"100 ms\"\nelection = \"200 ms\"\n",
        "my.toml:3:1: cluster: the election timeout is 200 ms at a heartbeat of 100 ms; \
         allowed: 5 heartbeats to 50 s",
    );
    refused(
        "[cluster]\nheartbeat = \"100 ms\"\n",
        "my.toml:3:1: cluster: \"heartbeat\" and \"election\" go together: set both or neither",
    );
}

#[test]
fn flags_that_the_harness_sets_are_rejected() {
    refused(
        "[cluster]\nflags = [\"--snapshot-count=5\", \"quiet\"]\n",
        "my.toml:4:10: cluster: flags: flag \"--snapshot-count\" cannot be set here: use \
         cluster.snapshot_count\n\
         my.toml:4:32: cluster: flags: \"quiet\" is not a flag; \
         allowed: for example \"--auto-compaction-retention=1\"",
    );
}

#[test]
fn too_many_repeated_steps_are_rejected() {
    let nested = |inner: &str| {
        format!(
            "[[step]]\nrepeat = 1000\n[[step.steps]]\nrepeat = 1000\n[[step.steps.steps]]\n{inner}"
        )
    };
    let many = "after expanding repeats there are more than 100000 steps; allowed: 100000";
    refused(
        &nested("do = \"heal\"\n"),
        &format!("my.toml:5:1: step 1.1: {many}"),
    );
    // Iterations that add no step count toward the limit too.
    refused(
        &nested("repeat = 1000\nsteps = []\n"),
        &format!("my.toml:7:1: step 1.1.1: {many}"),
    );
}

#[test]
fn unknown_scenario_is_rejected_with_suggestions() {
    for (name, hint) in [
        (
            "defrag-crsh",
            r#"; did you mean "defrag-crash" or "defrag-snapshot"?"#,
        ),
        ("zzz", "."),
    ] {
        assert_eq!(
            find(name).unwrap_err().to_string(),
            format!(
                "no scenario {name:?}{hint} See `gauntlet list`, or name a file: by a path with a '/', or ending in .toml"
            )
        );
    }
    let error = find("no-such-dir/my.toml").unwrap_err().to_string();
    assert_eq!(error, "cannot read no-such-dir/my.toml");
}

#[test]
fn invalid_cuts_and_slow_links_are_rejected() {
    let cut = |more: &str| {
        format!("[cluster]\npeer_proxies = true\n[[step]]\ndo = \"cut\"\ntarget = \"m1\"\n{more}\n")
    };
    refused(
        &cut("shape = \"halfs\""),
        "my.toml:8:9: step 1: shape: unknown shape \"halfs\"; did you mean \"halves\"? \
         Allowed: isolate, halves, bridge, ring, one_way, leader_away",
    );
    refused(
        &cut("how = [\"reset\", \"blak\"]"),
        "my.toml:8:7: step 1: how: unknown way to cut \"blak\"; did you mean \"blackhole\"? \
         Allowed: reset, blackhole, lossy",
    );
    refused(
        &cut("clients = true"),
        "my.toml:7:10: step 1: a cut needs client_proxies = true in [cluster]",
    );
    refused(
        &cut("clients = \"all\""),
        "my.toml:8:11: step 1: clients: \"all\" is not understood; allowed: true, false, \"only\"",
    );
    refused(
        &cut("shape = \"ring\"\nto = \"m2\""),
        "my.toml:7:10: step 1: \"to\" is valid only with the shapes isolate and one_way",
    );
    refused(
        &cut("shape = \"one_way\"\nto = \"m9\""),
        "my.toml:7:10: step 1: target \"m9\" is neither a member nor bound by an earlier \"as\"; \
         did you mean \"m1\" or \"m2\"? Allowed: random, all, leader, follower, joining, all but NAME, m1, \
         m2, m3",
    );
    refused(
        "[cluster]\npeer_proxies = true\n[[step]]\ndo = \"slow_link\"\ntarget = \"m1\"\n",
        "my.toml:5:1: step 1: name at least one of \"delay\", \"jitter\" and \"bandwidth\"",
    );
}

#[test]
fn next_release_requires_a_list_of_releases() {
    refused(
        "[[step]]\nrepeat = \"releases\"\n[[step.steps]]\ndo = \"sleep\"\nafter = \"1 s\"\n",
        "my.toml:4:10: step 1: repeat: the scenario lists no releases; add them at the top of the file: \
         releases = [\"etcd@3.6.17\"]",
    );
    refused(
        "[[step]]\ndo = \"swap\"\ntarget = \"m1\"\nstore = \"next\"\n",
        "my.toml:5:10: step 1: \"next\" is valid only in steps that are repeated for each of \"releases\"",
    );
}

#[test]
fn options_unsupported_with_namespaces_are_rejected() {
    refused(
        "[cluster]\nnetwork = \"namespace\"\n",
        "my.toml:4:11: cluster: network: unknown network \"namespace\"; did you mean \
         \"namespaces\"? Allowed: proxies, namespaces",
    );
    refused(
        "[cluster]\nnetwork = \"namespaces\"\npeer_proxies = true\n",
        "my.toml:3:1: cluster: peers in namespaces have no proxies; omit peer_proxies",
    );
    refused(
        "[cluster]\nnetwork = \"namespaces\"\n[[step]]\ndo = \"cut\"\ntarget = \"m1\"\n",
        "my.toml:7:10: step 1: members in namespaces support only packet loss: use a cut \
         with how = \"blackhole\"",
    );
}

#[test]
fn one_pass_has_errors_of_form_and_of_meaning_but_not_their_consequences() {
    let problems = |steps: &str| {
        let error = Scenario::parse(
            "my.toml",
            &format!("name = 'my'\ntitle = 'Mine'\nstep = [{steps}]"),
        )
        .unwrap_err()
        .to_string();
        Vec::from_iter(error.lines().map(|line| {
            line.splitn(4, [':', ';'])
                .last()
                .unwrap()
                .trim()
                .chars()
                .take(26)
                .collect::<String>()
        }))
    };
    assert_eq!(
        problems(
            "{ do = 'cut', target = 'leader', for = '3 s' }, { do = 'heal_network', target = 'leader' }"
        ),
        [
            "step 1: a cut needs peer_p",
            "step 1: unknown field \"for",
            "step 2: warning: \"leader\" "
        ]
    );
    assert_eq!(
        problems(
            "{ do = 'stop', target = 'm1', as = 'x' }, { do = 'restart', target = 'x' }, { do = 'power_loss', target = 'm2' }"
        ),
        ["step 1: unknown action \"st", "step 3: this needs disk = "]
    );
}

#[test]
fn a_restart_of_the_leader_gets_a_warning() {
    let text = "name = 'my'\ntitle = 'Mine'\nstep = [{ do = 'kill', target = 'leader' }, { do = 'restart', target = 'leader' }]";
    let warnings = Scenario::parse("my.toml", text).unwrap().passed_over;
    assert!(
        matches!(warnings.as_slice(), [only] if only.message.starts_with("step 2: warning")),
        "{warnings:?}"
    );
    assert!(
        scenarios::library()
            .iter()
            .all(|scenario| scenario.passed_over.is_empty())
    );
}

#[test]
fn steps_that_expand_past_the_size_of_a_plan_are_rejected() {
    let value = "A".repeat(100_000);
    let step = format!(
        "{{ do = 'request', target = 'm1', call = 'KV/Put', request = {{ key = 'YQ==', value = '{value}' }} }}"
    );
    let text = format!("name = 'a'\ntitle = 'A'\n[[step]]\nrepeat = 1000\nsteps = [{step}]");
    let error = scenarios::Scenario::parse("a.toml", &text)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("a.toml:5") && error.contains("exceed 64 MiB"),
        "{error:.300}"
    );
}

#[test]
fn traffic_that_no_client_may_access_gets_a_warning() {
    let alice = "auth.users.alice = ['a/']";
    let grant = "step = [{ do = 'grant_permission', user = 'alice', prefix = 'k' }]";
    for (lines, is_denied) in [
        (&[alice][..], true),
        (&[alice, "traffic.prefixes = ['a']"], true),
        (&[alice, "traffic.prefixes = ['k/', 'a/b/']"], false),
        (&[alice, "traffic.users = ['root']"], false),
        (&[alice, "traffic.profile = 'lists'"], true),
        (&[alice, grant], false),
        (&[alice, "step = [{ do = 'auth_disable' }]"], false),
        (&[alice, "auth.write_only.alice = ['k/']"], false),
        (
            &[
                alice,
                "auth.users.bob = ['k/']",
                "traffic.users = ['alice']",
            ],
            true,
        ),
        (&["auth.users.alice = ['k/']", "traffic.users = ['']"], true),
        (&["auth.users.alice = ['k/9']"], false),
        (&["auth.users.alice = ['k/10']"], true),
        (
            &["auth.users.alice = ['lists/']", "traffic.profile = 'lists'"],
            false,
        ),
    ] {
        let text = format!("name = 'my'\ntitle = 'Mine'\n{}", lines.join("\n"));
        let scenario = Scenario::parse("my.toml", &text).unwrap();
        let plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        assert_eq!(plan.access_warning().is_some(), is_denied, "{lines:?}");
        let has_warning = scenario
            .passed_over
            .iter()
            .any(|warning| warning.message.contains("will be denied"));
        assert_eq!(has_warning, is_denied, "{lines:?}");
    }
}
