//! Salvages one member, and uses the diagnosis of all inputs to decide whether the result is proven complete.

use std::fs::File;
use std::path::{Path, PathBuf};

use checker::history::words::and;
use datadir::{
    Entry, Error, Evidence, Inventory, Layout, MemberWal, Membership, Recovered, Reference,
    SalvageInput, SalvageReport, WalEnd, salvage_files,
};
use reports::inspection::{Answer, FindingKind, InputKind};

use crate::advice::{Tools, peer_name};
use crate::diagnosis::{Options, diagnose_members, is_wal_dir, open_members};
use crate::files::{Files, MemberPath};
use crate::member::InspectedMember;
use crate::replay::may_change_state;

const SPLIT_WALS: &str = "The members' WALs have different committed entries, so some acknowledged writes may exist on only one of them.";

/// The WAL directory of a data directory, or next to a database in one.
pub(crate) fn wal_dir_of(source: &Path) -> Option<PathBuf> {
    let member_dir = |path: &Path| Layout::find(path).ok()?.member_dir;
    let dir = member_dir(source).or_else(|| member_dir(&source.canonicalize().ok()?))?;
    Some(dir.join("wal")).filter(|dir| dir.is_dir())
}

/// The input that [`salvage_member`] salvages: the first that is not a WAL directory.
pub fn salvage_source(files: &Files) -> Option<&MemberPath> {
    files.members.iter().find(|given| !is_wal_dir(&given.path))
}

/// Salvages the first data directory, database or backup into `out`, an empty file that is open for reading and
/// writing. The other inputs continue it with their WALs, and verify the result.
/// Fails with [`Error::NotEtcd`] if there is nothing to salvage.
pub fn salvage_member(files: &Files, options: &Options, out: File) -> Result<SalvageReport, Error> {
    let given = salvage_source(files).ok_or_else(|| Error::NotEtcd {
        path: (files.members.first()).map_or_else(PathBuf::new, |given| given.shown.clone()),
        why: "this is only a WAL: also pass its member's data directory".into(),
    })?;
    let mut report = match diagnose_members(&files.members, options, None) {
        Ok((found, members)) if members[0].layout.is_some() => {
            let mut report = salvage_first(&members, &out)?;
            report
                .problems
                .extend(found.split.then(|| SPLIT_WALS.into()));
            report
        }
        // A salvage reads files that a diagnosis cannot, such as a database without meta pages.
        diagnosis => {
            let wal_dir = options
                .wal_dirs
                .first()
                .cloned()
                .or_else(|| wal_dir_of(&given.path));
            let database = Layout::find(&given.path)?.database;
            let mut report =
                salvage_files(&database, wal_dir.as_deref(), &Evidence::default(), out)?;
            let error = diagnosis.err().filter(|_| report.problems.is_empty());
            report
                .problems
                .extend(error.map(|error| format!("`gauntlet inspect` reports: {error}.")));
            report
        }
    };
    report.problems.extend_from_slice(&files.unreadable);
    for text in report.problems.iter_mut().chain(&mut report.unverified) {
        *text = files.with_shown_paths(text);
    }
    Ok(report)
}

/// Salvages the first member. If only its WAL is left, the newest database that this WAL continues stands in.
fn salvage_first(members: &[InspectedMember], out: &File) -> Result<SalvageReport, Error> {
    let first = &members[0];
    let error = match Inputs::new(first, members).salvage(out) {
        Err(error @ Error::NotEtcd { .. }) if first.wal.is_some() => error,
        result => return result,
    };
    let reaches_wal = |other: &&InspectedMember| {
        let inputs = Inputs::new(other, members);
        inputs.preview(false).is_ok_and(|(recovered, _)| {
            inputs
                .continued_with(&recovered)
                .is_some_and(|owner| owner.shares_log_with(first))
        })
    };
    let mut bases = Vec::from_iter(members.iter().filter(|other| other.store.is_some()));
    bases.sort_by_key(|other| other.report.revision);
    let base = bases.into_iter().rfind(reaches_wal).ok_or(error)?;
    let mut report = Inputs::new(base, members).salvage(out)?;
    report.problems.push(format!(
        "{} has no readable database, so its WAL was applied to {}.",
        first.name(),
        base.name()
    ));
    Ok(report)
}

/// A line that says how to restore a salvaged `snapshot` with the tools of the members' release.
pub fn describe_restore(files: &Files, options: &Options, snapshot: &Path) -> String {
    let members = open_members(&files.members, options).unwrap_or_default();
    let tools = Tools::of(&members, options.release.as_ref());
    format!(
        "Restore it{}: {} --data-dir NEW",
        tools.restore_tool_note(),
        tools.restore_command(snapshot)
    )
}

/// The member or backup that is salvaged, among all inputs.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'m> {
    source: &'m InspectedMember,
    members: &'m [InspectedMember],
}

impl<'m> Inputs<'m> {
    pub(crate) fn new(source: &'m InspectedMember, members: &'m [InspectedMember]) -> Self {
        Self { source, members }
    }

    /// Lists the writes that a salvage recovers. Fails with [`Error::NotEtcd`] if there is nothing to salvage.
    pub(crate) fn preview(&self, may_rebuild: bool) -> Result<(Recovered, Inventory), Error> {
        self.with_files(may_rebuild, |input| input.preview())
    }

    fn salvage(&self, out: &File) -> Result<SalvageReport, Error> {
        let out = out.try_clone().map_err(|source| Error::Io {
            path: "salvage".into(),
            source,
        })?;
        let recovered = self.with_files(true, |input| input.write(out))?;
        let newest = Self::new(
            self.continued_with(&recovered).unwrap_or(self.source),
            self.members,
        );
        let mut report = recovered.report;
        self.add_findings(&mut report);
        newest.check_later_writes(&mut report);
        newest.check_voters(&mut report);
        Ok(report)
    }

    fn with_files<T>(
        &self,
        may_rebuild: bool,
        read: impl FnOnce(&SalvageInput) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let layout = self.source.layout.as_ref().ok_or_else(|| Error::NotEtcd {
            path: self.source.shown.clone(),
            why: "nothing can be salvaged: it has no readable files".into(),
        })?;
        let wals = self.wal_owners().filter_map(|owner| {
            Some(MemberWal {
                wal: owner.wal.as_ref()?,
                commit: Self::new(owner, self.members).proven_commit().unwrap_or(0),
                needs_base: owner.store.is_none(),
            })
        });
        let wal_dir = self
            .source
            .wal_dir
            .clone()
            .or_else(|| wal_dir_of(&layout.database));
        read(&SalvageInput {
            database: &layout.database,
            wal_dir: wal_dir.as_deref(),
            evidence: &self.evidence(),
            wals: &Vec::from_iter(wals),
            // A rebuild would lose the entries that the WAL has dropped.
            may_rebuild: may_rebuild && self.source.dropped_entry.is_none(),
        })
    }

    /// The members whose WALs may continue the salvaged data.
    pub(crate) fn wal_owners(&self) -> impl Iterator<Item = &'m InspectedMember> + use<'m> {
        let source = self.source;
        // `--wal-dir` is assigned by position, so a first input that has lost its WAL would get another member's.
        let has_lost_wal = source.is_data_dir() && source.wal_dir.is_none();
        self.members.iter().filter(move |owner| {
            owner.wal.is_some()
                && !source.forks.contains(&owner.position)
                && !(has_lost_wal && owner.has_own_wal_dir)
        })
    }

    /// The other member whose WAL has the last of the recovered entries.
    pub(crate) fn continued_with(&self, recovered: &Recovered) -> Option<&'m InspectedMember> {
        let owner = self.wal_owners().nth(recovered.continued_with?);
        owner.filter(|owner| owner.position != self.source.position)
    }

    fn others(&self) -> impl Iterator<Item = &'m InspectedMember> + use<'m> {
        let position = self.source.position;
        self.members
            .iter()
            .filter(move |other| other.position != position)
    }

    fn related(&self) -> impl Iterator<Item = &'m InspectedMember> + use<'m> {
        self.others().filter(|other| other.is_in_cluster)
    }

    /// Whether enough voters have an intact WAL for one of them to have each acknowledged write.
    pub(crate) fn has_every_acknowledged_write(&self) -> bool {
        let mut report = SalvageReport::default();
        self.check_voters(&mut report);
        report.is_complete()
    }

    /// The inspected members of this cluster that have a WAL, starting with the member being salvaged.
    fn with_wal(&self) -> impl Iterator<Item = (&'m InspectedMember, &'m datadir::Wal)> + use<'m> {
        let members = std::iter::once(self.source).chain(self.related());
        members.filter_map(|member| Some((member, member.wal.as_ref()?)))
    }

    /// The two member lists under which the salvaged member's last entries may have been committed: without and with
    /// the uncommitted membership changes in its WAL.
    fn member_lists(&self) -> [Membership; 2] {
        let mut lists = std::iter::once(self.source)
            .chain(self.related())
            .map(|member| &member.membership);
        let committed = lists
            .find(|list| !list.peers.is_empty())
            .cloned()
            .unwrap_or_default();
        let mut latest = committed.clone();
        let changes = self.source.wal.iter().flat_map(|wal| &wal.changes);
        for change in changes.filter(|change| change.index > self.source.committed()) {
            latest.apply(change);
        }
        [committed, latest]
    }

    fn evidence(&self) -> Evidence<'m> {
        // A database without a member ID or a checksum may be a copy of the source's.
        let is_independent = |other: &&InspectedMember| match &other.wal {
            Some(wal) => wal.member_id != 0 && Some(wal.member_id) != self.source.id,
            None => other.report.input == InputKind::Snapshot,
        };
        let references = self.related().filter(is_independent).filter_map(|other| {
            Some(Reference {
                name: other.name(),
                database: &other.store.as_ref()?.database,
                wal: other.wal.as_ref().map(|wal| (wal, other.committed())),
            })
        });
        Evidence {
            commit: self.proven_commit().unwrap_or(0),
            references: references.collect(),
        }
    }

    /// The highest index in the salvaged member's WAL that the inspected files prove to be committed.
    fn proven_commit(&self) -> Option<u64> {
        let own = self.source.wal.as_ref()?;
        let last = own.entry(own.last()).ok()??;
        let has_entry = |wal: &datadir::Wal, entry: &Entry| {
            wal.entry(entry.index)
                .is_ok_and(|theirs| theirs.as_ref() == Some(entry))
        };
        let holders = self.with_wal().filter(|(_, wal)| has_entry(wal, &last));
        let holders = Vec::from_iter(holders.map(|(_, wal)| (wal.member_id, wal.term)));
        // An entry on a majority can still be overwritten, unless it got there in its own term.
        let is_committed = |list: &Membership| {
            let terms = list
                .voters()
                .map(|voter| holders.iter().find(|(id, _)| *id == voter.id));
            let terms = Vec::from_iter(terms.map(|holder| holder.map(|(_, term)| *term)));
            let in_term = terms.iter().filter(|term| **term == Some(last.term));
            2 * in_term.count() > terms.len()
                || !terms.is_empty() && terms.iter().all(Option::is_some)
        };
        if self.member_lists().iter().all(is_committed) {
            return Some(last.index);
        }
        let shared = self.with_wal().filter_map(|(member, wal)| {
            let entry = own.entry(member.committed().min(last.index)).ok()??;
            has_entry(wal, &entry).then_some(entry.index)
        });
        shared.max()
    }

    /// Copies the member's findings that can affect the salvaged data into `report`. Findings about damaged files are
    /// copied only if the salvage reported no problem itself.
    fn add_findings(&self, report: &mut SalvageReport) {
        let has_problems = !report.problems.is_empty();
        for finding in &self.source.report.findings {
            let affects_data = match finding.kind {
                FindingKind::DataDiffers | FindingKind::BucketDiffers => true,
                // The rest of the cluster went on without this member, or the member's data failed etcd's own check.
                FindingKind::Removed | FindingKind::OtherCluster | FindingKind::CorruptAlarm => {
                    true
                }
                // These concern the start of this member, or are repaired by applying the WAL.
                FindingKind::DatabaseStale
                | FindingKind::SnapshotMissing
                | FindingKind::StaleMembers
                | FindingKind::ProxyDir
                | FindingKind::NoLeader
                | FindingKind::NoSpaceAlarm
                | FindingKind::WrongRelease => false,
                // The checksum has verified the data before the extra bytes.
                FindingKind::BackupDamaged if self.source.extra_bytes > 0 => false,
                _ => !has_problems,
            };
            let problem = || format!("`gauntlet inspect` reports: {}.", finding.text);
            report.problems.extend(affects_data.then(problem));
        }
        if report.problems.is_empty()
            && self.source.report.answers.right_data != Answer::Yes
            && !self.source.conflicts.is_empty()
        {
            let names = and(self
                .source
                .conflicts
                .iter()
                .map(|other| self.members[*other].name()));
            report.unverified.push(format!(
                "Its data differs from that of {names}, and no WAL shows which is right."
            ));
        }
        if report.problems.is_empty() {
            report.unverified.extend_from_slice(&self.source.doubts);
        }
        let strangers = self.others().filter(|other| !other.is_in_cluster);
        report.unverified.extend(strangers.map(|other| {
            format!(
                "{} is of another cluster, so it verifies nothing: omit it.",
                other.name()
            )
        }));
    }

    /// Reports the other members and backups that may have acknowledged writes that the salvaged snapshot lacks.
    fn check_later_writes(&self, report: &mut SalvageReport) {
        let source = self.source;
        let known = source.committed().max(source.meta.consistent_index);
        let is_missing = |entry: &Entry| {
            let own = source.wal.as_ref().map(|wal| wal.entry(entry.index));
            may_change_state(entry) && !matches!(own, Some(Ok(Some(own))) if own == *entry)
        };
        let is_ahead = |other: &&InspectedMember| {
            let last = other.progress().1;
            match &other.wal {
                None => other.report.revision > report.revision,
                Some(_) if other.progress() <= source.progress() => false,
                Some(wal) if !wal.covers(known, last) => true,
                Some(wal) => (wal.entries(known.saturating_add(1)..=last))
                    .any(|entry| entry.map_or(true, |entry| is_missing(&entry))),
            }
        };
        let ahead = self.related().filter(is_ahead);
        if let Some(newest) = ahead.max_by_key(|other| other.progress()) {
            report.problems.push(format!(
                "{} has later entries, up to {}, which are missing from the snapshot. To salvage it instead, pass it first.",
                newest.name(),
                newest.progress().1
            ));
        }
    }

    /// Checks that intact WALs of at least half of the voters were read. Every quorum then includes one of them, so one
    /// of them has each acknowledged write.
    fn check_voters(&self, report: &mut SalvageReport) {
        if self.source.report.input == InputKind::Snapshot {
            return;
        }
        let intact = self.with_wal().filter(|(member, wal)| {
            member.shares_log_with(self.source)
                && wal.end == WalEnd::Clean
                && wal.last() >= wal.commit.max(member.meta.consistent_index)
        });
        let intact = Vec::from_iter(intact.map(|(_, wal)| wal.member_id));
        for list in self.member_lists() {
            let voters = list.voters().count();
            let absent = list.voters().filter(|voter| !intact.contains(&voter.id));
            let absent = Vec::from_iter(absent);
            let read = voters - absent.len();
            if read > 0 && 2 * read >= voters {
                continue;
            }
            let is_unread = |id| self.with_wal().all(|(_, wal)| wal.member_id != id);
            let unread = absent.into_iter().filter(|voter| is_unread(voter.id));
            let unread = Vec::from_iter(unread.map(peer_name));
            if voters > 1 {
                let remedy = if unread.is_empty() {
                    String::new()
                } else {
                    format!(" Also pass the data directories of {}.", and(unread))
                };
                report.unverified.push(format!(
                    "Other members may have later writes. Ruling that out takes the intact WALs of {} of the {voters} voters, not {read}.{remedy}",
                    voters.div_ceil(2)
                ));
            } else if report.problems.is_empty() {
                let text = "The files do not show whether other members have later writes.";
                report.unverified.push(text.into());
            }
            return;
        }
    }
}
