//! Reads the Go release that built a binary.
//!
//! Source: Go's `debug/buildinfo`. A 16-byte header with magic, pointer size and flags is followed by two pointers to
//! Go strings (before Go 1.18), or by two length-prefixed strings at offset 32.

use super::elf::{ElfImage, word};

const MAGIC: &[u8] = b"\xff Go buildinf:";
/// The maximum plausible length of a version such as `go1.19.8`, including any experiment names after it.
const VERSION_LIMIT: usize = 256;

/// The Go version, such as `go1.19.8`; `None` if the binary does not record it.
pub(super) fn go_version(image: &ElfImage) -> Option<String> {
    if let Some((_, bytes)) = image.section(".go.buildinfo") {
        return version_in(image, bytes);
    }
    image.segments().find_map(|(vaddr, bytes)| {
        let skip = vaddr.wrapping_neg() as usize % 16;
        let starts = (skip..bytes.len()).step_by(16);
        let mut found = starts.filter(|at| bytes[*at..].starts_with(MAGIC));
        found.find_map(|at| version_in(image, &bytes[at..]))
    })
}

fn version_in(image: &ElfImage, blob: &[u8]) -> Option<String> {
    if !blob.starts_with(MAGIC) {
        return None;
    }
    let inline = blob.get(15)? & 2 != 0;
    let text = if inline {
        // The length is a varint: one byte below 128, otherwise two.
        let (low, high) = (*blob.get(32)?, *blob.get(33)?);
        let (at, len) = if low < 0x80 {
            (33, usize::from(low))
        } else {
            (34, usize::from(low & 0x7f) | usize::from(high) << 7)
        };
        (len <= VERSION_LIMIT).then(|| blob.get(at..at + len))??
    } else {
        let string = word(blob, 16)?;
        let len = usize::try_from(image.word(string.checked_add(8)?)?).ok()?;
        (len <= VERSION_LIMIT).then(|| image.at(image.word(string)?, len))??
    };
    let text = std::str::from_utf8(text).ok()?;
    let plain = text.chars().all(|c| c.is_ascii_graphic() || c == ' ');
    (plain && !text.is_empty()).then(|| text.to_owned())
}
