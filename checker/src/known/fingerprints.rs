//! Fingerprints, with which a signature matches a crash site, a message or a request without disclosing it.

/// The FNV-1a hash of the innermost function of a crash site, in hexadecimal.
pub fn fingerprint(site: &str) -> String {
    fingerprint_of_text(site.split(" < ").next().unwrap_or_default())
}

pub(super) fn fingerprint_of_text(text: &str) -> String {
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{hash:016x}")
}

/// Whether a text has the form of a fingerprint.
pub fn is_fingerprint(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a message contains a text, or a few consecutive words of which that is the fingerprint.
pub(super) fn mentions(message: &str, text: &str) -> bool {
    const WORDS_MAX: usize = 6;
    let words: Vec<_> = message.split([' ', '"', '=']).collect();
    let mut phrases = (1..=WORDS_MAX).flat_map(|length| words.windows(length));
    message.contains(text)
        || is_fingerprint(text)
            && phrases.any(|phrase| fingerprint_of_text(&phrase.join(" ")) == text)
}
