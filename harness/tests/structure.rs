//! Enforces the top level, which part may use which, and the layers that the documentation of `checker`, `runner`, `nemesis` and `compare` describes.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const CHECKER: &str = "checker/src";
const COMPARE: &str = "harness/search/src/compare";
const NEMESIS: &str = "harness/runner/src/nemesis";
const RUNNER: &str = "harness/runner/src";

/// Each part, and the other parts that it may use.
const PARTS: [(&str, &[&str]); 5] = [
    ("checker", &[]),
    ("failpoints", &[]),
    ("scenarios", &["checker", "failpoints"]),
    ("reports", &["checker", "scenarios"]),
    (
        "harness",
        &["checker", "failpoints", "scenarios", "reports"],
    ),
];

const CRATES_MAX: usize = 20;

/// A source file without its comments and unit tests.
struct Source {
    /// The path from the crate's root, such as `["run", "optional"]`.
    module: Vec<String>,
    code: String,
}

impl Source {
    fn parse(path: &Path, text: &str) -> Self {
        let path = path.with_extension("");
        let names = path.iter().map(|name| name.to_string_lossy().into_owned());
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let lines = code.lines().map(|line| line.split("//").next().unwrap());
        Self {
            module: names.filter(|name| name != "mod").collect(),
            code: lines.collect::<Vec<_>>().join("\n"),
        }
    }

    /// The names at the root that the code refers to. `root` is the root's path, such as `crate::`.
    fn uses(&self, root: &str) -> Vec<&str> {
        let to_root = "super::".repeat(self.module.len());
        let paths = [root, &to_root].map(|root| self.code.split(root).skip(1).collect());
        let paths: [Vec<&str>; 2] = paths;
        paths.concat().into_iter().flat_map(first_names).collect()
    }
}

/// The first name of the path with which `code` starts, or of each path in a `{…}` list.
fn first_names(code: &str) -> Vec<&str> {
    let name_at = |at: usize| {
        let mut names = code[at..]
            .trim_start()
            .split(|c: char| c != '_' && !c.is_alphanumeric());
        names.next().unwrap()
    };
    if !code.starts_with('{') {
        return vec![name_at(0)];
    }
    let (mut names, mut depth) = (Vec::new(), 0);
    for (at, c) in code.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (depth, c) {
            (0, _) => break,
            (1, '{' | ',') => names.push(name_at(at + 1)),
            _ => {}
        }
    }
    names
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn sources(src: &str) -> Vec<Source> {
    let root = repository().join(src);
    let mut sources = Vec::new();
    for entry in walkdir::WalkDir::new(root).into_iter().map(Result::unwrap) {
        if entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "rs")
        {
            let text = fs::read_to_string(entry.path()).unwrap();
            sources.push(Source::parse(entry.relative_path(), &text));
        }
    }
    sources.retain(|source| {
        let is_root = source.module.is_empty() || source.module == ["lib"];
        !is_root && !source.module.iter().any(|name| name == "tests")
    });
    sources
}

fn upward_imports(sources: &[Source], root: &str, order: &str) -> Vec<String> {
    let layer = |name: &str| order.split(' ').position(|layer| layer == name);
    let mut upward = Vec::new();
    for source in sources {
        let own = layer(&source.module[0]);
        assert!(own.is_some(), "add {} to the order", source.module[0]);
        for name in source
            .uses(root)
            .into_iter()
            .filter(|name| layer(name) > own)
        {
            upward.push(format!("{} uses {name}", source.module.join("::")));
        }
    }
    upward
}

fn manifest(dir: &str) -> toml::Table {
    let text = fs::read_to_string(repository().join(dir).join("Cargo.toml")).unwrap();
    text.parse().unwrap()
}

#[test]
fn the_top_level_has_only_the_five_parts() {
    let entries = fs::read_dir(repository()).unwrap().map(Result::unwrap);
    let mut folders: BTreeSet<_> = entries
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    let ignored = fs::read_to_string(repository().join(".gitignore")).unwrap();
    let is_ignored = |name: &str| ignored.lines().any(|line| line.trim_matches('/') == name);
    folders.retain(|name| !name.starts_with('.') && !is_ignored(name));
    let allowed = PARTS
        .iter()
        .map(|(part, _)| *part)
        .chain(["docs", "examples"]);
    assert_eq!(folders, allowed.map(String::from).collect());
}

#[test]
fn a_part_uses_only_the_parts_that_it_may() {
    let root = manifest(".");
    let workspace = &root["workspace"];
    let folders = |key: &str| workspace[key].as_array().unwrap();
    assert!(folders("members").len() + folders("exclude").len() <= CRATES_MAX);
    let part_of = |folder: &toml::Value| {
        folder
            .as_str()
            .unwrap()
            .split('/')
            .next()
            .unwrap()
            .to_owned()
    };
    for member in folders("members") {
        let part = part_of(member);
        let (_, allowed) = PARTS.iter().find(|(name, _)| *name == part).unwrap();
        let own = manifest(member.as_str().unwrap());
        let dependencies = own.get("dependencies").and_then(toml::Value::as_table);
        for (name, dependency) in dependencies.into_iter().flatten() {
            assert!(
                dependency.get("path").is_none(),
                "{member} must take {name} from the workspace"
            );
            let declared = workspace["dependencies"].get(name);
            if let Some(used) = declared
                .and_then(|declared| declared.get("path"))
                .map(part_of)
            {
                assert!(
                    used == part || allowed.contains(&used.as_str()),
                    "{member} uses {name}"
                );
            }
        }
    }
}

#[test]
fn tests_follow_one_convention() {
    for member in manifest(".")["workspace"]["members"].as_array().unwrap() {
        let member = member.as_str().unwrap();
        let names = |dir: &str, depth| {
            let walk = walkdir::WalkDir::new(repository().join(member).join(dir)).max_depth(depth);
            let entries = walk.into_iter().flatten();
            entries.map(|entry| entry.file_name().to_string_lossy().into_owned())
        };
        for name in names("src", usize::MAX) {
            assert!(
                !name.ends_with("_tests.rs"),
                "{member}: move {name} into a module `tests`"
            );
        }
        // Unless that is turned off, Cargo makes an executable of each file in `tests`.
        if manifest(member)["package"].get("autotests").is_none() {
            for name in names("tests", 1) {
                assert!(!name.ends_with(".rs"), "{member}: list {name} in a main.rs");
            }
        }
    }
}

#[test]
fn modules_use_only_lower_layers() {
    for (src, root, order) in [
        (
            CHECKER,
            "crate::",
            "model verdict run zones transactions linearizable state checks known judge segments measure harm",
        ),
        (
            RUNNER,
            "crate::",
            "system log_lines gateway sequence member_state dialect judging cluster subject workload survey sealer nemesis crash run tap campaign",
        ),
        (
            NEMESIS,
            "crate::nemesis::",
            "progress context requests faults expectations walker",
        ),
        (
            COMPARE,
            "crate::compare::",
            "pacing failed_step builds id logs evidence accept origin reach function_fault harm changes sources trial observation noise comparable \
             violations suspect ledger warnings stories conclusion execution pursuit investigation agenda scheduler",
        ),
    ] {
        assert_eq!(
            upward_imports(&sources(src), root, order),
            [""; 0],
            "in {src}"
        );
    }
}

#[test]
fn upward_imports_are_found_in_every_form() {
    let found = |path, code| {
        upward_imports(
            &[Source::parse(Path::new(path), code)],
            "crate::",
            "low high",
        )
    };
    for (path, code) in [
        ("low.rs", "use crate::high::X;"),
        ("low.rs", "use crate::{low::{A, B},\n high};"),
        ("low.rs", "fn f() { crate::high::g() }"),
        ("low/mod.rs", "use super::high;"),
        ("low/part.rs", "use super::super::high::X;"),
    ] {
        assert_eq!(found(path, code).len(), 1, "{code}");
    }
    assert_eq!(
        found("low/part.rs", "use super::high; // crate::high"),
        [""; 0]
    );
    assert_eq!(found("low.rs", "use crate::{low::{A, high}};"), [""; 0]);
}

/// The modules under `src` whose code contains `text`.
fn containing(src: &str, text: &str) -> Vec<String> {
    let mut sources = sources(src);
    sources.retain(|source| source.code.contains(text));
    let mut modules = Vec::from_iter(sources.iter().map(|source| source.module.join("::")));
    modules.sort();
    modules
}

#[test]
fn judging_needs_no_runtime() {
    let mut modules = containing(RUNNER, "tokio::");
    assert!(modules.iter().any(|module| module == "cluster::roster"));
    modules.retain(|module| module.starts_with("judging"));
    assert_eq!(modules, [""; 0]);
}

/// A rule that asked the store's conformance itself could be off without being listed in the verdict.
#[test]
fn only_optional_rules_depend_on_the_store() {
    assert_eq!(
        containing(CHECKER, ".conformance"),
        ["run", "run::optional"]
    );
}

#[test]
fn checker_names_no_known_bug() {
    for source in sources(CHECKER) {
        let module = source.module.join("::");
        // A bug without an issue may be named after the kind of its findings.
        if ["verdict::finding_kind", "model::difference"].contains(&module.as_str()) {
            continue;
        }
        let between_quotes = BTreeSet::from_iter(source.code.split('"'));
        for bug in scenarios::bugs::record() {
            assert!(
                !between_quotes.contains(bug.id.as_str()),
                "{module} names {}",
                bug.id
            );
        }
    }
}
