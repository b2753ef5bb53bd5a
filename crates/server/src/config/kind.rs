//! Setting types: how each is parsed, range-checked and displayed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use quorate_etcd::QUOTAS_MAX;
use quorate_meta::plan::node_shortage::Needed;
use quorate_meta::plan::property::{ANY_SHARE, ANY_SIZE, ANY_TIME, Unit};
use quorate_objects::open::Secret;
use quorate_rpc::access::CertificateRoles;
use quorate_runtime::millis;

use super::access::hosts;
use super::parse::{H, MS, S, ValueError, amount, duration, number, within};

/// Describes the allowed values of a setting, for the documentation.
pub(super) trait Describe {
    fn describe(&self) -> String;
}

/// Parses and formats a setting that is stored in a field of type `T`.
pub(super) trait Kind<T>: Describe {
    /// Parses a value.
    ///
    /// # Errors
    /// The text is not a value of this type, or is out of range.
    fn read(&self, text: &str) -> Result<T, ValueError>;

    /// Formats a value in the syntax of the configuration file; empty if it is unset.
    fn show(&self, value: &T) -> String;
}

/// A number in a range.
pub(super) struct Amount(Unit, RangeInclusive<u64>);

pub(super) const fn count(range: RangeInclusive<u64>) -> Amount {
    Amount(Unit::Count, range)
}

pub(super) const fn size_within(range: RangeInclusive<u64>) -> Amount {
    Amount(Unit::Bytes, range)
}

/// A size of at least `least` bytes.
pub(super) const fn size_from(least: u64) -> Amount {
    size_within(least..=*ANY_SIZE.end())
}

/// Upper end of counts that have no meaningful limit.
pub(super) const MANY: u64 = u32::MAX as u64;
pub(super) const PORT: Amount = count(0..=u16::MAX as u64);
pub(super) const SIZE: Amount = size_within(ANY_SIZE);
/// A proportion, stored in thousandths.
pub(super) const SHARE: Amount = Amount(Unit::Permille, ANY_SHARE);

/// Describes the allowed values for a unit and range.
pub(super) fn describe(unit: Unit, range: &RangeInclusive<u64>) -> String {
    let [least, most] = [range.start(), range.end()].map(|&value| unit.show(value));
    match unit {
        Unit::Count if *range.end() == MANY => format!("{least} or more"),
        Unit::Count | Unit::Permille => format!("{least} to {most}"),
        Unit::Bytes if *range == ANY_SIZE => "size".to_owned(),
        Unit::Bytes if range.end() == ANY_SIZE.end() => format!("size, {least} or more"),
        Unit::Bytes => format!("size up to {most}"),
        Unit::BytesOrMb => "size; a bare number below 1048576 means megabytes".to_owned(),
        Unit::Ms | Unit::Seconds => Time(S).describe(),
    }
}

impl Describe for Amount {
    fn describe(&self) -> String {
        describe(self.0, &self.1)
    }
}

impl<T: Copy + TryFrom<u64> + TryInto<u64>> Kind<T> for Amount {
    fn read(&self, text: &str) -> Result<T, ValueError> {
        let Self(unit, range) = self;
        let value = amount(text, *unit, range)?;
        T::try_from(value).map_err(|_| ValueError::OutOfRange(unit.beyond(text.trim(), range)))
    }

    fn show(&self, value: &T) -> String {
        let value: Result<u64, _> = (*value).try_into();
        self.0.show(value.unwrap_or(u64::MAX))
    }
}

/// A rate in bytes per second. 0 means unlimited, and is written as an empty string.
pub(super) struct Rate;

impl Describe for Rate {
    fn describe(&self) -> String {
        SIZE.describe()
    }
}

impl Kind<u64> for Rate {
    fn read(&self, text: &str) -> Result<u64, ValueError> {
        match text.trim() {
            "" => Ok(0),
            text => SIZE.read(text),
        }
    }

    fn show(&self, value: &u64) -> String {
        match value {
            0 => String::new(),
            value => SIZE.show(value),
        }
    }
}

/// A duration. The field is the unit of a plain number: [`MS`], [`S`] or [`H`].
pub(super) struct Time(pub(super) Duration);

impl Time {
    fn unit(&self) -> &'static str {
        let units = [(MS, "ms"), (S, "s"), (H, "h")];
        let own = units.into_iter().find(|(unit, _)| *unit == self.0);
        own.map_or("", |(_, name)| name)
    }
}

impl Describe for Time {
    fn describe(&self) -> String {
        format!("time, {}", self.unit())
    }
}

impl Kind<Duration> for Time {
    fn read(&self, text: &str) -> Result<Duration, ValueError> {
        let time = duration(text, self.0)?;
        within(text, time.map(millis), Unit::Ms, &ANY_TIME)?;
        Ok(time.unwrap_or_default())
    }

    fn show(&self, value: &Duration) -> String {
        let (value, unit) = (value.as_nanos(), self.0.as_nanos());
        match value.is_multiple_of(unit) {
            true => format!("{}{}", value / unit, self.unit()),
            false => format!("{}ms", value / MS.as_nanos()),
        }
    }
}

/// For durations that are stored as milliseconds.
impl Kind<u64> for Time {
    fn read(&self, text: &str) -> Result<u64, ValueError> {
        Kind::<Duration>::read(self, text).map(millis)
    }

    fn show(&self, value: &u64) -> String {
        self.show(&Duration::from_millis(*value))
    }
}

/// A boolean: `true` or `false`, `on` or `off`, `yes` or `no`, `1` or `0`.
pub(super) struct Switch;

impl Describe for Switch {
    fn describe(&self) -> String {
        "true, false".to_owned()
    }
}

impl Kind<bool> for Switch {
    fn read(&self, text: &str) -> Result<bool, ValueError> {
        match text.trim().to_lowercase().as_str() {
            "true" | "1" | "on" | "yes" => Ok(true),
            "false" | "0" | "off" | "no" => Ok(false),
            _ => Err(format!("`{text}` is neither true nor false").into()),
        }
    }

    fn show(&self, value: &bool) -> String {
        value.to_string()
    }
}

/// An optional value. An empty string means `None`, so that a variable can unset a value from the file.
pub(super) struct Maybe<K>(pub(super) K);

impl<K: Describe> Describe for Maybe<K> {
    fn describe(&self) -> String {
        self.0.describe()
    }
}

impl<T, K: Kind<T>> Kind<Option<T>> for Maybe<K> {
    fn read(&self, text: &str) -> Result<Option<T>, ValueError> {
        match text.trim() {
            "" => Ok(None),
            text => self.0.read(text).map(Some),
        }
    }

    fn show(&self, value: &Option<T>) -> String {
        value
            .as_ref()
            .map_or_else(String::new, |value| self.0.show(value))
    }
}

/// A TTL in seconds. As in Milvus, 0 or a negative number means forever.
pub(super) struct Lifetime;

impl Describe for Lifetime {
    fn describe(&self) -> String {
        format!("{}; -1: forever", Time(S).describe())
    }
}

impl Kind<Option<u64>> for Lifetime {
    fn read(&self, text: &str) -> Result<Option<u64>, ValueError> {
        let text = text.trim();
        if text.is_empty() || text.parse::<i64>().is_ok_and(|seconds| seconds <= 0) {
            return Ok(None);
        }
        let time: Duration = Time(S).read(text)?;
        Ok(Some(time.as_secs().max(1)))
    }

    fn show(&self, value: &Option<u64>) -> String {
        value.map_or_else(|| "-1".to_owned(), |seconds| seconds.to_string())
    }
}

pub(super) struct Path;

impl Describe for Path {
    fn describe(&self) -> String {
        "path".to_owned()
    }
}

impl Kind<PathBuf> for Path {
    fn read(&self, text: &str) -> Result<PathBuf, ValueError> {
        Ok(text.into())
    }

    fn show(&self, value: &PathBuf) -> String {
        value.display().to_string()
    }
}

/// A listen address.
pub(super) struct Address;

impl Describe for Address {
    fn describe(&self) -> String {
        "IP:port".to_owned()
    }
}

impl Kind<SocketAddr> for Address {
    fn read(&self, text: &str) -> Result<SocketAddr, ValueError> {
        text.trim()
            .parse()
            .map_err(|_| format!("`{text}` is not an address such as 0.0.0.0:13333").into())
    }

    fn show(&self, value: &SocketAddr) -> String {
        value.to_string()
    }
}

/// An advertised address, which may have a host name.
pub(super) struct HostPort;

impl Describe for HostPort {
    fn describe(&self) -> String {
        "host:port".to_owned()
    }
}

impl Kind<String> for HostPort {
    fn read(&self, text: &str) -> Result<String, ValueError> {
        quorate_rpc::channel::check_address(text.trim()).map_err(|error| error.to_string())?;
        Ok(text.trim().to_owned())
    }

    fn show(&self, value: &String) -> String {
        value.clone()
    }
}

/// One or more addresses, kept as text with commas.
pub(super) struct HostPorts;

impl Describe for HostPorts {
    fn describe(&self) -> String {
        "host:port, …".to_owned()
    }
}

impl Kind<String> for HostPorts {
    fn read(&self, text: &str) -> Result<String, ValueError> {
        let each = text.split(',').map(|address| HostPort.read(address));
        Ok(each.collect::<Result<Vec<_>, _>>()?.join(","))
    }

    fn show(&self, value: &String) -> String {
        value.clone()
    }
}

/// A member list, of which the peer addresses count.
pub(super) struct Members;

impl Describe for Members {
    fn describe(&self) -> String {
        "host or host:port, …".to_owned()
    }
}

impl Kind<Vec<String>> for Members {
    fn read(&self, text: &str) -> Result<Vec<String>, ValueError> {
        let listed = quorate_membership::list::parse(text)?.into_iter();
        List(HostPort).read(&self.show(&listed.map(|it| it.peer).collect()))
    }

    fn show(&self, addresses: &Vec<String>) -> String {
        addresses.join(",")
    }
}

/// Distinct values, separated by commas.
pub(super) struct List<K>(pub(super) K);

impl<K: Describe> Describe for List<K> {
    fn describe(&self) -> String {
        format!("{}, …", self.0.describe())
    }
}

impl<T: Ord, K: Kind<T>> Kind<Vec<T>> for List<K> {
    /// Returns the values sorted, because their order has no meaning.
    fn read(&self, text: &str) -> Result<Vec<T>, ValueError> {
        let items = text
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty());
        let mut values = BTreeSet::new();
        for item in items {
            if !values.insert(self.0.read(item)?) {
                return Err(format!("`{item}` is listed twice").into());
            }
        }
        Ok(values.into_iter().collect())
    }

    fn show(&self, values: &Vec<T>) -> String {
        let items: Vec<String> = values.iter().map(|value| self.0.show(value)).collect();
        items.join(",")
    }
}

pub(super) struct Text;

impl Describe for Text {
    fn describe(&self) -> String {
        "text".to_owned()
    }
}

impl Kind<String> for Text {
    fn read(&self, text: &str) -> Result<String, ValueError> {
        Ok(text.trim().to_owned())
    }

    fn show(&self, value: &String) -> String {
        value.clone()
    }
}

impl Kind<Secret> for Text {
    fn read(&self, text: &str) -> Result<Secret, ValueError> {
        Ok(Secret::new(text.trim()))
    }

    fn show(&self, value: &Secret) -> String {
        match value.is_empty() {
            true => String::new(),
            false => "(not shown)".to_owned(),
        }
    }
}

/// A value that parses and displays itself, with a description of its syntax.
pub(super) struct Parsed(pub(super) &'static str);

impl Describe for Parsed {
    fn describe(&self) -> String {
        self.0.to_owned()
    }
}

impl<T: std::str::FromStr<Err = String> + ToString> Kind<T> for Parsed {
    fn read(&self, text: &str) -> Result<T, ValueError> {
        Ok(text.trim().parse::<T>()?)
    }

    fn show(&self, value: &T) -> String {
        value.to_string()
    }
}

/// A list of host names.
pub(super) struct Hosts;

impl Describe for Hosts {
    fn describe(&self) -> String {
        "names".to_owned()
    }
}

impl Kind<Vec<String>> for Hosts {
    fn read(&self, text: &str) -> Result<Vec<String>, ValueError> {
        Ok(hosts(text)?)
    }

    fn show(&self, value: &Vec<String>) -> String {
        value.join(",")
    }
}

/// Roles by certificate common name.
pub(super) struct Roles;

impl Describe for Roles {
    fn describe(&self) -> String {
        "name=role, …".to_owned()
    }
}

impl Kind<CertificateRoles> for Roles {
    fn read(&self, text: &str) -> Result<CertificateRoles, ValueError> {
        Ok(text.parse::<CertificateRoles>()?)
    }

    fn show(&self, value: &CertificateRoles) -> String {
        value.to_string()
    }
}

/// Sizes by key prefix.
pub(super) struct Quotas;

/// How the empty prefix is written.
const ALL_KEYS: &str = "*";

impl Describe for Quotas {
    fn describe(&self) -> String {
        "prefix=size, …".to_owned()
    }
}

impl Kind<BTreeMap<String, u64>> for Quotas {
    fn read(&self, text: &str) -> Result<BTreeMap<String, u64>, ValueError> {
        let mut quotas = BTreeMap::new();
        for item in text
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
        {
            let parts = item
                .rsplit_once('=')
                .map(|(prefix, size)| (prefix.trim(), size));
            let Some((prefix, size)) = parts.filter(|(prefix, _)| !prefix.is_empty()) else {
                return Err(
                    format!("`{item}` is not a prefix and a size, such as app/=100MB").into(),
                );
            };
            let stored = if prefix == ALL_KEYS { "" } else { prefix };
            if quotas.insert(stored.to_owned(), SIZE.read(size)?).is_some() {
                return Err(format!("the prefix `{prefix}` has two quotas; remove one").into());
            }
        }
        if quotas.len() > QUOTAS_MAX {
            let problem = format!(
                "there are {} quotas, and at most {QUOTAS_MAX} are allowed",
                quotas.len()
            );
            return Err(ValueError::OutOfRange(problem));
        }
        Ok(quotas)
    }

    fn show(&self, value: &BTreeMap<String, u64>) -> String {
        let items = value.iter().map(|(prefix, bytes)| {
            let prefix = if prefix.is_empty() { ALL_KEYS } else { prefix };
            format!("{prefix}={}", SIZE.show(bytes))
        });
        items.collect::<Vec<_>>().join(", ")
    }
}

/// How many data nodes are needed.
pub(super) struct NeededNodes;

impl Describe for NeededNodes {
    fn describe(&self) -> String {
        format!("half, {}", count(0..=MANY).describe())
    }
}

impl Kind<Needed> for NeededNodes {
    fn read(&self, text: &str) -> Result<Needed, ValueError> {
        match (text.trim(), number(text)) {
            ("half", _) => Ok(Needed::Half),
            (_, Ok(_)) => count(0..=MANY).read(text).map(Needed::Count),
            (_, Err(_)) => Err(format!("`{text}` is neither a whole number nor `half`").into()),
        }
    }

    fn show(&self, value: &Needed) -> String {
        match value {
            Needed::Half => "half".to_owned(),
            Needed::Count(count) => count.to_string(),
        }
    }
}
