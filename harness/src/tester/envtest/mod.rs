//! Presents a cluster as the single `etcd` process that controller-runtime's envtest and other fixtures start.
//!
//! [`install_program`] writes a script named `etcd`, which calls gauntlet to [`serve`]. Fixtures ignore the exit code of
//! that process, so [`wrap_command`] runs the whole test command and combines the results of all its clusters.
//!
//! The script logs `ready to serve client requests`, as etcd does. The test command runs once, and its result also
//! covers clusters that did not start. After SIGKILL, only what was already recorded can be checked.

mod flags;
mod serve;
mod wrap;

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use reports::quoted;

pub(crate) use self::serve::serve;
pub(crate) use self::wrap::{WrappedCommand, is_wrapped, wrap_command};
use crate::tester::options::{TestOptions, join};

/// Writes the `etcd` program into gauntlet's cache, and returns its path. Different settings get different paths. With
/// `fixed_seed` every start uses the seed in `options`, and otherwise a random one.
pub(crate) fn install_program(options: &TestOptions, fixed_seed: bool) -> anyhow::Result<PathBuf> {
    // Report invalid settings now, since fixtures hide the program's output.
    options.prepare()?;
    let script = script(options, fixed_seed, "")?;
    let name = format!("{:016x}", failpoints::fnv1a(script.as_bytes()));
    write_program(
        &install::Options::from_env()?
            .cache
            .join("envtest")
            .join(name),
        &script,
    )
}

/// The text of the `etcd` program. It runs `prelude` first.
fn script(options: &TestOptions, fixed_seed: bool, prelude: &str) -> anyhow::Result<String> {
    let own = std::env::current_exe()?.display().to_string();
    let mut words = vec![own, "test".into()];
    words.extend(
        options
            .arguments
            .iter()
            .filter(|word| *word != "--envtest")
            .cloned(),
    );
    if fixed_seed {
        words.extend(["--seed".into(), options.seed.to_string()]);
    }
    // Paths in the arguments are relative to this directory, and tests run in others.
    let dir = quoted(&std::env::current_dir()?.display().to_string());
    Ok(format!(
        "#!/bin/sh\n{prelude}cd {dir} && exec {} --as-etcd -- \"$@\"\n",
        join(&words)
    ))
}

/// Writes the program atomically, because another test may be starting it.
fn write_program(dir: &Path, script: &str) -> anyhow::Result<PathBuf> {
    let program = dir.join("etcd");
    let write = || -> anyhow::Result<()> {
        fs::create_dir_all(dir)?;
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        file.write_all(script.as_bytes())?;
        file.as_file()
            .set_permissions(fs::Permissions::from_mode(0o755))?;
        Ok(file.into_temp_path().persist(&program)?)
    };
    write().with_context(|| format!("cannot write {}", program.display()))?;
    Ok(program)
}
