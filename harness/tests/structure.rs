//! Enforces the layers that the documentation of `checker`, `runner` and `compare` describes.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const CHECKER: &str = "checker/src";
const COMPARE: &str = "harness/commands/compare/src";
const RUNNER: &str = "harness/runner/src";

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

    /// The names at the crate's root that the code refers to.
    fn uses(&self) -> Vec<&str> {
        let to_root = "super::".repeat(self.module.len());
        let paths = ["crate::", &to_root].map(|root| self.code.split(root).skip(1).collect());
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

fn sources(src: &str) -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(src);
    let (mut pending, mut sources): (Vec<PathBuf>, _) = (vec![root.clone()], Vec::new());
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(
                fs::read_dir(path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            sources.push(Source::parse(path.strip_prefix(&root).unwrap(), &text));
        }
    }
    sources.retain(|source| {
        source.module != ["lib"] && !source.module.iter().any(|name| name == "tests")
    });
    sources
}

fn upward_imports(sources: &[Source], order: &str) -> Vec<String> {
    let layer = |name: &str| order.split(' ').position(|layer| layer == name);
    let mut upward = Vec::new();
    for source in sources {
        let own = layer(&source.module[0]);
        assert!(own.is_some(), "add {} to the order", source.module[0]);
        for name in source.uses().into_iter().filter(|name| layer(name) > own) {
            upward.push(format!("{} uses {name}", source.module.join("::")));
        }
    }
    upward
}

#[test]
fn modules_use_only_lower_layers() {
    for (src, order) in [
        (
            CHECKER,
            "verdict run zones transactions linearizable state checks known judge segments",
        ),
        (
            RUNNER,
            "system log_lines judging cluster subject workload survey sealer nemesis crash run tap campaign",
        ),
        (
            COMPARE,
            "pacing failed_step builds id logs evidence accept origin reach function_fault harm changes sources trial observation noise comparable \
             violations suspect ledger warnings stories conclusion execution pursuit investigation agenda scheduler",
        ),
    ] {
        assert_eq!(upward_imports(&sources(src), order), [""; 0], "in {src}");
    }
}

#[test]
fn upward_imports_are_found_in_every_form() {
    let found = |path, code| upward_imports(&[Source::parse(Path::new(path), code)], "low high");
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
    assert!(modules.iter().any(|module| module == "cluster"));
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
        if module == "verdict::finding_kind" {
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
