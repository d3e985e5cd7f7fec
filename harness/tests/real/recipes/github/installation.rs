//! How the action installs gauntlet: from a release on a local server, by a build, or from the cache.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;

use super::*;

const RELEASE: &str = "OWNER/gauntlet/releases/download/v1.2.3";

/// Serves the files under `root` on loopback, and returns the URL.
fn serve(root: PathBuf) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let request = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let path = request[0].split(' ').nth(1).unwrap();
            let (status, body) = match fs::read(root.join(&path[1..])) {
                Ok(body) => ("200 OK", body),
                Err(_) => ("404 Not Found", Vec::new()),
            };
            let head = format!("HTTP/1.0 {status}\r\n\r\n");
            let _ = stream.write_all(&[head.into_bytes(), body].concat());
        }
    });
    url
}

/// A runner that uses the action at a release's tag. The shell command `damage` can alter the published `$archive`.
fn runner_with_release(damage: &str) -> Runner {
    let mut runner = Runner::new(NOBODY, false);
    let root = runner.machine.path("server");
    let dir = root.join(RELEASE);
    write_script(&dir.join("bin/gauntlet"), "echo released binary: $1");
    let publish = format!(
        "archive=gauntlet-linux-{}.tar.gz; tar -czf $archive bin; sha256sum $archive > $archive.sha256; {damage}",
        std::env::consts::ARCH
    );
    succeed(Command::new("sh").args(["-ec", &publish]).current_dir(dir));
    runner.action_ref = "v1.2.3";
    runner.env.push(("GITHUB_SERVER_URL", serve(root)));
    runner
}

/// Runs the action with an empty home directory. Its build installs a `gauntlet` that fails.
fn run_job(runner: &Runner) -> (bool, String) {
    let (home, built) = (
        runner.machine.path("home"),
        runner.machine.path("built/gauntlet"),
    );
    fs::remove_dir_all(&home).unwrap();
    runner.machine.create_dir(&home);
    write_script(
        &built,
        "echo built binary: $1; cd ~/.cache/gauntlet; ls; touch cached-etcd; exit 1",
    );
    let job = runner.run_steps(&documented_inputs(), &built);
    (job.passed, job.log)
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn a_release_is_downloaded_instead_of_built() {
    let mut runner = runner_with_release("");
    let expected = (true, "released binary: ci\n".to_owned());
    assert_eq!(run_job(&runner), expected);

    // The reusable workflow uses the action by path, and names the release itself.
    runner.action_ref = "";
    runner.env = vec![(
        "GAUNTLET_RELEASE_URL",
        format!("{}/{RELEASE}", runner.env[0].1),
    )];
    assert_eq!(run_job(&runner), expected);
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn a_wrong_checksum_fails_the_job_and_installs_nothing() {
    let runner = runner_with_release("touch bin/extra; tar -czf $archive bin");
    let (passed, log) = run_job(&runner);
    assert!(!passed && log.contains("has SHA-256"), "{log}");
    assert!(!runner.machine.path("home/.local").exists(), "{log}");
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn without_a_verifiable_archive_a_failing_job_builds_only_once() {
    for damage in [
        "rm $archive",
        "rm $archive.sha256",
        "echo Sign in > $archive.sha256",
    ] {
        let runner = runner_with_release(damage);
        for is_retry in [false, true] {
            let (passed, log) = run_job(&runner);
            assert!(
                !passed && log.contains("built binary: ci"),
                "{damage}: {log}"
            );
            assert_eq!(log.contains("Compiling"), !is_retry, "{damage}: {log}");
            assert_eq!(log.contains("cached-etcd"), is_retry, "{damage}: {log}");
        }
    }
}
