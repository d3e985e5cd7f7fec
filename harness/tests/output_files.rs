//! Commands replace and delete only what gauntlet wrote, in this release or an earlier one.

use std::fs::{self, File};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command;

use api::pb::mvccpb::KeyValue;
use prost::Message as _;

use crate::released::{gauntlet, reported, unpack};

const MINE: &str = "{\"notes\": \"the user's own file\"}\n";
const RUN_NAME: &str = "20260101T000000.000Z-1-1";
const TINY: &str = "name = \"tiny\"\ntitle = \"Tiny\"\n[cluster]\nmembers = 1\n[traffic]\ntime = \"30 ms\"\nclients = 1\n";

/// Writes an intact snapshot of 300 revisions.
fn write_snapshot(path: &Path) {
    let mut writer = datadir::Writer::create(path).unwrap();
    writer.bucket("key").unwrap();
    for revision in 2..302_i64 {
        let kv = KeyValue {
            key: format!("key{revision}").into(),
            value: "secret".repeat(50).into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: 0,
        };
        let key = [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
        writer.add(&key, &kv.encode_to_vec()).unwrap();
    }
    writer.bucket("meta").unwrap();
    writer
        .add(b"consistent_index", &310_u64.to_be_bytes())
        .unwrap();
    writer.finish().unwrap();
}

fn write_mine(path: &Path) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, MINE).unwrap();
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[track_caller]
fn assert_rejected(dir: &Path, line: &str, expected: &str) {
    let output = gauntlet(dir, &words(line));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(64), "{line}: {errors}");
    assert!(errors.contains(expected), "{line}: {errors}");
}

#[test]
fn a_users_file_stops_each_command_before_its_work() {
    for (line, name) in [
        ("inspect a.db --html out/page", "page"),
        ("inspect a.db --salvage out/b.db", "b.db"),
        ("history convert none.log out/h --to jepsen-edn", "h"),
        ("run steady --out out", "summary.json"),
        ("ci --out out", "index.html"),
        ("ci --out out", "results.json"),
        ("ci --out out", "junit_gauntlet.xml"),
        ("ci --suite nightly --out out", "hunt/hunt.json"),
        ("hunt --store embedded --out out", "hunt.json"),
        ("hunt --store embedded --out out", "places.json"),
        ("selftest --out out", "selftest.json"),
        ("coverage --store etcd@3.7.4 --out out", "coverage.html"),
        ("coverage --store etcd@3.7.4 --out out", "coverage.json"),
        ("ledger --out out", "ledger.jsonl"),
        ("ledger --out out --page out/README.md", "README.md"),
        ("man out", "gauntlet-run.1"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let out = dir.path().join("out");
        write_mine(&out.join(name));
        assert_rejected(dir.path(), line, name);
        assert_eq!(fs::read_to_string(out.join(name)).unwrap(), MINE, "{line}");
        assert_eq!(fs::read_dir(out).unwrap().count(), 1, "{line}");
    }
}

#[test]
fn files_and_links_added_to_a_run_directory_stay() {
    for name in ["report.html", "witness.txt", "story.json", "verdict.json"] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("run").join(name);
        unpack("d33d18f", &dir.path().join("run"));
        write_mine(&path);
        assert_rejected(dir.path(), "check run --write", name);
        assert_eq!(fs::read_to_string(&path).unwrap(), MINE);

        fs::remove_file(&path).unwrap();
        File::create(dir.path().join("empty")).unwrap();
        symlink("../empty", &path).unwrap();
        assert_rejected(dir.path(), "check run --write", "symbolic link");
        assert_eq!(fs::metadata(&path).unwrap().len(), 0);
    }
}

#[test]
fn inspect_never_overwrites_a_database_with_its_output() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_snapshot(&dir.join("a.db"));
    fs::copy(dir.join("a.db"), dir.join("b.db")).unwrap();
    fs::hard_link(dir.join("a.db"), dir.join("hard")).unwrap();
    symlink("b.db", dir.join("soft")).unwrap();
    symlink("nowhere", dir.join("broken")).unwrap();
    let before = fs::read(dir.join("a.db")).unwrap();
    for (line, expected) in [
        ("inspect --html b.db a.db", "b.db exists and is not"),
        ("inspect a.db --html hard", "is an input"),
        ("inspect a.db --salvage ./a.db", "is an input"),
        ("inspect a.db --html soft", "soft exists and is not"),
        ("inspect a.db --html broken", "broken symbolic link"),
        ("inspect a.db --html .", "is a directory"),
        ("inspect a.db --html no/page", "create no first"),
    ] {
        assert_rejected(dir, line, expected);
    }
    for name in ["a.db", "b.db"] {
        assert_eq!(fs::read(dir.join(name)).unwrap(), before);
    }
}

#[test]
fn html_output_is_private_and_can_be_written_to_links_and_pipes() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_snapshot(&dir.join("a.db"));
    symlink("page", dir.join("link")).unwrap();
    for name in ["page", "page", "link"] {
        reported(dir, &["inspect", "a.db", "--html", name], 0);
    }
    assert!(dir.join("link").is_symlink());
    assert_eq!(mode(&dir.join("page")), 0o600);
    let page = fs::read_to_string(dir.join("page")).unwrap();

    symlink("/proc/self/fd/1", dir.join("stdout")).unwrap();
    assert_eq!(reported(dir, &words("inspect a.db --html stdout"), 0), page);

    let fifo = dir.join("fifo");
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let reader = std::thread::spawn(move || fs::read_to_string(fifo).unwrap());
    reported(dir, &words("inspect a.db --html fifo"), 0);
    assert!(
        fs::metadata(dir.join("fifo"))
            .unwrap()
            .file_type()
            .is_fifo()
    );
    assert_eq!(reader.join().unwrap(), page);
}

#[test]
fn commands_replace_their_own_output() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    fs::write(dir.join("tiny.toml"), TINY).unwrap();
    write_mine(&dir.join("runs/latest"));
    for line in ["man pages", "run tiny.toml"] {
        reported(dir, &words(line), 0);
        reported(dir, &words(line), 0);
    }
    assert_eq!(fs::read_to_string(dir.join("runs/latest")).unwrap(), MINE);
    let pruned = reported(dir, &words("prune --max-size 0"), 0);
    assert!(pruned.starts_with("deleted 2 of 2 runs"), "{pruned}");
}

#[test]
fn prune_deletes_only_what_runs_wrote() {
    let dir = tempfile::tempdir().unwrap();
    let runs = dir.path().join("runs");
    for place in [
        &format!("a/{RUN_NAME}"),
        &format!("b/{RUN_NAME}"),
        "b/renamed",
    ] {
        unpack("d33d18f", &runs.join(place));
    }
    let kept = [
        format!("b/{RUN_NAME}/notes.md"),
        "project/infra/plan.toml".into(),
    ];
    kept.iter().for_each(|path| write_mine(&runs.join(path)));
    let pruned = reported(dir.path(), &words("prune --max-size 0 --violated"), 0);
    assert!(
        pruned.contains("notes.md") && pruned.contains("deleted 1 of 2"),
        "{pruned}"
    );
    assert!(kept.iter().all(|path| runs.join(path).exists()));
    assert!(runs.join("b/renamed/plan.toml").exists());
    assert!(!runs.join("a").join(RUN_NAME).exists());
}

#[test]
fn prune_keeps_a_run_with_added_files_at_any_depth() {
    for (path, is_kept) in [
        ("members/m2/copy.db", true),
        ("members/README", true),
        ("members/m1.bak/data/db", true),
        ("tls/mine.pem", true),
        ("members/m2/data/member/snap/db", false),
        ("members/m2/coverage/covmeta.1", false),
        ("members/m2/authority", false),
        ("tls/ca.pem", false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let run = dir.path().join("runs/a").join(RUN_NAME);
        unpack("d33d18f", &run);
        write_mine(&run.join(path));
        reported(dir.path(), &words("prune --max-size 0 --violated"), 0);
        assert_eq!(run.exists(), is_kept, "{path}");
    }
}

#[test]
fn hunt_deletes_only_its_own_session_directories() {
    let dir = tempfile::tempdir().unwrap();
    let sessions = dir.path().join("hunt/hunt-sessions");
    unpack("d33d18f", &sessions.join("hunt").join(RUN_NAME));
    write_mine(&sessions.join("notes/monday"));
    assert_rejected(dir.path(), "hunt --store ./missing", "missing");
    assert!(sessions.join("notes/monday").exists() && !sessions.join("hunt").exists());
}

#[test]
fn salvage_calls_only_a_proven_copy_complete() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_snapshot(&dir.join("a.db"));
    let printed = reported(dir, &words("inspect a.db --salvage new.db"), 0);
    assert!(printed.contains("Nothing is missing"), "{printed}");
    assert_eq!(mode(&dir.join("new.db")), 0o600);
    assert_rejected(dir, "inspect a.db --salvage new.db", "already exists");

    let whole = fs::read(dir.join("a.db")).unwrap();
    let mut changed = whole.clone();
    changed[whole
        .windows(6)
        .position(|bytes| bytes == b"secret")
        .unwrap()] = b'S';
    for (bytes, expected) in [
        (&changed[..], "checksum is wrong"),
        (&whole[..whole.len() - 1], "truncated"),
        (&whole[..whole.len() - 32], "There is no WAL"),
    ] {
        fs::write(dir.join("a.db"), bytes).unwrap();
        fs::remove_file(dir.join("new.db")).unwrap();
        let printed = reported(dir, &words("inspect a.db --salvage new.db"), 1);
        assert!(
            printed.contains(expected) && !printed.contains("Nothing"),
            "{printed}"
        );
    }
}

#[test]
fn salvage_of_a_data_directory_names_its_proof() {
    let dir = tempfile::tempdir().unwrap();
    let member = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/inspect/testdata/kube-apiserver.tar.gz"
    );
    let printed = reported(dir.path(), &["inspect", member, "--salvage", "new.db"], 0);
    assert!(printed.contains("replay of the whole WAL"), "{printed}");
}

#[test]
fn inspect_rejects_an_archive_that_ends_between_two_files() {
    let dir = tempfile::tempdir().unwrap();
    write_snapshot(&dir.path().join("a.db"));
    let mut archive = tar::Builder::new(Vec::new());
    archive
        .append_path_with_name(dir.path().join("a.db"), "m1/member/snap/db")
        .unwrap();
    let whole = archive.into_inner().unwrap();
    fs::write(dir.path().join("whole.tar"), &whole).unwrap();
    reported(dir.path(), &words("inspect whole.tar"), 0);
    fs::write(dir.path().join("cut.tar"), &whole[..whole.len() - 1024]).unwrap();
    assert_rejected(dir.path(), "inspect cut.tar", "truncated");
}

#[test]
fn a_signal_leaves_no_unpacked_file() {
    use std::io::Write as _;

    use nix::sys::signal::{Signal, kill};

    let (dir, temporary) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    write_snapshot(&dir.path().join("a.db"));
    let mut child = Command::new(env!("CARGO_BIN_EXE_gauntlet"))
        .args(["inspect", "-"])
        .env("TMPDIR", temporary.path())
        .stdin(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    // This is more than a pipe holds, so gauntlet is unpacking once it is written.
    let mut input = child.stdin.take().unwrap();
    let snapshot = fs::read(dir.path().join("a.db")).unwrap();
    input.write_all(&snapshot.repeat(20)).unwrap();
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 1);
    let pid = nix::unistd::Pid::from_raw(child.id().cast_signed());
    kill(pid, Signal::SIGTERM).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(2));
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);
}

#[test]
fn selftest_rejects_a_selection_that_it_would_not_test() {
    let dir = tempfile::tempdir().unwrap();
    for (selection, expected) in [
        ("--bug prev-kv 13766 --scenario steady", "--bug 13766"),
        (
            "--bug prev-kv --scenario steady learner",
            "--scenario learner",
        ),
    ] {
        assert_rejected(dir.path(), &format!("selftest {selection}"), expected);
    }
    assert!(!dir.path().join("runs").exists());
}

/// The limit on a file's size fails the write as a full disk does, whether or not the caller ignores its signal.
#[test]
fn an_interrupted_salvage_leaves_no_file() {
    let dir = tempfile::tempdir().unwrap();
    write_snapshot(&dir.path().join("a.db"));
    for setup in ["trap '' XFSZ", "ulimit -c 0"] {
        let script = format!("{setup}; ulimit -f 40; exec \"$0\" inspect a.db --salvage new.db");
        let output = Command::new("sh")
            .args(["-c", &script, env!("CARGO_BIN_EXE_gauntlet")])
            .current_dir(dir.path())
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(70), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("new.db: File too large"));
        assert!(!dir.path().join("new.db").exists());
    }
}
