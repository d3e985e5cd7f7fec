//! Formats times on a run's clock.

/// Formats a time since the start of the run: `2.36 s`, `12:05 min` or `7:00:13 h`.
pub fn moment(ns: u64) -> String {
    moment_to(ns, u64::MAX)
}

/// Like [`moment`], with enough digits to distinguish times that are `apart` nanoseconds apart.
pub fn moment_to(ns: u64, apart: u64) -> String {
    let digits: usize = match apart {
        1_000_000_000.. if ns >= 119_995_000_000 => 0,
        10_000_000.. => 2,
        1_000_000.. => 3,
        _ => 6,
    };
    let unit = 10_u64.pow(9 - u32::try_from(digits).unwrap_or(0));
    let rounded = ns.saturating_add(unit / 2) / unit * unit;
    let (seconds, rest) = (rounded / 1_000_000_000, rounded % 1_000_000_000 / unit);
    let rest = match digits {
        0 => String::new(),
        _ => format!(".{rest:0digits$}"),
    };
    match seconds {
        ..120 => format!("{seconds}{rest} s"),
        3_600.. => format!(
            "{}:{:02}:{:02}{rest} h",
            seconds / 3_600,
            seconds / 60 % 60,
            seconds % 60
        ),
        _ => format!("{}:{:02}{rest} min", seconds / 60, seconds % 60),
    }
}

/// Like [`moment`], to the microsecond, for explanations that depend on the order of events.
pub fn timestamp(ns: u64) -> String {
    moment_to(ns, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_rounded() {
        assert_eq!(moment(2_355_000_000), "2.36 s");
        assert_eq!(moment(119_994_999_999), "119.99 s");
        assert_eq!(moment(119_999_000_000), "2:00 min");
        assert_eq!(moment(725_000_000_000), "12:05 min");
        assert_eq!(moment_to(2_355_000_000, 1_000_000), "2.355 s");
        assert_eq!(moment_to(725_000_001_000, 10), "12:05.000001 min");
    }
}
