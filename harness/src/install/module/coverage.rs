//! Reads the counters of a release built with coverage (`coverage.go`) by Go's own tool.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::super::command;
use super::{alone, toolchain};

/// Both of the tool's documented forms: blocks of statements, and names of functions. `$1` names directories.
const READ: &str =
    r#"go tool covdata textfmt -i="$1" -o=blocks && exec go tool covdata func -i="$1" >functions"#;
/// Go builds the tool when it is first called.
const READ_WITHIN: Duration = Duration::from_secs(5 * 60);

/// Statements that run one after the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The file, from its module's path on.
    pub file: String,
    /// Where it begins and ends, as Go writes it: unique in its file.
    pub place: String,
    /// The function that it is in, as `(*authStore).UserAdd`, and the line where that begins.
    pub function: (String, u32),
    pub statements: u64,
    pub reached: bool,
}

/// Whether there is a Go that can build with coverage, and read it.
pub fn coverage_tool() -> Result<(), String> {
    toolchain(Path::new(".")).map(drop)
}

/// Everything that the release has, and what of it ran in any of the processes that wrote to these
/// directories.
/// The error: Go's own message, or what of its output could not be read.
pub fn reached(dirs: &[PathBuf]) -> Result<Vec<Block>, String> {
    let scratch = tempfile::tempdir().map_err(|error| error.to_string())?;
    let dir = scratch.path();
    // The tool takes a list with commas, and paths may hold some.
    let names: Vec<_> = (0..dirs.len()).map(|number| number.to_string()).collect();
    for (name, target) in names.iter().zip(dirs) {
        symlink(target, dir.join(name)).map_err(|error| error.to_string())?;
    }
    let mut read = alone("/bin/sh", dir);
    read.args(["-c", READ, "sh", &names.join(",")]);
    command::run_bound(&read, READ_WITHIN).map_err(|error| error.to_string())?;
    let text = |name| fs::read_to_string(dir.join(name)).map_err(|error| error.to_string());
    blocks(&text("blocks")?, &functions(&text("functions")?))
}

/// Where functions begin, by file and line.
type Functions<'a> = BTreeMap<&'a str, BTreeMap<u32, &'a str>>;

/// Lines as `go.etcd.io/raft/v3/node.go:12: *node.run 97.0%`, with tabs. A function stands there again after each
/// closure within it.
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

/// Lines as `go.etcd.io/raft/v3/node.go:12.34,15.2 3 1`: from, to, statements, and how often they ran.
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
        block().ok_or_else(|| format!("`go tool covdata` wrote {line:?}, which is no block"))
    });
    blocks.collect()
}

/// The function that a line of a file is in, and where it begins.
fn function(of_file: Option<&BTreeMap<u32, &str>>, line: u32) -> (String, u32) {
    let found = of_file.and_then(|functions| {
        let (_, name) = functions.range(..=line).next_back()?;
        functions.iter().find(|(_, one)| *one == name)
    });
    match found {
        Some((first, name)) => (written(name), *first),
        // The value of a variable, above all functions of the file.
        None => ("func".into(), line),
    }
}

/// A method's name as in stack traces: `(*node).run` of `*node.run`.
fn written(name: &str) -> String {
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
    fn blocks_know_their_function() {
        let text = "mode: atomic\n\
            go.etcd.io/raft/v3/node.go:10.20,12.3 2 7\n\
            go.etcd.io/raft/v3/node.go:13.20,15.3 1 0\n\
            go.etcd.io/raft/v3/node.go:19.1,20.3 1 3\n\
            go.etcd.io/raft/v3/node.go:30.1,33.3 4 0\n";
        let blocks = blocks(text, &functions(FUNCTIONS)).unwrap();
        let seen: Vec<_> = blocks
            .iter()
            .map(|one| {
                (
                    one.function.0.as_str(),
                    one.function.1,
                    one.statements,
                    one.reached,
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
