//! Writes bbolt databases with a trailing SHA-256, like `etcdctl snapshot save`.
//!
//! A new file has two meta pages, an empty freelist, and for each bucket consecutive leaves with branches above them.
//! Sources: bbolt's `page.go`, `node.go` and `meta.go`.

use std::fs::File;
use std::io::{self, BufWriter, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use sha2::{Digest as _, Sha256};

use crate::bolt::{self, BRANCH, BUCKET, ELEMENT, HEADER, LEAF};

pub(crate) const PAGE: usize = 4096;
const FREELIST: u16 = 0x10;

/// Writes a new database. Buckets, and the keys of each, must be added in sorted order.
pub struct Writer {
    pages: PageWriter,
    /// The root bucket: the names and root pages of the finished buckets.
    buckets: TreeBuilder,
    open: Option<(String, TreeBuilder)>,
}

impl Writer {
    /// Creates a file that only its owner can read, like etcd's own databases. Fails if it exists.
    pub fn create(to: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create_new(true).mode(0o600);
        Self::new(options.open(to)?)
    }

    /// Writes to an empty file that is open for reading and writing.
    pub(crate) fn new(file: File) -> io::Result<Self> {
        let mut file = BufWriter::new(file);
        // Reserve the meta and freelist pages, which are written last.
        file.write_all(&[0; 3 * PAGE])?;
        Ok(Self {
            pages: PageWriter { file, next: 3 },
            buckets: TreeBuilder::default(),
            open: None,
        })
    }

    /// Starts a bucket, which receives the keys added after this call.
    pub fn bucket(&mut self, name: &str) -> io::Result<()> {
        if let Some((name, tree)) = self.open.replace((name.to_owned(), TreeBuilder::default())) {
            self.close(&name, tree)?;
        }
        Ok(())
    }

    /// Adds a key to the open bucket.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let Some((_, tree)) = &mut self.open else {
            return Err(io::Error::other("no bucket is open"));
        };
        tree.add(&mut self.pages, 0, key, value)
    }

    fn close(&mut self, name: &str, tree: TreeBuilder) -> io::Result<()> {
        let root = tree.finish(&mut self.pages)?;
        let header = [root.to_le_bytes(), [0; 8]].concat();
        let pages = &mut self.pages;
        self.buckets.add(pages, BUCKET, name.as_bytes(), &header)
    }

    pub fn finish(mut self) -> io::Result<()> {
        if let Some((name, tree)) = self.open.take() {
            self.close(&name, tree)?;
        }
        let root = self.buckets.finish(&mut self.pages)?;
        let high_water = self.pages.next;
        let mut file = self.pages.file.into_inner()?;
        file.seek(SeekFrom::Start(0))?;
        for id in [0_u64, 1] {
            file.write_all(&bolt::meta_page(id, PAGE, root, high_water))?;
        }
        file.write_all(&page(2, FREELIST, 0, 0, &[]))?;
        file.seek(SeekFrom::Start(0))?;
        let (mut hash, mut chunk) = (Sha256::new(), vec![0; 1 << 20]);
        loop {
            match file.read(&mut chunk)? {
                0 => break,
                read => hash.update(&chunk[..read]),
            }
        }
        file.write_all(&hash.finalize())?;
        file.sync_all()
    }
}

struct PageWriter {
    file: BufWriter<File>,
    next: u64,
}

impl PageWriter {
    /// Writes a page with any overflow pages that it needs, and returns its ID.
    fn write(&mut self, kind: u16, count: usize, body: &[u8]) -> io::Result<u64> {
        let id = self.next;
        let overflow = (HEADER + body.len()).div_ceil(PAGE) - 1;
        let page = page(id, kind, count, overflow, body);
        self.file.write_all(&page)?;
        self.next += 1 + overflow as u64;
        Ok(id)
    }
}

fn page(id: u64, kind: u16, count: usize, overflow: usize, body: &[u8]) -> Vec<u8> {
    let mut page = Vec::with_capacity(PAGE * (1 + overflow));
    page.extend(id.to_le_bytes());
    page.extend(kind.to_le_bytes());
    page.extend(u16::try_from(count).unwrap_or(u16::MAX).to_le_bytes());
    page.extend(u32::try_from(overflow).unwrap_or(u32::MAX).to_le_bytes());
    page.extend(body);
    page.resize(PAGE * (1 + overflow), 0);
    page
}

#[derive(Default)]
struct PendingPage(Vec<([u8; 8], Vec<u8>, Vec<u8>)>, usize);

impl PendingPage {
    /// Encodes the page body: the element headers, then the keys and values.
    fn body(&self, kind: u16) -> Vec<u8> {
        let (mut elements, mut data) = (Vec::new(), Vec::<u8>::new());
        for (number, (extra, key, value)) in self.0.iter().enumerate() {
            let place = (self.0.len() - number) * ELEMENT + data.len();
            let place = u32::try_from(place).unwrap_or(u32::MAX).to_le_bytes();
            let size = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes();
            match kind {
                LEAF => {
                    elements.extend(&extra[..4]);
                    elements.extend([place, size(key), size(value)].concat());
                }
                _ => {
                    elements.extend([place, size(key)].concat());
                    elements.extend(extra);
                }
            }
            data.extend(key);
            data.extend(value);
        }
        elements.extend(data);
        elements
    }
}

/// A B+tree under construction: the unfinished page of each level, starting with the leaves.
#[derive(Default)]
struct TreeBuilder(Vec<PendingPage>);

impl TreeBuilder {
    fn add(
        &mut self,
        pages: &mut PageWriter,
        flags: u32,
        key: &[u8],
        value: &[u8],
    ) -> io::Result<()> {
        let extra = u64::from(flags).to_le_bytes();
        self.put(pages, 0, extra, key, value)
    }

    fn put(
        &mut self,
        pages: &mut PageWriter,
        level: usize,
        extra: [u8; 8],
        key: &[u8],
        value: &[u8],
    ) -> io::Result<()> {
        let size = ELEMENT + key.len() + value.len();
        if self.0.len() == level {
            self.0.push(PendingPage::default());
        }
        let PendingPage(rows, bytes) = &self.0[level];
        // bbolt requires at least two keys per branch page.
        if rows.len() > 1 && HEADER + bytes + size > PAGE {
            self.flush(pages, level)?;
        }
        let PendingPage(rows, bytes) = &mut self.0[level];
        rows.push((extra, key.to_vec(), value.to_vec()));
        *bytes += size;
        Ok(())
    }

    /// Writes the unfinished page of a level, and adds it to its parent.
    fn flush(&mut self, pages: &mut PageWriter, level: usize) -> io::Result<u64> {
        let rows = std::mem::take(&mut self.0[level]);
        let kind = if level == 0 { LEAF } else { BRANCH };
        let id = pages.write(kind, rows.0.len(), &rows.body(kind))?;
        if let Some((_, first, _)) = rows.0.first() {
            self.put(pages, level + 1, id.to_le_bytes(), first, &[])?;
        }
        Ok(id)
    }

    /// Writes the remaining pages, and returns the root's ID.
    fn finish(mut self, pages: &mut PageWriter) -> io::Result<u64> {
        if self.0.is_empty() {
            return pages.write(LEAF, 0, &[]);
        }
        let mut level = 0;
        loop {
            let is_top = level + 1 == self.0.len();
            let PendingPage(rows, _) = &self.0[level];
            // A branch with one child is unnecessary: the child is the root.
            if is_top && level > 0 && rows.len() == 1 {
                return Ok(u64::from_le_bytes(rows[0].0));
            }
            if !rows.is_empty() {
                self.flush(pages, level)?;
            }
            level += 1;
        }
    }
}
