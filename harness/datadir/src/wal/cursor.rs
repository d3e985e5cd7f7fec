//! Follows a WAL file while it is being written.

use std::io;
use std::path::Path;

use api::pb::storagepb::{Entry, HardState, Metadata, SnapshotMark};
use prost::Message as _;

use super::frames::FrameReader;
use super::{ENTRY, METADATA, SNAPSHOT, STATE};
use crate::ConfState;

#[derive(Clone, Debug, PartialEq)]
pub enum WalRecord {
    Metadata(Metadata),
    Entry(Entry),
    State(HardState),
    Snapshot(SnapshotMark),
    /// Precedes a [`Self::Snapshot`] that lists its members, as those of etcd 3.5 and later do.
    SnapshotMembers {
        index: u64,
        voters: Vec<u64>,
        learners: Vec<u64>,
    },
}

/// `walpb.Snapshot`, with the field that [`SnapshotMark`] omits.
#[derive(prost::Message)]
struct SnapshotWithMembers {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(message, optional, tag = "3")]
    conf_state: Option<ConfState>,
}

fn snapshot_members(data: &[u8]) -> Option<WalRecord> {
    let SnapshotWithMembers { index, conf_state } = SnapshotWithMembers::decode(data).ok()?;
    let ConfState { voters, learners } = conf_state?;
    Some(WalRecord::SnapshotMembers {
        index,
        voters,
        learners,
    })
}

/// The position in one WAL file after the last record that was read.
#[derive(Clone, Debug, Default)]
pub struct WalCursor {
    offset: u64,
    crc: u32,
}

impl WalCursor {
    /// Reads the records that have been completed since the last call.
    pub fn read(&mut self, path: &Path) -> io::Result<Vec<WalRecord>> {
        let mut reader = FrameReader::open(path, self.offset)?;
        let mut records = Vec::new();
        while let Ok(Some(record)) = reader.next(Some(&mut self.crc)) {
            self.offset = reader.offset;
            let data = record.data.as_slice();
            if record.r#type == SNAPSHOT {
                records.extend(snapshot_members(data));
            }
            records.extend(match record.r#type {
                METADATA => Metadata::decode(data).ok().map(WalRecord::Metadata),
                ENTRY => Entry::decode(data).ok().map(WalRecord::Entry),
                STATE => HardState::decode(data).ok().map(WalRecord::State),
                SNAPSHOT => SnapshotMark::decode(data).ok().map(WalRecord::Snapshot),
                _ => None,
            });
        }
        Ok(records)
    }
}
