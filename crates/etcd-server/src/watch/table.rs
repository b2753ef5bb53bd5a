//! The watches of one stream: their IDs, options and progress.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use quorate_etcd::EncodedEvent;
use quorate_etcd::KeyBounds;
use quorate_etcd::api::WatchCreateRequest;
use quorate_etcd::api::watch_create_request::FilterType;
use quorate_planted::planted;
use quorate_replica::machine::events::WatchKeys;

/// Bytes from which on an answer is split, if the watch takes fragments.
const FRAGMENT_BYTES: usize = 2 << 20;

/// One watch.
#[derive(Debug)]
pub(super) struct Watch {
    /// None: it has ended, but its id stays taken until the client cancels it.
    pub(super) keys: Option<WatchKeys>,
    /// The first revision that it wants. While it is behind: the first that it has not been sent.
    next: i64,
    no_put: bool,
    no_delete: bool,
    prev_kv: bool,
    fragment: bool,
    /// Whether it wants progress notifications when it is idle.
    notify: bool,
    /// It has had no event since the last progress interval.
    pub(super) is_quiet: bool,
}

/// One answer to a watch. After a `fragment`, others follow.
#[derive(Default)]
pub(super) struct Part {
    /// Encoded.
    pub(super) events: Vec<Bytes>,
    pub(super) bytes: usize,
    pub(super) fragment: bool,
}

impl Watch {
    /// The requested watch, from revision `next` on.
    pub(super) fn new(request: &WatchCreateRequest, keys: WatchKeys, next: i64) -> Self {
        let filters = |filter: FilterType| request.filters.contains(&filter.into());
        Self {
            keys: Some(keys),
            next,
            no_put: filters(FilterType::Noput),
            no_delete: filters(FilterType::Nodelete),
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            notify: request.progress_notify,
            is_quiet: true,
        }
    }

    /// Whether it has begun when everything up to `told` was sent.
    fn has_begun(&self, told: i64) -> bool {
        self.next <= told.saturating_add(1)
    }

    /// Whether it wants an event of its keys.
    fn wants(&self, event: &EncodedEvent) -> bool {
        let is_filtered = if event.is_delete() {
            self.no_delete
        } else {
            self.no_put
        };
        event.revision() >= self.next && !is_filtered
    }

    /// Takes events off `rest` and returns those that the watch wants, or the next part of them if it takes fragments.
    /// `None`: it wants none.
    pub(super) fn next_fragment(&self, rest: &mut &[(usize, &EncodedEvent)]) -> Option<Part> {
        let mut part = Part::default();
        while let [(_, event), behind @ ..] = *rest {
            if self.wants(event) {
                let event = event.told(self.prev_kv);
                let bytes = part.bytes + event.len();
                if self.fragment && !part.events.is_empty() && bytes >= FRAGMENT_BYTES {
                    part.fragment = true;
                    break;
                }
                part.bytes = bytes;
                part.events.push(event);
            }
            *rest = behind;
        }
        (!part.events.is_empty()).then_some(part)
    }
}

/// The two groups of watches on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatcherGroup {
    /// They have been sent everything up to the same revision.
    Current,
    /// They began in the past, and have yet to catch up.
    Behind,
}

/// All watches of a stream.
#[derive(Debug, Default)]
pub(super) struct WatchTable {
    watches: HashMap<i64, Watch>,
    behind: BTreeSet<i64>,
    next_id: i64,
    /// Number of watches that want previous values.
    with_previous: usize,
}

impl WatchTable {
    pub(super) fn len(&self) -> usize {
        self.watches.len()
    }

    /// The id for a new watch: the requested one, or the next free one if that is 0. `None`: it is taken.
    pub(super) fn free_id(&mut self, asked: i64) -> Option<i64> {
        if asked != 0 {
            return (!self.watches.contains_key(&asked)).then_some(asked);
        }
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        let id = self.next_id;
        self.next_id += 1;
        Some(id)
    }

    /// Adds a watch under a free id.
    pub(super) fn add(&mut self, id: i64, watch: Watch, who: WatcherGroup) {
        if who == WatcherGroup::Behind {
            self.behind.insert(id);
        }
        self.with_previous += usize::from(watch.prev_kv);
        self.watches.insert(id, watch);
    }

    /// Removes a watch and returns it.
    pub(super) fn remove(&mut self, id: i64) -> Option<Watch> {
        self.behind.remove(&id);
        let watch = self.watches.remove(&id)?;
        self.with_previous -= usize::from(watch.prev_kv);
        Some(watch)
    }

    /// Whether a watch wants previous values.
    pub(super) fn want_previous(&self) -> bool {
        self.with_previous > 0
    }

    /// Ends a watch. Returns its keys, unless it had ended already.
    pub(super) fn end(&mut self, id: i64) -> Option<WatchKeys> {
        self.behind.remove(&id);
        self.watches.get_mut(&id)?.keys.take()
    }

    fn who(&self, id: i64) -> WatcherGroup {
        if self.behind.contains(&id) {
            WatcherGroup::Behind
        } else {
            WatcherGroup::Current
        }
    }

    /// A watch, if it belongs to this group.
    pub(super) fn get(&mut self, id: i64, who: WatcherGroup) -> Option<&mut Watch> {
        if self.who(id) == who {
            self.watches.get_mut(&id)
        } else {
            None
        }
    }

    /// The first revision that a watch still lacks, of those that are behind.
    pub(super) fn first_unsynced(&self) -> Option<i64> {
        let next = |id| self.watches.get(id).map(|watch| watch.next);
        self.behind.iter().filter_map(next).min()
    }

    /// Records that the watches behind have been sent everything up to `upto`. Those that reach `told` join the others.
    pub(super) fn advance(&mut self, upto: i64, told: i64) {
        self.behind.retain(|id| {
            let Some(watch) = self.watches.get_mut(id) else {
                return false;
            };
            watch.next = watch.next.max(upto.saturating_add(1));
            let is_behind = watch.next <= told;
            if !is_behind && planted("watch-gap") {
                watch.next += 1;
            }
            is_behind
        });
    }

    /// The watches of a group that want events from before a revision.
    pub(super) fn wanting_before(&self, revision: i64, who: WatcherGroup) -> Vec<i64> {
        self.ids(|id, watch| watch.next < revision && self.who(id) == who)
    }

    /// The watches on keys that `bounds` do not allow to be read.
    pub(super) fn outside(&self, bounds: &KeyBounds) -> Vec<i64> {
        self.ids(|_, watch| {
            let keys = watch.keys.as_ref().map(WatchKeys::as_requested);
            keys.is_some_and(|(key, range_end)| !bounds.hold(key, range_end))
        })
    }

    /// Whether every watch has begun when everything up to `told` was sent. A replica that lags gets watches that begin
    /// in its future.
    pub(super) fn have_begun(&self, told: i64) -> bool {
        let mut watches = self.watches.values();
        watches.all(|watch| watch.keys.is_none() || watch.has_begun(told))
    }

    /// The watches to send the progress `told` to, because they had no event since the last time.
    pub(super) fn idle_watches(&mut self, told: i64) -> Vec<i64> {
        let quiet = self.ids(|id, watch| {
            watch.notify
                && watch.is_quiet
                && watch.has_begun(told)
                && self.who(id) == WatcherGroup::Current
        });
        let watches = self.watches.values_mut();
        watches.for_each(|watch| watch.is_quiet = true);
        quiet
    }

    /// Ids of the matching watches that have not ended, sorted.
    fn ids(&self, are: impl Fn(i64, &Watch) -> bool) -> Vec<i64> {
        let watches = self.watches.iter();
        let found = watches.filter(|(id, watch)| watch.keys.is_some() && are(**id, watch));
        let mut ids: Vec<i64> = found.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids
    }
}
