//! Opens a member's files, and collects what is found out about the member.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use datadir::{Error, Layout, Member, Membership, Meta, Peer, Wal, wal_files};
use reports::inspection::{self, Answer, Answers, Finding, FindingKind, InputKind, Wrong};
use semver::Version;

use crate::cluster::shares_url;
use crate::configuration::Configuration;

/// A major and minor version of etcd.
pub(crate) type Branch = (u64, u64);

/// One input of an inspection: a data directory, a database or a backup.
pub(crate) struct InspectedMember {
    pub(crate) report: inspection::Member,
    /// The index in the inspection's list of members.
    pub(crate) position: usize,
    /// The data directory or file as the user knows it, for commands.
    pub(crate) shown: PathBuf,
    /// Whether the member's files came out of an archive, a compressed file or a pipe.
    pub(crate) is_unpacked: bool,
    /// The locations of the member's files. `None` if the directory is empty or cannot be read.
    pub(crate) layout: Option<Layout>,
    pub(crate) wal_dir: Option<PathBuf>,
    pub(crate) has_own_wal_dir: bool,
    pub(crate) wal: Option<Wal>,
    /// The database that etcd would use, if it is intact.
    pub(crate) store: Option<Member>,
    /// The metadata of the member's database, or default values if the database cannot be read.
    pub(crate) meta: Meta,
    pub(crate) branch: Option<Branch>,
    /// The oldest release that starts on the files, if the one that the user will start does not.
    pub(crate) needed_release: Option<Version>,
    pub(crate) id: Option<u64>,
    /// The member list and Raft's roles after the last entry that is known to be committed.
    pub(crate) configuration: Configuration,
    /// Raft's members in that configuration.
    pub(crate) membership: Membership,
    /// Whether the member is a learner that the cluster lists as a voter.
    pub(crate) is_stuck_learner: bool,
    /// Whether the database's member list is out of date in a way that the release cannot work with.
    pub(crate) has_stale_members: bool,
    /// The ID of the user that etcd runs as, if that user cannot open one of the member's files.
    pub(crate) locked_out_user: Option<u32>,
    /// The number of bytes after a backup's correct checksum.
    pub(crate) extra_bytes: u64,
    /// The member's last known record in a member list, even if it has been removed since.
    pub(crate) former_peer: Option<Peer>,
    /// Whether the member belongs to the cluster that is being compared.
    pub(crate) is_in_cluster: bool,
    /// The positions of the inputs that differ from this one, if no WAL shows which of the two is wrong.
    pub(crate) conflicts: BTreeSet<usize>,
    /// The positions of the members whose WALs have other committed entries, or whose indexes differ since a restore.
    pub(crate) forks: BTreeSet<usize>,
    /// The positions of the members that are shown to have had the same keys as this one at the same index.
    pub(crate) agreements: BTreeSet<usize>,
    /// The first entry at which the database differs from a replay of the WAL.
    pub(crate) diverges_at: Option<u64>,
    /// Whether that difference is the write of a request that the replay rejects.
    pub(crate) has_rejected_write: bool,
    /// The first entry that `--force-new-cluster` cut from the WAL, if such entries explain the whole difference.
    pub(crate) dropped_entry: Option<u64>,
    /// How the member differs from a majority. Whether that is a finding depends on who has more of the data.
    pub(crate) outvoted: Option<(FindingKind, String)>,
    /// Reasons why the member's files allow no verdict, one sentence each. `unchecked` lists the checks that were
    /// skipped.
    pub(crate) doubts: Vec<String>,
    pub(crate) unchecked: Vec<String>,
}

impl InspectedMember {
    /// Locates the files without reading them. Fails if the path is not a member's.
    pub(crate) fn locate(name: String, path: &Path, shown: &Path) -> Result<Self, Error> {
        let layout = match Layout::find(path) {
            Err(Error::NotEtcd { .. }) if is_empty_data_dir(path) => None,
            layout => Some(layout?),
        };
        let member_dir = layout.as_ref().and_then(|layout| layout.member_dir.clone());
        let mut member = Self::new(name, shown);
        member.is_unpacked = path != shown;
        if let Some(member_dir) = &member_dir {
            member.shown = shown_data_dir(member_dir, path, shown);
        } else if let Some(layout) = &layout {
            member.report.input = InputKind::Database;
            if layout.database != path {
                member.shown.push("db");
            }
        }
        let wal_dir = member_dir.map(|dir| dir.join("wal"));
        let may_have_files =
            |dir: &PathBuf| wal_files(dir).map_or(dir.exists(), |files| !files.is_empty());
        member.wal_dir = wal_dir.filter(may_have_files);
        member.layout = layout;
        Ok(member)
    }

    pub(crate) fn new(name: String, shown: &Path) -> Self {
        Self {
            report: inspection::Member {
                name,
                input: InputKind::DataDir,
                answers: Answers {
                    starts: Answer::Yes,
                    takes_writes: Answer::Yes,
                    right_data: Answer::Yes,
                },
                ..inspection::Member::default()
            },
            shown: shown.to_owned(),
            is_unpacked: false,
            layout: None,
            wal_dir: None,
            has_own_wal_dir: false,
            wal: None,
            store: None,
            meta: Meta::default(),
            branch: None,
            needed_release: None,
            id: None,
            configuration: Configuration::default(),
            membership: Membership::default(),
            is_stuck_learner: false,
            has_stale_members: false,
            locked_out_user: None,
            extra_bytes: 0,
            former_peer: None,
            is_in_cluster: true,
            position: 0,
            conflicts: BTreeSet::new(),
            forks: BTreeSet::new(),
            agreements: BTreeSet::new(),
            diverges_at: None,
            has_rejected_write: false,
            dropped_entry: None,
            outvoted: None,
            doubts: Vec::new(),
            unchecked: Vec::new(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.report.name
    }

    /// Whether the user means this input, by its name in the output or by its path.
    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.name() == name || self.shown == Path::new(name)
    }

    /// The data directory to use in suggested commands. For a member from an archive it is unknown, so this is the
    /// placeholder `DATA_DIR`.
    pub(crate) fn data_dir(&self) -> &Path {
        if self.is_unpacked {
            Path::new("DATA_DIR")
        } else {
            &self.shown
        }
    }

    /// The directory that the member's `--wal-dir` names.
    pub(crate) fn own_wal_dir(&self) -> Option<PathBuf> {
        let dir = self.wal_dir.as_ref().filter(|_| self.has_own_wal_dir)?;
        Some(dir.components().collect())
    }

    /// The member's record in its own files.
    pub(crate) fn own_peer(&self) -> Option<&Peer> {
        let listed = self.membership.peers.get(&self.wal.as_ref()?.member_id);
        listed.or(self.former_peer.as_ref())
    }

    pub(crate) fn cluster_id(&self) -> Option<u64> {
        self.wal
            .as_ref()
            .map(|wal| wal.cluster_id)
            .filter(|id| *id != 0)
    }

    /// Whether two members have different cluster IDs, although one of them has the other as a peer.
    pub(crate) fn is_estranged_from(&self, other: &Self) -> bool {
        let lists = |member: &Self, peer| {
            member
                .membership
                .peers
                .values()
                .any(|listed| shares_url(listed, peer))
        };
        self.own_peer()
            .zip(other.own_peer())
            .is_some_and(|(ours, theirs)| {
                self.cluster_id() != other.cluster_id()
                    && !shares_url(ours, theirs)
                    && (lists(self, theirs) || lists(other, ours))
            })
    }

    /// Whether nothing shows that two inputs have applied different Raft logs.
    pub(crate) fn shares_log_with(&self, other: &Self) -> bool {
        match self.cluster_id().zip(other.cluster_id()) {
            Some((ours, theirs)) => ours == theirs && !self.forks.contains(&other.position),
            None => self.position == other.position || self.is_in_cluster && other.is_in_cluster,
        }
    }

    /// Whether the database may differ from the WAL only because `--force-new-cluster` overwrote applied entries.
    pub(crate) fn may_outlive_its_wal(&self) -> bool {
        let has_more = match self.report.wrong {
            Some(Wrong::Otherwise { instead }) => {
                instead.is_some_and(|revision| revision < self.report.revision)
            }
            _ => false,
        };
        self.dropped_entry.is_some() || has_more && self.wal.as_ref().is_some_and(Wal::is_forced)
    }

    /// Whether the WAL starts at a restore from a backup.
    pub(crate) fn is_restored(&self) -> bool {
        self.wal.as_ref().is_some_and(Wal::is_restored)
    }

    /// Whether the database continues a restored backup. A snapshot from the leader would have replaced it.
    pub(crate) fn has_restored_data(&self) -> bool {
        self.is_restored() && self.wal.as_ref().is_some_and(|wal| wal.first() == 1)
    }

    pub(crate) fn may_be_running(&self) -> bool {
        self.report.answers.starts != Answer::No
    }

    /// The highest index that the member's files show to be committed, even if they have lost that entry.
    pub(crate) fn highest_commit(&self) -> u64 {
        let logged = self
            .wal
            .as_ref()
            .map_or(0, |wal| wal.commit.max(wal.commit_after_end));
        logged.max(self.meta.consistent_index)
    }

    pub(crate) fn is_data_dir(&self) -> bool {
        self.report.input == InputKind::DataDir
    }

    pub(crate) fn has(&self, kind: FindingKind) -> bool {
        self.report
            .findings
            .iter()
            .any(|finding| finding.kind == kind)
    }

    /// Whether the member has a finding of its own. Alarms and a missing leader concern the whole cluster.
    pub(crate) fn is_faulty(&self) -> bool {
        self.report.wrong.is_some()
    }

    /// The highest index in the member's WAL that is known to be committed.
    pub(crate) fn committed(&self) -> u64 {
        self.wal.as_ref().map_or(0, |wal| self.committed_in(wal))
    }

    /// Like [`Self::committed`], while the member's WAL is borrowed out of it.
    pub(crate) fn committed_in(&self, wal: &Wal) -> u64 {
        let applied = Some(self.meta.consistent_index).filter(|index| *index <= wal.last());
        wal.commit.max(applied.unwrap_or(0)).min(wal.last())
    }

    /// The term and index of the member's last entry, which order members as a Raft election does.
    pub(crate) fn progress(&self) -> (u64, u64) {
        let applied = (self.meta.term, self.meta.consistent_index);
        let logged = self.wal.as_ref().map(|wal| (wal.last_term(), wal.last()));
        applied.max(logged.unwrap_or_default())
    }

    pub(crate) fn note(&mut self, text: impl Into<String>) {
        self.report.notes.push(text.into());
    }

    /// Records why the files allow no verdict.
    pub(crate) fn doubt(&mut self, text: impl std::fmt::Display) {
        self.doubts.push(format!("{}: {text}.", self.name()));
    }

    pub(crate) fn leave_unchecked(&mut self, text: impl std::fmt::Display) {
        self.unchecked.push(format!("{}: {text}.", self.name()));
    }

    /// Records that the member's files could not be read. The predictions for the member become unknown, not negative.
    pub(crate) fn unreadable(&mut self, error: &Error) {
        self.doubt(format_args!("its files cannot be read ({error})"));
        self.starts(Answer::Unknown).right_data(Answer::Unknown);
    }

    /// Adds a finding. An empty `etcd_error` means that etcd reports none.
    pub(crate) fn find(&mut self, kind: FindingKind, text: String, etcd_error: &str) -> &mut Self {
        let why = text.clone();
        let wrong = match kind {
            FindingKind::NoSpaceAlarm | FindingKind::CorruptAlarm | FindingKind::NoLeader => None,
            FindingKind::DataDiffers | FindingKind::BucketDiffers => {
                Some(Wrong::Otherwise { instead: None })
            }
            FindingKind::DatabaseDamaged
            | FindingKind::DatabaseRebuilt
            | FindingKind::BackupDamaged
            | FindingKind::WalDamaged
            | FindingKind::WalTruncated => Some(Wrong::Damaged { why }),
            _ => Some(Wrong::Stuck { why }),
        };
        self.report.wrong = self.report.wrong.take().or(wrong);
        self.add_finding(kind, text, etcd_error)
    }

    /// Like [`Self::find`], but does not make the member faulty.
    pub(crate) fn add_finding(
        &mut self,
        kind: FindingKind,
        text: String,
        etcd_error: &str,
    ) -> &mut Self {
        self.report.findings.push(Finding {
            kind,
            text,
            etcd_error: Some(etcd_error.to_owned()).filter(|error| !error.is_empty()),
        });
        self
    }

    /// Lowers the predictions that the member starts and that it accepts writes to `answer`. A worse prediction is
    /// kept.
    pub(crate) fn starts(&mut self, answer: Answer) -> &mut Self {
        lower(&mut self.report.answers.starts, answer);
        self.takes_writes(answer)
    }

    pub(crate) fn takes_writes(&mut self, answer: Answer) -> &mut Self {
        lower(&mut self.report.answers.takes_writes, answer);
        self
    }

    pub(crate) fn right_data(&mut self, answer: Answer) -> &mut Self {
        lower(&mut self.report.answers.right_data, answer);
        self
    }
}

fn lower(current: &mut Answer, answer: Answer) {
    if *current != Answer::No && answer != Answer::Yes {
        *current = answer;
    }
}

pub(crate) fn parse_branch(version: &str) -> Option<Branch> {
    let version = semver::Version::parse(version).ok()?;
    Some((version.major, version.minor))
}

/// Formats an error with the file's name in place of its path, which may be in a temporary directory.
pub(crate) fn describe_error(error: &Error) -> String {
    let name = |path: &Path| path.file_name().unwrap_or_default().display().to_string();
    match error {
        Error::Damaged { path, at, why } => {
            format!("{} is damaged at byte {at}: {why}", name(path))
        }
        Error::NotEtcd { path, why } => format!("{}: {why}", name(path)),
        Error::Io { .. } => error.to_string(),
    }
}

/// Whether a directory has nothing but what a file system, k3s or a failed start leaves in a data directory.
fn is_empty_data_dir(dir: &Path) -> bool {
    let is_leftover = |entry: std::fs::DirEntry| {
        let names = ["lost+found", "member", "config", "name", "tombstone"];
        names.iter().any(|name| entry.file_name() == *name)
    };
    std::fs::read_dir(dir).is_ok_and(|entries| entries.flatten().all(is_leftover))
}

/// The parent of `member_dir`, relative to the path that the user passed.
fn shown_data_dir(member_dir: &Path, path: &Path, shown: &Path) -> PathBuf {
    let member_dir = match member_dir.strip_prefix(path) {
        Ok(inner) => shown.join(inner),
        Err(_) => {
            let levels = path.ancestors().position(|dir| dir == member_dir);
            let dir = shown.ancestors().nth(levels.unwrap_or(0));
            dir.unwrap_or(shown).to_owned()
        }
    };
    let parent = member_dir
        .parent()
        .filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new(".")).to_owned()
}
