//! The exit codes of `reproduce --expect`.
//!
//! `git bisect run` takes every code from 1 to 127, except 125, for a bad commit. Higher codes stop it.

use checker::verdict::Exit;
use runner::system::signals;

const SKIP: u8 = 125;
const USAGE: u8 = 128;
pub(in crate::cli) const INTERRUPTED: u8 = 130;

/// Whether this process is `reproduce --expect`. It reads the raw arguments, because they may not parse.
pub(in crate::cli) fn applies() -> bool {
    let mut args = std::env::args_os()
        .skip(1)
        .map(|arg| arg.to_string_lossy().into_owned());
    args.find(|arg| !arg.starts_with('-'))
        .is_some_and(|verb| verb == "reproduce")
        && args.any(|arg| arg.starts_with("--expect"))
}

pub(in crate::cli) fn exit_code(exit: Exit) -> u8 {
    match exit {
        _ if signals::received().is_some() => INTERRUPTED,
        Exit::Holds | Exit::Violated => exit.code(),
        Exit::Usage => USAGE,
        _ => SKIP,
    }
}
