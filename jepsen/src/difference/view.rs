//! Translates requests and responses, so that two stores can be compared.
//!
//! A sequence is written for a new store at revision 1. Real stores keep counting across sequences, so revisions are
//! shifted by an offset, and so is the auth revision. Leases with server-assigned IDs are numbered in order. Cluster
//! and member IDs, terms, hashes, the text of tokens, and fields that only newer releases return are removed.

use prost_reflect::{DynamicMessage, Value};

use super::releases::NEWER_FIELDS;

/// Fields with a revision.
const REVISIONS: [&str; 10] = [
    "revision",
    "rev",
    "create_revision",
    "mod_revision",
    "start_revision",
    "compact_revision",
    "min_mod_revision",
    "max_mod_revision",
    "min_create_revision",
    "max_create_revision",
];
/// Fields with a lease.
const LEASES: [&str; 2] = ["lease", "ID"];
/// Fields that differ between any two stores.
const OWN: [&str; 4] = ["cluster_id", "member_id", "raft_term", "hash"];
/// Lists that etcd sends in the order of a hash table, or of the remaining time.
const UNORDERED: [&str; 2] = ["keys", "leases"];
/// A lease that has lived no longer than this, in seconds, counts as new.
const NEW_LEASE: i64 = 30;

/// The id by which requests name the first lease whose id the store chose; the next ones follow it.
pub const CHOSEN: i64 = 1_000_000;

/// Stands for the revision of the leader's key that the last campaign returned.
pub const LAST_WON: i64 = 2_000_000;

/// The revisions and leases of one store.
#[derive(Debug, Default)]
pub struct View {
    /// Its revision at the beginning, less 1.
    offset: i64,
    /// Its auth revision at the beginning.
    auth_offset: u64,
    /// Ids of leases that it chose, in order.
    chosen: Vec<i64>,
    /// What [`LAST_WON`] stands for; 0 before the first campaign.
    won: i64,
}

impl View {
    /// The view of a store that was emptied at this revision.
    pub fn at(revision: i64) -> Self {
        Self {
            offset: revision - 1,
            ..Self::default()
        }
    }

    /// The same, for a store that had this auth revision then.
    #[must_use]
    pub fn with_auth_revision(self, auth_offset: u64) -> Self {
        Self {
            auth_offset,
            ..self
        }
    }

    /// Notes that the store chose an id.
    pub fn chose(&mut self, lease: i64) {
        self.chosen.push(lease);
    }

    /// Notes the revision of the key with which a campaign was won, as the store counts.
    pub fn won(&mut self, revision: i64) {
        self.won = revision;
    }

    /// Translates a request for this store. Revision 0 means none and stays 0.
    pub fn request(&self, message: &DynamicMessage) -> DynamicMessage {
        let mut message = message.clone();
        each_number(&mut message, &|name, number| {
            if (name, number) == ("rev", LAST_WON) {
                self.won
            } else if REVISIONS.contains(&name) && number > 0 {
                number.saturating_add(self.offset)
            } else if LEASES.contains(&name) {
                let place = number.checked_sub(CHOSEN);
                let place = place.and_then(|place| usize::try_from(place).ok());
                let chosen = place.and_then(|place| self.chosen.get(place));
                chosen.copied().unwrap_or(number)
            } else {
                number
            }
        });
        message
    }

    /// Translates an answer of this store to that of a new one.
    pub fn answer(&self, mut message: DynamicMessage) -> DynamicMessage {
        each_number(&mut message, &|name, number| {
            if REVISIONS.contains(&name) && number > 0 {
                number - self.offset
            } else if LEASES.contains(&name) {
                let place = self.chosen.iter().position(|id| *id == number);
                let place = place.and_then(|place| i64::try_from(place).ok());
                place.map_or(number, |place| CHOSEN + place)
            } else {
                number
            }
        });
        if let Some(Value::U64(revision)) = message.get_field_by_name_mut("authRevision") {
            *revision = revision.wrapping_sub(self.auth_offset);
        }
        if let Some(Value::String(token)) = message.get_field_by_name_mut("token")
            && !token.is_empty()
        {
            "issued".clone_into(token);
        }
        tidy(&mut message);
        message
    }
}

fn each_number(message: &mut DynamicMessage, change: &dyn Fn(&str, i64) -> i64) {
    for (field, value) in message.fields_mut() {
        match value {
            Value::I64(number) => *number = change(field.name(), *number),
            Value::Message(inner) => each_number(inner, change),
            Value::List(items) => {
                for inner in items.iter_mut().filter_map(Value::as_message_mut) {
                    each_number(inner, change);
                }
            }
            _ => {}
        }
    }
}

fn tidy(message: &mut DynamicMessage) {
    for name in OWN.into_iter().chain(NEWER_FIELDS) {
        message.clear_field_by_name(name);
    }
    let granted = message.get_field_by_name("grantedTTL");
    let granted = granted.and_then(|granted| granted.as_i64());
    if let Some(granted) = granted.filter(|granted| *granted > 0)
        && let Some(Value::I64(left)) = message.get_field_by_name_mut("TTL")
        && (granted - NEW_LEASE..granted).contains(left)
    {
        *left = granted;
    }
    for (field, value) in message.fields_mut() {
        match value {
            Value::Message(inner) => tidy(inner),
            Value::List(items) => {
                items
                    .iter_mut()
                    .filter_map(Value::as_message_mut)
                    .for_each(tidy);
                if UNORDERED.contains(&field.name()) {
                    items.sort_by_cached_key(Value::to_string);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_rpc::proto::etcd as api;

    use super::super::step::{Step, descriptor};
    use super::*;

    fn answer(method: &str, message: &impl prost::Message) -> DynamicMessage {
        let mut answer = DynamicMessage::new(descriptor(method).output());
        answer.transcode_from(message).unwrap();
        answer
    }

    #[test]
    fn requests_reach_a_store_with_its_own_numbers() {
        let mut view = View::at(501);
        view.chose(7788);
        let range = api::RangeRequest {
            revision: 3,
            max_mod_revision: i64::MAX,
            limit: 3,
            ..Default::default()
        };
        let sent = view.request(&Step::call("KV/Range", &range).request);
        let sent: api::RangeRequest = sent.transcode_to().unwrap();
        assert_eq!(
            (sent.revision, sent.max_mod_revision, sent.limit),
            (503, i64::MAX, 3)
        );
        assert_eq!(sent.min_mod_revision, 0);
        for (named, real) in [(CHOSEN, 7788), (CHOSEN + 1, CHOSEN + 1), (5, 5), (-1, -1)] {
            let put = api::PutRequest {
                lease: named,
                ..Default::default()
            };
            let sent = view.request(&Step::call("KV/Put", &put).request);
            let sent: api::PutRequest = sent.transcode_to().unwrap();
            assert_eq!(sent.lease, real);
        }
    }

    #[test]
    fn answers_of_two_stores_are_told_alike() {
        let told = |revision: i64, lease: i64, member: u64| {
            let mut view = View::at(revision);
            view.chose(lease);
            let kv = kv_of(revision + 1, lease);
            let nested = api::TxnResponse {
                responses: vec![api::ResponseOp {
                    response: Some(api::response_op::Response::ResponseRange(
                        api::RangeResponse {
                            kvs: vec![kv],
                            ..Default::default()
                        },
                    )),
                }],
                header: Some(api::ResponseHeader {
                    cluster_id: member,
                    member_id: member,
                    revision: revision + 1,
                    raft_term: member,
                }),
                succeeded: true,
            };
            view.answer(answer("KV/Txn", &nested)).to_string()
        };
        let text = told(1, 9, 1);
        assert_eq!(text, told(4000, 77, 2));
        assert!(text.contains("mod_revision:2"), "{text}");
        assert!(text.contains("lease:1000000"), "{text}");
    }

    fn kv_of(revision: i64, lease: i64) -> api::mvccpb::KeyValue {
        api::mvccpb::KeyValue {
            key: "a".into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease,
            ..Default::default()
        }
    }

    #[test]
    fn what_comes_in_any_order_is_sorted_and_little_time_is_none() {
        let told = |keys: [&'static str; 2], left: i64| {
            let answered = api::LeaseTimeToLiveResponse {
                id: 1,
                ttl: left,
                granted_ttl: 600,
                keys: keys.map(Into::into).to_vec(),
                ..Default::default()
            };
            let view = View::at(1);
            view.answer(answer("Lease/LeaseTimeToLive", &answered))
                .to_string()
        };
        assert_eq!(told(["a", "b"], 600), told(["b", "a"], 598));
        assert_ne!(told(["a", "b"], 600), told(["a", "b"], 300));
        assert_ne!(told(["a", "b"], 600), told(["a", "c"], 600));
    }
}
