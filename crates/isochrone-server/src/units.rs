//! Sizes, times and counts as people read them.

use std::time::Duration;

/// In units of 1,024, as PostgreSQL shows them.
pub(crate) fn bytes(bytes: u64) -> String {
    let (shift, unit) =
        [(40, "TB"), (30, "GB"), (20, "MB")].into_iter().find(|(s, _)| bytes >> s > 0).unwrap_or((10, "kB"));
    format!("{:.1} {unit}", bytes as f64 / (1u64 << shift) as f64)
}

/// Rounded down, in the largest unit that it has twice.
pub(crate) fn time(time: Duration) -> String {
    const UNITS: [(u128, &str); 5] = [
        (86_400_000_000, "days"),
        (3_600_000_000, "h"),
        (60_000_000, "min"),
        (1_000_000, "s"),
        (1_000, "ms"),
    ];
    let us = time.as_micros();
    let (size, unit) = UNITS.into_iter().find(|(size, _)| us >= 2 * size).unwrap_or((1, "µs"));
    format!("{} {unit}", us / size)
}

/// With a noun whose plural ends in s.
pub(crate) fn count(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
