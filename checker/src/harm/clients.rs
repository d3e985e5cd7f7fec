//! Attributes each request to a process and a connection.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Deref;

use crate::history::words::printable;
use crate::history::{ClientEventKind, Phase, Request};
use crate::run::{Class, Op, OperationId, Run};

use crate::harm::CLOSE_SKEW;

/// The client processes of a run.
pub(crate) struct Clients<'a> {
    processes: BTreeMap<u32, Process<'a>>,
    /// The requests whose process is unknown.
    pub unidentified: HashSet<OperationId>,
}

pub(crate) struct Process<'a> {
    pub id: u32,
    pub program: &'a str,
    name: String,
    /// The last time at which the process is known to have been running.
    pub alive_until: u64,
    /// The time of the last successful response to the process, which can be later than `alive_until`; 0 if none.
    pub last_served_at: u64,
    /// The process's connections, in the order in which they were opened.
    pub connections: Vec<Connection<'a>>,
    /// The process's requests, in the order in which they were sent.
    pub requests: Vec<ClientRequest<'a>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Connection<'a> {
    pub id: u32,
    /// Identifies a series of reconnections to one member, by the ID of the series' first connection.
    pub series: u32,
    pub member: &'a str,
    pub opened: u64,
    /// When the connection was closed; `u64::MAX` if it was still open at the end of the run.
    pub closed: u64,
    pub established: bool,
    pub closed_by_client: bool,
}

/// A request, with the connection that carried it.
#[derive(Clone, Copy)]
pub(crate) struct ClientRequest<'a> {
    pub op: &'a Op<'a>,
    pub connection: Connection<'a>,
}

impl<'a> Deref for ClientRequest<'a> {
    type Target = Op<'a>;

    fn deref(&self) -> &Op<'a> {
        self.op
    }
}

impl<'a> Clients<'a> {
    pub(crate) fn of(run: &'a Run<'a>) -> Self {
        let last_request = run.traffic().iter().map(|op| op.call).max();
        let healed = run.phase_at(Phase::Heal);
        let end = healed.filter(|_| run.recorded.is_whole()).or(last_request);
        let mut processes = BTreeMap::new();
        // The process and index of each connection, and the connections of each client number over time.
        let mut places = HashMap::new();
        let mut assignments: HashMap<u32, Vec<(u64, u32)>> = HashMap::new();
        for record in run.client_events() {
            match &record.event {
                ClientEventKind::ProcessSeen {
                    process,
                    pid,
                    program,
                } => {
                    let seen = Process {
                        id: *process,
                        program,
                        name: format!("{} (pid {pid})", printable(program)),
                        alive_until: end.unwrap_or(0),
                        last_served_at: 0,
                        connections: Vec::new(),
                        requests: Vec::new(),
                    };
                    processes.insert(*process, seen);
                }
                ClientEventKind::ProcessExited { process } => {
                    if let Some(process) = processes.get_mut(process) {
                        process.alive_until = process.alive_until.min(record.at);
                    }
                }
                ClientEventKind::Connected {
                    connection,
                    member,
                    process: Some(process),
                } => {
                    if let Some(process) = processes.get_mut(process) {
                        places.insert(*connection, (process.id, process.connections.len()));
                        process.connections.push(Connection {
                            id: *connection,
                            series: *connection,
                            member,
                            opened: record.at,
                            closed: u64::MAX,
                            established: true,
                            closed_by_client: false,
                        });
                    }
                }
                ClientEventKind::Disconnected {
                    connection,
                    established,
                    by_client,
                } => {
                    if let Some((process, index)) = places.get(connection)
                        && let Some(process) = processes.get_mut(process)
                    {
                        let connection = &mut process.connections[*index];
                        connection.closed = record.at;
                        connection.established = *established;
                        connection.closed_by_client = *by_client;
                    }
                }
                ClientEventKind::Assigned { client, connection } => {
                    let assigned = assignments.entry(*client).or_default();
                    assigned.push((record.at, *connection));
                }
                _ => {}
            }
        }
        processes.values_mut().for_each(Process::link_connections);

        let place_of = |op: &Op<'_>| {
            let assigned = assignments.get(&op.client?)?;
            let later = assigned.partition_point(|(at, _)| *at <= op.call);
            places.get(&assigned[later.checked_sub(1)?].1)
        };
        let mut unidentified = HashSet::new();
        // A member serves Status and hashes even while it cannot serve the application's requests.
        let is_maintenance = |op: &&Op<'_>| matches!(op.request, Request::Maintenance(_));
        for op in run.traffic().iter().filter(|op| !is_maintenance(op)) {
            if let Some((process, index)) = place_of(op)
                && let Some(process) = processes.get_mut(process)
            {
                let connection = process.connections[*index];
                process.requests.push(ClientRequest { op, connection });
                if let (Class::Ok, Some(at)) = (op.class, op.ret) {
                    process.last_served_at = process.last_served_at.max(at);
                }
            } else {
                unidentified.insert(op.id);
            }
        }
        Self {
            processes,
            unidentified,
        }
    }

    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process<'a>> {
        self.processes.values()
    }
}

impl<'a> Process<'a> {
    /// Groups connections into series of reconnections. A connection continues an earlier one to the same member if
    /// that is the only one that had been closed and not yet replaced.
    fn link_connections(&mut self) {
        let mut last_of_series: Vec<Connection<'_>> = Vec::new();
        for connection in &mut self.connections {
            let (member, opened) = (connection.member, connection.opened);
            let is_replaced = |last: &mut Connection<'_>| {
                last.member == member && last.closed <= opened.saturating_add(CLOSE_SKEW)
            };
            if let [only] = Vec::from_iter(last_of_series.extract_if(.., is_replaced))[..] {
                connection.series = only.series;
            }
            last_of_series.push(*connection);
        }
    }

    /// Names the client of a request: `worker (pid 123), connection 2`.
    pub(crate) fn describe(&self, request: &ClientRequest<'_>) -> String {
        format!("{}, connection {}", self.name, request.connection.id)
    }

    /// The requests that were sent at or after `at`.
    pub(crate) fn requests_since(&self, at: u64) -> &[ClientRequest<'a>] {
        &self.requests[self.requests.partition_point(|request| request.call < at)..]
    }

    /// The time by which the process should have reacted to losing its connection to `member` at `lost`. Returns `None`
    /// if the member was never reachable for long enough.
    ///
    /// A process that does not even try to connect has `patience` to react. One that tries may be in a backoff, which
    /// grows with the outage, so it also gets the length of the outage.
    pub(crate) fn reaction_deadline(&self, member: &str, lost: u64, patience: u64) -> Option<u64> {
        let connections = self.connections.iter();
        let mut attempts = connections
            .filter(|connection| connection.member == member)
            .filter(|connection| connection.opened.saturating_add(CLOSE_SKEW) >= lost)
            .peekable();
        let idle_until = lost.saturating_add(patience);
        if attempts
            .peek()
            .is_none_or(|first| first.opened > idle_until)
        {
            return Some(idle_until);
        }
        attempts.find_map(|connection| {
            let outage = connection.opened.saturating_sub(lost);
            let deadline = connection.opened.saturating_add(outage + patience);
            (connection.established && deadline <= connection.closed).then_some(deadline)
        })
    }

    /// The time at which the process had been connected to `member` again for `duration`, after losing its connection
    /// at `lost`.
    pub(crate) fn reconnected_for(&self, member: &str, lost: u64, duration: u64) -> Option<u64> {
        self.connections.iter().find_map(|connection| {
            let at = connection.opened.saturating_add(duration);
            let is_new = connection.member == member && connection.opened >= lost;
            (is_new && connection.established && at <= connection.closed).then_some(at)
        })
    }
}
