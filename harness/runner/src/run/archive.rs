//! Reads chosen files from an archive: those of one run into memory, or those of many into a temporary directory.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

use checker::history::archive::{
    Codec, Entry, EntryKind, FREE_BYTES, HEAD_BYTES, Packing, peek, read_tar, read_zip,
};
use checker::history::limits::{self, RUNS_MAX, UNPACKED_MAX, WAL_BYTES_MAX};
use checker::history::words::printable;
use checker::history::{is_tar, open, open_lines};
use datadir::WAL_FILE_BYTES;
use failpoints::process::Temporary;
use tempfile::TempDir;

use crate::judging::sealed as segments;
use crate::system::usage::usage;

/// The disk space that a file or directory takes besides its content. Counting it limits their number.
const BLOCK_BYTES: u64 = 4096;

/// More copies of one run than an archive gets by following links.
const COPIES_MAX: usize = 8;

const SEVERAL_RUNS: &str = "it contains more than one run: unpack it and pass the directory of one run, or browse a job's runs with gauntlet serve";

/// The error for a truncated archive, from which files may be missing.
#[derive(Debug)]
pub struct TruncatedArchive;

impl std::fmt::Display for TruncatedArchive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("it is truncated: copy it again, or unpack what is left and pass that")
    }
}

impl std::error::Error for TruncatedArchive {}

/// The error of [`Archive::read`] for an archive that has reports of etcd's robustness tests.
#[derive(Debug, thiserror::Error)]
#[error("it has reports of etcd's robustness tests")]
struct RobustnessReports;

pub fn has_robustness_reports(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref().and_then(io::Error::get_ref);
    cause.is_some_and(|cause| cause.is::<RobustnessReports>())
}

#[derive(Debug, Default)]
pub struct Archive {
    /// The directory of the files, unless it is a copy of a `latest` link.
    dir: Option<String>,
    pub files: BTreeMap<String, Vec<u8>>,
    /// The files of each copy of a `latest` link.
    copies: BTreeMap<String, BTreeMap<String, Vec<u8>>>,
    taken: Taken,
}

/// The entries that were chosen from an archive so far.
#[derive(Debug, Default)]
struct Taken {
    /// The size of the archive.
    packed: u64,
    bytes: u64,
    runs: usize,
}

impl Taken {
    fn none_of(archive: &Path) -> io::Result<Self> {
        Ok(Self {
            packed: fs::metadata(archive)?.len(),
            ..Self::default()
        })
    }

    /// Adds an entry by its stated size. Fails if it exceeds its own limit, or the entries together exceed theirs.
    fn add(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        let name = entry.name.to_string_lossy();
        if let Some(limit) = limits::of(&name) {
            let named = |error| limits::exceeded(printable(&format!("{name}: {error}")));
            limit.check(entry.size).map_err(named)?;
        }
        self.bytes = self.bytes.saturating_add(entry.size);
        if self.bytes > UNPACKED_MAX {
            return Err(too_large(&name));
        }
        let with_name = |error| limits::exceeded(printable(&format!("with {name}, {error}")));
        limits::check_ratio(self.bytes, self.packed, FREE_BYTES).map_err(with_name)?;
        let is_segment = entry.name.parent().and_then(segments::run_of).is_some();
        self.runs += usize::from(is_named(entry, &["plan.toml"]) && !is_segment);
        if self.runs > RUNS_MAX {
            return Err(limits::exceeded(format!(
                "it has more than {RUNS_MAX} runs: unpack it and pass the directory"
            )));
        }
        Ok(())
    }
}

impl Archive {
    /// Reads the files with these names, with or without a `.gz` suffix, from a zip or tar archive. A tar archive may
    /// be compressed with gzip, xz or zstd. Returns `None` if the file is not an archive. Fails with [`TruncatedArchive`]
    /// if its end is missing. A long run's sealed segments and the histories of a Jepsen run's independent keys are
    /// ignored, unless the archive has nothing else.
    pub fn read(path: &Path, names: &[&str]) -> anyhow::Result<Option<Self>> {
        let mut found = Self {
            taken: Taken::none_of(path)?,
            ..Self::default()
        };
        let mut has_segments = false;
        let mut runs_with_keys = BTreeSet::new();
        let mut with_archives = BTreeSet::new();
        let is_archive = visit_entries(path, &mut |entry| {
            if entry.kind == EntryKind::File
                && has_archive_name(&entry.name)
                && with_archives.len() < RUNS_MAX
            {
                with_archives.extend(entry.name.parent().map(Path::to_owned));
            }
            if entry.name.parent().and_then(segments::run_of).is_some() {
                has_segments = true;
                return Ok(());
            }
            if let Some(run) = run_of_key_file(&entry.name)
                && is_named(&entry, names)
                && runs_with_keys.len() < COPIES_MAX
            {
                runs_with_keys.insert(run.to_string_lossy().into_owned());
                return Ok(());
            }
            found.take(entry, names)
        })?;
        let has_parts = has_segments || !runs_with_keys.is_empty();
        if has_parts && found.files.is_empty() && found.copies.is_empty() {
            visit_entries(path, &mut |entry| found.take(entry, names))?;
        } else {
            let is_read =
                |run: &String| found.dir.as_ref() == Some(run) || found.copies.contains_key(run);
            anyhow::ensure!(runs_with_keys.iter().all(is_read), SEVERAL_RUNS);
        }
        // A run may have archives of its own. One beside it may be another run.
        let runs: Vec<_> = found.dir.iter().chain(found.copies.keys()).collect();
        let is_in_run = |dir: &PathBuf| runs.iter().any(|run| dir.starts_with(run));
        anyhow::ensure!(
            runs.is_empty() || with_archives.iter().all(is_in_run),
            "it contains a run and another archive: unpack it and pass one of them"
        );
        for copy in std::mem::take(&mut found.copies).into_values() {
            anyhow::ensure!(found.files.is_empty() || found.files == copy, SEVERAL_RUNS);
            found.files = copy;
        }
        Ok(is_archive.then_some(found))
    }

    /// Keeps a file if `names` contains it or is empty. The only file of a zip archive may have any name. Fails if
    /// matching files are in more than one directory.
    fn take(&mut self, entry: Entry<'_>, names: &[&str]) -> io::Result<()> {
        let reject = |reason: &str| Err(io::Error::other(reason));
        let name = entry.name.to_string_lossy();
        let (dir, file) = name.rsplit_once('/').unwrap_or(("", &name));
        let is_wanted = names.is_empty() || is_named(&entry, names) || entry.is_only;
        if !is_wanted && file == "operations.json" && dir.contains("client-") {
            return Err(io::Error::other(RobustnessReports));
        }
        if !is_wanted || entry.kind == EntryKind::Directory {
            return Ok(());
        }
        // `zip -r` follows these links, and so stores a run several times.
        let is_copy = matches!(
            dir.rsplit('/').next(),
            Some("latest" | "latest-violated" | "current")
        );
        if !is_copy && self.dir.get_or_insert_with(|| dir.to_owned()) != dir {
            return reject(SEVERAL_RUNS);
        }
        if entry.kind == EntryKind::Link {
            return reject(&format!(
                "{file} is a link: unpack it and pass the directory"
            ));
        }
        self.taken.add(&entry)?;
        let mut bytes = Vec::with_capacity(entry.size as usize);
        copy_content(entry.content, entry.size, &name, &mut bytes)?;
        let files = if is_copy {
            self.copies.entry(dir.to_owned()).or_default()
        } else {
            &mut self.files
        };
        files.insert(file.to_owned(), bytes);
        Ok(())
    }
}

/// Whether a file is named like an archive. Its contents are not read.
pub fn has_archive_name(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    // macOS stores a file's attributes under its name with this prefix.
    !name.starts_with("._") && without_archive_suffix(&name).is_some()
}

/// Returns `None` if the name does not end like an archive's.
fn without_archive_suffix(name: &str) -> Option<&str> {
    [".zip", ".tar", ".tgz", ".tar.gz", ".tar.xz", ".tar.zst"]
        .iter()
        .find_map(|suffix| name.strip_suffix(suffix))
}

/// Fails if an archive is missing, but a directory has its name. A job prints commands for the archive that its CI system
/// will create, so on the job's own machine there is only the directory.
pub fn suggest_directory(archive: &Path) -> anyhow::Result<()> {
    let name = archive.to_string_lossy();
    match without_archive_suffix(&name) {
        Some(dir) if !archive.exists() && Path::new(dir).is_dir() => Err(usage(printable(
            &format!("{name} does not exist; did you mean the directory {dir}?"),
        ))),
        _ => Ok(()),
    }
}

/// Extracts the regular files with these names, at any depth, into a temporary directory. Returns `None` if the file
/// is not an archive. All limits are checked before the first file is written.
pub fn extract(path: &Path, names: &[&str]) -> anyhow::Result<Option<Temporary<TempDir>>> {
    let is_wanted = |entry: &Entry<'_>| Ok(entry.kind == EntryKind::File && is_named(entry, names));
    extract_chosen(path, is_wanted)
        .map_err(|error| usage(printable(&format!("{}: {error:#}", path.display()))))
}

/// Like [`extract`], for the files that `is_wanted` chooses. It sees each entry twice.
pub fn extract_chosen(
    path: &Path,
    mut is_wanted: impl FnMut(&Entry<'_>) -> io::Result<bool>,
) -> anyhow::Result<Option<Temporary<TempDir>>> {
    let mut visit_files = |visit: &mut dyn FnMut(Entry<'_>) -> io::Result<()>| {
        visit_entries(path, &mut |entry| {
            if is_wanted(&entry)? {
                visit(entry)?;
            }
            Ok(())
        })
    };
    let mut taken = Taken::none_of(path)?;
    if !visit_files(&mut |entry| taken.add(&entry))? {
        return Ok(None);
    }
    let dir = Temporary::create(|| {
        let private = fs::Permissions::from_mode(0o700);
        tempfile::Builder::new()
            .permissions(private)
            .tempdir()
            .map_err(|error| blame_temp_dir(&error))
    })?;
    let mut room = UNPACKED_MAX;
    visit_files(&mut |entry| {
        extract_file(entry, dir.path(), &mut room).map_err(|error| match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => blame_temp_dir(&error),
            _ => error,
        })
    })?;
    Ok(Some(dir))
}

fn blame_temp_dir(error: &io::Error) -> io::Error {
    io::Error::other(format!(
        "cannot unpack it into {}: {error}; set TMPDIR to a directory with free space",
        std::env::temp_dir().display()
    ))
}

/// Writes an entry below `root`, whatever its name, and subtracts the space that it takes from `room`.
fn extract_file(entry: Entry<'_>, root: &Path, room: &mut u64) -> io::Result<()> {
    let parts = entry.name.components();
    let path = root.join(PathBuf::from_iter(
        parts.filter(|part| matches!(part, Component::Normal(_))),
    ));
    let created = path.ancestors().take_while(|path| !path.exists()).count() as u64;
    let bytes = entry.size.saturating_add(created * BLOCK_BYTES);
    let name = entry.name.to_string_lossy();
    *room = room.checked_sub(bytes).ok_or_else(|| too_large(&name))?;
    fs::create_dir_all(path.parent().unwrap_or(root))?;
    copy_content(entry.content, entry.size, &name, &mut File::create(path)?)
}

/// The Jepsen run that has a path `RUN/independent/KEY/FILE`.
fn run_of_key_file(file: &Path) -> Option<&Path> {
    let keys = file.parent()?.parent()?;
    if keys.ends_with("independent") {
        keys.parent()
    } else {
        None
    }
}

fn is_named(entry: &Entry<'_>, names: &[&str]) -> bool {
    let file = entry.name.file_name().unwrap_or_default().to_string_lossy();
    names.contains(&&*file) || names.contains(&file.strip_suffix(".gz").unwrap_or(&file))
}

fn too_large(last: &str) -> io::Error {
    let (last, limit) = (printable(last), limits::size(UNPACKED_MAX));
    limits::exceeded(format!(
        "with {last}, its records exceed {limit}: unpack it and pass the directory"
    ))
}

fn copy_content(
    content: &mut dyn Read,
    size: u64,
    name: &str,
    to: &mut impl Write,
) -> io::Result<()> {
    // Only a read beyond the end verifies a zip entry's checksum.
    if io::copy(&mut content.take(size + 1), to)? != size {
        return Err(io::Error::other(format!(
            "it is damaged: {name} has the wrong size"
        )));
    }
    Ok(())
}

/// Passes each entry of an archive to `visit`. Returns whether the file is an archive.
fn visit_entries(
    path: &Path,
    visit: &mut dyn FnMut(Entry<'_>) -> io::Result<()>,
) -> anyhow::Result<bool> {
    // This rejects unsupported formats by name.
    let contains_tar = || io::Result::Ok(is_tar(&peek(open_lines(path)?, HEAD_BYTES)?.0));
    let file = open(path)?;
    let (head, mut input) = peek(BufReader::new(&file), HEAD_BYTES)?;
    let result = match Packing::detect(&head) {
        Some(Packing::Zip) => read_zip(&file, visit),
        Some(Packing::Tar) => read_tar(&mut input, visit),
        _ if !contains_tar()? => return Ok(false),
        Some(Packing::Compressed(codec)) => read_compressed_tar(codec, input, visit),
        _ => return Ok(false),
    };
    match result {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(TruncatedArchive.into()),
        Err(error) => Err(error.into()),
    }
}

/// A failed run keeps its members' WAL files. They are mostly zeros, so each raises the size to which the archive may
/// expand.
fn read_compressed_tar(
    codec: Codec,
    input: impl Read,
    visit: &mut dyn FnMut(Entry<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let free_bytes = Rc::new(Cell::new(FREE_BYTES));
    let mut content = codec.decode_adjustable(Box::new(input), Rc::clone(&free_bytes));
    read_tar(&mut content, &mut |entry| {
        if entry.name.parent().is_some_and(|dir| dir.ends_with("wal")) {
            let raised = free_bytes.get() + entry.size.min(WAL_FILE_BYTES);
            free_bytes.set(raised.min(FREE_BYTES + WAL_BYTES_MAX));
        }
        visit(entry)
    })
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    const TEXT: &[u8] = b"name = \"x\"\n";

    #[test]
    fn a_long_run_is_one_run() {
        for dirs in [
            &["run/segments/000001", "run/segments/000002", "run"][..],
            &["segments/000002"],
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let mut tar = tar::Builder::new(file.as_file());
            for dir in dirs {
                let mut header = tar::Header::new_gnu();
                header.set_size(dir.len() as u64);
                tar.append_data(&mut header, format!("{dir}/plan.toml"), dir.as_bytes())
                    .unwrap();
            }
            tar.finish().unwrap();
            let found = Archive::read(file.path(), &["plan.toml"]).unwrap().unwrap();
            assert_eq!(found.files["plan.toml"], dirs.last().unwrap().as_bytes());
        }
    }

    #[test]
    fn only_an_equal_copy_of_a_link_may_be_beside_a_run() {
        for (other, is_one_run) in [
            (("runs/latest/plan.toml", "a"), true),
            (("runs/latest/plan.toml", "b"), false),
            (("report/client-1/operations.json", "a"), false),
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let mut tar = tar::Builder::new(file.as_file());
            for (name, text) in [other, ("runs/steady/1/plan.toml", "a")] {
                let mut header = tar::Header::new_gnu();
                header.set_size(1);
                tar.append_data(&mut header, name, text.as_bytes()).unwrap();
            }
            tar.finish().unwrap();
            assert_eq!(
                Archive::read(file.path(), &["plan.toml"]).is_ok(),
                is_one_run
            );
        }
    }

    #[test]
    fn only_wal_files_may_exceed_the_compression_ratio() {
        const CHUNK_BYTES: usize = 512_000;
        // Concatenated gzip streams form one stream, so the zeros need to be compressed only once.
        let gzip = |bytes: &[u8]| {
            let mut encoder =
                flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
            encoder.write_all(bytes).unwrap();
            encoder.finish().unwrap()
        };
        let zeros = gzip(&vec![0; CHUNK_BYTES]);
        let read = |name: &str, size: u64| {
            let mut header = tar::Header::new_gnu();
            header.set_path(name).unwrap();
            header.set_size(size);
            header.set_cksum();
            let entry = [
                gzip(header.as_bytes()),
                zeros.repeat(size as usize / CHUNK_BYTES),
            ]
            .concat();
            let mut end = tar::Builder::new(Vec::new());
            header.set_size(TEXT.len() as u64);
            end.append_data(&mut header, "run/plan.toml", TEXT).unwrap();
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(&entry.repeat(6)).unwrap();
            file.write_all(&gzip(&end.into_inner().unwrap())).unwrap();
            Archive::read(file.path(), &["plan.toml"])
        };
        let found = read("run/member/wal/0.tmp", WAL_FILE_BYTES)
            .unwrap()
            .unwrap();
        assert_eq!(found.files["plan.toml"], TEXT);
        for (name, size) in [
            ("run/zeros", WAL_FILE_BYTES),
            ("run/member/wal/0.tmp", 10 * WAL_FILE_BYTES),
        ] {
            let error = read(name, size).unwrap_err().to_string();
            assert!(error.contains("400 times its size"), "{name}: {error}");
        }
    }

    #[test]
    fn damaged_or_truncated_archive_gives_bounded_output() {
        let path = std::env::temp_dir().join(format!("gauntlet-archive-{}", std::process::id()));
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            Archive::read(&path, &["plan.toml"])
        };
        let mut tar = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(TEXT.len() as u64);
        tar.append_data(&mut header, "run/plan.toml", TEXT).unwrap();
        let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
        let options = zip::write::SimpleFileOptions::default();
        zip.start_file("run/plan.toml", options).unwrap();
        zip.write_all(TEXT).unwrap();
        let zip = zip.finish().unwrap().into_inner();
        for whole in [tar.into_inner().unwrap(), zip] {
            let found = read(&whole).unwrap().unwrap();
            assert_eq!(found.files["plan.toml"], TEXT);
            for end in 0..whole.len() {
                if let Ok(Some(found)) = read(&whole[..end]) {
                    assert!(found.files.values().all(|text| text == TEXT), "{end}");
                }
            }
            for byte in 0..whole.len() {
                let mut damaged = whole.clone();
                damaged[byte] ^= 1 << (byte % 8);
                if let Ok(Some(found)) = read(&damaged) {
                    assert!(found.taken.bytes <= whole.len() as u64, "{byte}");
                }
            }
        }
        std::fs::remove_file(&path).unwrap();
    }
}
