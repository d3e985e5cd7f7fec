//! Finds the process behind each client connection, and records when it exits.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use checker::history::ClientEventKind;
use failpoints::sockets::{connection_owner, running_process};

use super::Tap;

#[derive(Default)]
pub(super) struct ClientProcesses(Mutex<ProcessTable>);

#[derive(Default)]
struct ProcessTable {
    /// The processes that have not been seen to exit.
    running: Vec<ClientProcess>,
    count: u32,
}

struct ClientProcess {
    id: u32,
    pid: i32,
    started: u64,
    last_seen: u64,
}

impl ClientProcesses {
    fn table(&self) -> MutexGuard<'_, ProcessTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tap {
    /// Returns the number of the process that owns a client's socket. `None` if the process belongs to another user or
    /// namespace, or has already closed the socket.
    pub(super) async fn identify_process(
        &self,
        client: SocketAddr,
        proxy: SocketAddr,
    ) -> Option<u32> {
        let known = Vec::from_iter(
            self.processes
                .table()
                .running
                .iter()
                .rev()
                .map(|process| process.pid),
        );
        // Searching all processes takes milliseconds.
        let search = tokio::task::spawn_blocking(move || {
            let pid = connection_owner(client, proxy, &known)?;
            Some((pid, running_process(pid)?))
        });
        let (pid, owner) = search.await.ok()??;
        let now = self.now();
        let id = {
            let mut table = self.processes.table();
            let mut running = table.running.iter_mut();
            if let Some(process) =
                running.find(|process| (process.pid, process.started) == (pid, owner.started))
            {
                process.last_seen = now;
                return Some(process.id);
            }
            table.count += 1;
            let id = table.count;
            table.running.push(ClientProcess {
                id,
                pid,
                started: owner.started,
                last_seen: now,
            });
            id
        };
        let seen = ClientEventKind::ProcessSeen {
            process: id,
            pid: pid.unsigned_abs(),
            program: owner.program,
        };
        self.record(now, seen).await;
        Some(id)
    }

    /// Records the exit of every client process that is no longer running.
    pub(super) async fn record_exits(&self) {
        let now = self.now();
        let has_exited = |process: &mut ClientProcess| {
            let is_running =
                running_process(process.pid).is_some_and(|found| found.started == process.started);
            if is_running {
                process.last_seen = now;
            }
            !is_running
        };
        let exited = Vec::from_iter(self.processes.table().running.extract_if(.., has_exited));
        self.record_exited(exited).await;
    }

    /// Treats every client process as exited, since it is about to be stopped.
    pub(super) async fn forget_processes(&self) {
        let running = std::mem::take(&mut self.processes.table().running);
        self.record_exited(running).await;
    }

    async fn record_exited(&self, processes: Vec<ClientProcess>) {
        for process in processes {
            let exited = ClientEventKind::ProcessExited {
                process: process.id,
            };
            self.record(process.last_seen, exited).await;
        }
    }
}
