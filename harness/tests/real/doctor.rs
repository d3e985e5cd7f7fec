//! `gauntlet doctor --store`.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::Value;

use crate::support::{Gauntlet, dir_of, text};

const GAUNTLET: &str = env!("CARGO_BIN_EXE_gauntlet");

/// Probes a store. Returns the table and the exit code.
pub(crate) fn examine(gauntlet: &Gauntlet, args: &[&str]) -> (Value, i32) {
    let output = gauntlet.call(&[&["doctor", "--json", "--store"], args].concat());
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    let table = serde_json::from_slice(&output.stdout).unwrap();
    (table, output.status.code().unwrap())
}

/// The name and result of each row whose result is not `same`, including inconclusive rows.
/// `doctor` allows for a busy machine itself: it repeats an inconclusive probe with longer timeouts.
pub(crate) fn differences(table: &Value) -> Vec<(&str, &str)> {
    let rows = table["rows"].as_array().unwrap().iter();
    assert_ne!(rows.len(), 0, "{table:#}");
    let results = rows.map(|row| {
        (
            row["name"].as_str().unwrap(),
            row["result"].as_str().unwrap(),
        )
    });
    results.filter(|(_, result)| *result != "same").collect()
}

fn write_program(gauntlet: &Gauntlet, name: &str, script: &str) {
    let path = gauntlet.out.path().join(name);
    // A shell writes the file: if this process did, a child that another test forks could keep it busy.
    let mut shell = std::process::Command::new("sh");
    shell
        .args(["-c", "printf '#!/bin/sh\\n%s\\n' \"$1\" > \"$0\""])
        .arg(&path)
        .arg(script);
    assert!(shell.status().unwrap().success());
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_program_with_its_own_flags_gets_a_store_file_that_runs() {
    let gauntlet = Gauntlet::new();
    let script = format!(
        "case $1 in\n\
         --help) echo '  --bind ADDRESS  for clients (default: 0.0.0.0:2379)'; echo '  --peer-bind ADDRESS  (default: :2380)' ;;\n\
         --version) echo 'mystore v1.2.3' ;;\n\
         *) exec '{GAUNTLET}' store --data-dir data --listen-client-urls \"http://${{1#*=}}\" \
         --advertise-client-urls \"http://${{1#*=}}\" --listen-peer-urls \"http://${{2#*=}}\" ;;\n\
         esac"
    );
    write_program(&gauntlet, "mystore", &script);
    let (table, _) = examine(&gauntlet, &["./mystore", "--write", "mine.toml"]);
    assert_eq!(table["store"], "mystore 1.2.3");
    assert_eq!(differences(&table), EMBEDDED_DIFFERENCES, "{table:#}");
    let conforms = |area: &str| {
        let mut rows = table["areas"].as_array().unwrap().iter();
        rows.any(|row| row["area"] == area && row["conforms"] == true)
    };
    assert!(
        conforms("headers") && conforms("alarms") && !conforms("members"),
        "{table:#}"
    );

    let args = [
        "kubernetes",
        "--store",
        "cmd-file:mine.toml",
        "--time=1s",
        "--keep-data",
    ];
    let (runs, _) = gauntlet.run(&args);
    assert_eq!(runs[0]["verdict"], "holds", "{runs:#?}");
    assert!(text(&dir_of(&runs[0]).join("plan.toml")).contains("conforms = [\"headers\""));
    // Without a flag for it, the data is still inside the directory that disk faults act on.
    assert!(dir_of(&runs[0]).join("members/m1/data/data").is_dir());
}

const EMBEDDED_DIFFERENCES: [(&str, &str); 1] = [("locks", "rejected")];

#[test]
#[ignore = "slow"]
fn a_probe_that_crashes_the_store_does_not_stop_the_others() {
    let gauntlet = Gauntlet::new();
    let file = format!(
        "command = \"'{GAUNTLET}' store {{etcd_flags}}\"\nenv = {{ GOFAIL_FAILPOINTS = 'defragBeforeCopy=panic' }}\n"
    );
    std::fs::write(gauntlet.out.path().join("crashing.toml"), file).unwrap();
    let (table, code) = examine(
        &gauntlet,
        &["cmd-file:crashing.toml", "--write", "out.toml"],
    );
    let expected = [&EMBEDDED_DIFFERENCES[..], &[("defragment", "crashed")]].concat();
    assert_eq!((differences(&table), code), (expected, 1), "{table:#}");
    let written = text(&gauntlet.out.path().join("out.toml"));
    for part in [
        "crashed or hung the store: defragment",
        "\"defragment\"",
        "defragBeforeCopy",
    ] {
        assert!(written.contains(part), "{part}: {written}");
    }
}

#[test]
fn errors_say_what_to_do_and_leave_files_alone() {
    let gauntlet = Gauntlet::new();
    write_program(&gauntlet, "silent", "echo 'usage: silent CONFIG'");
    write_program(
        &gauntlet,
        "needy",
        "[ \"$1\" = --help ] && echo '  --listen ADDRESS' && exit; echo 'error: no bucket'; exit 2",
    );
    let notes = gauntlet.out.path().join("notes.toml");
    std::fs::write(&notes, "command = 'mine'").unwrap();
    for (args, expected) in [
        (
            &["./silent"][..],
            &["no flag for a listen address", "--store 'cmd:"][..],
        ),
        (
            &["./needy"],
            &[
                "--listen={client_host}:{client_port}",
                "no bucket",
                "--store 'cmd:",
            ],
        ),
        (
            &["embedded", "--write", "notes.toml"],
            &["notes.toml exists"],
        ),
    ] {
        let output = gauntlet.call(&[&["doctor", "--store"], args].concat());
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{message}");
        assert!(
            expected.iter().all(|part| message.contains(part)),
            "{message}"
        );
    }
    assert_eq!(text(&notes), "command = 'mine'");
}

#[test]
#[ignore = "needs etcd 3.5.37 and 3.7.4"]
fn the_probes_expect_what_etcd_does() {
    let gauntlet = Gauntlet::new();
    for (store, expected) in [
        ("etcd@3.5.37", &[("range-stream", "rejected")][..]),
        ("etcd@3.7.4", &[("keys-only-lease", "different")]),
    ] {
        let (table, _) = examine(&gauntlet, &[store]);
        assert_eq!(differences(&table), expected, "{table:#}");
    }
}
