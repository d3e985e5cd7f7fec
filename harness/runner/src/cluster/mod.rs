//! A cluster of real processes, with control over each member.
//!
//! Members are named `m1`, `m2`, and so on. Each has a client port and a peer port. If the plan cuts links, each also
//! has a peer proxy, whose address it advertises. Ports are reserved outside the kernel's ephemeral range for the
//! whole run, so that an outgoing connection cannot take the port of a member that is down.
//!
//! A `cmd-file:` store file can add [services] and move the members to [other machines](remote); see [`environment`].

mod addresses;
mod alone;
mod anchors;
mod binding;
mod client_links;
mod clocks;
mod damage;
mod data_size;
mod database;
mod defects;
mod delays;
mod disks;
mod ends;
pub(crate) mod environment;
mod exhaustion;
mod exit_watch;
mod exits;
mod files;
mod flags;
mod flip_bit;
mod functions;
pub mod launcher;
mod lifecycle;
mod links;
mod listeners;
pub(crate) mod logs;
mod member;
mod membership;
mod no_fsync;
mod points;
mod processes;
mod reach;
mod recording;
mod releases;
mod remote;
mod removal;
mod restore;
mod restore_tool;
mod retention;
mod reuse;
mod services;
mod settings;
mod shrink;
pub mod sparse;
mod stacks;
mod stages;
mod starved;
mod template;
pub(crate) mod tls;
mod tracing;
pub(crate) mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use checker::history::How;
use client::recorder::Recorder;
use client::rpc::{Endpoint, Tls};
use failpoints::netns::{Namespaces, addresses_of};
use failpoints::network::{Observer, PeerProxies};
use failpoints::ports::{PortError, PortLease};
use failpoints::process::{Handle, Spawner};
use failpoints::trace::ReleasedBy;
use scenarios::plan::{ClusterPlan, Network, Planted, StorePin};
use tokio::sync::{Mutex, watch};

use self::addresses::{Addresses, Owner, admits_port};
pub(crate) use self::alone::{ETCD_TIMING, LoneMember, LoneSetup};
pub(crate) use self::anchors::{StaleAnchor, absent_location};
pub(crate) use self::binding::{WAITING_GOROUTINES, bind, failpoints_of, read_failpoints};
pub(crate) use self::client_links::ClientLinkFault;
pub(crate) use self::database::has_valid_checksum;
pub(crate) use self::delays::{DelayedProcess, SITES_MAX};
use self::environment::Environment;
pub(crate) use self::exhaustion::free_bytes;
pub(crate) use self::exit_watch::ExitWatch;
pub use self::exits::MemberEnded;
pub(crate) use self::exits::{ExitAfterFault, MemberExit};
pub(crate) use self::files::WalPosition;
pub use self::functions::{Unfit, check_faults};
use self::lifecycle::{Disruptions, Lifecycle, State};
use self::listeners::ExtraListener;
pub(crate) use self::listeners::has_ipv6_loopback;
pub use self::listeners::{Listener, TlsIdentity};
pub use self::logs::LogTail;
pub use self::member::Life;
use self::member::{Control, Lineage, Member};
pub(crate) use self::processes::{FORCE_NEW_CLUSTER, ShutdownHang, flag_of};
pub use self::reach::{HitPhase, ReachProbe, Reached};
pub(crate) use self::recording::{RecordedProcess, Recordings};
pub(crate) use self::restore::RestoreOptions;
pub(crate) use self::retention::compact_logs;
pub(crate) use self::settings::CONFIG_FILE;
pub(crate) use self::stages::{can_arm_stage, stage_denial};
pub(crate) use self::starved::Waits;
pub(crate) use self::template::{ETCD_FLAGS, member_placeholders};
pub use self::template::{Program, Template, TemplateError};
pub(crate) use self::tracing::hold_time;
pub use self::tracing::{Armed, Happenings, tracer_killed};
use crate::system::capacity::MEMBER_BYTES;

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
}

#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    addresses: Arc<Addresses>,
    data_bytes: AtomicU64,
    /// The number of times that members were restored from a snapshot.
    restores: Arc<AtomicU64>,
    disruptions: Disruptions,
    options: Options,
    environment: Environment,
    token: String,
    tls: Option<tls::MemberFiles>,
    spawner: Spawner,
    proxies: Option<PeerProxies>,
    namespaces: Option<Namespaces>,
    recorder: Recorder,
    tracing: tracing::Tracing,
    /// The function that is skipped in every member to plant a bug.
    skip: Option<tracing::Skip>,
    shrinker: shrink::Shrinker,
    damages: damage::Damages,
    defects: defects::DefectSearch,
    has_clocks: std::sync::atomic::AtomicBool,
    members: Mutex<BTreeMap<String, Member>>,
    /// Declared after `members`, so that no member is recorded once the files are gone.
    recordings: Option<Recordings>,
    broken_links: std::sync::Mutex<Vec<links::LinkFault>>,
    /// The simulated disks. Declared after `members`, so that members are dropped before their disks.
    disks: Option<disks::Disks>,
    ports: std::sync::Mutex<Ports>,
    removals: std::sync::Mutex<removal::Removals>,
    /// Names of the members that have been started, and have not exited after their removal.
    present: watch::Sender<Vec<String>>,
}

impl Drop for Inner {
    /// Dropping a cluster kills its members. Record that, so that it is not mistaken for a crash.
    fn drop(&mut self) {
        for member in self.members.get_mut().values_mut() {
            if let Some(running) = &member.running {
                running.injected.record(How::Killed, "the end of the run");
                let process = running.process.handle();
                member.kill_descendants(&process);
            }
        }
    }
}

impl Cluster {
    /// Starts the plan's members, all at once. They are not ready yet.
    pub async fn start(options: Options, recorder: Recorder) -> anyhow::Result<Self> {
        anyhow::ensure!(
            options.program.arguments.topology().is_none(),
            "this store must be cleaned up after its run: use `run::record`"
        );
        let cluster = Self::prepare_in(Environment::default(), options, recorder).await?;
        cluster.start_members().await?;
        Ok(cluster)
    }

    /// Starts the members of a cluster that has only been prepared.
    pub(crate) async fn start_members(&self) -> anyhow::Result<()> {
        self.start_all(&self.names().await).await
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
            Network::Proxies => None,
            Network::Namespaces => Some(Namespaces::start(&options.launcher).await?),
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
                let started = disks::Disks::start(&options.launcher, plan).await;
                Some(started.context("cannot start the simulated disks that the plan needs")?)
            }
            None => None,
        };
        if let Some(disks) = &disks {
            for (name, member) in &members {
                disks.mount(name, &member.data_dir()).await?;
            }
        }
        let token = format!("gauntlet-{}", std::process::id());
        let tracing = tracing::Tracing::new(&options.launcher);
        let skip = options.planted.as_ref().and_then(tracing::Skip::of);
        if let Some(skip) = &skip {
            let prepared = tracing.prepare(skip, &options.program.binary).await;
            prepared.with_context(|| format!("cannot plant #{}", skip.issue))?;
        }
        let is_recorded = options.plan.crash_states > 0 && environment.has_local_members();
        let recordings = is_recorded.then(Recordings::new).transpose()?;
        let cluster = Self {
            inner: Arc::new(Inner {
                addresses: Addresses::new(recorder.clone()),
                recordings,
                shrinker: shrink::Shrinker::default(),
                data_bytes: AtomicU64::new(0),
                restores: Arc::default(),
                disruptions: Disruptions::default(),
                damages: damage::Damages::new(recorder.clone()),
                defects: defects::DefectSearch::new(&options),
                has_clocks: false.into(),
                options,
                environment,
                token,
                tls,
                spawner: Spawner::new()?,
                proxies,
                namespaces,
                recorder,
                tracing,
                skip,
                members: Mutex::new(members),
                broken_links: std::sync::Mutex::default(),
                disks,
                ports: std::sync::Mutex::new(ports),
                removals: std::sync::Mutex::default(),
                present: watch::Sender::new(Vec::new()),
            }),
        };
        for (name, member) in &*cluster.inner.members.lock().await {
            cluster.set_owner(name, member, &Owner::NeverStarted);
        }
        Ok(cluster)
    }

    /// Subscribes to the names of the members that have been started, and have not exited after their removal.
    pub fn present(&self) -> watch::Receiver<Vec<String>> {
        self.inner.present.subscribe()
    }

    /// A member's direct endpoint, which the harness uses to bypass all proxies.
    pub async fn endpoint(&self, name: &str) -> anyhow::Result<Endpoint> {
        let members = self.inner.members.lock().await;
        Ok(self.direct_endpoint(find(&members, name)?))
    }

    /// The endpoint for clients: the member's client proxy, if the plan has one.
    pub async fn client_endpoint(&self, name: &str) -> anyhow::Result<Endpoint> {
        let members = self.inner.members.lock().await;
        let member = find(&members, name)?;
        Ok(match &member.client_proxy {
            Some(proxy) => self.endpoint_at(proxy),
            None => self.direct_endpoint(member),
        })
    }

    /// Shows the traffic of the client proxies to `observer` before it is forwarded.
    pub(crate) fn observe_clients(&self, observer: Arc<dyn Observer>) {
        if let Some(proxies) = &self.inner.proxies {
            proxies.observe_clients(observer);
        }
    }

    fn direct_endpoint(&self, member: &Member) -> Endpoint {
        match &member.control {
            Control::Remote(remote) => Endpoint {
                address: remote.client_address.clone(),
                tls: None,
            },
            _ => self.endpoint_at(&member.client),
        }
    }

    fn endpoint_at(&self, port: &PortLease) -> Endpoint {
        Endpoint {
            address: format!("127.0.0.1:{}", port.port()),
            tls: self.inner.tls.as_ref().map(|tls| Tls {
                ca_pem: tls.ca_pem.clone(),
                identities: Arc::clone(&tls.identities),
            }),
        }
    }

    async fn names_where(&self, which: impl Fn(&Member) -> bool) -> Vec<String> {
        let members = self.inner.members.lock().await;
        let found = members.iter().filter(|(_, member)| which(member));
        found.map(|(name, _)| name.clone()).collect()
    }

    async fn of<T>(&self, name: &str, what: impl Fn(&Member) -> T) -> Option<T> {
        self.inner.members.lock().await.get(name).map(what)
    }

    /// The members that have not been removed, in name order.
    pub async fn names(&self) -> Vec<String> {
        self.names_where(Member::is_present).await
    }

    pub(crate) async fn names_with_removed(&self) -> Vec<String> {
        self.names_where(|member| !member.is_service()).await
    }

    /// The removed members that are still running.
    pub(crate) async fn leaving(&self) -> Vec<String> {
        self.names_where(|member| member.life() == Life::Removed && member.is_running())
            .await
    }

    pub async fn voters(&self) -> Vec<String> {
        self.names_where(Member::is_voter).await
    }

    pub async fn has_quorum(&self) -> bool {
        let running = self.names_where(|m| m.is_voter() && m.is_running()).await;
        2 * running.len() > self.voters().await.len()
    }

    /// The voters that the plan has left able to serve: running, not paused and not partitioned.
    pub async fn serving(&self) -> Vec<String> {
        let serves = |m: &Member| {
            let up = m.is_running() && m.life() == Life::Up && !m.paused;
            up && m.is_voter() && !m.is_cut_off()
        };
        self.names_where(serves).await
    }

    pub async fn is_running(&self, name: &str) -> bool {
        self.of(name, Member::is_running).await == Some(true)
    }

    /// Whether a step has stopped the member, and none has started it since.
    pub(crate) async fn was_stopped(&self, name: &str) -> bool {
        self.of(name, |member| {
            member.life() == Life::Down && !member.is_running()
        })
        .await
            == Some(true)
    }

    /// Whether the member's current process has had a fault that can make it exit.
    pub(crate) async fn may_exit(&self, name: &str) -> bool {
        let may_exit = |member: &Member| Some(member.running.as_ref()?.injected.may_be_fatal());
        self.of(name, may_exit).await.flatten() == Some(true)
    }

    pub async fn is_paused(&self, name: &str) -> bool {
        self.of(name, |member| member.paused).await == Some(true)
    }

    /// Whether link faults separate the member from the majority.
    pub async fn is_cut_off(&self, name: &str) -> bool {
        self.of(name, Member::is_cut_off).await == Some(true)
    }

    pub async fn process(&self, name: &str) -> Option<Handle> {
        let process = |member: &Member| Some(member.running.as_ref()?.process.handle());
        self.of(name, process).await?
    }

    /// Whether a process in the member's process group listens on its client port.
    pub(crate) async fn owns_client_port(&self, name: &str) -> bool {
        let port = self.of(name, |member| member.client.port()).await;
        match (self.process(name).await, port) {
            (Some(process), Some(port)) => process.listens_on(port),
            _ => false,
        }
    }

    /// Notes that the member has served a request, which proves that it has used its disk and its peer links.
    pub(crate) async fn mark_served(&self, name: &str) -> anyhow::Result<()> {
        self.record_skipped_fsync(name).await?;
        let process = {
            let mut members = self.inner.members.lock().await;
            let Some(member) = members.get_mut(name) else {
                return Ok(());
            };
            member.lifecycle.serve();
            member.is_being_forced = false;
            member.set_hung(false);
            if let Some(running) = &member.running {
                running.injected.forget(How::Unheard);
            }
            // A learner serves only from its own state, which proves nothing about its files.
            if member.learner {
                return Ok(());
            }
            member.alterations.note_served();
            member
                .running
                .as_ref()
                .map(|running| running.injected.clone())
        };
        if let Some(process) = &process {
            process.forget(How::StartedAfterRemoval);
        }
        let damages = &self.inner.damages;
        damages
            .recover(name, damage::Recovery::Served, process.as_deref())
            .await
    }

    /// The member's ID, or 0 if it is not known yet.
    pub async fn id(&self, name: &str) -> u64 {
        self.of(name, |member| member.id).await.unwrap_or(0)
    }

    pub(crate) fn options(&self) -> &Options {
        &self.inner.options
    }

    /// The member's advertised peer URL. Empty if there is no such member.
    pub(crate) async fn peer_url(&self, name: &str) -> String {
        let url = self.of(name, |member| member.peer_url(self.inner.tls.is_some()));
        url.await.unwrap_or_default()
    }

    /// A member's peer listener, bypassing its proxy. `None` unless it is on this machine's loopback interface.
    pub(crate) async fn peer_endpoint(&self, name: &str) -> Option<Endpoint> {
        let endpoint = |member: &Member| {
            let is_local = matches!(member.control, Control::Local) && member.namespace.is_none();
            is_local.then(|| self.endpoint_at(&member.peer))
        };
        self.of(name, endpoint).await.flatten()
    }

    /// The member's advertised peer port, or 0 if there is no such member.
    pub async fn peer_port(&self, name: &str) -> u16 {
        let port = self.of(name, |member| member.advertised_peer_port()).await;
        port.unwrap_or(0)
    }

    /// The name of the member with this id, unless it has been removed.
    pub async fn name_of(&self, id: u64) -> Option<String> {
        let named = self
            .names_where(|m| m.id == id && id != 0 && m.is_present())
            .await;
        named.into_iter().next()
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
        cut: false,
        severed: false,
        failing: Vec::new(),
        flipped: BTreeSet::new(),
        damaged: false,
        cut_short: false,
        is_swapped: false,
        slow_fsyncs: Vec::new(),
        processes: Vec::new(),
        searched: logs::LogPosition::default(),
        retention: retention::Retention::default(),
        initial_cluster: String::new(),
        existing: false,
        is_being_forced: false,
        lineage: Lineage::Original,
        alterations: files::Alterations::default(),
        armed_at_start: Vec::new(),
        clock: clocks::MemberClock::default(),
        sparse_lock: Arc::default(),
        running: None,
    })
}

/// Maximum number of members, including later additions, with both network namespaces and TLS.
const MAX_NAMESPACED_MEMBERS: u8 = 20;

/// The addresses that the member certificate must cover.
fn addresses(plan: &ClusterPlan) -> Vec<String> {
    match plan.network {
        Network::Proxies => Vec::new(),
        Network::Namespaces => addresses_of(MAX_NAMESPACED_MEMBERS)
            .map(|address| address.to_string())
            .collect(),
    }
}

/// Creates a member's network namespace.
async fn assign_namespace(
    namespaces: &Namespaces,
    name: &str,
    member: &mut Member,
) -> anyhow::Result<()> {
    let points = member.gofail.as_ref().map(PortLease::port);
    let ports: Vec<_> = [member.client.port()].into_iter().chain(points).collect();
    let home = namespaces
        .add(name, &ports)
        .await
        .with_context(|| format!("cannot create a network namespace for {name}"))?;
    member.address = home.address;
    member.namespace = Some(home.namespace);
    Ok(())
}

async fn add_proxy(proxies: &PeerProxies, name: &str, member: &Member) -> anyhow::Result<()> {
    if let Some(proxy) = &member.proxy {
        proxies
            .add(name, proxy.port(), member.peer.port())
            .await
            .with_context(|| format!("cannot start the peer proxy of {name}"))?;
    }
    if let Some(client_proxy) = &member.client_proxy {
        proxies
            .add_clients(name, client_proxy.port(), member.client.port())
            .await
            .with_context(|| format!("cannot start the client proxy of {name}"))?;
    }
    Ok(())
}

fn absolute(path: &Path) -> anyhow::Result<PathBuf> {
    std::path::absolute(path)
        .with_context(|| format!("cannot resolve the absolute path of {}", path.display()))
}

fn find<'a>(members: &'a BTreeMap<String, Member>, name: &str) -> anyhow::Result<&'a Member> {
    members
        .get(name)
        .ok_or_else(|| anyhow!("there is no member {name}"))
}

fn find_mut<'a>(
    members: &'a mut BTreeMap<String, Member>,
    name: &str,
) -> anyhow::Result<&'a mut Member> {
    members
        .get_mut(name)
        .ok_or_else(|| anyhow!("there is no member {name}"))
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
