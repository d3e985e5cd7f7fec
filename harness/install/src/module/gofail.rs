//! Enables etcd's failpoints, as `make gofail-enable` does.
//!
//! gofail rewrites source files, and Go's module cache is read-only. So the build uses a copy of the server's module.

use std::fs;
use std::path::{Path, PathBuf};

use semver::Version;
use walkdir::WalkDir;

use super::{BUILD_TIMEOUT, MODULE, build_failure, go};
use crate::command::{self, CommandError};
use crate::error::{IoContext, SourceError};

/// The first version of gofail that counts a failpoint's hits.
pub(super) const REQUIREMENT: &str = "require go.etcd.io/gofail v0.2.0\n";

/// The comment that gofail turns into a failpoint.
const MARKER: &[u8] = b"// gofail:";

/// Makes the wrapper module in `dir` use a copy of etcd's module in which every failpoint is enabled.
pub(super) fn enable(version: &Version, dir: &Path) -> Result<(), SourceError> {
    let run = |arguments: &[&str]| {
        let mut command = go(dir);
        command.args(arguments).env("CGO_ENABLED", "0");
        command::run_tied_to_parent(&command, BUILD_TIMEOUT).map_err(|error| match error {
            CommandError::Failed { stderr, .. } => build_failure(version, &stderr),
            error => error.into(),
        })
    };
    run(&["mod", "download", MODULE])?;
    let cached = run(&["list", "-mod=mod", "-m", "-f", "{{.Dir}}", MODULE])?.stdout;
    let mut files = Vec::new();
    copy_module(Path::new(cached.trim()), &dir.join("server"), &mut files)?;
    if files.is_empty() {
        return Err(SourceError::Next(format!(
            "{MODULE} has no failpoints in this release"
        )));
    }
    let files: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
    let mut arguments = vec!["run", "-mod=mod", "go.etcd.io/gofail", "enable"];
    arguments.extend(files.iter().map(AsRef::<str>::as_ref));
    run(&arguments)?;
    run(&["mod", "edit", &format!("-replace={MODULE}=./server")])?;
    Ok(())
}

/// Makes a writable copy of a directory without its tests, and adds the copies that have failpoints to `marked`.
fn copy_module(from: &Path, to: &Path, marked: &mut Vec<PathBuf>) -> Result<(), SourceError> {
    for entry in WalkDir::new(from).follow_links(true) {
        let entry = entry
            .map_err(std::io::Error::from)
            .io_context("read", from)?;
        let source = entry.path();
        let copy = to.join(entry.relative_path());
        let name = entry.file_name().to_string_lossy();
        if entry.file_type().is_dir() {
            fs::create_dir(&copy).io_context("create", &copy)?;
        } else if !name.ends_with("_test.go") {
            let content = fs::read(source).io_context("read", source)?;
            fs::write(&copy, &content).io_context("write", &copy)?;
            if name.ends_with(".go") && memchr::memmem::find(&content, MARKER).is_some() {
                marked.push(copy);
            }
        }
    }
    Ok(())
}
