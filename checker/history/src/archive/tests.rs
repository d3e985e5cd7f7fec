use std::io::Write as _;

use tar::{EntryType, GnuExtSparseHeader, Header};

use super::*;

fn header(kind: EntryType, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_path("file").unwrap();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_cksum();
    header
}

/// The sizes of a tar stream's entries. Their content is not read.
fn sizes(mut input: impl Read) -> io::Result<Vec<u64>> {
    let mut sizes = Vec::new();
    read_tar(&mut input, &mut |entry| {
        sizes.push(entry.size);
        Ok(())
    })?;
    Ok(sizes)
}

/// The header of a file that is one hole of a pebibyte.
fn sparse_header(is_extended: bool) -> Header {
    let mut header = header(EntryType::GNUSparse, 0);
    let gnu = header.as_gnu_mut().unwrap();
    gnu.set_real_size(1 << 50);
    gnu.sparse[0].set_offset(1 << 50);
    gnu.sparse[0].set_length(0);
    gnu.set_is_extended(is_extended);
    header.set_cksum();
    header
}

#[test]
fn oversized_tar_headers_are_rejected_without_being_read() {
    let hole = sparse_header(false);
    for kind in [
        EntryType::GNULongName,
        EntryType::GNULongLink,
        EntryType::XHeader,
    ] {
        for before in [&[][..], hole.as_bytes()] {
            let start = [before, header(kind, 64 << 20).as_bytes()].concat();
            let mut rest = io::repeat(b'a').take(64 << 20);
            let error = sizes(start.as_slice().chain(&mut rest)).unwrap_err();
            assert!(error.to_string().contains("exceed 4 MiB"), "{error}");
            assert!(rest.limit() > 48 << 20, "{kind:?}");
        }
    }
    let mut map = GnuExtSparseHeader::new();
    map.set_is_extended(true);
    let archive = [
        sparse_header(true).as_bytes().to_vec(),
        map.as_bytes().repeat(10_000),
    ];
    assert_eq!(
        sizes(&archive.concat()[..]).unwrap_err().kind(),
        ErrorKind::Unsupported
    );
}

#[test]
fn large_and_sparse_files_do_not_count_as_headers() {
    let mut archive = sparse_header(false).as_bytes().to_vec();
    archive.extend(header(EntryType::Regular, 9 << 20).as_bytes());
    archive.extend_from_slice(&vec![0; (9 << 20) + 1024]);
    assert_eq!(sizes(&archive[..]).unwrap(), [1 << 50, 9 << 20]);
    for end in [512, 700, 5000, archive.len() - 512] {
        assert_eq!(
            sizes(&archive[..end]).unwrap_err().kind(),
            ErrorKind::UnexpectedEof
        );
    }
}

#[test]
fn oversized_zip_names_and_indexes_are_rejected() {
    for (entries, name, expected) in [
        (1, "n".repeat(5_000), "4096 bytes"),
        (1, "d/".repeat(200), "128 directories"),
        (540, "n".repeat(65_000), "exceeds 32 MiB"),
    ] {
        let mut archive = zip::ZipWriter::new(tempfile::tempfile().unwrap());
        for number in 0..entries {
            let options = zip::write::SimpleFileOptions::default();
            archive
                .start_file(format!("{name}{number}"), options)
                .unwrap();
            archive.write_all(b"x").unwrap();
        }
        let error = read_zip(&archive.finish().unwrap(), &mut |_| Ok(())).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn truncated_zstd_differs_from_damaged_zstd() {
    let read = |bytes: &[u8]| io::read_to_string(Codec::Zstd.decode(bytes, FREE_BYTES));
    let mut encoder = zstd::Encoder::new(Vec::new(), 0).unwrap();
    encoder.include_checksum(true).unwrap();
    io::Write::write_all(&mut encoder, b"one line of text\n").unwrap();
    let mut packed = encoder.finish().unwrap();
    assert_eq!(read(&packed).unwrap(), "one line of text\n");
    for end in 4..packed.len() {
        assert_eq!(
            read(&packed[..end]).unwrap_err().kind(),
            ErrorKind::UnexpectedEof,
            "{end}"
        );
    }
    packed[15] ^= 1;
    assert_eq!(read(&packed).unwrap_err().kind(), ErrorKind::InvalidData);
}
