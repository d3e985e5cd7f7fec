//! Reads the counters of a coverage build (see `coverage.go`) with `go tool covdata`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use failpoints::process::Temporary;

use super::{outside_workspace, toolchain};
use crate::command;

/// A shell script that runs `go tool covdata` for both of its documented output formats: statement blocks and function
/// names. `$1` lists the input directories.
const COVDATA_SCRIPT: &str =
    r#"go tool covdata textfmt -i="$1" -o=blocks && exec go tool covdata func -i="$1" >functions"#;
/// The time limit for `go tool covdata`, which Go builds when it is first called.
const COVDATA_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// A basic block: statements that always run in sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The file's path, starting with its module path.
    pub file: String,
    /// The start and end position in Go's notation. Unique within the file.
    pub place: String,
    /// The enclosing function, such as `(*authStore).UserAdd`, and its first line.
    pub function: (String, u32),
    pub statements: u64,
    pub reached: bool,
}

/// Checks that the installed Go can build with coverage and read the counters.
pub fn coverage_tool() -> Result<(), String> {
    toolchain(Path::new(".")).map(drop)
}

/// Returns every block of the release, and whether it ran in any process that wrote counters to `dirs`. Fails with
/// Go's error message, or with the output line that could not be parsed.
pub fn reached(dirs: &[PathBuf]) -> Result<Vec<Block>, String> {
    let scratch = Temporary::create(tempfile::tempdir).map_err(|error| error.to_string())?;
    let dir = scratch.path();
    // The tool takes a comma-separated list, and paths may contain commas.
    let names: Vec<_> = (0..dirs.len()).map(|number| number.to_string()).collect();
    for (name, target) in names.iter().zip(dirs) {
        symlink(target, dir.join(name)).map_err(|error| error.to_string())?;
    }
    let mut read = outside_workspace("/bin/sh", dir);
    read.args(["-c", COVDATA_SCRIPT, "sh", &names.join(",")]);
    command::run_tied_to_parent(&read, COVDATA_TIMEOUT).map_err(|error| error.to_string())?;
    let text = |name| fs::read_to_string(dir.join(name)).map_err(|error| error.to_string());
    blocks(&text("blocks")?, &functions(&text("functions")?))
}

/// Function names by file and first line.
type Functions<'a> = BTreeMap<&'a str, BTreeMap<u32, &'a str>>;

/// Parses tab-separated lines such as `go.etcd.io/raft/v3/node.go:12: *node.run 97.0%`. A function is listed again
/// after each closure that it contains.
fn functions(text: &str) -> Functions<'_> {
    let mut all = Functions::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let place = words.next().and_then(|place| place.strip_suffix(':'));
        let place = place.and_then(|place| place.rsplit_once(':'));
        if let (Some((file, line)), Some(name)) = (place, words.next())
            && let Ok(line) = line.parse()
        {
            all.entry(file).or_default().insert(line, name);
        }
    }
    all
}

/// Parses lines such as `go.etcd.io/raft/v3/node.go:12.34,15.2 3 1`: start, end, statement count and execution count.
fn blocks(text: &str, functions: &Functions<'_>) -> Result<Vec<Block>, String> {
    let lines = text.lines().filter(|line| !line.starts_with("mode: "));
    let blocks = lines.map(|line| {
        let block = || {
            let (file, rest) = line.rsplit_once(':')?;
            let mut words = rest.split(' ');
            let place = words.next()?;
            let (statements, count) = (words.next()?.parse().ok()?, words.next()?);
            let begins: u32 = place.split('.').next()?.parse().ok()?;
            Some(Block {
                file: file.to_owned(),
                place: place.to_owned(),
                function: function(functions.get(file), begins),
                statements,
                reached: count != "0",
            })
        };
        block().ok_or_else(|| {
            format!("`go tool covdata` wrote {line:?}, which is not a coverage block")
        })
    });
    blocks.collect()
}

/// Returns the name and first line of the function that contains `line`.
fn function(of_file: Option<&BTreeMap<u32, &str>>, line: u32) -> (String, u32) {
    let found = of_file.and_then(|functions| {
        let (_, name) = functions.range(..=line).next_back()?;
        functions.iter().find(|(_, other)| *other == name)
    });
    match found {
        Some((first, name)) => (stack_trace_name(name), *first),
        // A function literal in a variable declaration, above all functions of the file.
        None => ("func".into(), line),
    }
}

/// Formats a method name as in stack traces: `*node.run` becomes `(*node).run`.
fn stack_trace_name(name: &str) -> String {
    match name.strip_prefix('*').and_then(|name| name.split_once('.')) {
        Some((receiver, method)) => format!("(*{receiver}).{method}"),
        None => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FUNCTIONS: &str = "\
go.etcd.io/raft/v3/node.go:10:\t\t*node.run\t\t50.0%
go.etcd.io/raft/v3/node.go:18:\t\t*node.run\t\t100.0%
go.etcd.io/raft/v3/node.go:30:\t\tStartNode\t\t0.0%
total\t\t(statements)\t\t60.0%
";

    #[test]
    fn blocks_are_assigned_to_their_functions() {
        let text = "mode: atomic\n\
            go.etcd.io/raft/v3/node.go:10.20,12.3 2 7\n\
            go.etcd.io/raft/v3/node.go:13.20,15.3 1 0\n\
            go.etcd.io/raft/v3/node.go:19.1,20.3 1 3\n\
            go.etcd.io/raft/v3/node.go:30.1,33.3 4 0\n";
        let blocks = blocks(text, &functions(FUNCTIONS)).unwrap();
        let seen: Vec<_> = blocks
            .iter()
            .map(|block| {
                (
                    block.function.0.as_str(),
                    block.function.1,
                    block.statements,
                    block.reached,
                )
            })
            .collect();
        assert_eq!(
            seen,
            [
                ("(*node).run", 10, 2, true),
                ("(*node).run", 10, 1, false),
                ("(*node).run", 10, 1, true),
                ("StartNode", 30, 4, false),
            ]
        );
    }

    #[test]
    fn a_malformed_block_is_reported() {
        let error = blocks("a.go:1.2,3.4 x 1\n", &functions(FUNCTIONS)).unwrap_err();
        assert!(error.contains("a.go:1.2"), "{error}");
    }
}
