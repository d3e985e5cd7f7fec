//! Compares running members key by key at one revision, using only read requests.
//!
//! HashKV would need only one request, but it blocks a member's writes while it runs. Instead, members are read in
//! pages of about a megabyte. Each page is followed by a pause as long as the request took, so members are loaded at
//! most half of the time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::errors::{is_auth_failed, is_compacted};
use api::pb::etcdserverpb as pb;
use api::pb::mvccpb::KeyValue;
use checker::history::Bytes;
use client::connect::{ConnectOptions, MemberConnection, explain as why, within};
use reports::inspection::{Inspection, Key, Member, Verdict, Wrong};
use tonic::Status;

use crate::values::{KEYS_MAX, shown_value};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The target size of a page and the maximum size of a response, in bytes.
const PAGE_BYTES: usize = 1 << 20;
const MAX_RESPONSE_BYTES: usize = 1 << 30;
const PAGE_KEYS: std::ops::RangeInclusive<i64> = 16..=10_000;
/// Attempts to read a page whose revision keeps being compacted.
const TRIES: u32 = 5;

struct MemberClient {
    name: String,
    connection: MemberConnection,
    /// The newest revision seen in its responses.
    revision: i64,
}

/// Compares the members at these endpoints. Fails if an address or a certificate is invalid, or if authentication
/// fails.
pub async fn inspect(options: &ConnectOptions) -> anyhow::Result<Inspection> {
    let mut found = Inspection {
        running: true,
        ..Inspection::default()
    };
    let mut members = Vec::new();
    let mut ids = BTreeMap::new();
    for connection in options.connect()? {
        let mut member = MemberClient {
            name: connection.address.clone(),
            connection,
            revision: 0,
        };
        let mut described = Member {
            name: member.name.clone(),
            ..Member::default()
        };
        let status = match member.connection.log_in().await {
            Err(status) if is_auth_failed(status.code() as i32, status.message()) => {
                anyhow::bail!("{} rejected --user: {}", member.name, status.message())
            }
            Err(status) => Err(status),
            Ok(()) => member.status().await,
        };
        match status {
            Ok(status) => {
                described.release = status.version;
                described.noted = status.raft_applied_index;
                described.last_entry = status.raft_index;
                described.notes = status.errors;
                let header = status.header.unwrap_or_default();
                ids.insert(header.cluster_id, member.name.clone());
                members.push((found.members.len(), member));
            }
            Err(status) => found.missing.push(format!(
                "{} could not be queried: {}.",
                member.name,
                why(&status)
            )),
        }
        found.members.push(described);
    }
    if ids.len() > 1 {
        let names = ids.into_values().collect::<Vec<_>>().join(" and ");
        let why =
            format!("{names} belong to different clusters: compare members of the same cluster.");
        found.missing.push(why);
        return Ok(found);
    }
    if let Some((_, member)) = members.first_mut() {
        let listed = member.members().await.unwrap_or(0);
        if listed > found.members.len() {
            let why = format!(
                "The cluster has {listed} members, but --endpoints names {}.",
                found.members.len()
            );
            found.missing.push(why);
        }
    }
    if members.len() < 2 {
        let why = "At least two members must respond for a comparison.";
        found.missing.push(why.into());
        return Ok(found);
    }
    compare(&mut found, &mut members).await?;
    for (at, member) in &members {
        found.members[*at].revision = member.revision;
    }
    let asked_all = members.len() == found.members.len();
    found.verdict = match found.keys_differ {
        0 if asked_all => Verdict::Same,
        0 => Verdict::Unknown,
        _ => Verdict::Differ,
    };
    if found.keys_differ > 0 {
        found.missing.push("To find the revision and the request at which they diverged, copy the data directories and pass the copies to `gauntlet inspect`.".into());
    }
    Ok(found)
}

/// Compares all keys, one page at a time, each page at a revision that every member has.
async fn compare(
    found: &mut Inspection,
    members: &mut [(usize, MemberClient)],
) -> anyhow::Result<()> {
    let (mut from, mut keys) = (vec![0], *PAGE_KEYS.start() * 16);
    loop {
        let pages = same_revision(members, &from, keys).await?;
        // If a member has extra keys, its page ends at an earlier key.
        let ends = pages.iter().filter(|page| page.more);
        let end = ends
            .filter_map(|page| page.kvs.last())
            .map(|kv| kv.key.clone())
            .min();
        let mut rows: BTreeMap<&[u8], Vec<Option<&KeyValue>>> = BTreeMap::new();
        let mut bytes = 0;
        for (place, page) in pages.iter().enumerate() {
            for kv in &page.kvs {
                bytes += kv.key.len() + kv.value.len();
                if end.as_ref().is_none_or(|end| kv.key <= *end) {
                    rows.entry(&kv.key)
                        .or_insert_with(|| vec![None; pages.len()])[place] = Some(kv);
                }
            }
        }
        for (key, held) in rows {
            found.keys_all += 1;
            if held.iter().any(|kv| *kv != held[0]) {
                record_difference(found, members, key, &held);
            }
        }
        let Some(end) = end else { return Ok(()) };
        let each = bytes
            / pages
                .iter()
                .map(|page| page.kvs.len())
                .sum::<usize>()
                .max(1);
        keys = i64::try_from(PAGE_BYTES / each.max(1)).unwrap_or(i64::MAX);
        keys = keys.clamp(*PAGE_KEYS.start(), *PAGE_KEYS.end());
        from = [end, vec![0]].concat();
    }
}

/// Reads a page from each member at the newest revision that all of them have.
async fn same_revision(
    members: &mut [(usize, MemberClient)],
    from: &[u8],
    keys: i64,
) -> anyhow::Result<Vec<pb::RangeResponse>> {
    let mut compacted = None;
    for _ in 0..TRIES {
        let revisions = members.iter().map(|(_, member)| member.revision);
        let revision = revisions.min().unwrap_or(0);
        let mut pages = Vec::new();
        for (_, member) in members.iter_mut() {
            match member.page(from, keys, revision).await {
                Ok(page) => pages.push(page),
                Err(status) if is_compacted(status.code() as i32, status.message()) => {
                    compacted = Some((member.name.clone(), revision));
                    break;
                }
                Err(status) => anyhow::bail!("{}: {}", member.name, why(&status)),
            }
        }
        if pages.len() == members.len() {
            return Ok(pages);
        }
        for (_, member) in members.iter_mut() {
            let status = member.status().await;
            status.map_err(|status| anyhow::anyhow!("{}: {}", member.name, why(&status)))?;
        }
    }
    let (name, revision) = compacted.unwrap_or_default();
    anyhow::bail!(
        "{name} has compacted revision {revision}, but another member has not advanced past it: that member is far behind or stuck"
    )
}

fn record_difference(
    found: &mut Inspection,
    members: &[(usize, MemberClient)],
    key: &[u8],
    held: &[Option<&KeyValue>],
) {
    found.keys_differ += 1;
    let alike = |kv: &Option<&KeyValue>| held.iter().filter(|other| *other == kv).count();
    let has_majority = held.iter().any(|kv| 2 * alike(kv) > held.len());
    for ((at, _), kv) in members.iter().zip(held) {
        if has_majority && 2 * alike(kv) < held.len() {
            found.members[*at].wrong = Some(Wrong::Otherwise { instead: None });
        }
    }
    if found.keys.len() == KEYS_MAX {
        return;
    }
    let mut values = vec![None; found.members.len()];
    for ((at, _), kv) in members.iter().zip(held) {
        let others = || held.iter().flatten().map(|kv| kv.value.as_slice());
        values[*at] = kv.map(|kv| {
            let value = Bytes::from(kv.value.clone());
            shown_value(&value, kv.mod_revision, kv.version, others())
        });
    }
    found.keys.push(Key {
        key: Bytes::from(key.to_vec()).to_string(),
        values,
    });
}

impl MemberClient {
    fn update_revision(&mut self, header: Option<&pb::ResponseHeader>) {
        let revision = header.map_or(0, |header| header.revision);
        self.revision = self.revision.max(revision);
    }

    async fn status(&mut self) -> Result<pb::StatusResponse, Status> {
        let status = self.connection.status().await?;
        self.update_revision(status.header.as_ref());
        Ok(status)
    }

    /// The number of members in the cluster, according to this member.
    async fn members(&mut self) -> Result<usize, Status> {
        let mut client =
            pb::cluster_client::ClusterClient::new(self.connection.session.channel().clone());
        let message = pb::MemberListRequest {
            linearizable: false,
        };
        let listed = within(
            RESPONSE_TIMEOUT,
            client.member_list(self.connection.session.with_token(message)),
        )
        .await?;
        Ok(listed.into_inner().members.len())
    }

    async fn page(
        &mut self,
        from: &[u8],
        keys: i64,
        revision: i64,
    ) -> Result<pb::RangeResponse, Status> {
        let start = Instant::now();
        let mut client = pb::kv_client::KvClient::new(self.connection.session.channel().clone())
            .max_decoding_message_size(MAX_RESPONSE_BYTES);
        let message = pb::RangeRequest {
            key: from.to_vec(),
            range_end: vec![0],
            limit: keys,
            revision,
            serializable: true,
            ..Default::default()
        };
        let page = within(
            RESPONSE_TIMEOUT,
            client.range(self.connection.session.with_token(message)),
        )
        .await?
        .into_inner();
        self.update_revision(page.header.as_ref());
        tokio::time::sleep(start.elapsed()).await;
        Ok(page)
    }
}
