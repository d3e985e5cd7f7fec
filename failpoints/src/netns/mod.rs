//! Runs each member in its own network namespace, and drops packets between members.
//!
//! Requires root. Each member has an address and a link to a hub that routes between the members. The hub drops the
//! packets of chosen (sender, receiver) pairs. As in a real partition, acknowledgements and resets are lost too, and
//! the protocol (such as TLS) does not matter. Slow links are not supported here: they need netem, which many kernels
//! lack, or the proxies of [`network`](crate::network).
//!
//! A helper process, which is this executable started again, owns the namespaces. They disappear once the helper and
//! the members have exited, and the helper exits with the harness. Members enter them through
//! [`SpawnSpec::namespaces`](crate::process::SpawnSpec::namespaces).
//!
//! A namespace is not reachable from the host. For each client port, the helper listens on the same port of the
//! host's 127.0.0.1 and forwards connections into the namespace. Faults never affect these connections.
//!
//! Sources: network_namespaces(7), veth(4), ip-rule(8).

mod helper;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

pub(crate) use helper::helper_main;

use crate::helper::{Helper, RequestError, StartError};
use crate::network::{Link, shapes};

const SUBCOMMAND: &str = "__netns";

const PATH: &str = "/usr/sbin:/sbin:/usr/bin:/bin:/usr/local/sbin:/usr/local/bin";

/// Timeout for a request to the helper, which normally takes milliseconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Serialize, Deserialize)]
enum Request {
    Add { member: String, ports: Vec<u16> },
    Block { from: String, to: String },
    Unblock { from: String, to: String },
}

/// The address of member `number` (from 1) in its namespace: the second host address of a /30 subnet.
fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 215, number, 2)
}

/// The addresses assigned to a cluster's first `members` members.
pub fn addresses_of(members: u8) -> impl Iterator<Item = Ipv4Addr> {
    (1..=members).map(address)
}

#[derive(Debug, thiserror::Error)]
pub enum NetnsError {
    #[error("cannot start the helper {launcher} for network namespaces: {source}")]
    Start {
        launcher: PathBuf,
        source: std::io::Error,
    },
    /// The helper or the kernel rejected the request.
    #[error("network namespaces: {0}")]
    Refused(String),
    #[error("the network namespace helper has exited or is not responding")]
    Gone,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    /// The address at which peers reach the member.
    pub address: Ipv4Addr,
    /// The member's network namespace, for [`SpawnSpec::namespaces`](crate::process::SpawnSpec::namespaces).
    pub namespace: PathBuf,
}

/// The namespaces of one cluster. Dropping this kills the helper, which disconnects any members that still run.
pub struct Namespaces {
    helper: Helper,
    /// The number of active partitions that cut each directed link. A link is healed when its count returns to zero.
    cuts: Mutex<BTreeMap<Link, u32>>,
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        self.helper.kill();
    }
}

impl std::fmt::Debug for Namespaces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Namespaces")
            .field("helper", &self.helper.pid())
            .finish_non_exhaustive()
    }
}

impl Namespaces {
    /// Starts the helper. `launcher` is an executable that calls [`launcher_main`](crate::process::launcher_main)
    /// first.
    /// Fails with [`NetnsError::Start`]. Missing system support is detected only by the first [`add`](Self::add).
    pub async fn start(launcher: &Path) -> Result<Self, NetnsError> {
        let helper = Helper::start(launcher, SUBCOMMAND, &[], |()| {}, |_| {}).await;
        let helper = helper.map_err(|error| NetnsError::Start {
            launcher: launcher.into(),
            source: match error {
                StartError::Io(source) => source,
                StartError::Refused(why) => std::io::Error::other(why),
                StartError::Silent => std::io::ErrorKind::BrokenPipe.into(),
            },
        })?;
        Ok(Self {
            helper,
            cuts: Mutex::default(),
        })
    }

    /// Creates a namespace for a member, which lasts as long as `self`. Connections to `ports` on the host's 127.0.0.1
    /// are forwarded to the same ports on 127.0.0.1 in the namespace.
    /// Fails if privileges, ip(8) or kernel support are missing.
    pub async fn add(&self, member: &str, ports: &[u16]) -> Result<Home, NetnsError> {
        let request = Request::Add {
            member: member.into(),
            ports: ports.to_vec(),
        };
        let (address, tid): (_, i32) = self.request(request).await?;
        Ok(Home {
            address,
            namespace: format!("/proc/{}/task/{tid}/ns/net", self.helper.pid()).into(),
        })
    }

    /// Starts dropping all packets on these directed links. Each cut of a link needs its own [`heal`](Self::heal).
    /// On error, no link is cut.
    pub async fn cut(&self, links: &BTreeSet<Link>) -> Result<(), NetnsError> {
        let mut done = BTreeSet::new();
        for link in links {
            if let Err(error) = self.cut_one(link).await {
                // If the rollback fails too, the helper is broken and nothing more can be done.
                let _ = self.heal(&done).await;
                return Err(error);
            }
            done.insert(link.clone());
        }
        Ok(())
    }

    async fn cut_one(&self, link: &Link) -> Result<(), NetnsError> {
        let mut cuts = self.cuts.lock().await;
        let count = cuts.entry(link.clone()).or_default();
        if *count == 0 {
            let (from, to) = endpoints(link)?;
            self.request::<()>(Request::Block { from, to }).await?;
        }
        *count += 1;
        Ok(())
    }

    /// Undoes one cut of each of these links, skipping links that are not cut. Fails at the first that cannot be
    /// healed.
    pub async fn heal(&self, links: &BTreeSet<Link>) -> Result<(), NetnsError> {
        let mut cuts = self.cuts.lock().await;
        for link in links {
            match cuts.get_mut(link) {
                None | Some(0) => {}
                Some(1) => {
                    let (from, to) = endpoints(link)?;
                    self.request::<()>(Request::Unblock { from, to }).await?;
                    cuts.remove(link);
                }
                Some(count) => *count -= 1,
            }
        }
        Ok(())
    }

    pub async fn heal_all(&self) -> Result<(), NetnsError> {
        let links = {
            let mut cuts = self.cuts.lock().await;
            cuts.retain(|_, count| *count > 0);
            cuts.values_mut().for_each(|count| *count = 1);
            cuts.keys().cloned().collect()
        };
        self.heal(&links).await
    }

    async fn request<T: DeserializeOwned>(&self, request: Request) -> Result<T, NetnsError> {
        let pending = self.helper.request(request);
        match tokio::time::timeout(REQUEST_TIMEOUT, pending).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(RequestError::Refused(why))) => Err(NetnsError::Refused(why)),
            Ok(Err(RequestError::Gone)) | Err(_) => Err(NetnsError::Gone),
        }
    }
}

fn endpoints(link: &Link) -> Result<(String, String), NetnsError> {
    let both = link.from.clone().zip(link.to.clone());
    both.ok_or_else(|| NetnsError::Refused(format!("{link} has an unknown endpoint")))
}

/// Checks that network namespaces work on this machine by creating two and cutting the link between them.
pub async fn probe(launcher: &Path) -> Result<(), String> {
    if !nix::unistd::geteuid().is_root() {
        return Err("network namespaces need root".into());
    }
    let attempt = async {
        let namespaces = Namespaces::start(launcher).await?;
        namespaces.add("a", &[]).await?;
        namespaces.add("b", &[]).await?;
        namespaces.cut(&shapes::one_way(&["a"], &["b"])).await?;
        namespaces.heal_all().await
    };
    attempt.await.map_err(|error: NetnsError| error.to_string())
}
