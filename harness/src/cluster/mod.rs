//! A cluster of real processes on loopback, driven member by member.
//!
//! Members are called `m1`, `m2`, …; each has its own client port, peer port and, where the plan
//! wants links that can be cut, a peer proxy whose address is the one that is advertised. Ports
//! are leased outside the kernel's ephemeral range for the whole run, so that a dead member's port
//! cannot be taken by somebody's outgoing connection.

mod disks;
mod ends;
mod exhaustion;
mod flags;
mod flip_bit;
mod functions;
mod links;
mod logs;
mod member;
mod membership;
mod points;
mod processes;
mod releases;
mod removal;
mod starved;
mod template;
mod tls;
mod tracing;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use checker::history::How;
use failpoints::netns::{Namespaces, addresses_of};
use failpoints::network::{Observer, PeerProxies};
use failpoints::ports::{PortError, PortLease};
use failpoints::process::{Handle, Spawner};
use failpoints::trace::ReleasedBy;
use scenarios::plan::{ClusterPlan, Network, Planted, StorePin};
use tokio::sync::{Mutex, watch};

use crate::recorder::Recorder;
use crate::rpc::{Endpoint, Tls};
pub use functions::{Unfit, check_faults};
pub use logs::LogTail;
pub use member::Life;
use member::Member;
pub use processes::MemberEnded;
use std::time::Duration;
pub use template::{Program, Template, TemplateError};
pub use tracing::{Armed, Happenings, tracer_killed};

/// What a cluster is made of.
#[derive(Clone, Debug)]
pub struct Options {
    pub program: Program,
    /// What the plan says of it.
    pub store: StorePin,
    /// Further stores that members may be swapped to, by what the plan calls them.
    pub swaps: BTreeMap<String, Program>,
    /// The executable that starts members: this one.
    pub launcher: PathBuf,
    /// The plan's part about members.
    pub plan: ClusterPlan,
    /// The bug that is put into every member.
    pub planted: Option<Planted>,
    /// Members serve failpoints: those of the embedded store, or that gofail built into them.
    pub failpoints: bool,
    /// Whether auth will be on.
    pub auth: bool,
    /// Users that get certificates to show; none where members ask for none.
    pub users: Vec<String>,
    /// The run directory; members live under `members/`.
    pub dir: PathBuf,
    /// Take ports from here upwards; without it, free ones are found.
    pub first_port: Option<u16>,
}

/// A running cluster. Clones share it.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    options: Options,
    token: String,
    tls: Option<tls::MemberFiles>,
    spawner: Spawner,
    proxies: Option<PeerProxies>,
    namespaces: Option<Namespaces>,
    recorder: Recorder,
    tracing: tracing::Tracing,
    /// The function that is skipped in every member from its start on.
    skip: Option<tracing::Skip>,
    members: Mutex<BTreeMap<String, Member>>,
    broken_links: std::sync::Mutex<Vec<links::Broken>>,
    /// After the members: they end before their disks.
    disks: Option<disks::Disks>,
    ports: std::sync::Mutex<Ports>,
    /// Tasks that wait for removed members to exit.
    removals: std::sync::Mutex<tokio::task::JoinSet<anyhow::Result<()>>>,
    /// Names of the members that have been started, and not removed.
    present: watch::Sender<Vec<String>>,
}

impl Drop for Inner {
    /// A cluster that is dropped in mid-run kills its members: that is no end by themselves.
    fn drop(&mut self) {
        for member in self.members.get_mut().values() {
            if let Some(running) = &member.running {
                running.doings.done(How::Killed, "the end of the run");
            }
        }
    }
}

impl Cluster {
    /// Starts the plan's members, all at once. They are not ready yet.
    pub async fn start(options: Options, recorder: Recorder) -> anyhow::Result<Self> {
        let tls = match options.plan.tls {
            true => Some(tls::make(
                &options.dir.join("tls"),
                &addresses(&options.plan),
                &options.users,
            )?),
            false => None,
        };
        let plan = &options.plan;
        let proxies = (plan.peer_proxies || plan.client_proxies).then(PeerProxies::new);
        let mut members = BTreeMap::new();
        let mut ports = Ports {
            next: options.first_port,
        };
        for number in 1..=options.plan.members {
            let name = format!("m{number}");
            let member = new_member(&options, &name, &mut ports)?;
            members.insert(name, member);
        }
        let namespaces = match options.plan.network {
            Network::Proxies => None,
            Network::Namespaces => Some(Namespaces::start(&options.launcher).await?),
        };
        if let Some(namespaces) = &namespaces {
            for (name, member) in &mut members {
                settle(namespaces, name, member).await?;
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
        let disks = match options.plan.disk {
            Some(plan) => {
                let started = disks::Disks::start(&options.launcher, plan).await;
                Some(started.context("the plan puts members' data on disks of ours")?)
            }
            None => None,
        };
        if let Some(disks) = &disks {
            for (name, member) in &members {
                disks.mount(name, &member.data_dir()).await?;
            }
        }
        let names: Vec<_> = members.keys().cloned().collect();
        let token = format!("gauntlet-{}", std::process::id());
        let tracing = tracing::Tracing::new(&options.launcher);
        let skip = options.planted.as_ref().and_then(tracing::Skip::of);
        if let Some(skip) = &skip {
            let prepared = tracing.prepare(skip, &options.program.binary).await;
            prepared.with_context(|| format!("cannot plant #{}", skip.issue))?;
        }
        let cluster = Self {
            inner: Arc::new(Inner {
                options,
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
        for name in &names {
            cluster.spawn(name, None).await?;
        }
        Ok(cluster)
    }

    /// Follows the names of members that have been started, and not removed.
    pub fn present(&self) -> watch::Receiver<Vec<String>> {
        self.inner.present.subscribe()
    }

    /// Where a member serves the harness itself, past all proxies.
    pub async fn endpoint(&self, name: &str) -> anyhow::Result<Endpoint> {
        let members = self.inner.members.lock().await;
        Ok(self.endpoint_at(&find(&members, name)?.client))
    }

    /// Where a member serves clients: by its client proxy, where the plan wants one.
    pub async fn client_endpoint(&self, name: &str) -> anyhow::Result<Endpoint> {
        let members = self.inner.members.lock().await;
        let member = find(&members, name)?;
        Ok(self.endpoint_at(member.door.as_ref().unwrap_or(&member.client)))
    }

    /// Has somebody see what clients send by client proxies, before it goes on.
    pub(crate) fn observe_clients(&self, observer: Arc<dyn Observer>) {
        if let Some(proxies) = &self.inner.proxies {
            proxies.observe_clients(observer);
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

    /// The names of those members, in order.
    async fn those(&self, which: impl Fn(&Member) -> bool) -> Vec<String> {
        let members = self.inner.members.lock().await;
        let found = members.iter().filter(|(_, member)| which(member));
        found.map(|(name, _)| name.clone()).collect()
    }

    /// Something of a member, if there is one of this name.
    async fn of<T>(&self, name: &str, what: impl Fn(&Member) -> T) -> Option<T> {
        self.inner.members.lock().await.get(name).map(what)
    }

    /// The members that have not been removed, in name order.
    pub async fn names(&self) -> Vec<String> {
        self.those(Member::is_present).await
    }

    pub async fn voters(&self) -> Vec<String> {
        self.those(Member::is_voter).await
    }

    /// Whether the processes of most voters run.
    pub async fn has_quorum(&self) -> bool {
        let running = self.those(|m| m.is_voter() && m.is_running()).await;
        2 * running.len() > self.voters().await.len()
    }

    /// The voters that nothing is wrong with as far as the plan goes: up, not paused, not cut off.
    pub async fn serving(&self) -> Vec<String> {
        let serves = |m: &Member| {
            let up = m.is_running() && m.life == Life::Up && !m.paused;
            up && !m.learner && !m.is_cut_off()
        };
        self.those(serves).await
    }

    /// Whether the member's process runs.
    pub async fn is_running(&self, name: &str) -> bool {
        self.of(name, Member::is_running).await == Some(true)
    }

    /// Whether the plan has stopped the member's process for a while.
    pub async fn is_paused(&self, name: &str) -> bool {
        self.of(name, |member| member.paused).await == Some(true)
    }

    /// Whether broken links keep the member from a majority.
    pub async fn is_cut_off(&self, name: &str) -> bool {
        self.of(name, Member::is_cut_off).await == Some(true)
    }

    /// The member's process, as long as it has one.
    pub(crate) async fn process(&self, name: &str) -> Option<Handle> {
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

    /// Notes that the member has served a request, for which it needed its disk and its peers.
    pub(crate) async fn mark_served(&self, name: &str) {
        if let Some(member) = self.inner.members.lock().await.get_mut(name) {
            member.has_served = true;
        }
    }

    /// The id that the cluster gave to a member; 0 while unknown.
    pub async fn id(&self, name: &str) -> u64 {
        self.of(name, |member| member.id).await.unwrap_or(0)
    }

    /// The port that its peers dial; 0 for no member.
    pub(crate) async fn peer_port(&self, name: &str) -> u16 {
        let port = self.of(name, |member| member.advertised_peer_port()).await;
        port.unwrap_or(0)
    }

    /// The name of the member with this id, unless it has been removed.
    pub async fn name_of(&self, id: u64) -> Option<String> {
        let named = self
            .those(|m| m.id == id && id != 0 && m.is_present())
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

fn new_member(options: &Options, name: &str, ports: &mut Ports) -> anyhow::Result<Member> {
    let dir = options.dir.join("members").join(name);
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(Member {
        client: ports.lease()?,
        peer: ports.lease()?,
        proxy: ports.lease_if(options.plan.peer_proxies)?,
        door: ports.lease_if(options.plan.client_proxies)?,
        address: Ipv4Addr::LOCALHOST,
        namespace: None,
        dir: absolute(&dir)?,
        program: options.program.clone(),
        gofail: ports.lease_if(options.failpoints)?,
        id: 0,
        learner: false,
        life: Life::Down,
        paused: false,
        cut: false,
        severed: false,
        failing: Vec::new(),
        flipped: BTreeSet::new(),
        damaged: false,
        cut_short: false,
        has_served: false,
        slow_fsyncs: Vec::new(),
        unknown_to_some: false,
        processes: Vec::new(),
        initial_cluster: String::new(),
        existing: false,
        running: None,
    })
}

/// How many members may have joined at the end, at most, in a namespace under TLS.
const SETTLED_MAX: u8 = 20;

/// Addresses that members' certificates have to be for.
fn addresses(plan: &ClusterPlan) -> Vec<String> {
    match plan.network {
        Network::Proxies => Vec::new(),
        Network::Namespaces => addresses_of(SETTLED_MAX)
            .map(|one| one.to_string())
            .collect(),
    }
}

/// Gives a member its network namespace.
async fn settle(namespaces: &Namespaces, name: &str, member: &mut Member) -> anyhow::Result<()> {
    let points = member.gofail.as_ref().map(PortLease::port);
    let ports: Vec<_> = [member.client.port()].into_iter().chain(points).collect();
    let home = namespaces
        .add(name, &ports)
        .await
        .with_context(|| format!("cannot make a network namespace for {name}"))?;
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
    if let Some(door) = &member.door {
        proxies
            .add_clients(name, door.port(), member.client.port())
            .await
            .with_context(|| format!("cannot start the client proxy of {name}"))?;
    }
    Ok(())
}

fn absolute(path: &Path) -> anyhow::Result<PathBuf> {
    std::path::absolute(path).with_context(|| format!("no absolute path of {}", path.display()))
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

/// What happens to an armed fault.
#[derive(Clone, Debug)]
pub enum Happening {
    Hit {
        /// The number of the last hit, counted from 1 in this process.
        number: u64,
        /// On how many hits it acted since the last report.
        times: u64,
        /// The thread, and the path of a system call, where they are known.
        at: Option<(i32, Option<String>)>,
    },
    /// A thread that was held runs on.
    Released {
        /// How long it was held.
        held: Duration,
        /// Whether other threads of the process ran in the meantime.
        advanced: bool,
        why: ReleasedBy,
    },
    /// What held it was killed.
    TracerKilled,
}
