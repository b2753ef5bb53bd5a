//! The union of a user's permissions. As in etcd, adjacent ranges together permit a range that spans them.

use std::sync::Arc;

use bytes::Bytes;

use crate::KeyAccess;
use crate::key_range::behind;
use crate::pb::authpb::Permission;
use crate::pb::authpb::permission::Type;

/// The smallest key. As the end of a range, it means that there is none.
const ZERO: &[u8] = &[0];

/// The keys from `from` up to `end`, or without an end.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    from: Bytes,
    end: Option<Bytes>,
}

/// The keys that a user may read and write.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Permissions {
    pub(super) roles: Vec<Arc<RoleRanges>>,
    /// See [`AuthStore::is_strict`](super::AuthStore::is_strict).
    pub(crate) is_strict: bool,
}

/// The keys that a role may read and write.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RoleRanges {
    /// Both sorted, and neither overlapping nor adjacent.
    read: Vec<Span>,
    write: Vec<Span>,
    /// The granted ranges for reading that are prefixes.
    prefixes: Vec<Bytes>,
}

fn span(Permission { key, range_end, .. }: &Permission) -> Span {
    let end = match &range_end[..] {
        [] => Some([key, ZERO].concat().into()),
        ZERO => None,
        _ => Some(range_end.clone()),
    };
    Span {
        from: key.clone(),
        end,
    }
}

fn prefix(span: &Span) -> Option<Bytes> {
    match (&span.from[..], span.end.as_deref()) {
        ([] | ZERO, None) => Some(Bytes::new()),
        (from, end) => (behind(from).as_deref() == end).then(|| span.from.clone()),
    }
}

fn merged(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_by(|one, other| one.from.cmp(&other.from));
    spans.dedup_by(|next, kept| {
        let touches = kept.end.as_ref().is_none_or(|end| next.from <= *end);
        if touches {
            kept.end = kept
                .end
                .take()
                .zip(next.end.take())
                .map(|(one, other)| one.max(other));
        }
        touches
    });
    spans
}

impl RoleRanges {
    pub(super) fn merge(granted: &[Permission]) -> Self {
        let (mut read, mut write) = (Vec::new(), Vec::new());
        for permission in granted {
            // An unknown type permits nothing.
            let kind = Type::try_from(permission.perm_type);
            if matches!(kind, Ok(Type::Read | Type::Readwrite)) {
                read.push(span(permission));
            }
            if matches!(kind, Ok(Type::Write | Type::Readwrite)) {
                write.push(span(permission));
            }
        }
        Self {
            prefixes: read.iter().filter_map(prefix).collect(),
            read: merged(read),
            write: merged(write),
        }
    }

    fn end_of(&self, access: KeyAccess, key: &[u8]) -> Option<Option<&[u8]>> {
        let spans = match access {
            KeyAccess::Read => &self.read,
            KeyAccess::Write => &self.write,
        };
        let key = key.max(ZERO);
        let span = spans[..spans.partition_point(|span| &span.from[..] <= key)].last()?;
        let end = span.end.as_deref();
        end.is_none_or(|end| key < end).then_some(end)
    }
}

impl Permissions {
    /// The end of a permitted range that contains a key, which is `None` if that range has no end.
    pub(crate) fn end_of(&self, access: KeyAccess, key: &[u8]) -> Option<Option<&[u8]>> {
        let ends = self
            .roles
            .iter()
            .filter_map(|role| role.end_of(access, key));
        ends.max_by_key(|end| (end.is_none(), *end))
    }

    /// Whether all keys of a range are permitted. The range is given as in a request.
    pub(crate) fn permit(&self, access: KeyAccess, key: &[u8], range_end: &[u8]) -> bool {
        let mut from = key;
        loop {
            match self.end_of(access, from) {
                None => return false,
                // Another role may continue the range.
                Some(Some(end)) if range_end == ZERO || range_end > end => from = end,
                Some(_) => return true,
            }
        }
    }

    pub(crate) fn readable_prefixes(&self) -> Vec<&[u8]> {
        let prefixes = self.roles.iter().flat_map(|role| &role.prefixes);
        prefixes.map(|prefix| &prefix[..]).collect()
    }
}
