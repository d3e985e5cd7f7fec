//! Writes what can still be read of a database into a new one, as a snapshot that `etcdutl snapshot restore` takes.

use std::io;
use std::path::Path;

use crate::writer::Writer;
use crate::{Database, Error};

/// The buckets that etcd has.
const BUCKETS: [&str; 10] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "cluster",
    "key",
    "lease",
    "members",
    "members_removed",
    "meta",
];
/// Errors that are listed.
const LISTED_MAX: usize = 10;

/// The result of a salvage.
#[derive(Debug, Default)]
pub struct Salvaged {
    /// Revisions of keys that were written.
    pub revisions: u64,
    /// What could not be read: the first errors, and how many there are.
    pub damaged: Vec<Error>,
    pub damages: u64,
}

impl Salvaged {
    fn skipped(&mut self, error: Error) {
        self.damages += 1;
        if self.damaged.len() < LISTED_MAX {
            self.damaged.push(error);
        }
    }
}

/// Copies every row that can be read to a new file.
/// Fails when that cannot be written.
pub fn salvage(database: &Database, to: &Path) -> Result<Salvaged, Error> {
    let mut salvaged = Salvaged::default();
    let written = write(database, to, &mut salvaged);
    written.map_err(Error::io(to))?;
    Ok(salvaged)
}

fn write(database: &Database, to: &Path, salvaged: &mut Salvaged) -> io::Result<()> {
    let mut writer = Writer::create(to)?;
    for name in BUCKETS {
        let mut rows = match database.rows(name) {
            Ok(rows) => rows,
            Err(error) => {
                salvaged.skipped(error);
                continue;
            }
        };
        writer.bucket(name)?;
        while let Some(row) = rows.next_readable(&mut |error| salvaged.skipped(error)) {
            salvaged.revisions += u64::from(name == "key");
            writer.add(row.key(), row.value())?;
        }
    }
    writer.finish()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::bolt::LEAF;
    use crate::writer::PAGE;

    /// A database with these rows in its bucket `key`.
    fn database(rows: &[(Vec<u8>, Vec<u8>)], to: &Path) -> Database {
        let mut writer = Writer::create(to).unwrap();
        writer.bucket("key").unwrap();
        for (key, value) in rows {
            writer.add(key, value).unwrap();
        }
        writer.finish().unwrap();
        Database::open(to).unwrap()
    }

    fn rows_of(database: &Database) -> Vec<(Vec<u8>, Vec<u8>)> {
        let rows = database.rows("key").unwrap().map(Result::unwrap);
        rows.map(|row| (row.key().to_vec(), row.value().to_vec()))
            .collect()
    }

    #[test]
    fn readable_data_is_salvaged_and_the_rest_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let row = |n: u32| {
            let value = if n % 100 == 7 {
                vec![7; 9000]
            } else {
                vec![7; 50]
            };
            (n.to_be_bytes().to_vec(), value)
        };
        let rows: Vec<_> = (0..5_000).map(row).collect();
        let (from, to) = (dir.path().join("db"), dir.path().join("new"));
        let whole = database(&rows, &from);
        assert_eq!(rows_of(&whole), rows);
        let salvaged = salvage(&whole, &to).unwrap();
        assert_eq!((salvaged.revisions, salvaged.damages), (5_000, 0));
        let new = Database::open(&to).unwrap();
        assert_eq!((rows_of(&new), new.checksum), (rows.clone(), Some(true)));
        assert!(salvage(&whole, &to).is_err(), "no file is written over");

        // A leaf in the middle is gone.
        let mut bytes = std::fs::read(&from).unwrap();
        let mut pages = bytes.chunks_mut(PAGE).zip(0_u64..).skip(40);
        let is_leaf = |(page, id): &(&mut [u8], u64)| {
            let start = [&id.to_le_bytes()[..], &LEAF.to_le_bytes()].concat();
            page.starts_with(&start)
        };
        let (leaf, _) = pages.find(is_leaf).unwrap();
        leaf.fill(0xff);
        std::fs::write(&from, bytes).unwrap();
        std::fs::remove_file(&to).unwrap();
        let salvaged = salvage(&Database::open(&from).unwrap(), &to).unwrap();
        assert!(salvaged.damages > 0 && salvaged.revisions > 4_800);
        let left = rows_of(&Database::open(&to).unwrap());
        assert_eq!(left.len() as u64, salvaged.revisions);
        assert!(left.iter().all(|row| rows.contains(row)));
    }

    /// Whatever is wrong with a file, it is read to an end.
    #[test]
    fn damaged_files_end_in_rows_or_errors() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("db"), dir.path().join("damaged"));
        let row = |n: u32| (n.to_be_bytes().to_vec(), vec![7; n as usize % 300]);
        drop(database(&(0..1_000).map(row).collect::<Vec<_>>(), &from));
        let whole = std::fs::read(&from).unwrap();
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        let mut draw = |below: usize| rng.random_range(0..below);
        for _ in 0..1_000 {
            let mut bytes = whole.clone();
            for _ in 0..=draw(8) {
                // Headers of pages say most.
                let place = draw(bytes.len() / PAGE) * PAGE + draw(64);
                bytes[place] = draw(256) as u8;
            }
            bytes.truncate(bytes.len() - draw(2) * draw(whole.len()));
            std::fs::write(&to, bytes).unwrap();
            if let Ok(database) = Database::open(&to)
                && let Ok(rows) = database.rows("key")
            {
                assert!(rows.count() < 1_000_000);
            }
        }
    }
}
