//! Parses options that take a plain number in a fixed unit, or a duration such as `2s` or `1h30m`.

use std::ops::RangeInclusive;
use std::time::Duration;

/// A parser for a number of seconds within `range`. Fractions of a second are rounded up.
pub(crate) fn seconds(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone + Send + Sync + 'static {
    move |text: &str| parse(text, Duration::from_secs(1), "seconds", &range)
}

/// A parser for a number of milliseconds within `range`. Fractions of a millisecond are rounded up.
pub(crate) fn milliseconds(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone + Send + Sync + 'static {
    move |text: &str| parse(text, Duration::from_millis(1), "milliseconds", &range)
}

fn parse(
    text: &str,
    unit: Duration,
    units: &str,
    range: &RangeInclusive<u64>,
) -> Result<u64, String> {
    let count = match text.parse::<u64>() {
        Ok(count) => count,
        Err(_) => {
            let duration = humantime::parse_duration(text).map_err(|_| {
                format!("expected a whole number of {units}, or a duration such as 2s or 5m")
            })?;
            u64::try_from(duration.as_nanos().div_ceil(unit.as_nanos()))
                .map_err(|_| "too large".to_owned())?
        }
    };
    if count < *range.start() {
        return Err(format!("the minimum, in {units}, is {}", range.start()));
    }
    if count > *range.end() {
        return Err(format!("the maximum, in {units}, is {}", range.end()));
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations_have_the_same_limits() {
        let read = seconds(1..=3600);
        for (text, expected) in [
            ("2", 2),
            ("2s", 2),
            ("1m30s", 90),
            ("1h", 3600),
            ("500ms", 1),
        ] {
            assert_eq!(read(text), Ok(expected), "{text}");
        }
        for text in ["", "0", "0s", "3601", "2h", "-1", "soon"] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
