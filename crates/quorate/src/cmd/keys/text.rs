//! The responses of the Keys service as text.

use quorate_meta::text::format_duration;
use quorate_rpc::proto::quorate::keys::{
    GetActivityResponse, GetKeyResponse, GetUsageResponse, Lease, ListKeysResponse,
    ListLeasesResponse, PrefixUsage, QuotaUsage, Writer,
};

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
        let percent = it.used_bytes as f64 * 100.0 / it.limit_bytes.max(1) as f64;
        vec![
            name.to_owned(),
            bytes(it.used_bytes),
            bytes(it.limit_bytes),
            format!("{percent:.1} %"),
            state.to_owned(),
        ]
    });
    (!quotas.is_empty()).then(|| format_table(&columns, rows))
}

pub(super) fn usage(usage: &GetUsageResponse) -> String {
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
    let row = |name: String, it: &PrefixUsage| {
        vec![
            name,
            it.keys.to_string(),
            bytes(it.bytes),
            format!(
                "{:.1} %",
                it.bytes as f64 * 100.0 / total.bytes.max(1) as f64
            ),
            growth(it.keys_growth, |keys| keys.to_string()),
            growth(it.bytes_growth, bytes),
        ]
    };
    let columns = [
        Text("prefix"),
        Number("keys"),
        Number("size"),
        Number("share"),
        Number("keys growth"),
        Number("size growth"),
    ];
    let rows = usage.prefixes.iter().map(|it| row(it.prefix.clone(), it));
    let table = match total.keys {
        0 => "no keys".to_owned(),
        _ => format_table(&columns, rows.chain([row("(total)".to_owned(), &total)])),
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
        Some(table),
        Some(notes.join("; ")),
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
            "there are more; continue with --from '{}'",
            page.next.replace('\'', r"\x27")
        )
    });
    paragraphs([Some(table_or("no keys", &columns, rows)), more])
}

pub(super) fn key(found: &GetKeyResponse, wants_value: bool) -> String {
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
    let absent = || wants_value.then(|| "(the key does not exist at that revision)".to_owned());
    paragraphs([
        Some(format_table(&columns, rows)),
        found
            .more
            .then(|| "older revisions are not listed".to_owned()),
        found.value.clone().or_else(absent),
        found
            .is_value_cut
            .then(|| "(the value is cut after 64 KiB; etcdctl get prints all of it)".to_owned()),
    ])
}
