//! Quotas: limits on the bytes of the keys and values under a prefix.

use std::io;
use std::ops::ControlFlow;

use crate::draft::Draft;
use crate::key_range::{KeyRange, behind};
use crate::log::{Head, NoSpace, Quota, Quotas, SetAlarm};
use crate::refusal::EtcdRefusal;
use crate::row_key;
use crate::rows::{Rows, decode};
use crate::versions::each_live;

/// Most quotas. Each change of a key is compared with all of them.
pub const QUOTAS_MAX: usize = 100;

/// The quotas of a store with this head.
pub fn quotas(rows: &dyn Rows, head: &Head) -> io::Result<Vec<Quota>> {
    if !head.has_quotas {
        return Ok(Vec::new());
    }
    let row = rows.get(&row_key::quotas())?.unwrap_or_default();
    Ok(decode::<Quotas>(&row[..])?.quotas)
}

/// The bytes that count toward a quota's limit.
pub fn counted_bytes(quota: &Quota, head: &Head) -> u64 {
    let history = if quota.counts_history {
        head.past_bytes
    } else {
        0
    };
    quota.used_bytes.saturating_add(history)
}

/// Raises or clears the alarm NOSPACE.
pub(crate) fn set_alarm(head: &mut Head, alarm: &SetAlarm) {
    match (head.no_space(), alarm.no_space()) {
        (NoSpace::Quota | NoSpace::Manual, NoSpace::Quota) => {}
        (_, NoSpace::None) if alarm.member != head.no_space_member => {}
        (_, NoSpace::None) => (head.no_space, head.no_space_member) = (0, 0),
        (_, raised) => (head.no_space, head.no_space_member) = (raised.into(), alarm.member),
    }
}

/// Counts the bytes of the present keys with a prefix, and of their values.
pub(crate) fn used_bytes(rows: &dyn Rows, prefix: &[u8]) -> io::Result<u64> {
    let end = behind(prefix).unwrap_or_else(|| vec![0]);
    let mut bytes = 0;
    each_live(rows, &KeyRange::new(prefix, &end), |row| {
        bytes += row.size(&row.metadata()?)?;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(bytes)
}

/// Replaces all quotas. Only the keys of new prefixes are read.
pub(crate) fn set(draft: &mut Draft<'_>, wanted: &Quotas) -> io::Result<()> {
    let mut quotas = wanted.quotas.clone();
    for quota in &mut quotas {
        let mut known = draft.quotas.quotas.iter();
        quota.used_bytes = match known.find(|known| known.prefix == quota.prefix) {
            Some(known) => known.used_bytes,
            None => used_bytes(&draft.rows, &quota.prefix)?,
        };
    }
    draft.head.has_quotas = !quotas.is_empty();
    draft.quotas.quotas = quotas;
    Ok(())
}

/// The quotas while a command changes keys.
pub(crate) struct QuotaUsage {
    quotas: Vec<Quota>,
    written: Vec<Quota>,
}

impl QuotaUsage {
    pub(crate) fn read(rows: &dyn Rows, head: &Head) -> io::Result<Self> {
        let written = quotas(rows, head)?;
        let quotas = written.clone();
        Ok(Self { quotas, written })
    }

    /// Records that a key and its value had `old_bytes`, and now have `new_bytes`.
    pub(crate) fn resize(&mut self, key: &[u8], old_bytes: u64, new_bytes: u64) {
        for quota in &mut self.quotas {
            if key.starts_with(&quota.prefix) {
                quota.used_bytes = quota.used_bytes.saturating_sub(old_bytes) + new_bytes;
            }
        }
    }

    /// Rejects a command after which a prefix has grown and is above its limit. So a prefix that is above a lowered
    /// limit can shrink.
    pub(crate) fn check(&self, head: &Head, adds_history: bool) -> Result<(), EtcdRefusal> {
        for (now, before) in self.quotas.iter().zip(&self.written) {
            let has_grown =
                now.used_bytes > before.used_bytes || (now.counts_history && adds_history);
            if has_grown && counted_bytes(now, head) > now.limit_bytes {
                return Err(match now.prefix.is_empty() {
                    true => EtcdRefusal::NoSpace,
                    false => EtcdRefusal::QuotaExceeded,
                });
            }
        }
        Ok(())
    }

    /// The quotas, if they have changed.
    pub(crate) fn into_changed(self) -> Option<Quotas> {
        let Self { quotas, written } = self;
        (quotas != written).then_some(Quotas { quotas })
    }
}
