//! `gauntlet inspect` on the files and endpoints of clusters whose state is known.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use failpoints::fixture::{MemberConfig, MemberProcess};
use sha2::{Digest as _, Sha256};

use crate::support::{Gauntlet, TestDir, dir_of};

fn data_dirs(result: &serde_json::Value) -> Vec<PathBuf> {
    let members = dir_of(result).join("members");
    let names = ["m1", "m2", "m3"].map(|name| members.join(name).join("data"));
    names.to_vec()
}

fn inspect(gauntlet: &Gauntlet, files: &[&Path]) -> (serde_json::Value, i32) {
    let mut command = gauntlet.command(&["inspect", "--json"]);
    let output = command.args(files).output().unwrap();
    let code = output.status.code().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    (serde_json::from_str(&text).unwrap_or_default(), code)
}

/// Inspects the members of a run that has met <https://github.com/etcd-io/etcd/issues/14685>.
pub(crate) fn assert_names_entries_applied_twice(gauntlet: &Gauntlet, line: &serde_json::Value) {
    let data = data_dirs(line);
    let members: Vec<&Path> = data.iter().map(PathBuf::as_path).collect();
    let (found, code) = inspect(gauntlet, &members);
    assert_eq!((code, &found["verdict"]), (1, &"differ".into()), "{found}");
    assert_eq!(found["bug"]["name"], "etcd #14685", "{found}");
    // The run directory and an archive of the members give the same result.
    let run = data[0].ancestors().nth(3).unwrap();
    let archive = gauntlet.out.path().join("cluster.tar");
    let mut packed = tar::Builder::new(fs::File::create(&archive).unwrap());
    packed
        .append_dir_all("cluster", run.join("members"))
        .unwrap();
    packed.finish().unwrap();
    for whole in [run, &archive] {
        let (same, code) = inspect(gauntlet, &[whole]);
        assert_eq!(
            (code, &same["keys"]),
            (1, &found["keys"]),
            "{}",
            whole.display()
        );
    }
}

#[test]
#[ignore = "needs etcd releases"]
fn healthy_members_match_and_damaged_files_are_reported_without_a_crash() {
    let gauntlet = Gauntlet::new();
    let result = gauntlet.run_sound(&["steady", "--store=etcd@3.6.17", "--seed=1", "--keep-data"]);
    let data = data_dirs(&result);
    let members: Vec<&Path> = data.iter().map(PathBuf::as_path).collect();
    let (found, code) = inspect(&gauntlet, &members);
    assert_eq!((code, &found["verdict"]), (0, &"same".into()), "{found}");
    assert_eq!(found["replayed"], 3, "{found}");
    // The computed hash equals the members' `HashKV` response.
    let run = data[0].ancestors().nth(3).unwrap();
    let observations = fs::read_to_string(run.join("observations.jsonl")).unwrap();
    let mut answers = observations.lines().rev();
    let last = answers.find(|line| line.contains(r#""op":"hash_kv""#));
    let last = last.expect("an answer to HashKV");
    let hash = format!(r#""hash":{}"#, found["members"][0]["hash"]);
    assert!(last.contains(&hash), "{hash} is not in {last}");

    // A snapshot is a database with its SHA-256 at the end.
    let database = fs::read(data[0].join("member/snap/db")).unwrap();
    let snapshot = gauntlet.out.path().join("snapshot.db");
    let whole = [database.as_slice(), &Sha256::digest(&database)].concat();
    fs::write(&snapshot, &whole).unwrap();
    assert_eq!(inspect(&gauntlet, &[&snapshot]).1, 0);
    let cut = [&database[..database.len() / 2], &[7; 32]].concat();
    fs::write(&snapshot, cut).unwrap();
    assert_eq!(inspect(&gauntlet, &[&snapshot]).1, 1, "checksum is wrong");

    // A corrupt byte at any offset gives a verdict or an error, never a crash.
    for place in 0..40 {
        let mut damaged = database.clone();
        let at = place * 509 % damaged.len();
        damaged[at..]
            .iter_mut()
            .take(3)
            .for_each(|byte| *byte ^= 0x5a);
        fs::write(&snapshot, damaged).unwrap();
        let (_, code) = inspect(&gauntlet, &[&snapshot]);
        assert!([0, 1, 2, 64].contains(&code), "byte {at}: {code}");
    }

    // Salvaging an intact snapshot loses nothing.
    let saved = gauntlet.out.path().join("saved.db");
    fs::write(&snapshot, &whole).unwrap();
    let mut command = gauntlet.command(&["inspect", "--salvage"]);
    let output = command.args([&saved, &snapshot]).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert_eq!(inspect(&gauntlet, &[&saved, members[1]]).1, 0);

    fs::write(&snapshot, "no database").unwrap();
    assert_eq!(inspect(&gauntlet, &[&snapshot]).1, 64);
    assert_eq!(inspect(&gauntlet, &[Path::new("/no/such/file")]).1, 64);
}

/// A single-member cluster. All instances use the same name, so they can pose as members of one
/// cluster.
struct Alone {
    _process: MemberProcess,
    _config: MemberConfig,
    address: String,
    _dir: TestDir,
}

impl Alone {
    fn start(etcd: &str, writes: &[(&str, &str)]) -> Self {
        let config = MemberConfig::new("one");
        let dir = TestDir::new();
        let mut command = Command::new(etcd);
        // The cluster ID is derived from the advertised peer URL.
        command
            .args(config.flags(&dir.path().join("data")))
            .arg("--initial-cluster=one=http://127.0.0.1:1")
            .arg("--initial-advertise-peer-urls=http://127.0.0.1:1");
        let member = Self {
            _process: MemberProcess::spawn(&mut command, dir.path().join("log")),
            address: format!("127.0.0.1:{}", config.client.port()),
            _config: config,
            _dir: dir,
        };
        for (key, value) in writes {
            member.put(key, value);
        }
        member
    }

    /// Puts through etcd's JSON gateway, retrying until it serves.
    fn put(&self, key: &str, value: &str) {
        let [key, value] = [key, value].map(|text| STANDARD.encode(text));
        let url = format!("http://{}/v3/kv/put", self.address);
        let body = format!(r#"{{"key":"{key}","value":"{value}"}}"#);
        let until = Instant::now() + Duration::from_secs(20);
        while post(&url, &body).is_err() {
            assert!(Instant::now() < until, "{url} takes no writes");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

#[test]
#[ignore = "needs etcd releases"]
fn running_members_are_compared_by_reads() {
    let gauntlet = Gauntlet::new();
    let installed = gauntlet.call(&["etcd", "install", "3.6.17"]);
    assert!(installed.status.success(), "{installed:?}");
    let etcd = gauntlet.call(&["etcd", "path", "3.6.17"]);
    let etcd = String::from_utf8(etcd.stdout).unwrap();
    let same = [("a", "1"), ("b", "2")];
    let other = [("a", "1"), ("b", "3")];
    let members = [&same, &other, &same].map(|writes| Alone::start(etcd.trim(), writes));
    let ask = |members: &[&Alone]| {
        let addresses: Vec<_> = members.iter().map(|one| one.address.as_str()).collect();
        let output = gauntlet.call(&["inspect", "--json", "--endpoints", &addresses.join(",")]);
        let code = output.status.code().unwrap();
        let found: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        (found, code)
    };
    let [one, odd, two] = &members;
    let (found, code) = ask(&[one, two]);
    assert_eq!((code, &found["verdict"]), (0, &"same".into()), "{found}");
    let (found, code) = ask(&[one, odd, two]);
    assert_eq!((code, &found["verdict"]), (1, &"differ".into()), "{found}");
    assert_eq!(found["keys"][0]["key"], "b");
    let wrong = |member: usize| found["members"][member]["wrong"].is_object();
    assert_eq!([0, 1, 2].map(wrong), [false, true, false], "{found}");
    // A member that is reached twice is neither a second source nor a majority.
    let alias = odd.address.replace("127.0.0.1", "localhost");
    let twice = format!("{},{alias}", odd.address);
    for (endpoints, code) in [(format!("{},{twice}", one.address), 1), (twice, 2)] {
        let output = gauntlet.call(&["inspect", "--endpoints", &endpoints]);
        let printed = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{printed}");
        assert!(!printed.contains("majority's"), "{printed}");
    }
}

#[test]
#[ignore = "needs etcd releases"]
fn running_members_with_auth_are_reached_through_etcdctls_variables() {
    let gauntlet = Gauntlet::new();
    let installed = gauntlet.call(&["etcd", "install", "3.6.17"]);
    assert!(installed.status.success(), "{installed:?}");
    let etcd = String::from_utf8(gauntlet.call(&["etcd", "path", "3.6.17"]).stdout).unwrap();
    let members = ["first-password", "second-password"].map(|value| {
        let member = Alone::start(etcd.trim(), &[("/registry/secrets/mail/db", value)]);
        for (call, body) in [
            ("user/add", r#"{"name":"root","password":"a:b"}"#),
            ("user/grant", r#"{"user":"root","role":"root"}"#),
            ("enable", "{}"),
        ] {
            let url = format!("http://{}/v3/auth/{call}", member.address);
            post(&url, body).unwrap();
        }
        member
    });
    let call = |args: &[&str], user: &str| {
        let endpoints = format!("{},{}", members[0].address, members[1].address);
        let mut command = gauntlet.command(args);
        command
            .env("ETCDCTL_ENDPOINTS", endpoints)
            .env("ETCDCTL_USER", user);
        let output = command.output().unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8(output.stdout).unwrap(),
        )
    };
    let (code, printed) = call(&["inspect", "--values"], "root:a:b");
    assert!(code == 1 && printed.contains("Secret mail/db"), "{printed}");
    assert!(!printed.contains("-password"), "{printed}");
    assert_eq!(call(&["inspect"], "root:wrong").0, 64);
    // The version needs no login.
    let (_, printed) = call(&["audit"], "");
    assert_eq!(printed.matches("runs etcd 3.6.17").count(), 2, "{printed}");
}

fn post(url: &str, body: &str) -> reqwest::Result<reqwest::blocking::Response> {
    let builder = reqwest::blocking::Client::builder();
    let client = install::http::direct_client(builder, &url.parse().unwrap()).unwrap();
    client
        .post(url)
        .body(body.to_owned())
        .send()?
        .error_for_status()
}
