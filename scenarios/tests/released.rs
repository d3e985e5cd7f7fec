//! Scenario files and plans of earlier releases still load, as docs/compatibility.md guarantees.

use std::path::Path;

use scenarios::plan::Plan;
use scenarios::{Overrides, Scenario, plan};

/// The names and contents of a release's files. The directory is named after the release's commit.
fn files(main: &str, end: &str) -> Vec<(String, String)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let entries = std::fs::read_dir(dir.join(main)).unwrap();
    let files = entries.map(|entry| {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        (name, std::fs::read_to_string(&path).unwrap())
    });
    files.filter(|(name, _)| name.ends_with(end)).collect()
}

#[test]
fn scenarios_of_the_first_release_load_without_their_expect_tables() {
    let files = files("3e0c0f3", ".toml");
    assert_eq!(files.len(), 24);
    for (name, text) in files {
        let error = Scenario::parse(&name, &text).unwrap_err().to_string();
        assert!(error.contains("\"expect\""), "{error}");
        let (text, _) = text.split_once("[[expect]]").unwrap();
        let scenario = Scenario::parse(&name, text).unwrap_or_else(|error| panic!("{error}"));
        plan(&scenario, 7, &Overrides::default()).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}

/// These built-in scenarios use the most keys and actions that the first release's do not.
#[test]
fn scenarios_of_214c2cc5_load_without_warnings() {
    let files = files("214c2cc5", ".toml");
    assert_eq!(files.len(), 12);
    for (name, text) in files {
        let scenario = Scenario::parse(&name, &text).unwrap_or_else(|error| panic!("{error}"));
        assert!(scenario.passed_over.is_empty(), "{name}");
        plan(&scenario, 7, &Overrides::default()).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}

#[test]
fn a_plan_of_214c2cc5_is_read_without_loss() {
    let text = include_str!("released/214c2cc5/short.plan");
    assert!(text.contains("major = 1\nminor = 7\n"));
    let written = Plan::from_toml("plan.toml", text).unwrap().to_toml();
    let mut written = written.lines();
    for line in text.lines() {
        assert!(written.any(|kept| kept == line), "{line}");
    }
}
