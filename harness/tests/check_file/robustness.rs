//! `check`, `report` and `serve` on the results of a job of etcd's robustness tests.

use super::*;
use crate::server::Server;

/// Two acknowledged puts. As in real reports, the ID is not the number of the client's directory.
const PUTS: &str = r#"{"ClientId":0,"Input":{"Type":"txn","Txn":{"OperationsOnSuccess":[{"Type":"put-operation","Put":{"Key":"k","Value":{"Value":"a"}}}]}},"Call":1000,"Output":{"Txn":{"Results":[{}]},"Revision":2},"Return":2000}
{"ClientId":0,"Input":{"Type":"txn","Txn":{"OperationsOnSuccess":[{"Type":"put-operation","Put":{"Key":"k","Value":{"Value":"b"}}}]}},"Call":3000,"Output":{"Txn":{"Results":[{}]},"Revision":3},"Return":4000}
"#;
const STALE_READ: &str = r#"{"ClientId":1,"Input":{"Type":"range","Range":{"Start":"k"}},"Call":5000,"Output":{"Range":{"KVs":[{"Key":"k","Value":{"Value":"a"},"ModRevision":2,"Version":1}],"Count":1},"Revision":2},"Return":6000}
"#;

const SOUND: (&str, &str) = ("data/results/TestA/1/client-1/operations.json", PUTS);
const JOB: [(&str, &str); 4] = [
    SOUND,
    ("data/results/Test <B>/2/client-1/operations.json", PUTS),
    (
        "data/results/Test <B>/2/client-2/operations.json",
        STALE_READ,
    ),
    ("data/results/Test <B>/2/server-m0/member/snap/db", ""),
];

/// A directory with these files, and with `results.zip`, which has them too.
pub(super) fn job(entries: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = files(entries);
    let mut zip = ZipWriter::new(File::create(dir.path().join("results.zip")).unwrap());
    for (name, text) in entries {
        zip.start_file(*name, SimpleFileOptions::default()).unwrap();
        zip.write_all(text.as_bytes()).unwrap();
    }
    zip.finish().unwrap();
    dir
}

#[test]
fn the_archive_and_every_level_give_a_verdict_per_report_with_failures_first() {
    let dir = job(&JOB);
    let violated = "violated";
    let holds = "holds";
    for (path, expected) in [
        ("results.zip", &[violated, holds][..]),
        ("results.zip/data/results/TestA", &[holds]),
        ("results.zip/data/results/Test <B>/2", &[violated]),
        (".", &[violated, "inconclusive", holds]),
        ("data/results", &[violated, holds]),
        ("data/results/Test <B>", &[violated]),
        ("data/results/Test <B>/2", &[violated]),
        ("data/results/TestA", &[holds]),
    ] {
        let output = gauntlet(&["check", path, "--json"], dir.path());
        let verdicts: Vec<_> = stdout(&output)
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["verdict"].clone())
            .collect();
        assert_eq!(verdicts, expected, "{path}: {}", stderr(&output));
        assert_eq!(code(&output), i32::from(expected[0] == violated), "{path}");
    }
}

#[test]
fn clients_requests_and_members_are_named_as_in_the_files() {
    let dir = job(&JOB);
    for (path, unpack) in [("data", ""), ("results.zip", "unzip -qn results.zip && ")] {
        let output = gauntlet(&["check", path], dir.path());
        let text = stdout(&output);
        for part in [
            "client-2's range of k",
            "client-1/operations.json line 2: client-1 sent",
            &format!(": {unpack}gauntlet inspect 'data/results/Test <B>/2'/server-*\n"),
            "verdict: violated in 1 of 2 reports\n",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains("c0") && !text.contains("c1'"), "{text}");
    }
    let page = report::page(&["data/results/Test <B>"], dir.path());
    for part in [
        "client-2 reads k",
        "client-2/operations.json line 1</small>",
        "/server-*",
    ] {
        assert!(page.contains(part), "{part}");
    }
}

#[test]
fn a_report_that_cannot_be_checked_rules_out_a_pass() {
    let fresh_read = STALE_READ
        .replace(r#""a""#, r#""b""#)
        .replace("Revision\":2", "Revision\":3");
    for broken in [
        &[("data/TestB/2/client-1/operations.json", "[not json")][..],
        &[(
            "data/TestB/2/client-1/operations.json",
            &PUTS[..PUTS.len() - 9],
        )],
        &[("data/TestB/2/server-m0/member/snap/db", "")],
        &[("data/TestB/2/jepsen.log", STALE_LOG)],
        &[("data/TestB/2/plan.toml", "")],
        &[("data/TestB/2.tar.xz", "")],
        &[
            ("data/TestB/2/client-1/operations.json", PUTS),
            ("data/TestB/2/client-2/watch.json", ""),
        ],
        // The read returned a value of the put that is cut off.
        &[
            (
                "data/TestB/2/client-1/operations.json",
                &PUTS[..PUTS.len() - 9],
            ),
            ("data/TestB/2/client-2/operations.json", &fresh_read),
        ],
        &[
            ("data/TestB/2/client-1/operations.json", PUTS),
            ("data/TestB/2/client-2/operations.json.xz", STALE_READ),
        ],
    ] {
        let dir = job(&[&[SOUND], broken].concat());
        for path in ["data", "results.zip"] {
            let output = gauntlet(&["check", path], dir.path());
            let text = stdout(&output);
            assert_eq!(code(&output), 2, "{broken:?}: {text}");
            assert!(text.lines().next().unwrap().contains("TestB/2"), "{text}");
        }
    }
}

#[test]
fn a_truncated_archive_is_inconclusive() {
    let dir = files(&JOB);
    let mut tar = tar::Builder::new(Vec::new());
    tar.append_dir_all("data", dir.path().join("data/results/TestA"))
        .unwrap();
    let bytes = tar.into_inner().unwrap();
    std::fs::write(dir.path().join("cut.tar"), &bytes[..bytes.len() - 1024]).unwrap();
    assert_eq!(code(&gauntlet(&["check", "cut.tar"], dir.path())), 2);
}

#[test]
fn the_list_of_reports_links_to_the_page_of_each_failure() {
    let dir = job(&JOB);
    let output = gauntlet(&["report", "results.zip", "--out", "job.html"], dir.path());
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    let read = |name| std::fs::read_to_string(dir.path().join(name)).unwrap();
    let link = r#"<a href="./job.1.html">data/results/Test &lt;B&gt;/2</a>"#;
    let list = read("job.html");
    assert!(
        list.find(link).unwrap() < list.find("TestA").unwrap(),
        "{list}"
    );
    assert_eq!(report::exit_of(&read("job.1.html")), 1);

    for path in ["results.zip", "data"] {
        let server = Server::over(&dir.path().join(path));
        assert!(server.get("/").contains("location: /index.html"));
        assert!(
            server
                .get("/index.html")
                .contains("Violated in 1 of 2 reports.")
        );
        assert_eq!(report::exit_of(&server.get("/1/report.html")), 1);
        assert_eq!(report::exit_of(&server.get("/2/report.html")), 0);
    }
}

#[test]
fn a_job_without_clients_says_what_it_has() {
    let panicked = job(&[
        ("data/TestA/1/server-m0/member/snap/db", ""),
        ("data/TestA/1/traffic.json", "{}"),
    ]);
    let green = files(&[]);
    std::fs::create_dir_all(green.path().join("data/TestA")).unwrap();
    let mut zip = ZipWriter::new(File::create(green.path().join("results.zip")).unwrap());
    zip.add_directory("data/TestA", SimpleFileOptions::default())
        .unwrap();
    zip.finish().unwrap();
    for (dir, part) in [
        (&panicked, "report without clients"),
        (&panicked, "gauntlet inspect data/TestA/1/server-*"),
        (&green, "only empty directories"),
    ] {
        for path in ["data", "results.zip"] {
            let output = gauntlet(&["check", path], dir.path());
            assert_eq!(code(&output), 64, "{path}");
            assert!(stderr(&output).contains(part), "{}", stderr(&output));
        }
    }
}
