//! Finds members' files and backups: in directories at any depth, in archives, and on standard input.
//!
//! Formats are recognised by content. In a directory, files that are not etcd's are named and skipped, an empty backup
//! counts as damaged, and an unreadable file that may be a backup makes the result inconclusive.

mod format;
mod scratch;
#[cfg(test)]
mod tests;
mod unpack;

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use checker::history::archive::Packing;
use checker::history::words::and;
use datadir::{Database, Error};

use self::format::{Format, read_head};
use self::unpack::Unpacker;

/// Maximum depth at which members are searched for below a directory.
const MAX_DEPTH: usize = 8;
/// The maximum number of skipped files that a message lists by name.
const NAMED_MAX: usize = 3;
/// The default limit on the total size of unpacked files: enough for three members of the largest recommended size.
const UNPACK_LIMIT: u64 = 32 << 30;

/// The location of one member's files.
#[derive(Clone, Debug)]
pub struct MemberPath {
    /// The path shown to the user. For an archive of several members, its path joined with the path inside it.
    pub shown: PathBuf,
    pub path: PathBuf,
}

/// The members' files that were found. Files unpacked from archives are deleted when this is dropped.
pub struct Files {
    pub members: Vec<MemberPath>,
    /// Files that may be a member's or a backup, but cannot be read. One sentence each.
    pub unreadable: Vec<String>,
    /// Files that are not etcd's, and paths that lead to a member that was already found.
    foreign: Vec<PathBuf>,
    repeated: Vec<PathBuf>,
    empty_dirs: Vec<MemberPath>,
    /// The canonical paths of the directories and files that were visited.
    visited: HashSet<PathBuf>,
    /// The temporary path of each archive's contents, and the archive's own path.
    unpacked: Vec<MemberPath>,
    unpacker: Unpacker,
}

fn not_etcd(path: &Path, why: impl ToString) -> Error {
    Error::NotEtcd {
        path: path.to_owned(),
        why: why.to_string(),
    }
}

impl Files {
    pub fn find(paths: &[PathBuf]) -> Result<Self, Error> {
        Self::find_within(paths, UNPACK_LIMIT)
    }

    /// Finds the members' files at `paths`. `-` stands for standard input, and `ARCHIVE/DIR` for a directory in an
    /// archive. Fails if a path does not exist, is an archive that cannot be read, or unpacks to more than `limit`
    /// bytes.
    pub fn find_within(paths: &[PathBuf], limit: u64) -> Result<Self, Error> {
        let mut files = Self {
            members: Vec::new(),
            unreadable: Vec::new(),
            foreign: Vec::new(),
            repeated: Vec::new(),
            empty_dirs: Vec::new(),
            visited: HashSet::new(),
            unpacked: Vec::new(),
            unpacker: Unpacker::new(limit),
        };
        for path in paths {
            let (first, repeated) = (files.members.len(), files.repeated.len());
            files.add_argument(path)?;
            files.add_emptied_members(first);
            if files.members.len() == first && files.repeated.len() == repeated {
                files.add_without_members(path)?;
            }
        }
        Ok(files)
    }

    /// What was skipped because it is not etcd's or was already found, one sentence each.
    pub fn skipped(&self) -> Vec<String> {
        let is_wal = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "wal");
        let (wal_files, foreign): (Vec<_>, Vec<_>) = self.foreign.iter().cloned().partition(is_wal);
        let lists = [
            ("Skipped, not etcd's", &foreign),
            (
                "Skipped, WAL files outside member/wal (pass their directory with --wal-dir)",
                &wal_files,
            ),
            ("Skipped, the same files again", &self.repeated),
        ];
        let sentences = lists.into_iter().filter(|(_, paths)| !paths.is_empty());
        let sentences = sentences.map(|(label, paths)| {
            let named = paths.iter().take(NAMED_MAX);
            let mut names = Vec::from_iter(named.map(|path| path.display().to_string()));
            let rest = paths.len() - names.len();
            names.extend((rest > 0).then(|| format!("{rest} more")));
            format!("{label}: {}.", and(names))
        });
        sentences.collect()
    }

    /// Replaces the temporary paths of unpacked files in a message with the paths that the user knows.
    pub fn with_shown_paths(&self, text: &str) -> String {
        let is_unpacked = |member: &&MemberPath| {
            let mut archives = self.unpacked.iter();
            archives.any(|archive| member.path.starts_with(&archive.path))
        };
        let places = self
            .members
            .iter()
            .filter(is_unpacked)
            .chain(&self.unpacked);
        places.fold(text.to_owned(), |text, place| {
            text.replace(
                &*place.path.to_string_lossy(),
                &place.shown.to_string_lossy(),
            )
        })
    }

    fn add_argument(&mut self, path: &Path) -> Result<(), Error> {
        let given = MemberPath {
            shown: path.to_owned(),
            path: path.to_owned(),
        };
        if path == Path::new("-") {
            if io::stdin().is_terminal() {
                return Err(not_etcd(
                    path,
                    "standard input is a terminal: pipe a backup or an archive into gauntlet",
                ));
            }
            let shown = Path::new("stdin");
            let unpacked = self.unpacker.unpack_stream(&mut io::stdin().lock(), shown);
            return self.add_unpacked(shown, unpacked, None);
        }
        let metadata = match fs::metadata(path) {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                let archive = path.ancestors().find(|ancestor| ancestor.is_file());
                let archive = archive.ok_or_else(|| not_etcd(path, &error))?;
                let unpacked = self.unpacker.unpack_file(archive, archive);
                return self.add_unpacked(archive, unpacked, path.strip_prefix(archive).ok());
            }
            Err(error) => return Err(not_etcd(path, explain(&error))),
        };
        if metadata.is_dir() {
            return self.search_dir(given, MAX_DEPTH);
        }
        let mut file = File::open(path).map_err(|error| not_etcd(path, explain(&error)))?;
        if !metadata.is_file() {
            let unpacked = self.unpacker.unpack_stream(&mut file, path);
            return self.add_unpacked(path, unpacked, None);
        }
        let head = read_head(&mut file).map_err(|error| not_etcd(path, error))?;
        match Format::of(path, &head) {
            Format::Packed(_) => {
                let unpacked = self.unpacker.unpack_file(path, path);
                self.add_unpacked(path, unpacked, None)
            }
            Format::Sqlite => Err(not_etcd(path, format::SQLITE)),
            _ => {
                self.add_member(given);
                Ok(())
            }
        }
    }

    /// Handles a path in which no member or backup was found. A directory is kept, since it may be an emptied data
    /// directory; anything else is an error.
    fn add_without_members(&mut self, path: &Path) -> Result<(), Error> {
        if !self.unreadable.is_empty() {
            let why = format!("no readable etcd files. {}", self.unreadable.join(" "));
            return Err(not_etcd(path, why));
        }
        if !path.is_dir() {
            return Err(not_etcd(
                path,
                "it contains no etcd data directory, database or backup",
            ));
        }
        // The diagnosis tells an emptied data directory from one that is not etcd's.
        self.foreign.retain(|skipped| !skipped.starts_with(path));
        let (shown, path) = (path.to_owned(), path.to_owned());
        self.members.push(MemberPath { shown, path });
        Ok(())
    }

    /// Adds the members among an archive's contents, or only those below `inner`.
    fn add_unpacked(
        &mut self,
        shown: &Path,
        unpacked: io::Result<PathBuf>,
        inner: Option<&Path>,
    ) -> Result<(), Error> {
        let path = unpacked.map_err(|error| not_etcd(shown, error))?;
        self.unreadable.append(&mut self.unpacker.unreadable);
        let first = self.members.len();
        let archive = MemberPath {
            shown: shown.to_owned(),
            path,
        };
        self.unpacked.push(archive.clone());
        let start = inner.map_or(archive.clone(), |inner| archive.join(inner));
        if start.path.exists() {
            self.search(start, MAX_DEPTH)?;
        }
        let has_siblings = self
            .empty_dirs
            .iter()
            .any(|dir| dir.path.starts_with(&archive.path));
        if let ([only], None, false) = (&mut self.members[first..], inner, has_siblings) {
            only.shown = archive.shown;
        }
        Ok(())
    }

    fn add_member(&mut self, member: MemberPath) {
        let places = ["member/snap/db", "snap/db", "db"].map(|inner| member.path.join(inner));
        let database = places.iter().find(|place| place.is_file());
        if self.visit(database.unwrap_or(&member.path)) {
            self.members.push(member);
        } else {
            self.repeated.push(member.shown);
        }
    }

    /// Marks a file or directory as visited, and returns whether this is the first visit.
    fn visit(&mut self, path: &Path) -> bool {
        let canonical = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        self.visited.insert(canonical)
    }

    fn cannot_read(&mut self, place: &MemberPath, why: impl ToString) {
        let (shown, why) = (place.shown.display(), why.to_string());
        self.unreadable
            .push(format!("{shown} was not read: {why}."));
    }

    /// Searches a directory for members and backups, and adds them. Follows symbolic links.
    fn search(&mut self, place: MemberPath, depth: usize) -> Result<(), Error> {
        match fs::metadata(&place.path) {
            Ok(metadata) if metadata.is_dir() => return self.search_dir(place, depth),
            Ok(metadata) if metadata.is_file() => return self.search_file(place),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.cannot_read(&place, explain(&error));
            }
            _ => self.foreign.push(place.shown),
        }
        Ok(())
    }

    fn search_dir(&mut self, dir: MemberPath, depth: usize) -> Result<(), Error> {
        let entries = fs::read_dir(&dir.path).and_then(|entries| {
            let names = entries.map(|entry| Ok(entry?.file_name()));
            names.collect::<io::Result<Vec<_>>>()
        });
        let mut names = match entries {
            Ok(names) => names,
            Err(error) => {
                self.cannot_read(&dir, explain(&error));
                return Ok(());
            }
        };
        names.retain(|name| name != "lost+found" && !name.as_encoded_bytes().starts_with(b"._"));
        names.sort();
        let children = Vec::from_iter(names.iter().map(|name| dir.join(Path::new(name))));
        // A parent of several members looks like a member if one of them is named `etcd` or `data`.
        let members = children
            .iter()
            .filter(|child| datadir::is_member(&child.path));
        if datadir::is_member(&dir.path)
            && (dir.path.join("member").is_dir() || members.count() < 2)
        {
            self.add_member(dir);
        } else if children.is_empty() {
            self.empty_dirs.push(dir);
        } else if depth == 0 {
            self.foreign.push(dir.shown);
        } else if self.visit(&dir.path) {
            for child in children {
                self.search(child, depth - 1)?;
            }
        } else if depth == MAX_DEPTH {
            self.repeated.push(dir.shown);
        }
        Ok(())
    }

    fn search_file(&mut self, file: MemberPath) -> Result<(), Error> {
        let head = match File::open(&file.path).and_then(|mut file| read_head(&mut file)) {
            Ok(head) => head,
            Err(error) => {
                self.cannot_read(&file, explain(&error));
                return Ok(());
            }
        };
        match Format::of(&file.shown, &head) {
            Format::Bolt if is_other_database(&file.path) => self.foreign.push(file.shown),
            Format::Bolt | Format::BlankBackup => self.add_member(file),
            Format::Packed(Packing::Unsupported(name)) => {
                self.cannot_read(&file, format::unsupported(name));
            }
            Format::Packed(_) => match self.unpacker.unpack_file(&file.path, &file.shown) {
                Err(error) if unpack::is_fatal(&error) => return Err(not_etcd(&file.shown, error)),
                Err(error) => self.cannot_read(&file, error),
                Ok(path) => {
                    let first = self.members.len();
                    self.add_unpacked(&file.shown, Ok(path), None)?;
                    self.foreign
                        .extend((self.members.len() == first).then_some(file.shown));
                }
            },
            Format::UnrecognisedBackup => self.cannot_read(&file, format::UNRECOGNISED),
            Format::Sqlite | Format::Other => self.foreign.push(file.shown),
        }
        Ok(())
    }

    /// Adds empty directories that look like wiped members: their paths differ from a member's only in digits, such as
    /// `m3` beside `m1`.
    fn add_emptied_members(&mut self, first: usize) {
        let pattern = |path: &Path| {
            path.to_string_lossy()
                .replace(|c: char| c.is_ascii_digit(), "")
        };
        let patterns = Vec::from_iter(
            self.members[first..]
                .iter()
                .map(|member| pattern(&member.shown)),
        );
        for mut dir in std::mem::take(&mut self.empty_dirs) {
            if dir.shown.ends_with("member") {
                dir.shown.pop();
                dir.path.pop();
            }
            if patterns.contains(&pattern(&dir.shown)) {
                self.members.push(dir);
            } else {
                self.foreign.push(dir.shown);
            }
        }
        self.members[first..].sort_by(|left, right| left.shown.cmp(&right.shown));
    }
}

impl MemberPath {
    fn join(&self, inner: &Path) -> Self {
        Self {
            shown: self.shown.join(inner),
            path: self.path.join(inner),
        }
    }
}

/// Whether a file is an intact bbolt database of another program, such as containerd.
fn is_other_database(path: &Path) -> bool {
    Database::open(path).is_ok_and(|database| {
        let is_absent = |bucket| database.has_bucket(bucket).is_ok_and(|exists| !exists);
        is_absent("key") && is_absent("members")
    })
}

fn explain(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "there is no such file or directory".into(),
        io::ErrorKind::PermissionDenied => {
            "permission denied; run gauntlet as the owner of the files, or with sudo".into()
        }
        _ => error.to_string(),
    }
}
