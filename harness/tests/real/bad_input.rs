//! Bad input: a clear error that says what to do, and its exit code.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;

use checker::history::open_lines;

use crate::support::{Gauntlet, dir_of};

fn refused(gauntlet: &Gauntlet, args: &[&str], code: i32, says: &[&str]) {
    let output = gauntlet.call(args);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{args:?}: {stderr}");
    for part in says {
        assert!(
            stderr.contains(part),
            "{args:?} does not say {part:?}: {stderr}"
        );
    }
}

#[test]
fn unknown_scenario_error_suggests_similar_names() {
    refused(
        &Gauntlet::new(),
        &["run", "defrag-crush"],
        64,
        &["defrag-crush", "defrag-crash"],
    );
}

#[test]
fn a_file_of_the_wrong_kind_is_named_as_such() {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("a.log"), "0 :invoke :read nil\n").unwrap();
    let out = ["run", "steady", "--out", "a.log"];
    refused(&gauntlet, &out, 64, &["--out a.log", "not a directory"]);
    let plan = ["reproduce", "a.log"];
    refused(&gauntlet, &plan, 64, &["a.log contains no plan"]);
}

#[test]
fn near_misses_get_a_hint() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    let scenario = scenarios::find("steady").unwrap();
    let plan = scenarios::plan(&scenario, 1, &scenarios::Overrides::default()).unwrap();
    std::fs::create_dir(dir.join("job")).unwrap();
    std::fs::write(dir.join("job/plan.toml"), plan.to_toml()).unwrap();
    std::fs::write(dir.join("report.html"), "<!doctype html>").unwrap();
    let kill = "name = 'k'\ntitle = 'K'\nstep = [{ do = 'kill', target = 'all but leader' }]";
    std::fs::write(dir.join("kill.toml"), kill).unwrap();
    let mut tar = tar::Builder::new(std::fs::File::create(dir.join("two.tar")).unwrap());
    for run in ["a", "b"] {
        tar.append_dir_all(run, dir.join("job")).unwrap();
    }
    tar.finish().unwrap();
    for (line, hint) in [
        ("run job/plan.toml", "gauntlet reproduce job/plan.toml"),
        ("steady", "gauntlet run steady"),
        ("run pause", "gauntlet run --nemesis pause"),
        ("list crash-defrag", "gauntlet run --nemesis crash-defrag"),
        ("ci kv", "--workload kv"),
        ("pause", "gauntlet run --nemesis pause"),
        ("explore", "gauntlet ci --suite explore"),
        ("14685", "gauntlet run defrag-crash"),
        ("run kill,pause", "gauntlet run --nemesis kill,pause"),
        ("run issue14685", "gauntlet run defrag-crash"),
        ("run 14382", "14382 is a known bug"),
        ("run 99999", "no known bug has the number 99999"),
        ("shrink defrag-crash", "first run gauntlet run defrag-crash"),
        ("run etcd#14685", "gauntlet run defrag-crash"),
        (
            "run https://github.com/etcd-io/etcd/pull/14685",
            "gauntlet run defrag-crash",
        ),
        ("ci --suite steady", "gauntlet run steady"),
        ("run --nemesis smoke", "gauntlet ci --suite smoke"),
        ("run job", "gauntlet reproduce job"),
        ("run report.html", "gauntlet reproduce report.html"),
        ("run steady etcd@3.5.5", "--store etcd@3.5.5"),
        ("run steady /bin/sh", "--store /bin/sh"),
        ("run steady --store 3.5.5", "`etcd@3.5.5`"),
        ("run steady --bug 14658", "did you mean \"14685\""),
        ("run steady --without leases", "did you mean \"lease\""),
        ("ci v3.5", "--store etcd@3.5"),
        ("reproduce job 3.5.5", "--store etcd@3.5.5"),
        ("reproduce job.zip", "the directory job?"),
        ("check two.tar", "gauntlet serve"),
        ("report two.tar", "gauntlet serve"),
        ("run kill.toml", "all but chosen"),
    ] {
        let args: Vec<_> = line.split(' ').collect();
        refused(&gauntlet, &args, 64, &[hint]);
    }
    let output = gauntlet
        .command(&["reproduce", "two.tar"])
        .env("TMPDIR", dir.join("missing"))
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("set TMPDIR"),
        "{output:?}"
    );
}

#[test]
fn a_malformed_scenario_names_file_line_and_field() {
    let gauntlet = Gauntlet::new();
    let path = gauntlet.out.path().join("mine.toml");
    std::fs::write(
        &path,
        "name = \"mine\"\ntitle = \"t\"\n[[step]]\ndo = \"kil\"\n",
    )
    .unwrap();
    refused(
        &gauntlet,
        &["run", "./mine.toml"],
        64,
        &["mine.toml:4", "kil", "kill"],
    );
}

#[test]
fn a_missing_binary_and_one_that_is_not_etcd_are_distinguished() {
    let gauntlet = Gauntlet::new();
    refused(
        &gauntlet,
        &["run", "steady", "--store", "/nowhere/etcd"],
        64,
        &["/nowhere/etcd"],
    );
    refused(
        &gauntlet,
        &["run", "steady", "--store", "/bin/true"],
        64,
        &["/bin/true", "not"],
    );
    let plain = gauntlet.out.path().join("plain");
    std::fs::write(&plain, "text").unwrap();
    std::fs::set_permissions(&plain, std::fs::Permissions::from_mode(0o644)).unwrap();
    refused(
        &gauntlet,
        &["run", "steady", "--store", "./plain"],
        64,
        &["plain", "executable"],
    );
    refused(
        &gauntlet,
        &["run", "steady", "--store", "etcd@banana"],
        64,
        &["banana"],
    );
}

#[test]
#[ignore = "needs etcd releases"]
fn flag_unknown_to_the_release_is_a_usage_error() {
    let flag = "--etcd-arg=--experimental-foo=1";
    refused(
        &Gauntlet::new(),
        &["run", "steady", "--store", "etcd@3.5.16", flag],
        64,
        &[
            "etcd 3.5.16 rejects --experimental-foo=1: flag provided but not defined: -experimental-foo",
        ],
    );
}

#[test]
fn too_few_open_files_are_reported_before_the_run() {
    let gauntlet = Gauntlet::new();
    let command = format!(
        "ulimit -n 32; exec {} run steady",
        env!("CARGO_BIN_EXE_gauntlet")
    );
    let mut shell = std::process::Command::new("sh");
    let output = shell
        .args(["-c", &command])
        .current_dir(gauntlet.out.path());
    let output = output.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(4), "{stderr}");
    assert!(stderr.contains("`ulimit -n` allows 32"), "{stderr}");
}

#[test]
fn a_port_in_use_is_named() {
    let gauntlet = Gauntlet::new();
    let taken = (12_000..20_000).find_map(|port| TcpListener::bind(("127.0.0.1", port)).ok());
    let taken = taken.expect("a free port below the ephemeral range");
    let port = taken.local_addr().unwrap().port().to_string();
    let args = ["run", "steady", "--first-port", &port];
    refused(&gauntlet, &args, 64, &[&port, "in use"]);
}

/// A file system of this size, unmounted when dropped. Mounting needs root.
struct SmallDisk(std::path::PathBuf);

impl SmallDisk {
    fn mount(dir: &std::path::Path, mebibytes: u32) -> Self {
        std::fs::create_dir(dir).unwrap();
        let size = format!("size={mebibytes}m");
        let status = std::process::Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "gauntlet-test"])
            .arg(dir)
            .status()
            .unwrap();
        assert!(status.success(), "mount");
        Self(dir.to_owned())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount")
            .arg("-l")
            .arg(&self.0)
            .status();
    }
}

#[test]
#[ignore = "needs root and etcd releases"]
fn full_disk_is_reported_before_and_during_a_run() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path().join("small");
    let _disk = SmallDisk::mount(&dir, 20);
    refused(
        &gauntlet,
        &["run", "steady", "--out", "small"],
        70,
        &["full", "MiB", "--out"],
    );

    let dir = gauntlet.out.path().join("larger");
    let _disk = SmallDisk::mount(&dir, 500);
    let mut args = vec![
        "run",
        "steady",
        "--out",
        "larger",
        "--time",
        "60s",
        "--members",
        "1",
    ];
    args.extend(["--seed", "1", "--store", "etcd@3.5.16"]);
    let child = gauntlet
        .command(&args)
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let history = dir.join("latest/history.jsonl.gz");
    while std::fs::metadata(&history).map_or(0, |meta| meta.len()) < 10_000 {
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    let mut filler = std::fs::File::create(dir.join("filler")).unwrap();
    while std::io::Write::write_all(&mut filler, &[1; 1 << 16]).is_ok() {}
    let output = child.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(70), "{stderr}");
    assert!(stderr.contains("No space left on device"), "{stderr}");
}

#[test]
fn truncated_malformed_and_newer_histories_are_reported() {
    let gauntlet = Gauntlet::new();
    let (lines, _) = gauntlet.run(&["steady", "--members", "1", "--time", "300ms", "--seed", "2"]);
    let dir = dir_of(&lines[0]);
    let check = ["check", dir.to_str().unwrap()];
    let (compressed, path) = (dir.join("history.jsonl.gz"), dir.join("history.jsonl"));
    let whole = std::io::read_to_string(open_lines(&compressed).unwrap()).unwrap();
    std::fs::remove_file(&compressed).unwrap();

    std::fs::write(&path, &whole[..whole.len() * 2 / 3]).unwrap();
    let output = gauntlet.call(&check);
    assert_eq!(
        output.status.code(),
        Some(2),
        "a truncated history is inconclusive"
    );

    std::fs::write(&path, whole.replacen("\"major\":1", "\"major\":9", 1)).unwrap();
    refused(
        &gauntlet,
        &check,
        64,
        &["history.jsonl", "9", "newer build"],
    );

    let broken: Vec<_> = whole
        .lines()
        .enumerate()
        .map(|(at, line)| if at == 4 { "{\"type\":" } else { line })
        .collect();
    std::fs::write(&path, broken.join("\n") + "\n").unwrap();
    refused(&gauntlet, &check, 64, &["history.jsonl line 5"]);
    refused(&gauntlet, &["check", "nowhere"], 64, &["nowhere"]);
}
