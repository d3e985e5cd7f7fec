//! Runs the checks of members' files in order, and derives the inspection's verdict.

use std::path::{Path, PathBuf};

use datadir::{Error, Layout, wal_files};
use reports::inspection::{Answer, FindingKind, InputKind, Inspection, Verdict};
use semver::Version;
use tracing::debug;

use crate::files::MemberPath;
use crate::member::{InspectedMember, describe_error};
use crate::{advice, cluster, compare, known, names, ownership, startup};

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The release that will be started on the files. By default, a release of the branch that wrote them.
    pub release: Option<Version>,
    /// Also compute each member's HashKV result, which takes another pass over its database.
    pub hashes: bool,
    /// The WAL directories of the members that have no `member/wal`, in the order of these members.
    pub wal_dirs: Vec<PathBuf>,
}

#[cfg(test)]
impl Options {
    pub(crate) fn for_release(release: Version) -> Self {
        Self {
            release: Some(release),
            ..Self::default()
        }
    }
}

/// Diagnoses the members at `paths`, in this order. A path of a WAL directory is treated like one in
/// [`Options::wal_dirs`]. Fails if a path does not exist, or if none has etcd's files.
/// `keep` names the input whose data a repair must keep.
pub(crate) fn diagnose(
    paths: &[MemberPath],
    options: &Options,
    keep: Option<&str>,
) -> Result<Inspection, Error> {
    Ok(diagnose_members(paths, options, keep)?.0)
}

/// Like [`diagnose`], and also returns the members with their open files.
pub(crate) fn diagnose_members(
    paths: &[MemberPath],
    options: &Options,
    keep: Option<&str>,
) -> Result<(Inspection, Vec<InspectedMember>), Error> {
    let release = options.release.as_ref();
    let mut members = open_members(paths, options)?;
    let branch = members.iter().filter_map(|member| member.branch).max();
    for member in &mut members {
        debug!(member = member.report.name, "checking a member's files");
        startup::check(member, release, branch)?;
        ownership::check(member);
        if let Some(store) = member.store.as_ref().filter(|_| options.hashes) {
            member.report.hash = store.hash()?;
        }
    }
    let mut found = Inspection::default();
    let replaced = cluster::omit_replaced(&mut members, keep);
    let mixed = cluster::separate_clusters(&mut members);
    let cluster = cluster::check_membership(&mut members)?;
    debug!("replaying the WALs and comparing the members");
    let differs = compare::compare(&mut found, &mut members, &cluster)?;
    let unchecked = std::mem::take(&mut found.coverage.unchecked);
    found.coverage = cluster::check_quorum(&mut members, &cluster, &mut found.missing);
    found.coverage.unchecked = unchecked;
    found.missing.extend(replaced);

    found
        .missing
        .extend(cluster::describe_lagging_quorum(&members, &cluster));

    found.advice = advice::advise(&mut members, &cluster, release, keep)?;
    if found.advice.is_empty() || differs {
        found.left = cluster::recovery_candidate(&members, &found.coverage);
    }
    found.verdict = if differs {
        Verdict::Differ
    } else if members
        .iter()
        .any(|member| !member.report.findings.is_empty())
    {
        Verdict::Damaged
    } else if mixed.is_some() || members.iter().any(|member| !member.doubts.is_empty()) {
        Verdict::Unknown
    } else {
        Verdict::Same
    };
    found.missing.extend(mixed);
    known::name(&mut found, &members, release);
    for member in &members {
        found.missing.extend_from_slice(&member.doubts);
        found.coverage.unchecked.extend(member.unchecked.clone());
        found.members.push(member.report.clone());
    }
    Ok((found, members))
}

pub(crate) fn open_members(
    paths: &[MemberPath],
    options: &Options,
) -> Result<Vec<InspectedMember>, Error> {
    let (wal_paths, paths): (Vec<_>, Vec<_>) =
        paths.iter().partition(|given| is_wal_dir(&given.path));
    let shown: Vec<_> = paths.iter().map(|given| given.shown.clone()).collect();
    let mut wal_dirs = options
        .wal_dirs
        .iter()
        .chain(wal_paths.iter().map(|given| &given.path));
    let mut takes_wal_dir = assign_wal_dirs(&paths, wal_dirs.clone().count()).into_iter();
    let (mut members, mut errors) = (Vec::new(), Vec::new());
    for (name, given) in names(&shown).into_iter().zip(paths) {
        let takes_wal_dir = takes_wal_dir.next() == Some(true);
        let mut member = match InspectedMember::locate(name.clone(), &given.path, &given.shown) {
            Ok(member) => member,
            Err(error @ Error::Io { .. }) => {
                let mut member = InspectedMember::new(name, &given.shown);
                member.unreadable(&error);
                members.push(member);
                errors.push(error);
                continue;
            }
            Err(error) => return Err(error),
        };
        if takes_wal_dir && let Some(dir) = wal_dirs.next() {
            if wal_files(dir)?.is_empty() {
                return Err(not_etcd(
                    dir,
                    "there is no WAL file (*.wal): pass the directory that etcd's --wal-dir names",
                ));
            }
            (member.wal_dir, member.has_own_wal_dir) = (Some(dir.clone()), true);
            member.report.input = InputKind::DataDir;
            member.layout.get_or_insert_with(|| Layout {
                database: given.path.join("member/snap/db"),
                member_dir: Some(given.path.join("member")),
            });
        }
        if member.layout.is_none() {
            errors.push(not_etcd(
                &given.shown,
                "the directory is empty: pass a data directory that contains member/snap/db",
            ));
        } else if let Err(error) = startup::open(&mut member) {
            if matches!(error, Error::Io { .. }) {
                member.unreadable(&error);
            } else {
                member.find(
                    FindingKind::BackupDamaged,
                    describe_error(&error),
                    "invalid database",
                );
                member.starts(Answer::No).right_data(Answer::No);
            }
            member.layout = None;
            errors.push(error);
        }
        members.push(member);
    }
    if let Some(dir) = wal_dirs.next() {
        return Err(not_etcd(
            dir,
            "this WAL directory belongs to none of the members: pass it with a data directory that has no member/wal",
        ));
    }
    if errors.len() == members.len() && !errors.is_empty() {
        return Err(errors.swap_remove(0));
    }
    for (position, member) in members.iter_mut().enumerate() {
        member.position = position;
    }
    Ok(members)
}

/// For each path, whether it gets one of `count` WAL directories. Data directories without a WAL come first, then
/// emptied ones, and then database files.
fn assign_wal_dirs(paths: &[&MemberPath], count: usize) -> Vec<bool> {
    let rank = |(position, given): (usize, &&MemberPath)| {
        let member = InspectedMember::locate(String::new(), &given.path, &given.shown).ok()?;
        member.wal_dir.is_none().then_some((
            !member.is_data_dir(),
            member.layout.is_none(),
            position,
        ))
    };
    let mut ranks = Vec::from_iter(paths.iter().enumerate().filter_map(rank));
    ranks.sort_unstable();
    let mut takes_one = vec![false; paths.len()];
    for (.., position) in ranks.into_iter().take(count) {
        takes_one[position] = true;
    }
    takes_one
}

pub(crate) fn is_wal_dir(path: &Path) -> bool {
    !datadir::is_member(path) && wal_files(path).is_ok_and(|files| !files.is_empty())
}

fn not_etcd(path: &Path, why: &str) -> Error {
    Error::NotEtcd {
        path: path.to_owned(),
        why: why.into(),
    }
}
