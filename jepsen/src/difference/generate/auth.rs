//! Sequences that change users and roles, enable authentication, and send requests as those users.
//!
//! Most changes are sent by root, and most logins have the password that was set last. Both are guesses: a change may
//! have failed.
//!
//! Some requests are never made:
//!
//! - Ranges that end before they begin, from others than root: whether etcd permits them depends on the shape of its
//!   tree of permissions.
//! - A password hash that is not base64: etcd's error for it is about users without a password.
//! - A password hash that the user has had before. For the replicas it is the same password, so its tokens are valid.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost_reflect::{DynamicMessage, Value};
use quorate_rpc::proto::etcd as api;
use rand::RngExt;

use super::super::side::ALL;
use super::super::step::{Caller, NEW_STREAM, ROOT};
use super::{Generator, STREAMS, Step};
use api::watch_request::RequestUnion;

/// Users other than root. The last one mostly has no password.
const USERS: [&str; 3] = ["alice", "bob", "carol"];
const ROLES: [&str; 3] = ["red", "green", "blue"];
/// The last one has the 72 bytes that bcrypt takes at most.
const PASSWORDS: [&str; 5] = [
    "one",
    "two",
    "",
    "pass wörd",
    "012345678901234567890123456789012345678901234567890123456789012345678901",
];
/// A bcrypt hash of the first password, in base64.
const HASH: &str =
    "JDJhJDA0JGFiY2RlZmdoaWprbG1ub3BxcnN0dXV1aU1kMVhrUDNNWWtlaHp4cFBIQjZtNVRyMEZaU1lH";
/// Single keys, prefixes, adjacent and overlapping ranges, and ranges without an end.
const RANGES: [(&[u8], &[u8]); 18] = [
    (b"a", b""),
    (b"b", b""),
    (b"b\0", b""),
    (b"\0", b""),
    (b"\xff", b""),
    (b"a", b"b"),
    (b"aa", b"ab"),
    (b"ab", b"ac"),
    (b"\0", b"a"),
    (b"a", b"d"),
    (b"ab", b"c"),
    (b"b", b"d"),
    (b"b\0", b"\xff"),
    (b"d", b"\xff"),
    (b"\0", b"\0"),
    (b"a", b"\0"),
    (b"b", b"\0"),
    (b"\xff", b"\0"),
];
/// Ranges without a key.
const INVALID_RANGES: [(&[u8], &[u8]); 4] = [(b"", b""), (b"", b"\0"), (b"b", b"b"), (b"c", b"a")];
/// Approximate number of steps after authentication is first enabled.
const STEPS: usize = 80;

/// The sequence of a seed.
pub fn sequence(seed: u64) -> Vec<Step> {
    let mut sequence = Sequence {
        random: Generator::new(seed),
        steps: super::first_leases(),
        passwords: BTreeMap::new(),
        had_hash: BTreeSet::new(),
        granted: Vec::new(),
    };
    sequence.set_up();
    let length = sequence.steps.len() + STEPS;
    while sequence.steps.len() < length {
        sequence.random.is_odd = sequence.random.chance(0.2);
        sequence.add();
    }
    for step in &mut sequence.steps {
        if !step.method.starts_with("Auth/") && step.caller != Caller::User(ROOT) {
            straighten(&mut step.request);
        }
    }
    sequence.steps
}

/// Turns each range without keys into its first key.
fn straighten(message: &mut DynamicMessage) {
    let bytes = |name: &str| Some(message.get_field_by_name(name)?.as_bytes()?.clone());
    if let (Some(key), Some(end)) = (bytes("key"), bytes("range_end"))
        && end != ALL
        && end <= key
    {
        message.clear_field_by_name("range_end");
    }
    for (_, value) in message.fields_mut() {
        match value {
            Value::Message(inner) => straighten(inner),
            Value::List(items) => items
                .iter_mut()
                .filter_map(Value::as_message_mut)
                .for_each(straighten),
            _ => {}
        }
    }
}

struct Sequence {
    random: Generator,
    steps: Vec<Step>,
    /// The password that each user was given last.
    passwords: BTreeMap<&'static str, &'static str>,
    /// The users that were given [`HASH`].
    had_hash: BTreeSet<&'static str>,
    /// Roles, and ranges that they may have been granted.
    granted: Vec<(&'static str, Bytes, Bytes)>,
}

impl Sequence {
    fn set_up(&mut self) {
        for _ in 0..4 {
            let put = self.random.change("KV/Put", Generator::put);
            self.steps.push(put);
        }
        if self.random.chance(0.3) {
            let watch = self.random.watch();
            self.steps.push(watch);
        }
        for role in ROLES {
            self.add_role(role);
            for _ in 0..self.random.rng.random_range(1..=4) {
                self.grant_permission(role);
            }
        }
        for user in USERS {
            self.add_user(user);
            for role in ROLES {
                if self.random.chance(0.6) {
                    self.grant_role(user, role);
                }
            }
        }
        self.enable();
    }

    /// Makes sure that root exists, enables authentication, and logs in most users.
    fn enable(&mut self) {
        let enable = api::AuthEnableRequest {};
        if self.random.chance(0.2) {
            self.manage("Auth/AuthEnable", &enable);
        }
        self.add_user(ROOT);
        self.set_password(ROOT);
        if self.random.chance(0.2) {
            self.manage("Auth/AuthEnable", &enable);
        }
        if self.random.chance(0.5) {
            self.add_role(ROOT);
        }
        self.grant_role(ROOT, ROOT);
        self.manage("Auth/AuthEnable", &enable);
        self.log_in(ROOT);
        for user in USERS {
            if self.random.chance(0.9) {
                self.log_in(user);
            }
        }
    }

    fn add(&mut self) {
        match self.random.rng.random_range(0..100) {
            0..20 => self.change(),
            20..30 => self.read(),
            30..33 => {
                let user = self.user();
                self.log_in(user);
            }
            33 => self.disable(),
            34..48 => self.watch(),
            _ => self.use_keys(),
        }
    }

    fn disable(&mut self) {
        self.manage("Auth/AuthDisable", &api::AuthDisableRequest {});
        for _ in 0..self.random.rng.random_range(0..4) {
            self.change();
            self.use_keys();
        }
        self.read();
        self.enable();
    }

    fn change(&mut self) {
        let (user, role) = (self.user(), self.role());
        match self.random.rng.random_range(0..20) {
            0 => self.add_user(user),
            1 => {
                let name = user.to_owned();
                self.manage("Auth/UserDelete", &api::AuthUserDeleteRequest { name });
                if self.random.chance(0.8) {
                    self.add_user(user);
                    self.grant_role(user, role);
                    self.come_back(user);
                }
            }
            2..4 => {
                self.set_password(user);
                self.come_back(user);
            }
            4..7 => self.grant_role(user, role),
            7..10 => {
                let (name, role) = (user.to_owned(), role.to_owned());
                let request = api::AuthUserRevokeRoleRequest { name, role };
                self.manage("Auth/UserRevokeRole", &request);
            }
            10 => self.add_role(role),
            11 => {
                let request = api::AuthRoleDeleteRequest { role: role.into() };
                self.manage("Auth/RoleDelete", &request);
                if self.random.chance(0.7) {
                    self.add_role(role);
                }
            }
            12..17 => self.grant_permission(role),
            _ => self.revoke_permission(role),
        }
    }

    fn read(&mut self) {
        let (name, role) = (self.user().to_owned(), self.role().to_owned());
        let step = match self.random.rng.random_range(0..9) {
            0..2 => Step::call("Auth/UserGet", &api::AuthUserGetRequest { name }),
            2..5 => Step::call("Auth/RoleGet", &api::AuthRoleGetRequest { role }),
            5 => Step::call("Auth/UserList", &api::AuthUserListRequest {}),
            6 => Step::call("Auth/RoleList", &api::AuthRoleListRequest {}),
            _ => Step::call("Auth/AuthStatus", &api::AuthStatusRequest {}),
        };
        let caller = match self.random.chance(0.5) {
            true => Caller::User(ROOT),
            false => self.caller(),
        };
        self.steps.push(step.by(caller));
    }

    fn use_keys(&mut self) {
        let random = &mut self.random;
        let step = match random.rng.random_range(0..52) {
            0..12 => Step::call("KV/Range", &random.range()),
            12..24 => random.change("KV/Put", Generator::put),
            24..30 => random.change("KV/DeleteRange", Generator::delete),
            30..34 => random.change("KV/Txn", Generator::txn),
            34..42 => random.change("KV/Txn", Generator::short_txn),
            42 if !random.looks_back => random.compact(),
            42..44 => random.grant(),
            44..46 => random.revoke(),
            46 => random.keep_alive(),
            47..50 => random.time_to_live(),
            50 => Step::call("Lease/LeaseLeases", &api::LeaseLeasesRequest {}),
            _ => random.hash(),
        };
        let caller = self.caller();
        self.steps.push(step.by(caller));
    }

    /// Each lasting stream belongs to one user. Any caller may try a watch on a new one.
    fn watch(&mut self) {
        let mut step = match self.random.rng.random_range(0..14) {
            0..4 => {
                let step = Step {
                    stream: NEW_STREAM,
                    ..self.random.watch()
                };
                let caller = self.caller();
                return self.steps.push(step.by(caller));
            }
            4..12 => self.random.watch(),
            12 => self.random.cancel(),
            _ => {
                let request = RequestUnion::ProgressRequest(api::WatchProgressRequest {});
                self.random.on_stream(request)
            }
        };
        step.caller = Caller::User(USERS[..STREAMS][step.stream]);
        self.steps.push(step);
    }

    fn caller(&mut self) -> Caller {
        match self.random.rng.random_range(0..20) {
            0 => Caller::Anonymous,
            1 => self.random.one_of(&[Caller::Anonymous, Caller::BadToken]),
            2..5 => Caller::User(ROOT),
            5 => Caller::User(USERS[2]),
            _ => Caller::User(self.random.one_of(&USERS[..2])),
        }
    }

    fn user(&mut self) -> &'static str {
        self.name(&USERS)
    }

    fn role(&mut self) -> &'static str {
        self.name(&ROLES)
    }

    fn name(&mut self, usual: &[&'static str]) -> &'static str {
        match self.random.odd(0.7) {
            true => self.random.one_of(&[ROOT, ROOT, "", "unknown"]),
            false => self.random.one_of(usual),
        }
    }

    /// Adds a request for which the caller must be root.
    fn manage(&mut self, method: &'static str, request: &impl prost::Message) {
        let caller = match self.random.odd(0.4) {
            true => self.caller(),
            false => Caller::User(ROOT),
        };
        self.steps.push(Step::call(method, request).by(caller));
    }

    fn add_user(&mut self, user: &'static str) {
        let password = self.random.one_of(&PASSWORDS);
        self.passwords.insert(user, password);
        let no_password = user == USERS[2] && self.random.chance(0.6);
        let mut request = api::AuthUserAddRequest {
            name: user.into(),
            password: password.into(),
            ..Default::default()
        };
        if no_password || self.random.chance(0.5) {
            request.options.get_or_insert_default().no_password = no_password;
        }
        if self.random.chance(0.1) {
            request.hashed_password = HASH.into();
        }
        self.manage("Auth/UserAdd", &request);
    }

    fn set_password(&mut self, user: &'static str) {
        // Root's stays usable, because hardly any change would succeed without it.
        let (password, hash) = match self.random.rng.random_range(0..10) {
            0..2 if self.had_hash.insert(user) => ("", HASH),
            2 => (PASSWORDS[1], HASH),
            3 if user != ROOT => ("", ""),
            _ => (self.random.one_of(&PASSWORDS[..2]), ""),
        };
        let effective = match (password, hash) {
            ("", HASH) => PASSWORDS[0],
            _ => password,
        };
        self.passwords.insert(user, effective);
        let request = api::AuthUserChangePasswordRequest {
            name: user.into(),
            password: password.into(),
            hashed_password: hash.into(),
        };
        self.manage("Auth/UserChangePassword", &request);
    }

    /// Tries a user's old token, and mostly logs in again.
    fn come_back(&mut self, user: &'static str) {
        let request = api::AuthUserGetRequest { name: user.into() };
        let step = Step::call("Auth/UserGet", &request);
        self.steps.push(step.by(Caller::User(user)));
        if user == ROOT || self.random.chance(0.9) {
            self.log_in(user);
        }
    }

    fn log_in(&mut self, user: &'static str) {
        let known = self.passwords.get(user).copied();
        let password = match known {
            Some(known) if !self.random.odd(0.3) => known,
            _ => self.random.one_of(&PASSWORDS),
        };
        let request = api::AuthenticateRequest {
            name: user.into(),
            password: password.into(),
        };
        // Clients also log in with the token that has just been rejected.
        let caller = self.random.one_of(&[Caller::Anonymous, Caller::User(user)]);
        let step = Step::call("Auth/Authenticate", &request);
        self.steps.push(step.by(caller));
    }

    fn add_role(&mut self, role: &str) {
        let name = role.to_owned();
        self.manage("Auth/RoleAdd", &api::AuthRoleAddRequest { name });
    }

    fn grant_role(&mut self, user: &str, role: &str) {
        let (user, role) = (user.to_owned(), role.to_owned());
        let request = api::AuthUserGrantRoleRequest { user, role };
        self.manage("Auth/UserGrantRole", &request);
    }

    /// A role and a range, with this probability one that the role may have.
    fn range(&mut self, role: &'static str, granted: f64) -> (&'static str, Bytes, Bytes) {
        if !self.granted.is_empty() && self.random.chance(granted) {
            return self.granted[self.random.rng.random_range(0..self.granted.len())].clone();
        }
        let (key, end) = match self.random.odd(0.6) {
            true => self.random.one_of(&INVALID_RANGES),
            false => self.random.one_of(&RANGES),
        };
        (role, key.into(), end.into())
    }

    fn grant_permission(&mut self, role: &'static str) {
        let (role, key, end) = self.range(role, 0.15);
        self.granted.push((role, key.clone(), end.clone()));
        let mut request = api::AuthRoleGrantPermissionRequest {
            name: role.into(),
            perm: None,
        };
        if !self.random.odd(0.15) {
            let permission = request.perm.get_or_insert_default();
            (permission.key, permission.range_end) = (key, end);
            // Read, write, both, and a type that does not exist.
            permission.perm_type = match self.random.odd(0.2) {
                true => 7,
                false => self.random.one_of(&[0, 1, 2, 2]),
            };
        }
        self.manage("Auth/RoleGrantPermission", &request);
    }

    fn revoke_permission(&mut self, role: &'static str) {
        let (role, key, range_end) = self.range(role, 0.8);
        let request = api::AuthRoleRevokePermissionRequest {
            role: role.into(),
            key,
            range_end,
        };
        self.manage("Auth/RoleRevokePermission", &request);
    }
}
