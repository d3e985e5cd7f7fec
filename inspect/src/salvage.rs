//! Salvages one member, and uses the diagnosis of all inputs to decide whether the result is proven complete.

use std::fs::File;
use std::path::{Path, PathBuf};

use checker::history::words::and;
use datadir::{
    Entry, Error, Evidence, Layout, Membership, Reference, SalvageReport, WalEnd, salvage_files,
};
use reports::inspection::{FindingKind, InputKind};

use crate::advice::peer_name;
use crate::diagnosis::{Options, diagnose_members, is_wal_dir};
use crate::files::{Files, MemberPath};
use crate::member::InspectedMember;
use crate::replay::may_change_state;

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
/// writing. The other inputs only verify the result. Fails with [`Error::NotEtcd`] if there is nothing to salvage.
pub fn salvage_member(files: &Files, options: &Options, out: File) -> Result<SalvageReport, Error> {
    let given = salvage_source(files).ok_or_else(|| Error::NotEtcd {
        path: (files.members.first()).map_or_else(PathBuf::new, |given| given.shown.clone()),
        why: "this is only a WAL: also pass its member's data directory".into(),
    })?;
    let diagnosis = diagnose_members(&files.members, options);
    let members = diagnosis.as_ref().map_or(&[][..], |(_, members)| members);
    let inputs = members.split_first();
    let inputs = inputs.map(|(source, others)| Inputs { source, others });
    let wal_dir = match members.first() {
        Some(source) => source.wal_dir.clone(),
        None => options.wal_dirs.first().cloned(),
    };
    let mut report = salvage_files(
        &Layout::find(&given.path)?.database,
        wal_dir.or_else(|| wal_dir_of(&given.path)).as_deref(),
        &inputs.as_ref().map(Inputs::evidence).unwrap_or_default(),
        out,
    )?;
    match &diagnosis {
        Ok((found, _)) if found.split => report.problems.push(
            "The members' WALs have different committed entries, so some acknowledged writes exist on only one of them.".into(),
        ),
        Err(error) if report.problems.is_empty() => {
            let problem = format!("`gauntlet inspect` reports: {error}.");
            report.problems.push(problem);
        }
        _ => {}
    }
    if let Some(inputs) = inputs {
        inputs.add_findings(&mut report);
        inputs.check_later_writes(&mut report);
        inputs.check_voters(&mut report);
    }
    report.problems.extend_from_slice(&files.unreadable);
    for text in report.problems.iter_mut().chain(&mut report.unverified) {
        *text = files.with_shown_paths(text);
    }
    Ok(report)
}

/// The member that is salvaged, and the other members and backups.
struct Inputs<'m> {
    source: &'m InspectedMember,
    others: &'m [InspectedMember],
}

impl<'m> Inputs<'m> {
    fn related(&self) -> impl Iterator<Item = &'m InspectedMember> + use<'m> {
        self.others.iter().filter(|other| other.is_in_cluster)
    }

    /// The inspected members of this cluster that have a WAL, starting with the member being salvaged.
    fn with_wal(&self) -> impl Iterator<Item = (&'m InspectedMember, &'m datadir::Wal)> + use<'m> {
        let members = std::iter::once(self.source).chain(self.related());
        members.filter_map(|member| Some((member, member.wal.as_ref()?)))
    }

    /// The two member lists under which the salvaged member's last entries may have been committed: without and with
    /// the uncommitted membership changes in its WAL.
    fn member_lists(&self) -> [Membership; 2] {
        let mut latest = self.source.membership.clone();
        let changes = self.source.wal.iter().flat_map(|wal| &wal.changes);
        for change in changes.filter(|change| change.index > self.source.committed()) {
            latest.apply(change);
        }
        [self.source.membership.clone(), latest]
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
                | FindingKind::NoSpaceAlarm
                | FindingKind::WrongRelease => false,
                _ => !has_problems,
            };
            let problem = || format!("`gauntlet inspect` reports: {}.", finding.text);
            report.problems.extend(affects_data.then(problem));
        }
        if report.problems.is_empty() {
            report.unverified.extend_from_slice(&self.source.doubts);
        }
        let strangers = self.others.iter().filter(|other| !other.is_in_cluster);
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
            wal.end == WalEnd::Clean && wal.last() >= wal.commit.max(member.meta.consistent_index)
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
