//! Parses sizes that users pass.

/// A size below this many bytes that was passed without a unit is probably a mistake.
const SMALL: u64 = 1 << 20;

/// Parses a size such as `500MiB` into bytes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let units = [("GiB", 30), ("MiB", 20), ("KiB", 10), ("B", 0), ("", 0)];
    let mut sizes = units.into_iter().filter_map(|(unit, shift)| {
        let number: u64 = text.strip_suffix(unit)?.parse().ok()?;
        Some((unit, number, shift))
    });
    let (unit, number, shift) = sizes
        .next()
        .ok_or("expected a size such as 500MiB or 2GiB")?;
    if unit.is_empty() && (1..SMALL).contains(&number) {
        return Err(format!(
            "that is {number} bytes: is {number}MiB or {number}GiB meant? For bytes, write {number}B"
        ));
    }
    let bytes = number.checked_mul(1 << shift);
    bytes.ok_or_else(|| "that is too large".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_in_binary_units() {
        assert_eq!(parse_size("2GiB"), Ok(2 << 30));
        assert_eq!(parse_size("0"), Ok(0));
        assert_eq!(parse_size("5B"), Ok(5));
        assert_eq!(parse_size("500000000"), Ok(500_000_000));
        assert!(parse_size("5").unwrap_err().contains("5GiB"));
        assert!(parse_size("2GB").is_err());
        assert!(parse_size("99999999999GiB").is_err());
    }
}
