//! Parses sizes that users pass.

use bytesize::{ByteSize, ParseOptions};

/// A size below this many bytes that was passed without a unit is probably a mistake.
const SMALL: u64 = 1 << 20;

/// Parses a size such as `500MiB` into bytes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    if let Ok(number @ 1..SMALL) = text.parse() {
        return Err(format!(
            "that is {number} bytes: is {number}MiB or {number}GiB meant? For bytes, write {number}B"
        ));
    }
    match ParseOptions::default().reject_short_units().parse(text) {
        Ok(ByteSize(u64::MAX)) => Err("that is too large".into()),
        Ok(ByteSize(bytes)) => Ok(bytes),
        Err(_) => Err("expected a size such as 500MiB or 2GiB".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_needs_an_unambiguous_unit() {
        assert_eq!(parse_size("2GiB"), Ok(2 << 30));
        assert_eq!(parse_size("0"), Ok(0));
        assert_eq!(parse_size("5B"), Ok(5));
        assert_eq!(parse_size("500000000"), Ok(500_000_000));
        assert!(parse_size("5").unwrap_err().contains("5GiB"));
        assert_eq!(parse_size("2 GB"), Ok(2_000_000_000));
        assert!(parse_size("2G").is_err());
        assert!(parse_size("99999999999GiB").is_err());
    }
}
