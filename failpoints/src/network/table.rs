//! The state that all proxies share: members, cuts, effects, connections, links.
//!
//! One lock covers cuts and connections, so that no connection is added between the start of a cut and its search for
//! connections to reset.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::mpsc;

use super::effect::{Effect, How};
use super::wire::{LinkRules, LinkState};
use super::{CLIENTS, Link, LinkStats};

/// A handle for resetting a connection: send to it, then wait until the receiver is dropped, which happens after the
/// sockets are closed.
type ResetHandle = mpsc::Sender<()>;

struct Connection {
    from: Option<String>,
    to: String,
    sever: ResetHandle,
}

#[derive(Default)]
struct State {
    /// Each member's pid, once registered.
    members: HashMap<String, Option<i32>>,
    /// Members with a proxy in front of their client port.
    served: BTreeSet<String>,
    cut_members: HashMap<String, u32>,
    effects: BTreeMap<u64, (Effect, BTreeSet<Link>)>,
    connections: HashMap<u64, Connection>,
    last_id: u64,
    wires: BTreeMap<Link, Arc<LinkState>>,
}

impl State {
    fn is_cut(&self, from: Option<&str>, to: &str) -> bool {
        // An isolated member is cut off from its peers, but not from clients.
        if from != Some(CLIENTS) && self.cut_members.contains_key(to) {
            return true;
        }
        match from {
            Some(from) => {
                self.cut_members.contains_key(from)
                    || self.resets().any(|link| link.joins(from, to))
            }
            None => !self.cut_members.is_empty() || self.resets().any(|link| link.could_join(to)),
        }
    }

    fn resets(&self) -> impl Iterator<Item = &Link> {
        let resets = self.effects.values();
        resets
            .filter(|(effect, _)| *effect == Effect::Cut(How::Reset))
            .flat_map(|(_, links)| links)
    }

    /// Combines all faults that are active on a link. If one endpoint is unknown, every blackhole that could match the
    /// link applies, and no slow-link fault does.
    fn rules(&self, link: &Link) -> LinkRules {
        let applies = |effect: &Effect, named: &Link| match (&link.from, &link.to) {
            (Some(_), Some(_)) => named == link,
            (None, to) => {
                named.to == *to
                    && named.from.as_deref() != Some(CLIENTS)
                    && matches!(effect, Effect::Cut(How::Blackhole | How::Lossy))
            }
            (from, None) => {
                named.from == *from
                    && named.to.as_deref() != Some(CLIENTS)
                    && matches!(effect, Effect::Cut(How::Blackhole | How::Lossy))
            }
        };
        let all = self.effects.values();
        let here = all.filter(|(effect, links)| links.iter().any(|named| applies(effect, named)));
        here.fold(LinkRules::default(), |rules, (effect, _)| {
            rules.and(*effect)
        })
    }

    fn enforce(&self) {
        for (link, wire) in &self.wires {
            wire.set(self.rules(link));
        }
    }

    fn sever(&self, selects: impl Fn(&Connection) -> bool) -> Vec<ResetHandle> {
        self.connections
            .values()
            .filter(|connection| selects(connection))
            .map(|connection| {
                // If the channel is full, a reset was already requested.
                let _ = connection.sever.try_send(());
                connection.sever.clone()
            })
            .collect()
    }

    fn sever_cut(&self) -> Vec<ResetHandle> {
        self.sever(|connection| self.is_cut(connection.from.as_deref(), &connection.to))
    }

    fn wire(&mut self, link: Link) -> Arc<LinkState> {
        if let Some(wire) = self.wires.get(&link) {
            return Arc::clone(wire);
        }
        let wire = Arc::new(LinkState::default());
        wire.set(self.rules(&link));
        self.wires.insert(link, Arc::clone(&wire));
        wire
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

pub(super) async fn wait_closed(severed: Vec<ResetHandle>) {
    for connection in severed {
        connection.closed().await;
    }
}

#[derive(Default)]
pub(super) struct ProxyTable(Mutex<State>);

impl ProxyTable {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, member: &str) -> bool {
        let mut state = self.lock();
        let new = !state.members.contains_key(member);
        if new {
            state.members.insert(member.into(), None);
        }
        new
    }

    /// Records a member's client proxy. Returns false if it already had one.
    pub(super) fn serve(&self, member: &str) -> bool {
        self.lock().served.insert(member.into())
    }

    pub(super) fn remove(&self, member: &str) {
        let mut state = self.lock();
        state.members.remove(member);
        state.served.remove(member);
        state.cut_members.remove(member);
        state.effects.retain(|_, (_, links)| {
            links.retain(|link| !link.touches(member));
            !links.is_empty()
        });
        state.enforce();
    }

    pub(super) fn knows(&self, name: &str) -> bool {
        let state = self.lock();
        state.members.contains_key(name)
            || state.served.contains(name)
            || (name == CLIENTS && !state.served.is_empty())
    }

    /// Records a member's pid. Returns false if the member is unknown.
    pub(super) fn register(&self, member: &str, pid: i32) -> bool {
        let mut state = self.lock();
        if !state.members.contains_key(member) {
            return false;
        }
        // A reused pid no longer belongs to its previous owner.
        for (name, known) in &mut state.members {
            if name == member {
                *known = Some(pid);
            } else if *known == Some(pid) {
                *known = None;
            }
        }
        true
    }

    pub(super) fn pids(&self) -> Vec<(String, i32)> {
        let state = self.lock();
        let known = |(name, pid): (&String, &Option<i32>)| Some((name.clone(), (*pid)?));
        state.members.iter().filter_map(known).collect()
    }

    pub(super) fn cut_member(&self, member: &str) -> Vec<ResetHandle> {
        let mut state = self.lock();
        *state.cut_members.entry(member.into()).or_default() += 1;
        state.sever_cut()
    }

    pub(super) fn heal_member(&self, member: &str) {
        let cuts = &mut self.lock().cut_members;
        if let Some(count) = cuts.get_mut(member) {
            *count -= 1;
            if *count == 0 {
                cuts.remove(member);
            }
        }
    }

    /// Activates a link fault. Returns an ID for removing it, and the connections that it resets.
    pub(super) fn impose(&self, effect: Effect, links: BTreeSet<Link>) -> (u64, Vec<ResetHandle>) {
        let mut state = self.lock();
        let id = state.next_id();
        state.effects.insert(id, (effect, links));
        state.enforce();
        (id, state.sever_cut())
    }

    pub(super) fn lift(&self, id: u64) {
        let mut state = self.lock();
        if state.effects.remove(&id).is_some() {
            state.enforce();
        }
    }

    pub(super) fn drop_connections(&self, links: &BTreeSet<Link>) -> Vec<ResetHandle> {
        let state = self.lock();
        state.sever(|connection| match &connection.from {
            Some(from) => links.iter().any(|link| link.joins(from, &connection.to)),
            None => links.iter().any(|link| link.could_join(&connection.to)),
        })
    }

    pub(super) fn heal_all(&self) {
        let mut state = self.lock();
        state.cut_members.clear();
        state.effects.clear();
        state.enforce();
    }

    pub(super) fn stats(&self) -> BTreeMap<Link, LinkStats> {
        let state = self.lock();
        let read = |(link, wire): (&Link, &Arc<LinkState>)| (link.clone(), wire.read());
        state.wires.iter().map(read).collect()
    }

    /// Registers a new connection to member `to`, from `from` if the dialler is already known. Returns `None` if a cut
    /// refuses the connection regardless of who dialled.
    pub(super) fn enter(self: &Arc<Self>, from: Option<&str>, to: &str) -> Option<ConnectionEntry> {
        let mut state = self.lock();
        let refused = match from {
            Some(_) => state.is_cut(from, to),
            None => state.cut_members.contains_key(to),
        };
        if refused {
            return None;
        }
        let (sever, severed) = mpsc::channel(1);
        let id = state.next_id();
        let connection = Connection {
            from: from.map(Into::into),
            to: to.into(),
            sever,
        };
        state.connections.insert(id, connection);
        Some(ConnectionEntry {
            table: Arc::clone(self),
            id,
            severed,
        })
    }

    pub(super) fn wire(&self, link: Link) -> Arc<LinkState> {
        self.lock().wire(link)
    }
}

/// A connection's entry in the table of open connections. Drop it after the sockets: cutting a link waits for this drop
/// as proof that the connection is closed.
pub(super) struct ConnectionEntry {
    table: Arc<ProxyTable>,
    id: u64,
    severed: mpsc::Receiver<()>,
}

impl ConnectionEntry {
    /// Resolves when a cut requires the connection to be reset.
    pub(super) async fn severed(&mut self) {
        // The table holds the sender for as long as the entry lives.
        let _ = self.severed.recv().await;
    }

    /// Records the dialler, if known. Returns false if the resulting link is cut.
    pub(super) fn identify(&self, from: Option<String>) -> bool {
        let mut state = self.table.lock();
        let Some(connection) = state.connections.get_mut(&self.id) else {
            return false;
        };
        connection.from.clone_from(&from);
        let to = connection.to.clone();
        !state.is_cut(from.as_deref(), &to)
    }
}

impl Drop for ConnectionEntry {
    fn drop(&mut self) {
        self.table.lock().connections.remove(&self.id);
    }
}
