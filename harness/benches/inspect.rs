//! The time and peak memory of `gauntlet inspect` at one and ten times the size: on two snapshots with many small
//! revisions, and on three data directories with whole WALs. The files are written below `CARGO_TARGET_TMPDIR`.
//!
//! `cargo bench -p gauntlet --bench inspect`, with `-- snapshots` or `-- members` for only one of the two.
//!
//! On two vCPUs, three members with 20,000 revisions (78 MiB each) take 1.9 s of processor time and 24 MiB.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;
use std::{fs, io};

use api::pb::etcdserverpb::PutRequest;
use api::pb::mvccpb::KeyValue;
use api::pb::storagepb::InternalRequest;
use datadir::{WalWriter, Writer};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use prost::Message as _;

/// Entry N writes revision N + 1.
#[derive(Clone, Copy)]
struct History {
    entries: i64,
    keys: i64,
    value_bytes: usize,
}

impl History {
    fn key_value(self, index: i64) -> KeyValue {
        KeyValue {
            key: format!("key/{}", (index - 1) % self.keys).into_bytes(),
            create_revision: 2 + (index - 1) % self.keys,
            mod_revision: index + 1,
            version: 1 + (index - 1) / self.keys,
            value: format!("{index:010}")
                .repeat(self.value_bytes / 10)
                .into_bytes(),
            lease: 0,
        }
    }

    fn write_database(self, to: &Path) -> io::Result<()> {
        let mut writer = Writer::create(to)?;
        writer.bucket("key")?;
        for index in 1..=self.entries {
            let name = [&(index + 1).to_be_bytes()[..], b"_", &[0; 8]].concat();
            writer.add(&name, &self.key_value(index).encode_to_vec())?;
        }
        writer.bucket("meta")?;
        writer.add(b"consistent_index", &self.entries.to_be_bytes())?;
        writer.finish()
    }

    fn write_wal(self, dir: &Path, member_id: u64) -> io::Result<()> {
        let mut writer = WalWriter::create(dir, member_id, 1, 0)?;
        for index in 1..=self.entries {
            let KeyValue { key, value, .. } = self.key_value(index);
            let put = Some(PutRequest {
                key,
                value,
                ..Default::default()
            });
            writer.request(
                1,
                index.cast_unsigned(),
                InternalRequest {
                    put,
                    ..Default::default()
                },
            )?;
            writer.commit(1, index.cast_unsigned())?;
        }
        writer.finish().map(drop)
    }
}

/// Prints the cost of inspecting `count` members with this history, and returns the processor time in seconds.
fn measure(history: History, count: u64, has_wal: bool) -> io::Result<f64> {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let database = dir.path().join("original");
    history.write_database(&database)?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_gauntlet"));
    command.arg("inspect").stdout(Stdio::null());
    for id in 1..=count {
        let member = dir.path().join(format!("m{id}"));
        if has_wal {
            history.write_wal(&member.join("member/wal"), id)?;
            fs::create_dir(member.join("member/snap"))?;
            fs::copy(&database, member.join("member/snap/db"))?;
        } else {
            fs::copy(&database, &member)?;
        }
        command.arg(member);
    }
    let usage = || getrusage(UsageWho::RUSAGE_CHILDREN);
    let (before, began) = (usage()?, Instant::now());
    assert_eq!(command.status()?.code(), Some(0), "the members are healthy");
    let after = usage()?;
    let time = after.user_time() + after.system_time() - before.user_time() - before.system_time();
    let seconds = time.num_milliseconds() as f64 / 1000.0;
    println!(
        "{count} × {} revisions, {} MiB: {:.1} s, {seconds:.1} s of processor time, at most {} MiB of memory so far",
        history.entries,
        database.metadata()?.len() >> 20,
        began.elapsed().as_secs_f64(),
        after.max_rss() >> 10,
    );
    Ok(seconds)
}

fn main() -> io::Result<()> {
    let only = std::env::args()
        .skip(1)
        .find(|argument| !argument.starts_with('-'));
    let snapshots = History {
        entries: 1_000_000,
        keys: 100_000,
        value_bytes: 100,
    };
    let members = History {
        entries: 20_000,
        keys: i64::MAX,
        value_bytes: 3000,
    };
    for (name, small, count) in [("snapshots", snapshots, 2), ("members", members, 3)] {
        let large = History {
            entries: 10 * small.entries,
            ..small
        };
        if only.as_ref().is_none_or(|only| only == name) {
            let small = measure(small, count, name == "members")?;
            let large = measure(large, count, name == "members")?;
            println!(
                "{name}: ten times the size takes {:.1} times the time",
                large / small
            );
        }
    }
    Ok(())
}
