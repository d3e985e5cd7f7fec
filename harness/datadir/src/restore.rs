//! Creates a member's directory from a snapshot, as `etcdutl snapshot restore` does.
//!
//! The new cluster's log begins with one entry for each member, and a Raft snapshot that covers them. So a member that
//! joins later is sent the database, since no entry has its data. Where releases differ, the snapshot's cluster
//! version decides which one is followed.

use std::fs::File;
use std::io;
use std::path::Path;

use api::pb::storagepb;
use prost::Message;
use serde_json::{Value, json};

use crate::wal::{ENTRY, SNAPSHOT, STATE};
use crate::{ConfState, Database, Peer, Rows, WalWriter, Writer};

const TERM: u64 = 1;

/// The length of the SHA-256 that follows the database in a snapshot.
const CHECKSUM_BYTES: u64 = 32;

/// raftpb.ConfChange, of the default type, which adds a voter.
#[derive(Message)]
struct AddVoter {
    #[prost(uint64, tag = "3")]
    id: u64,
    #[prost(string, tag = "4")]
    member: String,
}

#[derive(Message)]
struct WalSnapshot {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(message, tag = "3")]
    voters: Option<ConfState>,
}

#[derive(Message)]
struct SnapshotMetadata {
    #[prost(message, tag = "1")]
    voters: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
}

#[derive(Message)]
struct RaftSnapshot {
    #[prost(string, tag = "1")]
    v2_store: String,
    #[prost(message, tag = "2")]
    metadata: Option<SnapshotMetadata>,
}

#[derive(Message)]
struct SnapFile {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes, tag = "2")]
    snapshot: Vec<u8>,
}

/// Writes `member_dir` for the member `id` of a new cluster with these voters. The directory must not exist.
pub fn restore(
    snapshot: &Path,
    member_dir: &Path,
    (id, cluster_id): (u64, u64),
    voters: &[Peer],
) -> io::Result<()> {
    let mut voters = voters.to_vec();
    voters.sort_by_key(|voter| voter.id);
    std::fs::create_dir_all(member_dir.join("snap"))?;
    let snapshot = Database::open(snapshot).map_err(io::Error::other)?;
    let version = cluster_version(&snapshot).map_err(io::Error::other)?;
    // 3.4 reads its members only from the v2 store, and its etcdctl leaves the old ones in the database.
    let replaces_members = version != "3.4.0";
    write_database(
        &snapshot,
        &member_dir.join("snap/db"),
        &voters,
        replaces_members,
    )?;
    write_log(member_dir, (id, cluster_id), &voters)
}

/// Empty if the cluster had not agreed on a version.
fn cluster_version(database: &Database) -> Result<String, crate::Error> {
    for row in database.rows("cluster")? {
        let row = row?;
        if row.key() == b"clusterVersion" {
            return Ok(String::from_utf8_lossy(row.value()).into_owned());
        }
    }
    Ok(String::new())
}

fn describe(voter: &Peer) -> String {
    json!({"id": voter.id, "peerURLs": voter.peer_urls, "name": voter.name}).to_string()
}

fn bucket_names(database: &Database) -> Result<Vec<String>, crate::Error> {
    Rows::from(database, database.page(database.root())?)
        .map(|row| Ok(String::from_utf8_lossy(row?.key()).into_owned()))
        .collect()
}

/// Copies every bucket, and replaces only the members and the consistent index. Like `etcdutl`, this keeps the old
/// cluster's version, downgrade and `confState`.
fn write_database(
    snapshot: &Database,
    path: &Path,
    voters: &[Peer],
    replaces_members: bool,
) -> io::Result<()> {
    let mut writer = Writer::create(path)?;
    let mut buckets = bucket_names(snapshot).map_err(io::Error::other)?;
    buckets.push("members".into());
    buckets.sort();
    buckets.dedup();
    for bucket in buckets.iter().map(String::as_str) {
        writer.bucket(bucket)?;
        if bucket == "members" && replaces_members {
            let mut rows = Vec::from_iter(
                voters
                    .iter()
                    .map(|voter| (format!("{:x}", voter.id), describe(voter))),
            );
            rows.sort();
            rows.iter()
                .try_for_each(|(id, member)| writer.add(id.as_bytes(), member.as_bytes()))?;
            continue;
        }
        for row in snapshot.rows(bucket).map_err(io::Error::other)? {
            let row = row.map_err(io::Error::other)?;
            match (bucket, row.key()) {
                ("meta", b"consistent_index") => {
                    writer.add(row.key(), &(voters.len() as u64).to_be_bytes())?
                }
                ("meta", b"term") => writer.add(row.key(), &TERM.to_be_bytes())?,
                ("members_removed", _) if replaces_members => {}
                _ => writer.add(row.key(), row.value())?,
            }
        }
    }
    writer.finish()?;
    let file = File::options().write(true).open(path)?;
    file.set_len(file.metadata()?.len() - CHECKSUM_BYTES)
}

fn write_log(member_dir: &Path, (id, cluster_id): (u64, u64), voters: &[Peer]) -> io::Result<()> {
    let (index, term) = (voters.len() as u64, TERM);
    let conf_state = || {
        Some(ConfState {
            voters: voters.iter().map(|voter| voter.id).collect(),
            learners: Vec::new(),
        })
    };
    let mut wal = WalWriter::create(&member_dir.join("wal"), id, cluster_id, 0)?;
    wal.snapshot(0, 0)?;
    for (index, voter) in (1..).zip(voters) {
        let data = AddVoter {
            id: voter.id,
            member: describe(voter),
        }
        .encode_to_vec();
        wal.record(
            ENTRY,
            storagepb::Entry {
                r#type: 1,
                term,
                index,
                data,
            }
            .encode_to_vec(),
        )?;
    }
    let state = storagepb::HardState {
        term,
        vote: voters.first().map_or(0, |voter| voter.id),
        commit: index,
    };
    wal.record(STATE, state.encode_to_vec())?;
    wal.record(
        SNAPSHOT,
        WalSnapshot {
            index,
            term,
            voters: conf_state(),
        }
        .encode_to_vec(),
    )?;
    wal.finish_preallocated()?;

    let metadata = Some(SnapshotMetadata {
        voters: conf_state(),
        index,
        term,
    });
    let snapshot = RaftSnapshot {
        v2_store: v2_store(voters).to_string(),
        metadata,
    }
    .encode_to_vec();
    let file = SnapFile {
        crc: crc32c::crc32c(&snapshot),
        snapshot,
    };
    std::fs::write(
        member_dir.join(format!("snap/{term:016x}-{index:016x}.snap")),
        file.encode_to_vec(),
    )
}

/// Before 3.6, etcd reads the members from its v2 store. They have no names there until they start.
fn v2_store(voters: &[Peer]) -> Value {
    let member = |voter: &Peer| {
        let path = format!("/0/members/{:x}", voter.id);
        let key = |name: &str, value: Value| json!({"Path": format!("{path}/{name}"), "Value": value.to_string()});
        let keys = json!({
            "raftAttributes": key("raftAttributes", json!({"peerURLs": voter.peer_urls})),
        });
        (
            format!("{:x}", voter.id),
            json!({"Path": path, "Children": keys}),
        )
    };
    let members =
        json!({"Path": "/0/members", "Children": Value::from_iter(voters.iter().map(member))});
    let top = json!({"0": {"Path": "/0", "Children": {"members": members}}, "1": {"Path": "/1", "Children": {}}});
    json!({"Root": {"Path": "/", "Children": top}})
}
