//! `gauntlet doctor`.

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::doctor::Target;
use anyhow::Context as _;
use checker::verdict::Exit;
use clap::{Args as ClapArgs, ValueEnum as _};
use failpoints::process::{SpawnSpec, Spawner, Temporary};
use install::{self, Source};
use nix::sys::resource::{Resource, getrlimit};
use runner::campaign::runtime;
use runner::cluster::launcher::launcher;
use runner::run::capabilities::Capability;
use runner::system::console::outln;
use runner::system::output::{self, Messages, Output, OutputKind};
use runner::system::signals;

use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet doctor
  gauntlet doctor --store ./kine --write kine.toml
  gauntlet doctor --write mystore.toml \\
    --store 'cmd:mystore --listen {client_host}:{client_port} --data {data_dir}'

Without --store, doctor uses the network to check the sources from which etcd releases are installed.

Exit codes with --store: 0 the store has all that Kubernetes needs, 1 it does not, or it crashed or hung, \
2 a probe was inconclusive. The store file is written if the store starts. Pass it to other commands as --store \
cmd-file:FILE.";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// Start this store and compare it with etcd, instead of checking the machine. As for `gauntlet run`, or any program
    /// whose --help shows how to start it.
    #[arg(long)]
    store: Option<String>,
    /// Save the store's command and missing features as a TOML file, for --store cmd-file:FILE.
    #[arg(long, value_name = "FILE", requires = "store")]
    write: Option<PathBuf>,
    /// Print the comparison as JSON.
    #[arg(long, requires = "store")]
    json: bool,
    /// Directory to test as the parent of run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
}

/// A checked prerequisite: its name, the result, and the remedy if the check failed.
type Prerequisite = (&'static str, Result<String, String>, &'static str);

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    match &args.store {
        Some(store) => check_store(store, args),
        None => check_machine(args),
    }
}

fn check_store(spec: &str, args: &Args) -> anyhow::Result<Conclusion> {
    let target = Target::resolve(spec)?;
    if let Some(path) = &args.write {
        output::check(path, OutputKind::StoreFile)?;
        target.check_destination(path)?;
    }
    let table = crate::doctor::examine(&target)?;
    // An interrupted examination would declare too little.
    let file = args
        .write
        .as_ref()
        .filter(|_| signals::received().is_none())
        .map(|path| Output::create(path, OutputKind::StoreFile, &[]));
    let file = file.transpose()?;
    let messages = file.as_ref().map_or(Messages::Stdout, Output::messages);
    if args.json {
        messages.line(serde_json::to_string_pretty(&table)?);
    } else {
        messages.line(&table);
    }
    if let Some((file, path)) = file.zip(args.write.as_ref()) {
        file.write(target.store_file(&table)?.as_bytes())?;
        let store = reports::quoted(&format!("cmd-file:{}", path.display())).to_string();
        if !args.json {
            messages.line(format!(
                "Wrote {}. Next: gauntlet run kubernetes --store {store}",
                path.display()
            ));
        }
    }
    let probes = Coverage::all_of(table.decided(), table.rows.len(), "probe(s)");
    Ok(Conclusion::new(table.exit(), probes).json(args.json || messages.is_stderr()))
}

fn check_machine(args: &Args) -> anyhow::Result<Conclusion> {
    let launcher = launcher();
    let tried = |result: anyhow::Result<String>| result.map_err(|error| format!("{error:#}"));
    let mut checks: Vec<Prerequisite> = vec![
        (
            "ports",
            tried(ports()),
            "free some ports below the range in /proc/sys/net/ipv4/ip_local_port_range",
        ),
        (
            "processes",
            tried(processes(&launcher)),
            "gauntlet starts members by re-executing itself: allow its binary to be executed",
        ),
        (
            "link cuts",
            failpoints::network::probe().map(|()| {
                "the member that opened a connection can be identified by its socket".into()
            }),
            "reading /proc/net/tcp and /proc/<pid>/fd of own processes must be allowed",
        ),
        (
            "disk",
            tried(disk(&args.out)),
            "choose another directory with --out, or free some space",
        ),
        (
            "open files",
            tried(open_files()),
            "raise the limit: ulimit -n 4096",
        ),
        (
            "etcd",
            tried(etcd()),
            "gauntlet etcd install 3.5.16, or pass --store /path/to/etcd",
        ),
        (
            "gofail",
            tried(gofail()),
            "connections on loopback must be allowed",
        ),
    ];
    let capabilities = Capability::ALL.iter();
    checks.extend(capabilities.map(|c| (c.name(), c.probe(&launcher), c.remedy())));
    checks.push((
        "clock faults",
        failpoints::clock::probe()
            .map(|()| "the vDSO can be changed".into())
            .map_err(|error| error.to_string()),
        "x86-64 and writes to /proc/PID/mem are needed: boot without proc_mem.force_override",
    ));
    let sources = sources()?;
    let works = sources.iter().filter(|(_, tried)| tried.is_ok()).count();
    checks.push((
        "installing etcd",
        match works {
            0 => Err("none of these sources works".into()),
            works => Ok(format!("from {works} of these sources")),
        },
        "pass --store /path/to/etcd, or fix one of them",
    ));
    for (what, result, remedy) in &checks {
        match result {
            Ok(detail) => outln!("ok   {what:<22} {detail}"),
            Err(why) => outln!("OFF  {what:<22} {why}\n     {:<22} {remedy}", ""),
        }
    }
    for (name, tried) in &sources {
        let (works, detail) = match tried {
            Ok(detail) => ("ok", detail),
            Err(why) => ("no", why),
        };
        outln!("  {works}   --from {name:<13} {detail}");
    }
    let (all, works) = (checks.len(), checks.iter().filter(|check| check.1.is_ok()));
    let works = works.count();
    outln!("{works} of {all} capabilities work on this machine");
    let exit = if works == all {
        Exit::Holds
    } else {
        Exit::NothingRan
    };
    Ok(Conclusion::new(
        exit,
        Coverage::some(all, "prerequisite(s)"),
    ))
}

/// Probes each installation source, in parallel because some wait for a server. Sources are named as for `--from`.
fn sources() -> anyhow::Result<Vec<(String, Result<String, String>)>> {
    let options = install::Options::from_env()?;
    let describe = |source: Source| {
        let name = source
            .to_possible_value()
            .map(|value| value.get_name().to_owned());
        (name.unwrap_or_default(), source.probe(&options))
    };
    Ok(std::thread::scope(|scope| {
        let asked = Source::ALL.map(|source| scope.spawn(move || describe(source)));
        let ended = asked.into_iter().map(|thread| thread.join());
        ended.filter_map(Result::ok).collect()
    }))
}

fn gofail() -> anyhow::Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    TcpStream::connect(listener.local_addr()?)?;
    Ok("failpoints of gofail builds can be set over loopback".into())
}

fn ports() -> anyhow::Result<String> {
    let leases: Result<Vec<_>, _> = (0..15).map(|_| failpoints::ports::lease()).collect();
    let first = leases?[0].port();
    Ok(format!(
        "15 ports reserved for five members, starting with {first}"
    ))
}

fn processes(launcher: &Path) -> anyhow::Result<String> {
    let dir = Temporary::create(tempfile::tempdir)?;
    let mut spec = SpawnSpec::new(launcher, "/bin/sleep", dir.path().join("log"));
    spec.args = vec!["60".into()];
    let process = Spawner::new()?.spawn_blocking(spec)?;
    process.pause()?;
    process.resume()?;
    process.kill()?;
    let status = runtime()?.block_on(process.exit());
    Ok(format!(
        "a test process was started, paused, resumed and killed ({status})"
    ))
}

fn disk(out: &Path) -> anyhow::Result<String> {
    let place = || out.display().to_string();
    std::fs::create_dir_all(out).with_context(place)?;
    let stat = nix::sys::statvfs::statvfs(out)?;
    let free_mib = (stat.blocks_available() * stat.fragment_size()) >> 20;
    anyhow::ensure!(
        free_mib >= 1024,
        "{} has {free_mib} MiB free; a run may need 500",
        place()
    );
    let probe = tempfile::NamedTempFile::new_in(out).with_context(place)?;
    let start = Instant::now();
    for _ in 0..20 {
        std::fs::write(&probe, [0; 512])
            .and_then(|()| std::fs::File::open(&probe)?.sync_data())
            .with_context(place)?;
    }
    let fsync_ms = start.elapsed().as_secs_f64() * 1000.0 / 20.0;
    Ok(format!(
        "{free_mib} MiB free in {}, a synced write takes {fsync_ms:.2} ms",
        place()
    ))
}

fn open_files() -> anyhow::Result<String> {
    let (soft, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
    anyhow::ensure!(soft >= 1024, "only {soft}");
    Ok(soft.to_string())
}

fn etcd() -> anyhow::Result<String> {
    let mut options = install::Options::from_env()?;
    // List only installed releases, without querying any source.
    options.sources.clear();
    let installed = install::list(&options)?.installed.into_iter();
    let versions: Vec<_> = installed.map(|r| r.version.to_string()).collect();
    anyhow::ensure!(!versions.is_empty(), "no release is installed");
    Ok(versions.join(", "))
}
