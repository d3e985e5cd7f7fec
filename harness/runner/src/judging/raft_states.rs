//! Explains a cluster that did not recover, from the Raft state in its members' files.

use std::path::Path;

use checker::history::words::{and, verb};
use checker::history::{Phase, ProcessEventKind};
use checker::run::Run;
use datadir::{Database, Membership, Wal};
use reports::{RaftState, RaftStates};

struct Member {
    name: String,
    is_running: bool,
    wal: Wal,
    /// The membership after the entries that this member knows to be committed.
    view: Membership,
}

impl Member {
    fn read(run: &Run<'_>, name: String, dir: &Path) -> Option<Self> {
        let wal = Wal::open(&dir.join("data/member/wal")).ok()?;
        // Another store's WAL can have etcd's file names, but then no record is read from it.
        if wal.member_id == 0 {
            return None;
        }
        let database = Database::open(&dir.join("data/member/snap/db"));
        let mut view = database
            .and_then(|database| Membership::read(&database))
            .unwrap_or_default();
        for entry in wal.changes.iter().filter(|entry| entry.index <= wal.commit) {
            view.apply(entry);
        }
        let end = run.phase_at(Phase::Stop).unwrap_or(u64::MAX);
        let last = run
            .processes()
            .filter(|event| event.member == name && event.at <= end)
            .last();
        let is_running = last.is_some_and(|event| event.event == ProcessEventKind::Started);
        Some(Self {
            name,
            is_running,
            wal,
            view,
        })
    }

    fn voters(&self) -> Vec<u64> {
        Vec::from_iter(self.view.voters().map(|peer| peer.id))
    }

    /// Why this member cannot vote for `candidate`.
    fn obstacle(&self, candidate: &Self) -> Option<&'static str> {
        if self.view.removed.contains(&self.wal.member_id) {
            Some("has applied its own removal")
        } else if !self.is_running {
            Some("is not running")
        } else if self.view.removed.contains(&candidate.wal.member_id) {
            Some("has removed it")
        } else {
            None
        }
    }
}

struct Cluster(Vec<Member>);

/// `None` if no member has a WAL in etcd's format.
pub(super) fn read(dir: &Path, run: &Run<'_>) -> Option<RaftStates> {
    let dirs = super::member_files::member_dirs(dir).into_iter();
    let cluster = Cluster(
        dirs.filter_map(|(name, dir)| Member::read(run, name, &dir))
            .collect(),
    );
    let mut states = RaftStates::default();
    states
        .members
        .extend(cluster.0.iter().map(|member| cluster.describe(member)));
    let running = Vec::from_iter(
        cluster
            .0
            .iter()
            .filter(|member| member.obstacle(member).is_none()),
    );
    let missing = Vec::from_iter(
        running
            .iter()
            .filter_map(|member| cluster.missing_quorum(member)),
    );
    states.quorum = match (running.is_empty(), missing.is_empty()) {
        (true, _) => "No member is running.".into(),
        (_, true) => "No quorum is missing: a majority of each member's voters is running.".into(),
        _ => missing.join(" "),
    };
    (!states.members.is_empty()).then_some(states)
}

impl Cluster {
    fn find(&self, id: u64) -> Option<&Member> {
        self.0.iter().find(|member| member.wal.member_id == id)
    }

    fn name(&self, id: u64) -> String {
        let peers = self
            .0
            .iter()
            .filter_map(|member| member.view.peers.get(&id));
        let published = peers.map(|peer| &peer.name).find(|name| !name.is_empty());
        self.find(id)
            .map(|member| &member.name)
            .or(published)
            .cloned()
            .unwrap_or_else(|| format!("{id:x}"))
    }

    fn names(&self, ids: impl IntoIterator<Item = u64>) -> Vec<String> {
        let mut names = Vec::from_iter(ids.into_iter().map(|id| self.name(id)));
        names.sort();
        names
    }

    fn describe(&self, member: &Member) -> RaftState {
        let (mut state, wal) = (RaftState::default(), &member.wal);
        (state.member, state.is_running) = (member.name.clone(), member.is_running);
        (state.term, state.last_index, state.commit_index) = (wal.term, wal.last(), wal.commit);
        state.vote = (wal.vote != 0).then(|| self.name(wal.vote));
        state.voters = self.names(member.voters());
        state.learners = self.names(
            member
                .view
                .peers
                .values()
                .filter(|peer| peer.is_learner)
                .map(|peer| peer.id),
        );
        state
    }

    /// Says which voters a member lacks for a majority of its view. `None` if it has one.
    fn missing_quorum(&self, member: &Member) -> Option<String> {
        let (name, voters) = (&member.name, member.voters());
        if voters.is_empty() {
            return Some(format!(
                "{name} knows of no voter, so it cannot start an election."
            ));
        }
        let obstacle = |id: &u64| {
            let why = self
                .find(*id)
                .map_or(Some("has no WAL"), |voter| voter.obstacle(member))?;
            Some(format!("{} {why}", self.name(*id)))
        };
        let (absent, needed) = (
            Vec::from_iter(voters.iter().filter_map(obstacle)),
            voters.len() / 2 + 1,
        );
        if voters.len() - absent.len() >= needed {
            return None;
        }
        let votes = verb(needed, "vote", "votes");
        let mut text = format!(
            "{name} needs {needed} {votes} of {}, but {}.",
            and(self.names(voters)),
            and(&absent)
        );
        for entry in member
            .wal
            .changes
            .iter()
            .filter(|entry| entry.index > member.wal.commit)
        {
            let mut next = member.view.clone();
            next.apply(entry);
            let change =
                match Vec::from_iter(next.removed.difference(&member.view.removed).copied())
                    .as_slice()
                {
                    [id] => format!("removes {}", self.name(*id)),
                    _ => "changes the members".into(),
                };
            text += &format!(
                " Its entry {} {change}, but it does not know that entry to be committed.",
                entry.index
            );
        }
        Some(text)
    }
}
