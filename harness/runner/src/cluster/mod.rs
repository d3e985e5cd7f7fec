//! A cluster of real processes, with control over each member.
//!
//! Members are named `m1`, `m2`, and so on. Each has a client port and a peer port. If the plan cuts links, each also
//! has a peer proxy, whose address it advertises. Ports are reserved outside the kernel's ephemeral range for the
//! whole run, so that an outgoing connection cannot take the port of a member that is down.
//!
//! A `cmd-file:` store file can add [services] and move the members to [other machines](host::remote); see [`environment`].
//!
//! [`Cluster`] starts, stops, adds and removes members. Everything else belongs to one of its parts:
//!
//! | part | owns |
//! | --- | --- |
//! | [`Roster`] | the members' identities, roles, lifecycles and addresses, and the table of members |
//! | [`Host`] | their processes: commands, signals, exits and logs |
//! | [`Network`] | proxies, namespaces and link faults |
//! | [`Instruments`] | tracers, failpoints and clocks |
//! | [`Storage`] | disks, damage, restores and recordings |
//!
//! `Host` holds the `Roster`, and the other three hold both. Their state for one member has private fields but is stored in
//! that member, which a launch takes out of the roster's table. So each fault comes before or after the creation of a process.

mod alone;
mod binding;
mod ends;
pub(crate) mod environment;
mod functions;
mod host;
mod instruments;
mod launch;
pub mod launcher;
pub(crate) mod logs;
mod member;
mod membership;
mod network;
mod processes;
mod removal;
mod retention;
mod reuse;
mod roster;
mod services;
mod settings;
pub mod sparse;
mod storage;
mod template;
pub(crate) mod tls;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use checker::history::{Effect, EffectKind, ObservationRecord};
use client::recorder::Recorder;
use failpoints::netns::{Namespaces, addresses_of};
use failpoints::network::PeerProxies;
use failpoints::ports::{PortError, PortLease};
use failpoints::process::Spawner;
use failpoints::trace::ReleasedBy;
use scenarios::plan::{ClusterPlan, Network as NetworkKind, Planted, StorePin};

pub(crate) use self::alone::{ETCD_TIMING, LoneMember, LoneSetup};
pub(crate) use self::binding::{WAITING_GOROUTINES, bind, failpoints_of, read_failpoints};
use self::environment::Environment;
pub use self::functions::{Unfit, check_faults};
pub use self::host::Host;
use self::host::addresses::{Owner, admits_port};
pub(crate) use self::host::exhaustion::free_bytes;
pub(crate) use self::host::exit_watch::ExitWatch;
pub use self::host::exits::MemberEnded;
pub(crate) use self::host::exits::{ExitAfterFault, MemberExit};
pub(crate) use self::host::starved::Waits;
pub use self::instruments::Instruments;
use self::instruments::MemberInstruments;
pub(crate) use self::instruments::anchors::{StaleAnchor, absent_location};
pub(crate) use self::instruments::delays::{DelayedProcess, SITES_MAX};
pub use self::instruments::reach::{HitPhase, ReachProbe, Reached};
pub(crate) use self::instruments::stages::{can_arm_stage, stage_denial};
pub(crate) use self::instruments::tracing::hold_time;
pub use self::instruments::tracing::{Armed, Happenings, tracer_killed};
use self::instruments::tracing::{Skip, Tracing};
pub(crate) use self::launch::{FORCE_NEW_CLUSTER, flag_of};
pub use self::logs::LogTail;
pub use self::member::Life;
use self::member::{Control, Lineage, Member};
pub use self::network::Network;
pub(crate) use self::network::client_links::ClientLinkFault;
use self::network::{MemberLinks, add_proxy, assign_namespace};
pub(crate) use self::processes::ShutdownHang;
pub(crate) use self::retention::compact_logs;
pub use self::roster::Roster;
use self::roster::lifecycle::{Lifecycle, State};
use self::roster::listeners::ExtraListener;
pub(crate) use self::roster::listeners::has_ipv6_loopback;
pub use self::roster::listeners::{Listener, TlsIdentity};
pub(crate) use self::settings::CONFIG_FILE;
use self::storage::MemberStorage;
pub use self::storage::Storage;
pub(crate) use self::storage::database::has_valid_checksum;
use self::storage::disks::Disks;
pub(crate) use self::storage::files::WalPosition;
pub(crate) use self::storage::recording::{RecordedProcess, Recordings};
pub(crate) use self::storage::restore::RestoreOptions;
pub(crate) use self::template::{ETCD_FLAGS, member_placeholders};
pub use self::template::{Program, Template, TemplateError};
use crate::system::deadline::Deadline;

/// The subdirectory of a run that holds one directory per member. `SERVICES_DIR` does the same for services.
const MEMBERS_DIR: &str = "members";
pub(crate) const SERVICES_DIR: &str = "services";

#[derive(Clone, Debug)]
pub struct Options {
    pub program: Program,
    pub store: StorePin,
    /// Other stores that members may be swapped to, by their names in the plan.
    pub swaps: BTreeMap<String, Program>,
    pub launcher: PathBuf,
    pub plan: ClusterPlan,
    pub planted: Option<Planted>,
    /// Whether members serve failpoints, either the embedded store's or gofail's.
    pub failpoints: bool,
    pub auth: bool,
    /// The users that get client certificates. Empty if members do not require them.
    pub users: Vec<String>,
    /// The run directory; members live under `members/`.
    pub dir: PathBuf,
    /// The first port of a consecutive range to use. If `None`, free ports are chosen.
    pub first_port: Option<u16>,
    /// Whether the run goes on without a stale anchor, and can pass.
    pub tolerates_stale: bool,
    /// Ends the restarts from crash states, as a signal does.
    pub deadline: Deadline,
    pub reach: Option<Arc<ReachProbe>>,
}

#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

/// The parts share `roster` and `host` only with each other, so all of them are dropped with this.
struct Inner {
    options: Arc<Options>,
    spawner: Spawner,
    recorder: Recorder,
    network: Network,
    instruments: Instruments,
    host: Arc<Host>,
    roster: Arc<Roster>,
    /// Declared after the other parts, so that members are dropped before their recordings and disks.
    storage: Storage,
    ports: std::sync::Mutex<Ports>,
    removals: std::sync::Mutex<removal::Removals>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.roster.record_end_of_run();
    }
}

impl Cluster {
    /// Starts the members of a cluster that has only been prepared.
    pub(crate) async fn start_members(&self) -> anyhow::Result<()> {
        self.start_all(&self.roster().names().await).await
    }

    /// Sets up everything but the members' processes, in an environment that the caller closes afterwards.
    pub(crate) async fn prepare_in(
        environment: Environment,
        mut options: Options,
        recorder: Recorder,
    ) -> anyhow::Result<Self> {
        environment.open(options.plan.members, &recorder).await?;
        // Only local members can reach each other through proxies.
        options.plan.peer_proxies &= environment.has_local_members();
        let tls = if options.plan.tls {
            Some(tls::make(
                &options.dir.join("tls"),
                &addresses(&options.plan),
                &options.users,
            )?)
        } else {
            None
        };
        let plan = &options.plan;
        let proxies = (plan.peer_proxies || plan.client_proxies)
            .then(|| PeerProxies::with_admission(admits_port));
        let mut members = BTreeMap::new();
        let mut ports = Ports {
            next: options.first_port,
        };
        for number in 1..=options.plan.members {
            let name = format!("m{number}");
            let mut member = new_member(&options, MEMBERS_DIR, &name, &mut ports)?;
            environment
                .adopt(&name, number as usize - 1, &mut member)
                .await?;
            members.insert(name, member);
        }
        let namespaces = match options.plan.network {
            NetworkKind::Proxies => None,
            NetworkKind::Namespaces => Some(Namespaces::start(&options.launcher).await?),
        };
        if let Some(namespaces) = &namespaces {
            for (name, member) in &mut members {
                assign_namespace(namespaces, name, member).await?;
            }
        }
        let initial_cluster = members
            .iter()
            .map(|(name, m)| format!("{name}={}", m.peer_url(tls.is_some())))
            .collect::<Vec<_>>()
            .join(",");
        for member in members.values_mut() {
            member.initial_cluster.clone_from(&initial_cluster);
        }
        if let Some(proxies) = &proxies {
            for (name, member) in &members {
                add_proxy(proxies, name, member).await?;
            }
        }
        members
            .extend(services::prepare(&environment, &options, &mut ports, proxies.as_ref()).await?);
        let disks = match options.plan.disk {
            Some(plan) => {
                let started = Disks::start(&options.launcher, plan).await;
                Some(started.context("cannot start the simulated disks that the plan needs")?)
            }
            None => None,
        };
        if let Some(disks) = &disks {
            for (name, member) in &members {
                disks.mount(name, &member.data_dir()).await?;
            }
        }
        let tracing = Tracing::new(&options.launcher, options.reach.clone());
        let skip = options.planted.as_ref().and_then(Skip::of);
        if let Some(skip) = &skip {
            let prepared = tracing.prepare(skip, &options.program.binary).await;
            prepared.with_context(|| format!("cannot plant #{}", skip.issue))?;
        }
        let is_recorded = options.plan.crash_states > 0 && environment.has_local_members();
        let recordings = is_recorded.then(Recordings::new).transpose()?;
        let spawner = Spawner::new()?;
        let options = Arc::new(options);
        let roster = Arc::new(Roster::new(options.clone(), recorder.clone(), tls, members));
        let host = Arc::new(Host::new(
            environment,
            options.clone(),
            recorder.clone(),
            roster.clone(),
        ));
        let network = Network::new(
            proxies,
            namespaces,
            options.plan.peer_proxies,
            host.clone(),
            roster.clone(),
        );
        let instruments = Instruments::new(
            tracing,
            skip,
            options.clone(),
            recorder.clone(),
            host.clone(),
            roster.clone(),
        );
        let storage = Storage::new(
            disks,
            recordings,
            options.clone(),
            recorder.clone(),
            host.clone(),
            roster.clone(),
        );
        let cluster = Self {
            inner: Arc::new(Inner {
                options,
                spawner,
                recorder,
                network,
                instruments,
                host,
                roster,
                storage,
                ports: std::sync::Mutex::new(ports),
                removals: std::sync::Mutex::default(),
            }),
        };
        for (name, member) in &*cluster.inner.roster.lock().await {
            cluster.host().set_owner(name, member, &Owner::NeverStarted);
        }
        Ok(cluster)
    }

    pub(crate) fn options(&self) -> &Options {
        &self.inner.options
    }

    pub fn roster(&self) -> &Roster {
        &self.inner.roster
    }

    pub fn host(&self) -> &Host {
        &self.inner.host
    }

    pub fn network(&self) -> &Network {
        &self.inner.network
    }

    pub fn instruments(&self) -> &Instruments {
        &self.inner.instruments
    }

    pub fn storage(&self) -> &Storage {
        &self.inner.storage
    }
}

struct Ports {
    next: Option<u16>,
}

impl Ports {
    fn lease(&mut self) -> Result<PortLease, PortError> {
        match self.next {
            None => failpoints::ports::lease(),
            Some(port) => {
                self.next = port.checked_add(1);
                failpoints::ports::claim(port)
            }
        }
    }

    fn lease_if(&mut self, wanted: bool) -> Result<Option<PortLease>, PortError> {
        wanted.then(|| self.lease()).transpose()
    }
}

fn new_member(
    options: &Options,
    parent: &str,
    name: &str,
    ports: &mut Ports,
) -> anyhow::Result<Member> {
    let dir = options.dir.join(parent).join(name);
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(Member {
        control: Control::Local,
        store_name: name.to_owned(),
        successor: None,
        client: ports.lease()?,
        peer: ports.lease()?,
        proxy: ports.lease_if(options.plan.peer_proxies)?,
        client_proxy: ports.lease_if(options.plan.client_proxies)?,
        address: Ipv4Addr::LOCALHOST,
        namespace: None,
        dir: absolute(&dir)?,
        program: options.program.clone(),
        gofail: ports.lease_if(options.failpoints)?,
        listeners: (options.plan.listeners.iter())
            .map(|kind| ExtraListener::new(*kind, ports.lease()?, &dir))
            .collect::<anyhow::Result<_>>()?,
        clients: 0,
        id: 0,
        learner: false,
        lifecycle: Lifecycle::new(State::Added),
        paused: false,
        links: MemberLinks::default(),
        is_swapped: false,
        processes: Vec::new(),
        searched: logs::LogPosition::default(),
        retention: retention::Retention::default(),
        initial_cluster: String::new(),
        existing: false,
        is_being_forced: false,
        lineage: Lineage::Original,
        storage: MemberStorage::default(),
        instruments: MemberInstruments::default(),
        sparse_lock: Arc::default(),
        running: None,
    })
}

/// Maximum number of members, including later additions, with both network namespaces and TLS.
const MAX_NAMESPACED_MEMBERS: u8 = 20;

/// The addresses that the member certificate must cover.
fn addresses(plan: &ClusterPlan) -> Vec<String> {
    match plan.network {
        NetworkKind::Proxies => Vec::new(),
        NetworkKind::Namespaces => addresses_of(MAX_NAMESPACED_MEMBERS)
            .map(|address| address.to_string())
            .collect(),
    }
}

async fn record_effect(recorder: &Recorder, name: &str, kind: EffectKind) -> anyhow::Result<()> {
    let effect = Effect::new(recorder.clock().now(), name, kind);
    Ok(recorder.observe(ObservationRecord::Effect(effect)).await?)
}

fn absolute(path: &Path) -> anyhow::Result<PathBuf> {
    std::path::absolute(path)
        .with_context(|| format!("cannot resolve the absolute path of {}", path.display()))
}

fn no_member(name: &str) -> anyhow::Error {
    anyhow!("there is no member {name}")
}

fn find<'a>(members: &'a BTreeMap<String, Member>, name: &str) -> anyhow::Result<&'a Member> {
    members.get(name).ok_or_else(|| no_member(name))
}

fn find_mut<'a>(
    members: &'a mut BTreeMap<String, Member>,
    name: &str,
) -> anyhow::Result<&'a mut Member> {
    members.get_mut(name).ok_or_else(|| no_member(name))
}

#[derive(Clone, Debug)]
pub enum Happening {
    Hit {
        /// How often this process has reached the fault's location so far.
        number: u64,
        /// How many times the fault has been triggered since the previous event was reported.
        times: u64,
        /// The thread ID and the system call's path argument, if known.
        at: Option<(i32, Option<String>)>,
    },
    /// A thread that the fault had blocked has resumed.
    Released {
        /// How long the thread was blocked.
        held: Duration,
        /// Whether other threads of the process ran while this thread was blocked.
        advanced: bool,
        why: ReleasedBy,
    },
    TracerKilled,
}
