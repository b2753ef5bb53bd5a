//! The responses of the Keys service as text.

use std::cmp::Reverse;

use quorate_meta::text::{format_duration, plain_lines};
use quorate_rpc::proto::quorate::keys::{
    GetActivityResponse, GetKeyResponse, GetUsageResponse, Lease, ListKeysResponse,
    ListLeasesResponse, PrefixUsage, QuotaUsage, ValueContent, Writer,
};

use super::reader::SourceView;
use crate::answer::TableColumn::{Number, Text};
use crate::answer::{TableColumn, bytes, format_pairs, format_table, format_timestamp, or_dash};

/// Rows of each table of writers. JSON has more.
const WRITERS_SHOWN: usize = 20;

/// A table, or a sentence if it has no rows.
fn table_or(
    empty: &str,
    columns: &[TableColumn],
    rows: impl ExactSizeIterator<Item = Vec<String>>,
) -> String {
    match rows.len() {
        0 => empty.to_owned(),
        _ => format_table(columns, rows),
    }
}

fn paragraphs(parts: impl IntoIterator<Item = Option<String>>) -> String {
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

fn time(ms: u64) -> String {
    or_dash(format_timestamp(ms << 18))
}

fn share(part: u64, whole: u64) -> String {
    format!("{:.1} %", part as f64 * 100.0 / whole.max(1) as f64)
}

fn growth(change: Option<i64>, show: impl Fn(u64) -> String) -> String {
    match change {
        None => "-".to_owned(),
        Some(0) => "0".to_owned(),
        Some(change) => format!(
            "{}{}",
            if change < 0 { '-' } else { '+' },
            show(change.unsigned_abs())
        ),
    }
}

fn quotas(quotas: &[QuotaUsage]) -> Option<String> {
    let columns = [
        Text("quota"),
        Number("used"),
        Number("limit"),
        Number("share"),
        Text("state"),
    ];
    let rows = quotas.iter().map(|it| {
        let name = match (&*it.prefix, it.counts_history) {
            ("", true) => "(all keys and their history)",
            ("", false) => "(all keys)",
            (prefix, _) => prefix,
        };
        let state = match it.is_nearly_full {
            _ if it.used_bytes >= it.limit_bytes => "full",
            true => "nearly full",
            false => "ok",
        };
        vec![
            name.to_owned(),
            bytes(it.used_bytes),
            bytes(it.limit_bytes),
            share(it.used_bytes, it.limit_bytes),
            state.to_owned(),
        ]
    });
    (!quotas.is_empty()).then(|| format_table(&columns, rows))
}

/// Rows that add up to the total, most bytes first. Growth has columns only where it is measured.
fn prefixes(usage: &GetUsageResponse, total: &PrefixUsage) -> String {
    let columns = [
        Text("prefix"),
        Number("keys"),
        Number("size"),
        Number("share"),
        Number("keys growth"),
        Number("size growth"),
    ];
    let columns = &columns[..if usage.growth_seconds > 0 { 6 } else { 4 }];
    let direct = usage.direct.iter().map(|it| match &*it.prefix {
        "" => ("(keys without a prefix)".to_owned(), it),
        prefix => (format!("(keys directly below {prefix})"), it),
    });
    let prefixes = usage.prefixes.iter().map(|it| (it.prefix.clone(), it));
    let mut rows: Vec<_> = prefixes.chain(direct).collect();
    rows.sort_by_key(|(_, it)| Reverse(it.bytes));
    rows.extend(
        usage
            .rest
            .iter()
            .map(|it| ("(all other keys)".to_owned(), it)),
    );
    rows.push(("(total)".to_owned(), total));
    let rows = rows.into_iter().map(|(name, it)| {
        let cells = [
            name,
            it.keys.to_string(),
            bytes(it.bytes),
            share(it.bytes, total.bytes),
            growth(it.keys_growth, |keys| keys.to_string()),
            growth(it.bytes_growth, bytes),
        ];
        cells.into_iter().take(columns.len()).collect()
    });
    format_table(columns, rows)
}

fn largest_keys(usage: &GetUsageResponse, total: &PrefixUsage) -> String {
    let columns = [Text("largest keys"), Number("size"), Number("share")];
    let rows = usage.largest_keys.iter().map(|it| {
        let key = format!("{}{}", it.key, if it.is_key_cut { "…" } else { "" });
        vec![key, bytes(it.bytes), share(it.bytes, total.bytes)]
    });
    let none = "the replica runs an earlier release, which does not list the largest keys";
    table_or(none, &columns, rows)
}

/// `may_be_typo`: the prefix was given without a subcommand.
pub(super) fn usage(usage: &GetUsageResponse, may_be_typo: bool) -> String {
    let store = usage.store.as_ref().map(|it| {
        let revisions = it.revision - it.compacted_revision.max(1);
        let since = match it.history_from_ms {
            0 => String::new(),
            ms => format!(", since {}", time(ms)),
        };
        format_pairs([
            ("keys", format!("{} ({})", it.keys, bytes(it.bytes))),
            ("revision", it.revision.to_string()),
            (
                "history",
                format!("{revisions} revisions ({}){since}", bytes(it.history_bytes)),
            ),
            ("leases", it.leases.to_string()),
        ])
    });
    let total = usage.total.clone().unwrap_or_default();
    let tables = match total.keys {
        0 if may_be_typo => format!(
            "no keys have the prefix {}; `quorate keys --help` lists the subcommands",
            total.prefix
        ),
        0 => "no keys".to_owned(),
        _ => [prefixes, largest_keys]
            .map(|table| table(usage, &total))
            .join("\n\n"),
    };
    let notes = [
        (usage.growth_seconds > 0).then(|| {
            format!(
                "growth is for the last {}",
                format_duration(usage.growth_seconds * 1000)
            )
        }),
        (usage.age_ms >= 1000).then(|| format!("counted {} ago", format_duration(usage.age_ms))),
        usage.is_partial.then(|| {
            "counting timed out, so the figures are too low; use a longer prefix".to_owned()
        }),
    ];
    let notes: Vec<String> = notes.into_iter().flatten().collect();
    paragraphs([
        store,
        quotas(&usage.quotas),
        Some(tables),
        (!notes.is_empty()).then(|| notes.join("; ")),
    ])
}

fn missing(activity: &GetActivityResponse) -> Option<String> {
    let ids: Vec<String> = activity
        .missing_replicas
        .iter()
        .map(u64::to_string)
        .collect();
    (!ids.is_empty()).then(|| format!("incomplete: no response from replica {}", ids.join(", ")))
}

pub(super) fn writers(activity: &GetActivityResponse) -> String {
    let seconds = activity.window_seconds.max(1);
    let figures = |it: &Writer| {
        [
            it.writes.to_string(),
            format!("{:.1}", it.writes as f64 / seconds as f64),
            bytes(it.bytes),
        ]
    };
    let columns = [
        Text("prefix"),
        Text("client"),
        Number("writes"),
        Number("per second"),
        Number("size"),
    ];
    let clients = activity.clients.iter().take(WRITERS_SHOWN);
    let clients = clients.map(|it| {
        [or_dash(&it.client)]
            .into_iter()
            .chain(figures(it))
            .collect()
    });
    let writers = activity.writers.iter().take(WRITERS_SHOWN);
    let writers = writers.map(|it| {
        [&it.prefix, &it.client]
            .map(or_dash)
            .into_iter()
            .chain(figures(it))
            .collect()
    });
    paragraphs([
        Some(format!(
            "write requests in the last {}",
            format_duration(seconds * 1000)
        )),
        (clients.len() > 0).then(|| format_table(&columns[1..], clients)),
        Some(table_or("none", &columns, writers)),
        missing(activity),
    ])
}

pub(super) fn watchers(activity: &GetActivityResponse) -> String {
    let columns = [
        Text("keys"),
        Text("client"),
        Number("replica"),
        Number("watches"),
        Number("lag in revisions"),
    ];
    let rows = activity.watchers.iter().map(|it| {
        let keys = match &*it.kind {
            "prefix" => format!("{}*", it.key),
            "range" => format!("[{}, {})", it.key, it.range_end),
            _ => it.key.clone(),
        };
        let numbers = [it.node_id, it.watches, it.lag_revisions].map(|number| number.to_string());
        [keys, or_dash(&it.client)]
            .into_iter()
            .chain(numbers)
            .collect()
    });
    let listed: u64 = activity.watchers.iter().map(|it| it.watches).sum();
    let more = (listed < activity.watches)
        .then(|| format!("{listed} of {} watches are listed", activity.watches));
    paragraphs([
        Some(table_or("no watches", &columns, rows)),
        more,
        missing(activity),
    ])
}

fn incomplete(listed: usize, total: u64, is_partial: bool) -> Option<String> {
    match (is_partial, total > listed as u64) {
        (true, _) => Some("incomplete: there are too many leases or keys; use a prefix".to_owned()),
        (false, more) => more.then(|| format!("{listed} of {total} are listed")),
    }
}

pub(super) fn leases(found: &ListLeasesResponse) -> String {
    let columns = [
        Text("lease"),
        Number("TTL"),
        Number("remaining"),
        Text("client"),
        Number("keys"),
        Text("first key"),
    ];
    let rows = found.leases.iter().map(|it| {
        let [ttl, remaining] =
            [it.ttl_seconds, it.remaining_seconds].map(|seconds| format!("{seconds} s"));
        vec![
            it.id.clone(),
            ttl,
            remaining,
            or_dash(&it.client),
            it.keys.to_string(),
            or_dash(&it.first_key),
        ]
    });
    let more = incomplete(found.leases.len(), found.leases_total, found.is_partial);
    paragraphs([Some(table_or("no leases", &columns, rows)), more])
}

pub(super) fn locks(found: &ListLeasesResponse) -> String {
    let columns = [
        Text("lock"),
        Text("state"),
        Text("lease"),
        Text("client"),
        Number("remaining"),
    ];
    let mut rows = Vec::new();
    for lock in &found.locks {
        let row = |state: String, it: &Lease| {
            vec![
                lock.name.clone(),
                state,
                it.id.clone(),
                or_dash(&it.client),
                format!("{} s", it.remaining_seconds),
            ]
        };
        rows.extend(lock.holder.iter().map(|it| row("holds".to_owned(), it)));
        let waiters = (1..).zip(&lock.waiters);
        rows.extend(
            waiters
                .map(|(place, it)| row(format!("waits ({place} of {})", lock.waiters_total), it)),
        );
    }
    let more = incomplete(found.locks.len(), found.locks_total, found.is_partial);
    paragraphs([Some(table_or("no locks", &columns, rows.into_iter())), more])
}

pub(super) fn level(prefix: &str, page: &ListKeysResponse) -> String {
    let columns = [
        Text("key"),
        Number("size"),
        Number("revision"),
        Number("version"),
        Text("lease"),
    ];
    let rows = page.entries.iter().map(|entry| {
        let name = format!("{prefix}{}", entry.name);
        match &entry.key {
            Some(it) => vec![
                name,
                bytes(it.value_bytes),
                it.mod_revision.to_string(),
                it.version.to_string(),
                or_dash(&it.lease),
            ],
            None => vec![name],
        }
    });
    let more = (!page.next.is_empty()).then(|| {
        format!(
            "there are more; continue with --start '{}'",
            page.next.replace('\'', r"\x27")
        )
    });
    paragraphs([Some(table_or("no keys", &columns, rows)), more])
}

fn value_type(content: &ValueContent) -> String {
    let name = format!("{} {}", content.application, content.kind);
    let mut text = format!("type: {}", name.trim_end());
    if !content.encoding.is_empty() {
        text += &format!(" ({})", content.encoding);
    }
    if !content.error.is_empty() {
        text += &format!("\ncannot show its fields: {}", content.error);
    }
    plain_lines(&text).into_owned()
}

fn value(found: &GetKeyResponse, is_raw: bool) -> String {
    let fields = found.content.as_ref().and_then(|it| it.fields.as_ref());
    match (fields.filter(|_| !is_raw), &found.value) {
        (Some(fields), _) => plain_lines(fields).into_owned(),
        (None, Some(value)) if found.is_value_cut => {
            format!("{value}\n\n(the value is cut after 64 KiB; etcdctl get prints all of it)")
        }
        (None, Some(value)) => value.clone(),
        (None, None) => "(the key does not exist at that revision)".to_owned(),
    }
}

pub(super) fn key(found: &GetKeyResponse, wants_value: bool, is_raw: bool) -> String {
    let columns = [
        Number("revision"),
        Text("time"),
        Text("change"),
        Number("version"),
        Number("size"),
        Text("lease"),
    ];
    let rows = found.revisions.iter().map(|it| {
        let mut row = vec![it.mod_revision.to_string(), time(it.at_ms)];
        match it.is_deletion {
            true => row.push("delete".to_owned()),
            false => row.extend([
                "put".to_owned(),
                it.version.to_string(),
                bytes(it.value_bytes),
                or_dash(&it.lease),
            ]),
        }
        row
    });
    paragraphs([
        (rows.len() > 0).then(|| format_table(&columns, rows)),
        found
            .more
            .then(|| "older revisions are not listed".to_owned()),
        found.content.as_ref().map(value_type),
        wants_value.then(|| value(found, is_raw)),
    ])
}

pub(super) fn source(source: &SourceView<'_>) -> String {
    let member = source.member.as_ref().map(|it| {
        format!(
            "version {}, revision {}, database of {} with {} in use",
            it.version,
            it.revision,
            bytes(it.database_bytes),
            bytes(it.database_used_bytes)
        )
    });
    let name = format!("source: {}", source.name);
    let lines = [Some(name), member, source.limits.map(str::to_owned)];
    plain_lines(&lines.into_iter().flatten().collect::<Vec<_>>().join("\n")).into_owned()
}
