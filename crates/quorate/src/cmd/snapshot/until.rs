//! Parses `--until`.

use chrono::DateTime;
use quorate_backup::Until;

/// A log index, a time with a time zone, or `@` and a Unix time.
pub(super) fn parse(text: &str) -> Result<Until, String> {
    let text = text.trim();
    if let Ok(index) = text.parse() {
        return Ok(Until::Index(index));
    }
    let ms = match text.strip_prefix('@') {
        Some(seconds) => seconds
            .parse::<u64>()
            .ok()
            .and_then(|seconds| seconds.checked_mul(1000)),
        None => time_ms(text),
    };
    ms.map(Until::Time).ok_or_else(|| {
        "expected a log index, a time with a time zone such as 2026-05-01T14:30:00Z or 2026-05-01T16:30+02:00, or a \
         Unix time such as @1777645800"
            .to_owned()
    })
}

fn time_ms(text: &str) -> Option<u64> {
    // A space or a T separates the date from the time.
    let (date, rest) = text.split_once([' ', 'T', 't'])?;
    let text = format!(
        "{date}T{}",
        rest.to_uppercase().replace("UTC", "Z").replace(' ', "")
    );
    let formats = ["%Y-%m-%dT%H:%M:%S%.f%#z", "%Y-%m-%dT%H:%M%#z"];
    let time = formats
        .iter()
        .find_map(|format| DateTime::parse_from_str(&text, format).ok())?;
    u64::try_from(time.timestamp_millis()).ok()
}

/// The option's value for this point.
pub(super) fn argument(until: Until) -> String {
    match until {
        Until::Index(index) => index.to_string(),
        Until::Time(_) => until.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn times_are_read_as_people_and_tools_write_them() {
        for text in [
            "2026-05-01T14:30:00Z",
            "2026-05-01t14:30:00.000z",
            "2026-05-01T14:30Z",
            "2026-05-01T16:30:00+0200",
            "2026-05-01 16:30:00 +02:00",
            "2026-05-01 14:30:00 UTC",
            "2026-05-01T14:30:00 UTC",
            " @1777645800",
        ] {
            assert_eq!(parse(text), Ok(Until::Time(1_777_645_800_000)), "{text}");
        }
        for text in [
            "2026-05-01T14:30:00",
            "2026-05-01",
            "1960-01-01T00:00Z",
            "@",
            "-1",
            "é",
            "",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_suggested_value_is_read_back_exactly() {
        let mut rng = StdRng::seed_from_u64(63);
        for _ in 0..1000 {
            for until in [
                Until::Index(rng.random()),
                Until::Time(rng.random_range(0..1 << 46)),
            ] {
                assert_eq!(parse(&argument(until)), Ok(until));
            }
        }
    }
}
