//! Explains the size of a prefix in rows that add up to it.

use std::cmp::Reverse;
use std::io;
use std::ops::ControlFlow;

use quorate_meta::byte_text::escape;
use quorate_rpc::proto::quorate::keys::{GetUsageResponse, KeySize, PrefixUsage};

use super::prefix_sizes::{LARGEST_KEYS, PARTS_LISTED, PrefixSizes, Size, SizeCounter};
use super::{KeyScope, Keyspace};

/// Prefixes in a response for their bytes; then for their keys, and for their growth.
const LISTED: [usize; 3] = [PARTS_LISTED, 10, 10];

/// Counts up to `most` keys with the counter's prefix, from the key `from` on. Returns the next key, if there is one.
pub(super) fn count_keys(
    keys: &dyn Keyspace,
    counter: &mut SizeCounter,
    from: &[u8],
    most: usize,
) -> io::Result<Option<Vec<u8>>> {
    let (mut left, mut next) = (most, None);
    let prefix = counter.prefix().to_vec();
    keys.each_key(&prefix, from, &mut |key, version| {
        if left == 0 {
            next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        left -= 1;
        counter.add(key, key.len() as u64 + version.value_bytes);
        ControlFlow::Continue(())
    })?;
    Ok(next)
}

/// Counts all keys with the scope's prefix in one pass. There is no growth, which needs an earlier count.
///
/// # Errors
/// The keys cannot be read.
pub fn usage(keys: &dyn Keyspace, scope: &KeyScope) -> io::Result<GetUsageResponse> {
    let mut counter = SizeCounter::new(&scope.requested);
    count_keys(keys, &mut counter, &[], usize::MAX)?;
    Ok(GetUsageResponse {
        store: keys.store()?,
        ..usage_rows(scope, &[&counter.finish()], None)
    })
}

/// The rows for the counts of each of the scope's prefixes. `before` is an earlier count of all keys.
pub(super) fn usage_rows(
    scope: &KeyScope,
    counts: &[&PrefixSizes],
    before: Option<&PrefixSizes>,
) -> GetUsageResponse {
    let mut response = GetUsageResponse::default();
    let (mut total, mut total_before) = (Size::default(), Some(Size::default()));
    for sizes in counts {
        let mut parts = sizes.breakdown();
        if parts.prefixes.is_empty() && !scope.is_whole() {
            parts.prefixes.push((sizes.prefix(), sizes.total()));
            parts.direct.clear();
        }
        for (prefix, size) in parts.prefixes {
            let before = before.and_then(|it| it.get(prefix));
            response.prefixes.push(usage_of(prefix, size, before));
        }
        for (prefix, size) in parts.direct {
            let before = before.and_then(|it| it.get_direct(prefix));
            response.direct.push(usage_of(prefix, size, before));
        }
        let largest = sizes.largest_keys().iter().map(|it| KeySize {
            key: escape(&it.key),
            is_key_cut: it.is_cut,
            bytes: it.bytes,
        });
        response.largest_keys.extend(largest);
        total = total + sizes.total();
        let its_before = before.and_then(|it| it.get(sizes.prefix()));
        total_before = total_before.zip(its_before).map(|(sum, it)| sum + it);
    }
    response.total = Some(usage_of(&scope.requested, total, total_before));
    response.prefixes = most_notable(response.prefixes);
    response.direct.sort_by_key(|it| Reverse(it.bytes));
    response.largest_keys.sort_by_key(|it| Reverse(it.bytes));
    response.largest_keys.truncate(LARGEST_KEYS);
    response.rest = usage_rest(&response);
    response
}

/// What the rows of prefixes and direct keys leave of the total; `None` if they have all keys.
pub fn usage_rest(usage: &GetUsageResponse) -> Option<PrefixUsage> {
    let less = |all: Option<i64>, part: Option<i64>| all?.checked_sub(part?);
    let rows = usage.prefixes.iter().chain(&usage.direct);
    let rest = rows.fold(usage.total.clone()?, |rest, row| PrefixUsage {
        keys: rest.keys.saturating_sub(row.keys),
        bytes: rest.bytes.saturating_sub(row.bytes),
        keys_growth: less(rest.keys_growth, row.keys_growth),
        bytes_growth: less(rest.bytes_growth, row.bytes_growth),
        ..rest
    });
    (rest.keys > 0).then_some(rest)
}

fn usage_of(prefix: &[u8], size: Size, before: Option<Size>) -> PrefixUsage {
    PrefixUsage {
        prefix: escape(prefix),
        keys: size.keys,
        bytes: size.bytes,
        keys_growth: before.and_then(|before| size.keys.checked_signed_diff(before.keys)),
        bytes_growth: before.and_then(|before| size.bytes.checked_signed_diff(before.bytes)),
    }
}

fn most_notable(mut rest: Vec<PrefixUsage>) -> Vec<PrefixUsage> {
    let orders: [fn(&PrefixUsage) -> i128; 3] = [
        |it| it.bytes.into(),
        |it| it.keys.into(),
        |it| it.bytes_growth.unwrap_or(0).into(),
    ];
    let mut listed = Vec::new();
    for (order, most) in orders.into_iter().zip(LISTED) {
        rest.sort_by_key(|it| Reverse(order(it)));
        listed.extend(rest.drain(..most.min(rest.len())));
    }
    listed.sort_by_key(|it| Reverse(it.bytes));
    listed
}
