//! Probes whether a file is an etcd binary, and of which version.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use checker::history::{MachineProblem, ProcessEventKind, is_panic_line};
use failpoints::process::Temporary;
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::signal::Signal;
use nix::unistd::{AccessFlags, eaccess};
use ring::digest::{Context, SHA256};
use semver::Version;

use crate::command::{CommandError, CommandOutput};
use crate::error::IoContext;
use crate::failure_cause::failure_cause;
use crate::{InstallError, command};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Go's runtime reserves over a gigabyte of address space at startup, and can crash without a message if it gets less.
const ADDRESS_SPACE_MIN: u64 = 2 << 30;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProbeError {
    #[error("cannot create a directory in {}: {source}", .parent.display())]
    NoDirectory { parent: PathBuf, source: io::Error },
    #[error(transparent)]
    Command(#[from] CommandError),
}

/// Runs `binary --version` in an empty directory and reads the version it states.
pub fn version_of(binary: &Path) -> Result<Version, InstallError> {
    let path = binary.to_path_buf();
    let metadata = match fs::metadata(binary) {
        Ok(metadata) => metadata,
        Err(error) if absent(&error) => return Err(InstallError::Missing { path }),
        Err(error) => return Err(error).io_context("stat", path),
    };
    if !metadata.is_file() {
        return Err(InstallError::NotAFile { path });
    }
    if !executable(binary) {
        return Err(InstallError::NotExecutable { path });
    }
    let not_etcd = |detail| InstallError::NotEtcd {
        path: path.clone(),
        detail,
    };
    let absolute = std::path::absolute(binary).io_context("find", &path)?;
    let of_machine = |problem: String, detail: String| InstallError::Machine {
        path: path.clone(),
        problem,
        detail,
    };
    let finished = run_isolated(&absolute, ["--version"]).map_err(|error| {
        let detail = error.to_string();
        match (error, MachineProblem::in_own_error(&detail)) {
            (ProbeError::NoDirectory { .. }, _) => {
                of_machine("set TMPDIR to a writable directory".into(), detail)
            }
            (_, Some(problem)) => of_machine(problem.describe("gauntlet"), detail),
            (_, None) => not_etcd(detail),
        }
    })?;
    if let Some(version) = stated_version(&finished.stdout) {
        return Ok(version);
    }
    let output = || finished.stdout.lines().chain(finished.stderr.lines());
    let cause = failure_cause(output()).join(" / ");
    let separator = if cause.is_empty() { "" } else { ": " };
    let status = finished.status;
    let end = match status.signal() {
        Some(signal) => ProcessEventKind::Signalled { signal },
        None => ProcessEventKind::Exited {
            code: status.code().unwrap_or_default(),
        },
    };
    let has_crashed = end.has_crash_signal() || output().any(is_panic_line);
    let detail = format!("`--version` exited with {status}{separator}{cause}");
    let problem = if status.signal() == Some(Signal::SIGKILL as i32) {
        Some(MachineProblem::Killed)
    } else if has_crashed {
        let logged = output().find_map(MachineProblem::in_log_line);
        logged.or_else(|| has_little_address_space().then_some(MachineProblem::OutOfMemory))
    } else {
        None
    };
    if let Some(problem) = problem {
        return Err(of_machine(problem.describe("the store"), detail));
    }
    if has_crashed {
        return Err(InstallError::Crashed { path, detail });
    }
    Err(not_etcd(format!(
        "`--version` exited with {status} and no `etcd Version:` line{separator}{cause}"
    )))
}

fn has_little_address_space() -> bool {
    let mut limits = [Resource::RLIMIT_AS, Resource::RLIMIT_DATA].into_iter();
    limits.any(|limit| getrlimit(limit).is_ok_and(|(soft, _)| soft < ADDRESS_SPACE_MIN))
}

/// The etcd version of the first file in `files` that is named `etcd` and is an etcd binary. Files with other names are
/// never executed.
pub fn release_among(files: impl IntoIterator<Item = PathBuf>) -> Option<Version> {
    let mut named = files.into_iter().filter(|file| file.ends_with("etcd"));
    named.find_map(|file| version_of(&file).ok())
}

/// What a binary prints when it is run in an empty directory, such as its help. `binary` is an absolute path.
pub fn output_of(binary: &Path, arguments: &[&str]) -> Result<String, String> {
    let finished =
        run_isolated(binary, arguments.iter().copied()).map_err(|error| error.to_string())?;
    Ok(format!("{}\n{}", finished.stdout, finished.stderr))
}

/// Runs a binary, named by its absolute path, in an empty directory and with a minimal environment.
pub(crate) fn run_isolated<'a>(
    binary: &Path,
    arguments: impl IntoIterator<Item = &'a str>,
) -> Result<CommandOutput, ProbeError> {
    let dir = Temporary::create(tempfile::tempdir).map_err(|source| {
        let parent = std::env::temp_dir();
        ProbeError::NoDirectory { parent, source }
    })?;
    let mut command = Command::new(binary);
    command
        .args(arguments)
        .current_dir(dir.path())
        .env_clear()
        .env("HOME", dir.path())
        .env("ETCD_UNSUPPORTED_ARCH", "arm64");
    if let Some(search) = std::env::var_os("PATH") {
        command.env("PATH", search);
    }
    Ok(command::run(&mut command, RESPONSE_TIMEOUT)?)
}

/// Returns the `etcdctl` in the same directory as an etcd binary.
pub(crate) fn etcdctl_beside(binary: &Path) -> Option<PathBuf> {
    let beside = binary.with_file_name("etcdctl");
    (beside.is_file() && executable(&beside)).then_some(beside)
}

pub(crate) fn executable(path: &Path) -> bool {
    eaccess(path, AccessFlags::X_OK).is_ok()
}

/// Whether a binary was built with gofail, detected by the presence of the string `GOFAIL_HTTP`.
pub fn has_gofail(path: &Path) -> Result<bool, InstallError> {
    const VARIABLE: &[u8] = b"GOFAIL_HTTP";
    let binary = fs::read(path).io_context("read", path)?;
    Ok(memchr::memmem::find(&binary, VARIABLE).is_some())
}

/// Whether an executable only starts etcd. A binary of etcd has the name of its main function, even if it is stripped.
pub fn is_wrapper(path: &Path) -> Result<bool, InstallError> {
    let content = fs::read(path).io_context("read", path)?;
    let has_main = memchr::memmem::find(&content, b"/etcdmain.Main").is_some();
    Ok(!(content.starts_with(b"\x7fELF") && has_main))
}

/// Every run hashes its store. On a processor without SHA instructions, `ring` is about twice as fast at this as `sha2`.
pub fn sha256_of(path: &Path) -> Result<String, InstallError> {
    let mut file = File::open(path).io_context("open", path)?;
    let mut digest = Context::new(&SHA256);
    let mut buffer = vec![0; 128 * 1024];
    loop {
        let read = file.read(&mut buffer).io_context("read", path)?;
        if read == 0 {
            return Ok(hex(digest.finish().as_ref()));
        }
        digest.update(&buffer[..read]);
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn absent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

fn stated_version(output: &str) -> Option<Version> {
    let stated = output
        .lines()
        .find_map(|line| line.trim().strip_prefix("etcd Version:"))?;
    Version::parse(stated.trim()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_from_etcds_output() {
        let output = "etcd Version: 3.6.0-rc.1\nGit SHA: e8732fb5f\nGo Version: go1.16.3\n";
        assert_eq!(stated_version(output), Version::parse("3.6.0-rc.1").ok());
        assert_eq!(stated_version("etcdctl version: 3.5.1"), None);
        assert_eq!(stated_version("etcd Version: unknown"), None);
    }
}
