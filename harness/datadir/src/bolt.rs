//! Reads bbolt files: two meta pages that point to the root, and pages of keys and values.

use std::collections::HashSet;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use sha2::{Digest as _, Sha256};

use crate::{Error, open_regular};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// The sizes of a page header and of a page element.
pub(crate) const HEADER: usize = 16;
pub(crate) const ELEMENT: usize = 16;
/// The size of a meta page's fields, excluding the page header and the checksum.
const META: usize = 56;
/// The page sizes to try if the first meta page is damaged.
const PAGE_SIZES: [u64; 5] = [4096, 8192, 16384, 32768, 65536];
pub(crate) const BRANCH: u16 = 1;
pub(crate) const LEAF: u16 = 2;
/// The flag of a leaf element whose value is a bucket.
pub(crate) const BUCKET: u32 = 1;
/// A tree deeper than this must be corrupt.
pub(crate) const DEPTH_MAX: usize = 64;
/// The size of the SHA-256 that `etcdctl snapshot save` appends to a database.
const CHECKSUM: u64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Meta {
    page_size: u64,
    root: u64,
    freelist: u64,
    /// bbolt's high-water mark: pages with this ID or higher are not in use.
    high_water: u64,
    txid: u64,
}

/// A database, open for reading.
#[derive(Debug)]
pub struct Database {
    path: PathBuf,
    file: File,
    length: u64,
    meta: Meta,
    /// Whether one of the two meta pages is damaged, so that the other is used.
    pub torn: bool,
    /// Whether the snapshot checksum is correct. `None` if the file does not end with one.
    pub checksum: Option<bool>,
    extra_bytes: u64,
}

pub(crate) type Page = Rc<Vec<u8>>;

pub(crate) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    bytes
        .get(at..at + 2)
        .map_or(0, |b| u16::from_le_bytes([b[0], b[1]]))
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let four = bytes.get(at..at + 4).and_then(|b| b.try_into().ok());
    u32::from_le_bytes(four.unwrap_or_default())
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let eight = bytes.get(at..at + 8).and_then(|b| b.try_into().ok());
    u64::from_le_bytes(eight.unwrap_or_default())
}

/// FNV-1a, the checksum of bbolt's meta pages.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

impl Meta {
    fn read(bytes: &[u8]) -> Option<Self> {
        let body = bytes.get(HEADER..HEADER + META)?;
        let meta = Self {
            page_size: u32_at(body, 8).into(),
            root: u64_at(body, 16),
            freelist: u64_at(body, 32),
            high_water: u64_at(body, 40),
            txid: u64_at(body, 48),
        };
        let sound = u32_at(body, 0) == MAGIC
            && u32_at(body, 4) == VERSION
            && PAGE_SIZES.contains(&meta.page_size)
            && u64_at(bytes, HEADER + META) == fnv(body);
        sound.then_some(meta)
    }
}

pub(crate) fn meta_page(id: u64, page_size: usize, root: u64, high_water: u64) -> Vec<u8> {
    const META_PAGE: u64 = 0x4;
    const FREELIST: u64 = 2;
    let size = u32::try_from(page_size).unwrap_or_default();
    let mut body = [MAGIC, VERSION, size, 0].map(u32::to_le_bytes).concat();
    body.extend(
        [root, 0, FREELIST, high_water, id]
            .map(u64::to_le_bytes)
            .concat(),
    );
    let checksum = fnv(&body);
    let header = [id, META_PAGE].map(u64::to_le_bytes).concat();
    let mut page = [header, body, checksum.to_le_bytes().to_vec()].concat();
    page.resize(page_size, 0);
    page
}

impl Database {
    /// Opens a database or a snapshot of one.
    /// Fails if the file is not a bbolt database, or both meta pages are damaged.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let file = open_regular(path).map_err(Error::io(path))?;
        let length = file.metadata().map_err(Error::io(path))?.len();
        let meta_at = |at: u64| {
            let mut bytes = [0; HEADER + META + 8];
            file.read_exact_at(&mut bytes, at).ok()?;
            Meta::read(&bytes)
        };
        let first = meta_at(0);
        let sizes = first.map_or(PAGE_SIZES.to_vec(), |meta| vec![meta.page_size]);
        let second = sizes.into_iter().find_map(|size| {
            let meta = meta_at(size)?;
            (meta.page_size == size).then_some(meta)
        });
        let newest = first.into_iter().chain(second).max_by_key(|meta| meta.txid);
        let Some(meta) = newest else {
            return Err(Error::NotEtcd {
                path: path.to_owned(),
                why: match length {
                    0 => "the file is empty".into(),
                    _ => "this is not an etcd database, or both meta pages are damaged".into(),
                },
            });
        };
        let mut database = Self {
            path: path.to_owned(),
            file,
            length,
            meta,
            torn: first.is_none() || second.is_none(),
            checksum: None,
            extra_bytes: 0,
        };
        // A snapshot's checksum follows its last page, whatever was appended later.
        let allocated = meta.high_water.saturating_mul(meta.page_size);
        let extra_bytes = length.saturating_sub(allocated).saturating_sub(CHECKSUM);
        if extra_bytes > 0 && database.has_checksum_at(allocated)? {
            database.length = allocated;
            database.extra_bytes = extra_bytes;
        } else if length % meta.page_size == CHECKSUM {
            database.length -= CHECKSUM;
            database.checksum = Some(database.has_checksum_at(database.length)?);
        }
        Ok(database)
    }

    /// Opens a database whose meta pages are both lost, so that it can be salvaged. Guesses the page size by counting,
    /// for each candidate, the pages whose header holds their own ID. `None` if there is no such page.
    pub(crate) fn open_without_meta(path: &Path) -> Option<Self> {
        const SAMPLED_PAGES: u64 = 1024;
        let file = open_regular(path).ok()?;
        let length = file.metadata().ok()?.len();
        let is_page = |size: u64, id: u64| {
            let mut header = [0; HEADER];
            file.read_exact_at(&mut header, id * size).is_ok()
                && u64_at(&header, 0) == id
                && matches!(u16_at(&header, 8), BRANCH | LEAF)
        };
        let pages = |size| (2..SAMPLED_PAGES).filter(|id| is_page(size, *id)).count();
        let (found, page_size) = PAGE_SIZES
            .map(|size| (pages(size), size))
            .into_iter()
            .max()?;
        let meta = Meta {
            page_size,
            root: 0,
            freelist: u64::MAX,
            high_water: length / page_size,
            txid: 0,
        };
        (found > 0).then(|| Self {
            path: path.to_owned(),
            file,
            length: meta.high_water * page_size,
            meta,
            torn: true,
            checksum: None,
            extra_bytes: 0,
        })
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    pub fn has_bucket(&self, name: &str) -> Result<bool, Error> {
        for row in Rows::from(self, self.page(self.meta.root)?) {
            if row?.key() == name.as_bytes() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The database's size in bytes, excluding a snapshot checksum.
    pub fn size(&self) -> u64 {
        self.length
    }

    /// The number of bytes that follow a correct snapshot checksum. etcd does not restore a file that has any.
    pub fn extra_bytes(&self) -> u64 {
        self.extra_bytes
    }

    /// Whether the SHA-256 of the file's first `end` bytes follows them.
    fn has_checksum_at(&self, end: u64) -> Result<bool, Error> {
        let mut saved = [0; CHECKSUM as usize];
        let read = self.file.read_exact_at(&mut saved, end);
        read.map_err(Error::io(&self.path))?;
        // A member's database has zeros here, and need not be hashed.
        if saved == [0; CHECKSUM as usize] {
            return Ok(false);
        }
        let mut hash = Sha256::new();
        let mut chunk = vec![0; 1 << 20];
        let mut at = 0;
        while at < end {
            let length = (end - at).min(chunk.len() as u64) as usize;
            let part = &mut chunk[..length];
            let read = self.file.read_exact_at(part, at);
            read.map_err(Error::io(&self.path))?;
            hash.update(&*part);
            at += length as u64;
        }
        Ok(hash.finalize().as_slice() == saved)
    }

    fn damaged(&self, at: u64, why: impl Into<String>) -> Error {
        Error::Damaged {
            path: self.path.clone(),
            at,
            why: why.into(),
        }
    }

    pub(crate) fn damaged_page(&self, id: u64, why: String) -> Error {
        self.damaged(id.saturating_mul(self.meta.page_size), why)
    }

    pub(crate) fn reached_twice(&self, id: u64) -> Error {
        let why = format!("page {id} is referenced twice, so another page is lost");
        self.damaged_page(id, why)
    }

    pub(crate) fn root(&self) -> u64 {
        self.meta.root
    }

    pub fn page_size(&self) -> u64 {
        self.meta.page_size
    }

    /// The number of allocated pages. The file may be longer.
    pub fn page_count(&self) -> u64 {
        self.meta.high_water
    }

    /// The page of the freelist. etcd on Linux stores none, and rebuilds it at startup.
    pub(crate) fn freelist(&self) -> Option<u64> {
        Some(self.meta.freelist).filter(|id| *id != u64::MAX)
    }

    /// Reports damaged meta pages, a wrong checksum and a wrong file size.
    pub(crate) fn file_defects(&self) -> Vec<Error> {
        let size = self.meta.page_size;
        let is_cut = !self.length.is_multiple_of(size) || self.length / size < self.meta.high_water;
        let defects = [
            (
                self.torn,
                0,
                "a meta page is damaged, so the last transaction may be lost",
            ),
            (
                self.checksum == Some(false),
                self.length,
                "the snapshot's checksum is wrong, so any key or value may have changed",
            ),
            (
                is_cut,
                self.length,
                "the file is truncated or has extra bytes, so a snapshot's checksum cannot be verified",
            ),
        ];
        let found = defects.into_iter().filter(|(applies, ..)| *applies);
        found.map(|(_, at, why)| self.damaged(at, why)).collect()
    }

    /// Reads a page with its overflow pages.
    pub(crate) fn page(&self, id: u64) -> Result<Page, Error> {
        let size = self.meta.page_size;
        let at = id.saturating_mul(size);
        if id >= self.meta.high_water || at.saturating_add(size) > self.length {
            let why = format!("page {id} is past the end of the file, which is truncated");
            return Err(self.damaged(self.length, why));
        }
        let mut bytes = vec![0; size as usize];
        let read = self.file.read_exact_at(&mut bytes, at);
        read.map_err(Error::io(&self.path))?;
        if u64_at(&bytes, 0) != id {
            return Err(self.damaged(at, format!("page {id} has the wrong ID in its header")));
        }
        let overflow = u64::from(u32_at(&bytes, 12));
        if overflow > 0 {
            let whole = (overflow + 1).saturating_mul(size);
            if at.saturating_add(whole) > self.length {
                return Err(self.damaged(at + 12, format!("page {id} is longer than the file")));
            }
            bytes.resize(whole as usize, 0);
            let read = self
                .file
                .read_exact_at(&mut bytes[size as usize..], at + size);
            read.map_err(Error::io(&self.path))?;
        }
        Ok(Rc::new(bytes))
    }

    /// Iterates over a bucket in key order. A missing bucket has no rows.
    pub fn rows(&self, bucket: &str) -> Result<Rows<'_>, Error> {
        for row in Rows::from(self, self.page(self.meta.root)?) {
            let row = row?;
            if row.key() != bucket.as_bytes() || !row.is_bucket {
                continue;
            }
            let root = u64_at(row.value(), 0);
            return Ok(match root {
                // A small bucket is stored inline, as a page inside its value.
                0 => Rows::from(
                    self,
                    Rc::new(row.value().get(HEADER..).unwrap_or_default().to_vec()),
                ),
                root => Rows::from(self, self.page(root)?),
            });
        }
        Ok(Rows {
            database: self,
            open: Vec::new(),
            visited: HashSet::new(),
        })
    }
}

/// A key and its value. Clones share the underlying page.
#[derive(Clone, Debug)]
pub struct Row {
    page: Page,
    key: Range<usize>,
    value: Range<usize>,
    pub(crate) is_bucket: bool,
}

impl Row {
    pub(crate) fn page_id(&self) -> u64 {
        u64_at(&self.page, 0)
    }

    pub fn key(&self) -> &[u8] {
        &self.page[self.key.clone()]
    }

    pub fn value(&self) -> &[u8] {
        &self.page[self.value.clone()]
    }
}

/// An iterator over a bucket in key order. It ends after the first error.
#[derive(Debug)]
pub struct Rows<'d> {
    database: &'d Database,
    /// The path of pages from the root, each with the index of its next element.
    open: Vec<(Page, usize)>,
    /// The IDs of the pages visited so far, to detect cycles and pages that are referenced twice.
    visited: HashSet<u64>,
}

impl<'d> Rows<'d> {
    pub(crate) fn from(database: &'d Database, root: Page) -> Self {
        Self {
            database,
            open: vec![(root, 0)],
            visited: HashSet::new(),
        }
    }

    /// Checks that a key or value lies within its page, and returns its range.
    fn within(&self, page: &Page, from: usize, length: usize) -> Result<Range<usize>, Error> {
        let end = from.checked_add(length).filter(|end| *end <= page.len());
        let wrong = || {
            let at = u64_at(page, 0).saturating_mul(self.database.meta.page_size);
            self.database
                .damaged(at, "a key or value extends past its page")
        };
        end.map(|end| from..end).ok_or_else(wrong)
    }

    fn step(&mut self) -> Result<Option<Row>, Error> {
        while let Some((page, next)) = self.open.last_mut() {
            let (page, number) = (page.clone(), *next);
            *next += 1;
            if number >= usize::from(u16_at(&page, 10)) {
                self.open.pop();
                continue;
            }
            let at = HEADER + number * ELEMENT;
            self.within(&page, at, ELEMENT)?;
            match u16_at(&page, 8) {
                LEAF => {
                    let field = |n: usize| u32_at(&page, at + 4 * n) as usize;
                    let key = self.within(&page, at + field(1), field(2))?;
                    let value = self.within(&page, key.end, field(3))?;
                    let is_bucket = u32_at(&page, at) & BUCKET != 0;
                    return Ok(Some(Row {
                        page,
                        key,
                        value,
                        is_bucket,
                    }));
                }
                BRANCH => {
                    let id = u64_at(&page, at + 8);
                    let place = u64_at(&page, 0).saturating_mul(self.database.meta.page_size);
                    if self.open.len() > DEPTH_MAX {
                        return Err(self.database.damaged(place, "the page tree has a cycle"));
                    }
                    if !self.visited.insert(id) {
                        return Err(self.database.reached_twice(id));
                    }
                    self.open.push((self.database.page(id)?, 0));
                }
                kind => {
                    let place = u64_at(&page, 0).saturating_mul(self.database.meta.page_size);
                    let why = format!("expected a branch or leaf page, found type {kind:#x}");
                    return Err(self.database.damaged(place + 8, why));
                }
            }
        }
        Ok(None)
    }
}

impl Iterator for Rows<'_> {
    type Item = Result<Row, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.step();
        if next.is_err() {
            self.open.clear();
        }
        next.transpose()
    }
}
