//! Parses and range-checks numbers, durations, sizes and proportions.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_meta::plan::property::Unit;
use quorate_runtime::millis;

/// From this value up, an `f64` may have rounded an integer.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// Why a value cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ValueError {
    /// The text is not a value of the expected type.
    Unreadable(String),
    /// The value has the expected type, but is too small or too large.
    OutOfRange(String),
}

impl From<String> for ValueError {
    fn from(problem: String) -> Self {
        Self::Unreadable(problem)
    }
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unreadable(problem) | Self::OutOfRange(problem)) = self;
        f.write_str(problem)
    }
}

/// A parsed value, or `Ok(None)` if it is well-formed but negative or too large for any setting.
pub(super) type Parsed<T> = Result<Option<T>, String>;

/// Parses a value in `unit`, and checks its range. A duration without a unit is in seconds.
pub(super) fn amount(
    text: &str,
    unit: Unit,
    range: &RangeInclusive<u64>,
) -> Result<u64, ValueError> {
    let value = match unit {
        Unit::Count => number(text),
        Unit::Bytes => bytes(text),
        Unit::BytesOrMb => bytes_or_megabytes(text),
        Unit::Ms => duration(text, S).map(|time| time.map(millis)),
        Unit::Seconds => seconds(text),
        Unit::Permille => permille(text),
    };
    within(text, value?, unit, range).map_err(|wrong| match unit {
        // No release has accepted an out-of-range proportion, so this error need not be tolerated.
        Unit::Permille => ValueError::Unreadable(wrong.to_string()),
        _ => wrong,
    })
}

/// Returns `value` if it is within `range`.
pub(super) fn within(
    text: &str,
    value: Option<u64>,
    unit: Unit,
    range: &RangeInclusive<u64>,
) -> Result<u64, ValueError> {
    let value = value.ok_or_else(|| ValueError::OutOfRange(unit.beyond(text.trim(), range)))?;
    unit.check(value, range).map_err(ValueError::OutOfRange)?;
    Ok(value)
}

/// Strips a leading minus sign, and returns whether there was one.
fn unsigned(text: &str) -> (&str, bool) {
    let text = text.trim();
    match text.strip_prefix('-') {
        Some(rest) => (rest, true),
        None => (text, false),
    }
}

/// Parses an integer, which may be written as `1_000_000` or `1e6`.
pub(super) fn number(text: &str) -> Parsed<u64> {
    let digits = text.trim().replace('_', "");
    if let Ok(number) = digits.parse() {
        return Ok(Some(number));
    }
    match digits.parse::<f64>() {
        Ok(number) if number.fract() == 0.0 => {
            Ok((0.0..EXACT_MAX).contains(&number).then_some(number as u64))
        }
        _ => Err(format!("`{text}` is not a whole number")),
    }
}

/// Parses a duration: `500ms`, `1.5s`, `1h 30m`, or a plain number in the unit `bare`.
pub(super) fn duration(text: &str, bare: Duration) -> Parsed<Duration> {
    let (text, is_negative) = unsigned(text);
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number = &text[..text.len() - unit.len()];
    let unit = unit.trim();
    // Handles a plain number, and forms that humantime rejects, such as `.5s`.
    let simple = || {
        let unit = match unit {
            "" => bare,
            unit if unit.chars().all(char::is_alphabetic) => {
                humantime::parse_duration(&format!("1{unit}")).ok()?
            }
            _ => return None,
        };
        let seconds = number.parse::<f64>().ok()? * unit.as_secs_f64();
        Some(Duration::try_from_secs_f64(seconds).ok())
    };
    let duration = match unit {
        // humantime would read `M` as months.
        "M" => None,
        _ => humantime::parse_duration(text)
            .ok()
            .map(Some)
            .or_else(simple),
    };
    match duration {
        None => Err(format!(
            "`{text}` is not a duration such as 500ms, 10s or 1h 30m"
        )),
        Some(duration) => Ok(duration.filter(|_| !is_negative)),
    }
}

/// Parses a whole number of seconds. As in Milvus, 0 and -1 mean forever.
fn seconds(text: &str) -> Parsed<u64> {
    if matches!(text.trim(), "0" | "-1") {
        return Ok(Some(0));
    }
    match duration(text, S)? {
        Some(time) if time.subsec_nanos() != 0 => {
            Err(format!("`{text}` is not a whole number of seconds"))
        }
        time => Ok(time.map(|time| time.as_secs())),
    }
}

pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const S: Duration = Duration::from_secs(1);
/// The unit of bare numbers for some of Milvus's keys.
pub(super) const H: Duration = Duration::from_secs(3600);

/// Parses a size in bytes: `1048576`, `64KB`, `1.5GB`. Both `KB` and `KiB` mean 1024 bytes.
pub(super) fn bytes(text: &str) -> Parsed<u64> {
    let (size, is_negative) = unsigned(text);
    // More digits would overflow in `parse_size`.
    if size.bytes().filter(u8::is_ascii_digit).count() > 20 {
        return Ok(None);
    }
    match parse_size::Config::new().with_binary().parse_size(size) {
        Err(parse_size::Error::PosOverflow) => Ok(None),
        Err(_) => Err(format!(
            "`{text}` is not a size such as 1048576, 64KB, 512MB or 1GB"
        )),
        Ok(size) => Ok(Some(size).filter(|_| !is_negative)),
    }
}

/// Parses a size that Milvus specifies in megabytes: a plain number below 1048576 means megabytes.
fn bytes_or_megabytes(text: &str) -> Parsed<u64> {
    let is_bare = !text.contains(char::is_alphabetic);
    let size = bytes(text)?;
    Ok(size.map(|size| match is_bare && size < 1 << 20 {
        true => size << 20,
        false => size,
    }))
}

/// Parses a proportion such as 0.9, or a factor such as 1.25, into thousandths.
fn permille(text: &str) -> Parsed<u64> {
    match text.trim().parse::<f64>() {
        Ok(value) if value.is_finite() => {
            let permille = (value * 1000.0).round();
            Ok((0.0..EXACT_MAX)
                .contains(&permille)
                .then_some(permille as u64))
        }
        _ => Err(format!("`{text}` is not a number such as 0.9")),
    }
}
