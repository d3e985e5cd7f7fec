//! Custom builds of etcd, upgrades to the store under test, and avoided bugs.

use std::os::unix::fs::PermissionsExt as _;

use crate::support::{Gauntlet, dir_of, text};

/// Writes the script `./etcd`, which rejects the flags that match a shell pattern and then runs `body`.
pub(crate) fn wrapper(gauntlet: &Gauntlet, version: &str, rejected: &str, body: &str) {
    let script = format!(
        r#"#!/bin/sh
for flag; do
  case $flag in
    --version) echo "etcd Version: {version}"; exit 0 ;;
    {rejected}) name=${{flag%%=*}}; echo "flag provided but not defined: ${{name#-}}" >&2; exit 2 ;;
  esac
done
{body}
"#
    );
    let path = gauntlet.out.path().join("etcd");
    std::fs::write(&path, script).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// The exit code and all output of a command.
pub(crate) fn call(gauntlet: &Gauntlet, command: &str) -> (i32, String) {
    let output = gauntlet.call(&Vec::from_iter(command.split(' ')));
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed).into_owned();
    (output.status.code().unwrap(), printed)
}

/// A script body that runs the embedded store in place of etcd.
pub(crate) fn embedded_store() -> String {
    format!("exec '{}' store \"$@\"", env!("CARGO_BIN_EXE_gauntlet"))
}

#[test]
fn custom_build_runs_with_assertions_and_without_unsupported_default_flags() {
    let gauntlet = Gauntlet::new();
    let rejected = "--gauntlet-*|--*max-wals=*|--*logger=*";
    let body = format!(
        "case $ETCD_VERIFY in all|lock) ;; *) exit 3;; esac\n{}",
        embedded_store()
    );
    wrapper(&gauntlet, "3.5.16", rejected, &body);
    let line = gauntlet.run_sound(&["keys-only", "--store", "./etcd"]);
    let plan = text(&dir_of(&line).join("plan.toml"));
    assert!(plan.contains(r#"env = ["ETCD_VERIFY="#), "{plan}");
}

#[test]
fn a_flag_that_a_scenario_needs_is_never_dropped() {
    let gauntlet = Gauntlet::new();
    wrapper(&gauntlet, "3.8.0", "--*quota-backend-bytes=*", "exit 1");
    let (code, printed) = call(&gauntlet, "run quota --store ./etcd");
    assert_eq!(code, 4, "{printed}");
    assert!(
        printed.contains("rejects --quota-backend-bytes"),
        "{printed}"
    );

    let own = "name = \"own\"\ntitle = \"Own\"\n[cluster]\nflags = [\"--quota-backend-bytes=9\"]\n";
    std::fs::write(gauntlet.out.path().join("own.toml"), own).unwrap();
    let (code, printed) = call(&gauntlet, "run own.toml --store ./etcd");
    assert_eq!(code, 64, "{printed}");
    assert!(printed.contains("--quota-backend-bytes=9"), "{printed}");
}

#[test]
fn the_cause_of_a_failed_start_is_shown_for_any_member() {
    let gauntlet = Gauntlet::new();
    let body = format!(
        "case \"$*\" in *--name=m1*) {};; esac\n\
         echo 'panic: no entropy'; seq -f 'main.frame%g()' 40; exit 2",
        embedded_store()
    );
    wrapper(&gauntlet, "3.5.16", "--gauntlet-*", &body);
    let (code, printed) = call(&gauntlet, "run steady --store ./etcd");
    assert_eq!(code, 1, "{printed}");
    assert!(
        printed.contains("crashed") && printed.contains("no entropy"),
        "{printed}"
    );
    assert!(!printed.contains("main.frame"), "{printed}");
}

#[test]
fn an_assertion_that_fails_at_shutdown_is_reported_with_its_message() {
    let gauntlet = Gauntlet::new();
    let fatal = r#"{"level":"fatal","msg":"Verification failed","error":"index 9 is ahead"}"#;
    let body = format!(
        "fail() {{ kill -9 $!; wait; echo '{fatal}'; exit 1; }}\ntrap fail TERM\n{} &\nwait",
        embedded_store()
    );
    wrapper(&gauntlet, "3.5.16", "--gauntlet-*", &body);
    let scenario = "name = \"stop\"\ntitle = \"Stop\"\n[cluster]\nmembers = 1\n\
                    [traffic]\nprofile = \"writes\"\ntime = \"1 s\"\nrate = 50\n\
                    [[step]]\ndo = \"rolling_restart\"\nafter = \"300 ms\"\ntarget = \"m1\"\n";
    std::fs::write(gauntlet.out.path().join("stop.toml"), scenario).unwrap();
    let (code, printed) = call(&gauntlet, "run stop.toml --store ./etcd");
    assert_eq!(code, 1, "{printed}");
    assert!(printed.contains("Verification failed"), "{printed}");
}

#[test]
#[ignore = "needs etcd 3.6.17 and 3.7.4"]
fn an_upgrade_leads_to_the_store_under_test() {
    let gauntlet = Gauntlet::new();
    let line = gauntlet.run_sound(&["upgrade-log", "--store", "etcd@3.7.4"]);
    assert_eq!(line["store"], "etcd@3.7.4");
    let report = text(&dir_of(&line).join("report.html"));
    assert!(report.contains("etcd 3.6.17 to 3.7.4"));
}

#[test]
#[ignore = "needs etcd 3.7.4"]
fn a_minor_bug_is_avoided_except_in_its_own_scenario() {
    let gauntlet = Gauntlet::new();
    let line = gauntlet.run_sound(&["steady", "--store=etcd@3.7.4"]);
    let (_, printed) = call(&gauntlet, &format!("check {}", dir_of(&line).display()));
    assert!(
        printed.contains("Not covered  the expiry of leases; keys-only reads"),
        "{printed}"
    );
    let (code, printed) = call(&gauntlet, "run keys-only --store etcd@3.7.4");
    assert_eq!(code, 5, "{printed}");
    assert!(printed.contains("#22209"), "{printed}");
}

#[test]
#[ignore = "needs etcd releases"]
fn a_plan_pins_the_newest_release_of_a_branch() {
    let gauntlet = Gauntlet::new();
    let installed = gauntlet.call(&["etcd", "install", "3.5"]).stdout;
    let installed = String::from_utf8_lossy(&installed);
    let (version, binary) = installed.split_once(' ').unwrap();
    assert_eq!(
        call(&gauntlet, "etcd path etcd@3.5"),
        (0, binary.to_owned())
    );
    for flags in [
        "steady --store etcd@3.5",
        "upgrade --store etcd@3.4.23 --releases etcd@3.5",
    ] {
        let (code, plan) = call(&gauntlet, &format!("run {flags} --dry-run"));
        assert_eq!(code, 0, "{plan}");
        assert!(
            plan.contains(&format!("spec = \"etcd@{version}\"")),
            "{plan}"
        );
        assert!(!plan.contains("etcd@3.5\""), "{plan}");
    }
    for (branch, error) in [("3.99", "3.4, 3.5"), ("2.3", "etcd 2.3 is too old")] {
        let (code, printed) = call(&gauntlet, &format!("run steady --store etcd@{branch}"));
        assert!(code == 64 && printed.contains(error), "{printed}");
    }
}

#[test]
#[ignore = "needs etcd 3.5.16"]
fn the_settings_of_a_wrapper_are_not_blamed_on_etcd() {
    let gauntlet = Gauntlet::new();
    let etcd = call(&gauntlet, "etcd path 3.5.16").1;
    let run = |store: &str| {
        let (lines, code) = gauntlet.run(&[
            "steady",
            "--members=1",
            "--time=3s",
            "--set=traffic.value_bytes=4096",
            "--store",
            store,
        ]);
        (code, dir_of(&lines[0]))
    };
    for (variable, logged) in [
        ("ETCD_QUOTA_BACKEND_BYTES=400000", "alarm raised"),
        (
            "ETCD_AUTO_COMPACTION_RETENTION=300ms",
            "auto periodic compaction",
        ),
    ] {
        let body = format!("{variable} exec '{}' \"$@\"", etcd.trim());
        wrapper(&gauntlet, "3.5.16", "--none", &body);
        let (code, dir) = run("./etcd");
        assert!(text(&dir.join("members/m1/log")).contains(logged));
        assert!([0, 2].contains(&code), "{}", text(&dir.join("story.json")));
    }
    let (_, dir) = run(etcd.trim());
    assert!(!text(&dir.join("verdict.json")).contains("may configure the members"));
}
