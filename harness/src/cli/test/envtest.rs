//! Presents a cluster as the single `etcd` process that controller-runtime's envtest starts.

use std::fs;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::Context as _;
use install;
use runner::campaign::{random_seed, resolve};
use runner::system::console::outln;
use runner::system::signals;
use runner::system::usage::usage;
use runner::tap::drive::Driver;

use super::{Args, ClientRun};
use crate::cli::conclusion::Conclusion;

pub(super) fn write(args: &Args) -> anyhow::Result<Conclusion> {
    resolve(&args.store, &[])?;
    let dir = install::Options::from_env()?.cache.join("envtest");
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let own = std::env::current_exe()?;
    let out = std::path::absolute(&args.out)?;
    let (own, out) = (own.display().to_string(), out.display().to_string());
    let mut words = vec![own.as_str(), "test", &args.scenario, "--store", &args.store];
    words.extend(["--out", &out, "--as-etcd", "--"]);
    let command = shlex::try_join(words)?;
    let program = dir.join("etcd");
    fs::write(&program, format!("#!/bin/sh\nexec {command} \"$@\"\n"))?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    outln!("{}", program.display());
    Ok(Conclusion::DONE)
}

/// Acts as etcd for the parent process, until a signal arrives.
pub(super) fn serve(args: &Args) -> anyhow::Result<Conclusion> {
    // Envtest first searches etcd's help output for a flag.
    if let [only] = args.command.as_slice()
        && ["--help", "-h", "--version"].contains(&only.as_str())
    {
        let program = resolve(&args.store, &[])?.program;
        let mut store = Command::new(&program.binary);
        if args.store == runner::subject::EMBEDDED {
            store.arg("store");
        }
        return Err(store.arg(only).exec().into());
    }
    let driver = Driver::Address(address(&args.command)?);
    signals::intercept();
    let seed = args.seed.unwrap_or_else(random_seed);
    let ready = args.ready(seed)?;
    let tested = ClientRun::of(&ready.plan, &ready.options, &driver)?;
    tested.log();
    Ok(tested.conclude(tested.exit(args.strict)))
}

/// The loopback address in `--listen-client-urls`.
fn address(flags: &[String]) -> anyhow::Result<SocketAddr> {
    const FLAG: &str = "--listen-client-urls";
    let mut words = flags.iter().flat_map(|flag| flag.splitn(2, '='));
    let url = words
        .by_ref()
        .find(|word| *word == FLAG)
        .and(words.next())
        .ok_or_else(|| usage(format!("{FLAG} is missing")))?;
    let host = url
        .split(',')
        .next()
        .and_then(|url| url.strip_prefix("http://"));
    let host = host.ok_or_else(|| usage(format!("{FLAG} {url}: expected http://HOST:PORT")))?;
    let mut addresses = host
        .to_socket_addrs()
        .map_err(|error| usage(format!("{FLAG} {url}: {error}")))?;
    addresses
        .find(|address| address.ip().is_loopback())
        .ok_or_else(|| usage(format!("{FLAG} {url}: only loopback is served")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_read_as_etcd_reads_it() {
        let of = |flags: &[&str]| {
            let flags: Vec<_> = flags.iter().map(ToString::to_string).collect();
            address(&flags).map(|address| address.to_string()).ok()
        };
        let expected = Some("127.0.0.1:2379".to_owned());
        assert_eq!(
            of(&["--name=a", "--listen-client-urls=http://127.0.0.1:2379"]),
            expected
        );
        assert_eq!(
            of(&["--listen-client-urls", "http://127.0.0.1:2379"]),
            expected
        );
        assert_eq!(of(&["--listen-client-urls=http://8.8.8.8:1"]), None);
        assert_eq!(of(&["--name=a"]), None);
    }
}
