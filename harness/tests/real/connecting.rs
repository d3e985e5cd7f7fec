//! Connecting to real etcd members with the sockets and certificates that etcdctl accepts.

use std::process::Command;
use std::time::{Duration, Instant};

use failpoints::fixture::{MemberConfig, MemberProcess};
use failpoints::ports::lease;

use crate::support::Gauntlet;

const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";
const SKIP: &str = "--insecure-skip-tls-verify";

/// A single-member cluster in the directory in which gauntlet runs.
struct Member {
    _process: MemberProcess,
    _config: MemberConfig,
}

impl Member {
    /// Also listens on a plaintext port, and waits until the member responds there.
    fn start(gauntlet: &Gauntlet, urls: &str, flags: &str) -> Self {
        assert_eq!(call(gauntlet, "etcd install 3.6.17").0, 0);
        let etcd = String::from_utf8(gauntlet.call(&["etcd", "path", "3.6.17"]).stdout).unwrap();
        let (config, dir) = (MemberConfig::new("default"), gauntlet.out.path());
        let plain = config.client.url();
        let mut command = Command::new(etcd.trim());
        command
            .args(config.flags(&dir.join("default.etcd")))
            .arg(format!("--listen-client-urls={plain},{urls}"))
            .args(flags.split_whitespace())
            .current_dir(dir);
        let member = Self {
            _process: MemberProcess::spawn(&mut command, dir.join("etcd.log")),
            _config: config,
        };
        let deadline = Instant::now() + Duration::from_secs(30);
        while call(gauntlet, &format!("audit --endpoints {plain}")).0 == 64 {
            assert!(Instant::now() < deadline, "etcd {flags} did not start");
            std::thread::sleep(Duration::from_millis(100));
        }
        member
    }
}

/// Returns the exit code, and all output on one line.
fn call(gauntlet: &Gauntlet, line: &str) -> (i32, String) {
    let output = gauntlet.call(&Vec::from_iter(line.split_whitespace()));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (
        output.status.code().unwrap(),
        Vec::from_iter(text.split_whitespace()).join(" "),
    )
}

fn assert_connects(gauntlet: &Gauntlet, flags: &str) {
    for command in ["audit", "inspect --json"] {
        let (_, text) = call(gauntlet, &format!("{command} --endpoints {flags}"));
        assert!(text.contains("3.6.17"), "{command} {flags}: {text}");
    }
}

/// Asserts that every command prints the same message, which contains `expected`.
fn assert_fails(gauntlet: &Gauntlet, flags: &str, expected: &str) {
    let [audit, run, inspect] = ["audit", "run steady", "inspect"]
        .map(|command| call(gauntlet, &format!("{command} --endpoints {flags}")));
    assert!(audit.0 == 64 && audit.1.contains(expected), "{audit:?}");
    assert_eq!(run, audit);
    let message = audit.1.trim_start_matches("gauntlet: ");
    assert!(inspect.1.contains(message), "{inspect:?} lacks {message}");
}

fn openssl(gauntlet: &Gauntlet, line: &str) -> String {
    let mut command = Command::new("openssl");
    command
        .args(line.split_whitespace())
        .current_dir(gauntlet.out.path());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Writes `NAME.crt` and `NAME.key`. By default, the certificate is self-signed and marked as a CA.
fn certificate(gauntlet: &Gauntlet, name: &str, key: &str, flags: &str) {
    let files = format!("-subj /CN={name} -keyout {name}.key -out {name}.crt");
    openssl(
        gauntlet,
        &format!("req -x509 -nodes -newkey {key} {files} {flags}"),
    );
}

/// Writes `v1.crt` and `v1.key`.
fn version_1_certificate(gauntlet: &Gauntlet, flags: &str) {
    // Before OpenSSL 3.2, a certificate without extensions has version 1 by default.
    let help = openssl(gauntlet, "req -help");
    let version = help.matches("-x509v1").next().unwrap_or_default();
    certificate(
        gauntlet,
        "v1",
        "rsa:2048",
        &format!("-config /dev/null {version} {flags}"),
    );
    assert!(openssl(gauntlet, "x509 -in v1.crt -text").contains("Version: 1"));
}

#[test]
#[ignore = "needs etcd releases"]
fn unix_sockets_and_auto_tls_are_reached() {
    let (gauntlet, port) = (Gauntlet::new(), lease().unwrap());
    let (http, dir) = (port.url(), gauntlet.out.path().display());
    let https = http.replace("http", "https");
    let urls = format!("{https},unix://plain:0,unixs://secure:0");
    let _member = Member::start(&gauntlet, &urls, "--auto-tls");
    let cacert = "--cacert default.etcd/fixtures/client/cert.pem";
    for flags in [
        "unix://plain:0",
        &format!("unix://{dir}/plain:0"),
        &format!("unixs:{dir}/secure:0 {cacert}"),
        &format!("unix:secure:0 {SKIP}=true"),
        &format!("{https} {SKIP}"),
    ] {
        assert_connects(&gauntlet, flags);
    }
    assert_fails(&gauntlet, &https, "not signed by a trusted CA");
    assert_fails(&gauntlet, &http, "needs https");
    assert_fails(&gauntlet, "unix:absent", "No such file");
    gauntlet.run_sound(&["steady", "--time=2s", "--endpoints=unixs:secure:0", SKIP]);
}

#[test]
#[ignore = "needs etcd releases and openssl"]
fn client_certificates_are_used_or_rejected_by_name() {
    let gauntlet = Gauntlet::new();
    let issued = "-CA ca.crt -CAkey ca.key";
    certificate(&gauntlet, "ca", P521, "");
    certificate(
        &gauntlet,
        "node",
        P521,
        &format!("{issued} -addext subjectAltName=DNS:node"),
    );
    version_1_certificate(&gauntlet, issued);
    openssl(&gauntlet, "pkey -in node.key -traditional -out sec1.key");
    let flags =
        "--cert-file node.crt --key-file node.key --client-cert-auth --trusted-ca-file ca.crt";
    let _member = Member::start(&gauntlet, "unixs://node:0", flags);
    let anonymous = "unixs://node:0 --cacert ca.crt";
    let with = |cert: &str, key: &str| format!("{anonymous} --cert {cert}.crt --key {key}.key");
    for (cert, key) in [("v1", "v1"), ("node", "node"), ("node", "sec1")] {
        assert_connects(&gauntlet, &with(cert, key));
    }
    assert_fails(&gauntlet, anonymous, "requires a valid client certificate");
    assert_fails(&gauntlet, &with("node", "ca"), "is not the key of node.crt");
    for (key, expected) in [
        ("ed25519", "requires a valid client certificate"),
        ("ed448", "Ed448"),
        ("rsa:1024", "RSA with 1024 bits"),
        ("ec -pkeyopt ec_paramgen_curve:secp256k1", "secp256k1"),
    ] {
        certificate(&gauntlet, "other", key, "");
        assert_fails(&gauntlet, &with("other", "other"), expected);
    }
}

#[test]
#[ignore = "needs etcd releases and openssl"]
fn server_certificates_are_used_or_rejected_by_name_in_tls_1_2() {
    let gauntlet = Gauntlet::new();
    version_1_certificate(&gauntlet, "");
    let flags = "--cert-file v1.crt --key-file v1.key --tls-max-version TLS1.2";
    let _member = Member::start(&gauntlet, "unixs://node:0", flags);
    let trusting = "unixs://node:0 --cacert v1.crt";
    assert_connects(&gauntlet, &format!("unixs://node:0 {SKIP}"));
    assert_fails(&gauntlet, trusting, "no subject alternative names");
    // etcd reads its certificate again for each connection.
    certificate(&gauntlet, "v1", P521, "-addext subjectAltName=DNS:node");
    assert_connects(&gauntlet, trusting);
    certificate(
        &gauntlet,
        "v1",
        "rsa:1024",
        "-addext subjectAltName=DNS:node",
    );
    assert_fails(&gauntlet, trusting, "RSA with 1024 bits");
}
