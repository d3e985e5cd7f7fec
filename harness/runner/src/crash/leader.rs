//! Stands in for the cluster of a restarted etcd member.
//!
//! A member serves clients only once it has a leader. This leader is not a member, so that it needs no address that the
//! member knows: etcd responds to the URL in a message's headers. It finds out how much of the cluster's log the member
//! has, sends the entries that it chooses, and commits the member's own proposals after them.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::pb::storagepb::Entry;
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::log::{ClusterLog, Ids};
use super::raft::{self, Change, Message};

const ID: u64 = 0x6761_756e_746c_6574;
const INBOX_MESSAGES: usize = 256;
const BATCH_BYTES: usize = 1 << 20;
const POLL: Duration = Duration::from_millis(2);

/// How long to wait for the response to a request for a vote, which a learner may ignore.
const VOTE_LIMIT: Duration = Duration::from_secs(2);

/// The member belongs to another cluster than before its restart.
#[derive(Debug, thiserror::Error)]
#[error("the member rejected its cluster's ID")]
pub(super) struct OtherCluster;

/// What a member had when it started.
pub(super) struct Position {
    pub term: u64,
    /// Whether it gave a second vote in the term in which it had voted.
    pub has_voted_again: bool,
    /// The index up to which it had the cluster's log.
    pub matched: u64,
}

pub(super) struct Leader<'a> {
    log: &'a ClusterLog,
    member: u64,
    port: u16,
    connection: Option<TcpStream>,
    headers: String,
    inbox: mpsc::Receiver<Message>,
    /// The member's requests that have no response yet.
    waiting: Vec<Message>,
    _listener: JoinSet<()>,
    term: u64,
    /// The index and term of the member's last entry.
    last: (u64, u64),
    /// The index of the last of the cluster's entries that the member has.
    pub sent: u64,
}

/// Sends an HTTP request without a body or with this one, and returns the status line of the response.
async fn exchange(connection: &mut TcpStream, head: &str, body: &[u8]) -> std::io::Result<String> {
    let head = format!(
        "{head}Host: 127.0.0.1\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    connection
        .write_all(&[head.as_bytes(), body].concat())
        .await?;
    let mut response = Vec::new();
    while !response.windows(4).any(|bytes| bytes == b"\r\n\r\n") {
        if connection.read_buf(&mut response).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(String::from_utf8_lossy(&response)
        .lines()
        .next()
        .unwrap_or_default()
        .to_owned())
}

async fn connect(port: u16) -> TcpStream {
    loop {
        if let Ok(connection) = TcpStream::connect(("127.0.0.1", port)).await {
            let _ = connection.set_nodelay(true);
            return connection;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until etcd has read its files, and serves its peers.
pub(super) async fn wait_for_peer_port(port: u16) {
    while exchange(&mut connect(port).await, "GET /version HTTP/1.1\r\n", &[])
        .await
        .is_err()
    {
        tokio::time::sleep(POLL).await;
    }
}

async fn listen(listener: TcpListener, inbox: mpsc::Sender<Message>) {
    let mut connections = JoinSet::new();
    while let Ok((mut connection, _)) = listener.accept().await {
        let inbox = inbox.clone();
        while connections.try_join_next().is_some() {}
        connections.spawn(async move {
            let mut buffer = Vec::with_capacity(4096);
            while connection.read_buf(&mut buffer).await.ok()? > 0 {
                while let Some(message) = raft::take_request(&mut buffer) {
                    connection
                        .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                        .await
                        .ok()?;
                    inbox.send(message?).await.ok()?;
                }
            }
            Some(())
        });
    }
}

impl<'a> Leader<'a> {
    /// `port` is the member's peer port. Every release accepts peers of version 3.4.
    pub(super) async fn new(log: &'a ClusterLog, ids: Ids, port: u16) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let headers = format!(
            "POST /raft HTTP/1.1\r\nX-Server-From: {ID:x}\r\nX-Server-Version: 3.4.0\r\nX-Min-Cluster-Version: 3.0.0\r\n\
             X-Etcd-Cluster-ID: {:x}\r\nX-PeerURLs: http://{}\r\n",
            ids.cluster,
            listener.local_addr()?
        );
        let (sender, inbox) = mpsc::channel(INBOX_MESSAGES);
        let mut tasks = JoinSet::new();
        tasks.spawn(listen(listener, sender));
        Ok(Self {
            log,
            member: ids.member,
            port,
            connection: None,
            headers,
            inbox,
            waiting: Vec::new(),
            _listener: tasks,
            term: 1,
            last: (0, 0),
            sent: 0,
        })
    }

    fn message(&self, kind: i32) -> Message {
        Message {
            kind,
            to: self.member,
            from: ID,
            term: self.term,
            ..Message::default()
        }
    }

    async fn send(&mut self, message: &Message) -> anyhow::Result<()> {
        let body = message.encode_to_vec();
        loop {
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => connect(self.port).await,
            };
            // etcd closes idle connections, and Raft tolerates repeated messages.
            match exchange(&mut connection, &self.headers, &body).await {
                Ok(status) => {
                    ensure!(!status.contains(" 412"), OtherCluster);
                    ensure!(
                        status.contains(" 204"),
                        "the member rejected a Raft message: {status}"
                    );
                    self.connection = Some(connection);
                    return Ok(());
                }
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
    }

    /// Sends a message, and waits for a response of one of these kinds.
    async fn ask(&mut self, message: Message, kinds: &[i32]) -> anyhow::Result<Message> {
        self.send(&message).await?;
        loop {
            let response = self
                .inbox
                .recv()
                .await
                .context("the listener has stopped")?;
            if kinds.contains(&response.kind) && response.term >= message.term {
                return Ok(response);
            }
            self.waiting.push(response);
        }
    }

    /// Becomes the member's leader. `voted_in` is a term in which the member has voted.
    pub(super) async fn take_over(&mut self, voted_in: Option<u64>) -> anyhow::Result<Position> {
        // A member responds to an old leader with its own term.
        let term = self
            .ask(
                self.message(raft::HEARTBEAT),
                &[raft::APPEND_RESPONSE, raft::HEARTBEAT_RESPONSE],
            )
            .await?
            .term;
        let mut has_voted_again = false;
        if voted_in == Some(term) {
            let request = Message {
                term,
                index: u64::MAX,
                log_term: u64::MAX,
                ..self.message(raft::VOTE)
            };
            let response =
                tokio::time::timeout(VOTE_LIMIT, self.ask(request, &[raft::VOTE_RESPONSE])).await;
            has_voted_again = response
                .ok()
                .transpose()?
                .is_some_and(|response| !response.reject);
        }
        self.term = term.max(self.log.term(self.log.last())) + 1;
        let mut index = self.log.last();
        let matched = loop {
            let probe = Message {
                index,
                log_term: self.log.term(index),
                ..self.message(raft::APPEND)
            };
            let response = self.ask(probe, &[raft::APPEND_RESPONSE]).await?;
            if !response.reject {
                break response.index;
            }
            index = response.reject_hint.min(
                index
                    .checked_sub(1)
                    .context("the member rejected an empty log")?,
            );
        };
        (self.sent, self.last) = (matched, (matched, self.log.term(matched)));
        Ok(Position {
            term,
            has_voted_again,
            matched,
        })
    }

    /// Appends entries to the member's log, and commits all of it. Entries keep their index and term until the first
    /// that is not the cluster's.
    async fn append(&mut self, mut entries: Vec<Entry>, is_original: bool) -> anyhow::Result<()> {
        let (index, log_term) = self.last;
        for entry in &mut entries {
            if !is_original || log_term == self.term {
                (entry.index, entry.term) = (self.last.0 + 1, self.term);
            }
            self.last = (entry.index, entry.term);
        }
        self.send(&Message {
            index,
            log_term,
            entries,
            commit: self.last.0,
            ..self.message(raft::APPEND)
        })
        .await
    }

    /// Sends and commits the cluster's entries up to this index.
    pub(super) async fn send_until(&mut self, index: u64) -> anyhow::Result<()> {
        loop {
            let mut bytes = 0;
            let rest = self.log.entries[self.sent as usize..index as usize].iter();
            let fits = |entry: &&Entry| {
                bytes += entry.data.len();
                bytes - entry.data.len() < BATCH_BYTES
            };
            let batch = Vec::from_iter(rest.take_while(fits).cloned());
            self.sent += batch.len() as u64;
            self.append(batch, true).await?;
            if self.sent == index {
                return Ok(());
            }
        }
    }

    /// Makes the member a voter, since a learner rejects most requests.
    pub(super) async fn promote(&mut self) -> anyhow::Result<()> {
        self.append(vec![Change::promotion(self.member).to_entry()], false)
            .await
    }

    /// Responds to the member's proposals and reads until `work` is done.
    pub(super) async fn serve<T>(&mut self, work: impl Future<Output = T>) -> anyhow::Result<T> {
        let mut work = std::pin::pin!(work);
        loop {
            let mut proposed = Vec::new();
            for request in std::mem::take(&mut self.waiting) {
                match request.kind {
                    raft::PROPOSAL => proposed.extend(request.entries),
                    raft::READ_INDEX => {
                        // Raft accepts responses only from members.
                        let (from, index, entries) = (self.member, self.last.0, request.entries);
                        self.send(&Message {
                            from,
                            index,
                            entries,
                            ..self.message(raft::READ_INDEX_RESPONSE)
                        })
                        .await?;
                    }
                    raft::APPEND_RESPONSE if request.reject => {
                        bail!("the member rejected entries that follow its own")
                    }
                    _ => {}
                }
            }
            if !proposed.is_empty() {
                self.append(proposed, false).await?;
            }
            tokio::select! {
                done = &mut work => return Ok(done),
                1.. = self.inbox.recv_many(&mut self.waiting, INBOX_MESSAGES) => {}
            }
        }
    }
}
