//! Encodes and decodes WAL frames. A frame is one checksummed write that holds several records.

use anyhow::{Context as _, bail};
use protobuf::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState};

use super::super::Identity;

const MAGIC: [u8; 4] = *b"gwal";
/// The size of a frame header: magic number, length and checksum.
const HEADER_BYTES: usize = 12;

const IDENTITY: u8 = 1;
const ENTRY: u8 = 2;
const HARD_STATE: u8 = 3;
const SNAPSHOT: u8 = 4;

/// The metadata of a raft snapshot. All entries up to `index` are in the state machine's database.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in super::super) struct SnapshotMeta {
    pub(in super::super) index: u64,
    pub(in super::super) term: u64,
    pub(in super::super) conf: ConfState,
}

impl SnapshotMeta {
    pub(in super::super) fn encode(&self) -> std::io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        bytes.extend(self.index.to_le_bytes());
        bytes.extend(self.term.to_le_bytes());
        bytes.extend(self.conf.write_to_bytes()?);
        Ok(bytes)
    }

    pub(in super::super) fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        let (index, rest) = number(bytes)?;
        let (term, rest) = number(rest)?;
        Ok(Self {
            index,
            term,
            conf: ConfState::parse_from_bytes(rest)?,
        })
    }
}

pub(super) enum Record {
    Identity(Identity),
    Entry(Entry),
    HardState(HardState),
    SnapshotMeta(SnapshotMeta),
}

/// A frame being built: space for the header, followed by records (type, length, body).
pub(super) struct Frame(Vec<u8>);

impl Default for Frame {
    fn default() -> Self {
        Self(vec![0; HEADER_BYTES])
    }
}

impl Frame {
    fn record(&mut self, kind: u8, body: &[u8]) {
        self.0.push(kind);
        self.0.extend((body.len() as u32).to_le_bytes());
        self.0.extend_from_slice(body);
    }

    pub(super) fn identity(&mut self, identity: &Identity) {
        let mut body = [0; 16];
        body[..8].copy_from_slice(&identity.id.to_le_bytes());
        body[8..].copy_from_slice(&identity.cluster_id.to_le_bytes());
        self.record(IDENTITY, &body);
    }

    pub(super) fn entry(&mut self, entry: &Entry) -> std::io::Result<()> {
        self.0.push(ENTRY);
        self.0.extend(entry.compute_size().to_le_bytes());
        entry.write_to_vec(&mut self.0)?;
        Ok(())
    }

    pub(super) fn hard_state(&mut self, state: &HardState) -> std::io::Result<()> {
        self.record(HARD_STATE, &state.write_to_bytes()?);
        Ok(())
    }

    pub(super) fn meta(&mut self, meta: &SnapshotMeta) -> std::io::Result<()> {
        self.record(SNAPSHOT, &meta.encode()?);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        let length = (self.0.len() - HEADER_BYTES) as u32;
        let crc = crc32fast::hash(&self.0[HEADER_BYTES..]);
        self.0[..4].copy_from_slice(&MAGIC);
        self.0[4..8].copy_from_slice(&length.to_le_bytes());
        self.0[8..HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
        self.0
    }
}

/// Splits off the first frame. Returns its body and the remaining bytes, or `None` if it is invalid.
pub(super) fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let head = bytes.get(..HEADER_BYTES)?;
    let field = |at: usize| u32::from_le_bytes(head[at..at + 4].try_into().unwrap_or_default());
    let body = bytes.get(HEADER_BYTES..HEADER_BYTES.checked_add(field(4) as usize)?)?;
    let good = head[..4] == MAGIC && !body.is_empty() && crc32fast::hash(body) == field(8);
    good.then(|| (body, &bytes[HEADER_BYTES + body.len()..]))
}

/// Whether a valid frame starts at any offset in `bytes`.
pub(super) fn good_frame_in(bytes: &[u8]) -> bool {
    bytes
        .windows(MAGIC.len())
        .enumerate()
        .any(|(at, window)| window == MAGIC && split(&bytes[at..]).is_some())
}

pub(super) fn records(mut body: &[u8]) -> anyhow::Result<Vec<Record>> {
    let mut records = Vec::new();
    while let Some((&kind, rest)) = body.split_first() {
        let (length, rest) = rest.split_first_chunk().context("a record has no length")?;
        let (payload, rest) = rest
            .split_at_checked(u32::from_le_bytes(*length) as usize)
            .context("a record is longer than its frame")?;
        records.push(match kind {
            IDENTITY => {
                let (id, rest) = number(payload)?;
                let (cluster_id, _) = number(rest)?;
                Record::Identity(Identity { id, cluster_id })
            }
            ENTRY => Record::Entry(Entry::parse_from_bytes(payload)?),
            HARD_STATE => Record::HardState(HardState::parse_from_bytes(payload)?),
            SNAPSHOT => Record::SnapshotMeta(SnapshotMeta::decode(payload)?),
            kind => bail!("a record has unknown type {kind}"),
        });
        body = rest;
    }
    Ok(records)
}

fn number(bytes: &[u8]) -> anyhow::Result<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk().context("a record is too short")?;
    Ok((u64::from_le_bytes(*number), rest))
}
