//! Compares members' files to find which member diverged, at which revision, and at which WAL entry.
//!
//! There are three methods, cheapest first. [`datadir::compare`] compares revision by revision and needs no model.
//! Comparing a database's contents with its consistent index predicts what the next start will do. If a WAL goes back
//! to the first entry, [`replay`] applies it to the checker's model, which identifies the faulty member without a
//! majority. If all members differ from the replay in the same way, the model is at fault and is ignored.
#![forbid(unsafe_code)]

mod compare;
mod files;
mod known;
mod replay;
mod rights;
mod running;
mod values;

use std::path::{Path, PathBuf};

use datadir::{Error, Member};
use reports::inspection::{self, Inspection, Left, Verdict, Wrong};
use semver::Version;

use self::files::Files;
pub use self::running::inspect as inspect_running;

/// The result of opening a member's files.
struct OpenedMember {
    name: String,
    member: Result<Member, Error>,
}

/// Inspects the files at `paths`. With `hashes`, also computes each member's HashKV result, which takes another pass
/// over its database. Fails if a path is not an etcd file at all.
pub fn inspect(
    paths: &[PathBuf],
    release: Option<&Version>,
    hashes: bool,
) -> Result<Inspection, Error> {
    let mut opened = Vec::new();
    let files = Files::find(paths)?;
    let shown: Vec<_> = files
        .members
        .iter()
        .map(|member| member.shown.clone())
        .collect();
    for (name, given) in names(&shown).into_iter().zip(&files.members) {
        let member = match Member::open(&given.path) {
            Err(error @ (Error::NotEtcd { .. } | Error::Io { .. })) => return Err(error),
            member => member,
        };
        opened.push(OpenedMember { name, member });
    }
    let mut found = Inspection {
        members: opened.iter().map(description).collect(),
        ..Inspection::default()
    };
    let mut members: Vec<(usize, &Member)> = opened
        .iter()
        .enumerate()
        .filter_map(|(at, opened)| Some((at, opened.member.as_ref().ok()?)))
        .collect();
    if hashes {
        for (at, member) in &members {
            // An unreadable database is diagnosed below.
            found.members[*at].hash = member.hash().ok().flatten();
        }
    }
    if let Some(why) = mixed_clusters(&members) {
        found.missing.push(why);
        return Ok(found);
    }
    while let Err(error) = compare::compare(&mut found, &members) {
        // Drop the damaged member, since the others can still be compared.
        let of = |(_, member): &(usize, &Member)| matches!(&error, Error::Damaged { path, .. } if path == member.database.path());
        let Some(place) = members.iter().position(of) else {
            return Err(error);
        };
        let (at, _) = members.remove(place);
        found.members[at].wrong = Some(Wrong::Damaged {
            why: format!("{error}. --salvage FILE writes what can still be read"),
        });
    }
    known::name(&mut found, &members, release);
    found.left = left(&found, &members)?;
    let wrong = |wrong: fn(&Wrong) -> bool| {
        let mut members = found.members.iter();
        members.any(|member| member.wrong.as_ref().is_some_and(wrong))
    };
    let differs = wrong(|kind| {
        matches!(
            kind,
            Wrong::Twice { .. }
                | Wrong::Again { .. }
                | Wrong::Behind { .. }
                | Wrong::Lost { .. }
                | Wrong::Otherwise { .. }
        )
    });
    found.verdict = match found.verdict {
        _ if differs || found.since.is_some() => Verdict::Differ,
        _ if wrong(|_| true) => Verdict::Damaged,
        verdict => verdict,
    };
    Ok(found)
}

/// Inspects the data directories of a run. Returns `None` if it has fewer than two.
pub fn of_run(dir: &Path, release: &str) -> Option<Inspection> {
    let mut members: Vec<PathBuf> = std::fs::read_dir(dir.join("members"))
        .into_iter()
        .flatten()
        .filter_map(|member| Some(member.ok()?.path().join("data")))
        .filter(|data| datadir::is_member(data))
        .collect();
    members.sort();
    let release = Version::parse(release).ok();
    let several = members.len() > 1;
    several.then(|| inspect(&members, release.as_ref(), false).ok())?
}

/// Describes a WAL entry, using the first member that has it.
pub fn entry(paths: &[PathBuf], index: u64) -> Result<String, Error> {
    for given in &Files::find(paths)?.members {
        let member = Member::open(&given.path)?;
        let text = member
            .log
            .as_ref()
            .and_then(|log| replay::describe(log, index));
        if let Some(text) = text {
            return Ok(format!("entry {index}: {text}"));
        }
    }
    Ok(format!("none of these WALs has entry {index}"))
}

/// Names each path by the components that distinguish it from the others.
fn names(paths: &[PathBuf]) -> Vec<String> {
    let parts = |path: &PathBuf| -> Vec<String> {
        let parts = path.components();
        parts
            .map(|part| part.as_os_str().to_string_lossy().into_owned())
            .collect()
    };
    let all: Vec<_> = paths.iter().map(parts).collect();
    let shortest = all.iter().map(Vec::len).min().unwrap_or(0);
    let same = |at: &dyn Fn(&Vec<String>) -> Option<String>| {
        let first = all.first().and_then(at);
        all.len() > 1 && first.is_some() && all.iter().all(|path| at(path) == first)
    };
    let start = (0..shortest)
        .take_while(|n| same(&|path| path.get(*n).cloned()))
        .count();
    let from_end = |n: usize| {
        move |path: &Vec<String>| path.len().checked_sub(n + 1).map(|at| path[at].clone())
    };
    let end = (0..shortest - start)
        .take_while(|n| same(&from_end(*n)))
        .count();
    let joined = |parts: &[String]| parts.iter().collect::<PathBuf>().display().to_string();
    let name = |path: &Vec<String>| match path.get(start..path.len() - end) {
        Some(own) if !own.is_empty() => joined(own),
        _ => joined(path),
    };
    all.iter().map(name).collect()
}

fn description(opened: &OpenedMember) -> inspection::Member {
    let mut description = inspection::Member {
        name: opened.name.clone(),
        ..inspection::Member::default()
    };
    let member = match &opened.member {
        Ok(member) => member,
        Err(error) => {
            description.wrong = Some(Wrong::Damaged {
                why: error.to_string(),
            });
            return description;
        }
    };
    description.release = match member.meta.storage_version.as_str() {
        "" => member.meta.cluster_version.clone(),
        version => version.to_owned(),
    };
    description.noted = member.meta.consistent_index;
    if member.database.torn {
        let note =
            "the database was copied during a write, so the older of its two meta pages is used";
        description.notes.push(note.into());
    }
    if member.database.checksum == Some(false) {
        let why = "the snapshot's checksum is wrong: the file was truncated or damaged after it was saved";
        description.wrong = Some(Wrong::Damaged { why: why.into() });
    }
    let Some(log) = &member.log else {
        return description;
    };
    description.last_entry = log.last();
    if log.torn {
        let note = "the last record of its WAL is incomplete; the next start will truncate it";
        description.notes.push(note.into());
    }
    if let Some(damage) = &log.damage {
        let why = format!(
            "{damage}. Starting it may discard all entries after {}, though they were acknowledged: do not start it while another member is down",
            log.last()
        );
        description.wrong = Some(Wrong::Damaged { why });
    } else if log.snapshot > member.meta.consistent_index && !has_snapshot(member, log.snapshot) {
        let why = format!(
            "its WAL continues from a snapshot at entry {}, but its consistent index is {} and the snapshot's database is missing. Data that other members have is not lost",
            log.snapshot, member.meta.consistent_index
        );
        description.wrong = Some(Wrong::Stuck { why });
    }
    description
}

/// If the inspected members are not a quorum, finds the best member to rebuild the cluster from.
fn left(found: &Inspection, members: &[(usize, &Member)]) -> Result<Option<Left>, Error> {
    let newest = members.iter().filter_map(|(at, member)| {
        let log = member.log.as_ref()?;
        let last = log.entries.values().next_back()?;
        Some(((last.term, last.index), *at, *member, log))
    });
    let Some(((term, entry), at, member, log)) = newest.max_by_key(|(last, ..)| *last) else {
        return Ok(None);
    };
    let voters = member.voters()?;
    let committed = log.commit.max(member.meta.consistent_index);
    let left = Left {
        of: voters,
        newest: found.members[at].name.clone(),
        term,
        entry,
        drops: (committed < entry).then_some(committed + 1),
    };
    Ok((2 * found.members.len() <= voters).then_some(left))
}

/// Whether the database file of the Raft snapshot at `index` is still in the snapshot directory.
fn has_snapshot(member: &Member, index: u64) -> bool {
    let name = format!("{index:016x}.snap.db");
    let beside = member.database.path().with_file_name(name);
    beside.is_file()
}

/// Returns an error message if the members belong to different clusters.
fn mixed_clusters(members: &[(usize, &Member)]) -> Option<String> {
    let mut ids: Vec<u64> = members
        .iter()
        .filter_map(|(_, member)| {
            let id = member.log.as_ref()?.cluster_id;
            (id != 0).then_some(id)
        })
        .collect();
    ids.sort_unstable();
    ids.dedup();
    (ids.len() > 1).then(|| {
        let ids: Vec<_> = ids.iter().map(|id| format!("{id:x}")).collect();
        format!(
            "They are members of {} clusters ({}): compare members of the same cluster.",
            ids.len(),
            ids.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_called_by_what_their_paths_differ_in() {
        let names =
            |paths: &[&str]| super::names(&paths.iter().map(PathBuf::from).collect::<Vec<_>>());
        assert_eq!(names(&["m1/data", "m2/data"]), ["m1", "m2"]);
        assert_eq!(names(&["/a/x", "/a/y/z", "/a/w"]), ["x", "y/z", "w"]);
        assert_eq!(names(&["/var/lib/etcd"]), ["/var/lib/etcd"]);
        assert_eq!(names(&["a", "a"]), ["a", "a"]);
    }
}
