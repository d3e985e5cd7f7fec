use std::io::{Cursor, Write as _};
use std::os::unix::fs::symlink;

use flate2::Compression;
use flate2::write::GzEncoder;
use tempfile::TempDir;

use super::*;

struct Inputs {
    dir: TempDir,
    snapshot: Vec<u8>,
}

impl Inputs {
    fn new() -> Self {
        let (dir, other) = (TempDir::new().unwrap(), TempDir::new().unwrap());
        let mut writer = datadir::Writer::create(&other.path().join("db")).unwrap();
        writer.bucket("key").unwrap();
        writer.finish().unwrap();
        let snapshot = fs::read(other.path().join("db")).unwrap();
        Self { dir, snapshot }
    }

    fn write(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        path
    }

    fn find(&self, name: &str) -> Result<Files, Error> {
        Files::find(&[self.dir.path().join(name)])
    }

    fn names(&self, files: &Files) -> String {
        let shown = files
            .members
            .iter()
            .map(|member| member.shown.strip_prefix(self.dir.path()).unwrap());
        Vec::from_iter(shown.map(|path| path.to_str().unwrap())).join(" ")
    }
}

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn zstd(content: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 0).unwrap();
    encoder.include_checksum(true).unwrap();
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

/// A name that ends with a slash is a directory.
fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        if name.ends_with('/') {
            header.set_entry_type(tar::EntryType::Directory);
        }
        archive.append_data(&mut header, name, *content).unwrap();
    }
    archive.into_inner().unwrap()
}

fn zip(name: &str, content: &[u8]) -> Vec<u8> {
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    archive
        .start_file(name, zip::write::SimpleFileOptions::default())
        .unwrap();
    archive.write_all(content).unwrap();
    archive.finish().unwrap().into_inner()
}

#[test]
fn a_backup_is_found_by_its_content_in_every_wrapping() {
    let inputs = Inputs::new();
    let snapshot = inputs.snapshot.as_slice();
    let (start, rest) = snapshot.split_at(5_000);
    for packed in [
        gzip(snapshot),
        [zstd(start), zstd(rest)].concat(),
        zip("backup\\snap", snapshot),
        zstd(&tar(&[
            ("notes.txt", b"text"),
            ("a/b.zip", &zip("c", snapshot)),
        ])),
    ] {
        inputs.write("backup", &packed);
        let files = inputs.find("backup").unwrap();
        assert_eq!(inputs.names(&files), "backup");
        let unpacked = files.members[0].path.clone();
        assert!(fs::read(&unpacked).unwrap() == snapshot);
        assert!(
            files
                .with_shown_paths(unpacked.to_str().unwrap())
                .ends_with("/backup")
        );
        drop(files);
        assert!(!unpacked.exists());
    }
}

#[test]
fn only_members_files_are_unpacked_and_within_the_limit() {
    let inputs = Inputs::new();
    let archive = tar(&[
        ("c/n1/member/snap/db", &inputs.snapshot),
        ("c/n1/member/wal/._0-0.wal", b"macOS"),
        ("c/n2/member/snap/db", b""),
        ("c/n3/", b""),
        ("c/journal", &vec![7; 100_000]),
    ]);
    let path = [inputs.write("c.tgz", &gzip(&archive))];
    let limit = inputs.snapshot.len() as u64;
    let files = Files::find_within(&path, limit).unwrap();
    assert_eq!(inputs.names(&files), "c.tgz/c/n1 c.tgz/c/n2 c.tgz/c/n3");
    assert!(!files.members[0].path.join("member/wal").exists());
    assert_eq!(
        inputs.names(&inputs.find("c.tgz/c/n2").unwrap()),
        "c.tgz/c/n2"
    );
    let error = Files::find_within(&path, limit - 1).err().unwrap();
    assert!(error.to_string().contains("--unpack-limit"), "{error}");
}

#[test]
fn a_folder_hides_no_member_and_no_bad_backup() {
    let inputs = Inputs::new();
    let packed = gzip(&inputs.snapshot);
    inputs.write("all/mon.db.gz", &packed);
    inputs.write("all/tue.db", b"");
    inputs.write("all/wed.db.gz", &packed[..packed.len() - 9]);
    inputs.write("all/thu.db.bz2", b"BZh91AY");
    inputs.write("all/notes.txt", b"text");
    inputs.write("elsewhere/member/snap/db", &inputs.snapshot);
    let all = inputs.dir.path().join("all");
    for (target, link) in [
        ("../elsewhere", "linked"),
        ("../elsewhere", "twice"),
        (".", "loop"),
    ] {
        symlink(target, all.join(link)).unwrap();
    }
    let files = inputs.find("all").unwrap();
    assert_eq!(inputs.names(&files), "all/linked all/mon.db.gz all/tue.db");
    let [bzip2, truncated] = &files.unreadable[..] else {
        panic!("{:?}", files.unreadable)
    };
    assert!(bzip2.contains("bzip2 format") && truncated.contains("truncated"));
    let skipped = files.skipped();
    assert!(skipped[0].contains("notes.txt") && skipped[1].contains("twice"));
}

#[test]
fn a_damaged_or_foreign_argument_is_named_as_such() {
    let inputs = Inputs::new();
    let mut flipped = zstd(&inputs.snapshot);
    *flipped.last_mut().unwrap() ^= 1;
    for (content, expected) in [
        (flipped, "truncated or damaged"),
        (gzip(b"a log file"), "contains no etcd"),
        (b"SQLite format 3\0".to_vec(), "SQLite"),
        (
            (0..8).fold(inputs.snapshot.clone(), |inner, _| gzip(&inner)),
            "too many archives",
        ),
    ] {
        inputs.write("input", &content);
        let error = inputs.find("input").err().unwrap().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
