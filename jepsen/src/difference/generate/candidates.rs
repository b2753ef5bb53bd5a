//! Requests of the services Lock and Election.

use bytes::Bytes;
use quorate_rpc::proto::etcd::{election, lock};
use rand::RngExt;

use super::super::step::Step;
use super::super::view::LAST_WON;
use super::Generator;

/// A name, its lease, and the key of both. Locks and elections share them.
const CANDIDATES: [(&[u8], i64, &[u8]); 2] = [(b"d", 1, b"d/1"), (b"e", -3, b"e/-3")];

impl Generator {
    pub(super) fn candidate(&mut self) -> Step {
        let (name, lease, key) = CANDIDATES[usize::from(self.chance(0.25))];
        let name = Bytes::from_static(name);
        let key = match self.odd(0.2) {
            true => self.key(),
            false => Bytes::from_static(key),
        };
        let leader = election::LeaderKey {
            name: name.clone(),
            key: key.clone(),
            rev: match self.odd(0.3) {
                true => self.revision(),
                false => LAST_WON,
            },
            lease,
        };
        let leader = (!self.odd(0.2)).then_some(leader);
        let value = self.value();
        match self.rng.random_range(0..10) {
            0 => self.change("Lock/Lock", |_| lock::LockRequest { name, lease }),
            1 => self.change("Lock/Unlock", |_| lock::UnlockRequest { key }),
            2..5 => self.change("Election/Campaign", |_| election::CampaignRequest {
                name,
                lease,
                value,
            }),
            5..7 => self.change("Election/Proclaim", |_| election::ProclaimRequest {
                leader,
                value,
            }),
            7 => self.change("Election/Resign", |_| election::ResignRequest { leader }),
            _ => Step::call("Election/Leader", &election::LeaderRequest { name }),
        }
    }
}
