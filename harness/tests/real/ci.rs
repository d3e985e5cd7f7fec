//! `gauntlet ci`, as a pipeline calls it.

use crate::support::{Gauntlet, text};

#[test]
fn a_pipeline_fails_for_what_is_new() {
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
    assert!(reported.contains("One surprise in 1 run."), "{reported}");

    let results: serde_json::Value =
        serde_json::from_str(&text(&out.join("runs/results.json"))).unwrap();
    assert_eq!(results["control"]["caught"], true, "{results}");
    let run = &results["cells"][0]["runs"][0];
    let dir = out.join("runs").join(run["dir"].as_str().unwrap());
    assert!(dir.join("report.html").is_file(), "{run}");
    assert!(text(&out.join("runs/junit_gauntlet.xml")).contains("<failure"));
    assert!(text(&out.join("runs/index.html")).contains("One surprise"));
    assert!(text(&out.join("summary.md")).contains("One surprise"));
}
