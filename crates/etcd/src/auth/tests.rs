use proptest::prelude::*;

use super::*;
use crate::KeyAccess::{Read, Write};
use crate::api::{AuthDisableRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest};
use crate::log::answer::Answer;
use crate::log::auth_change::Change;
use crate::log::{AuthChange, Command, command};
use crate::pb::authpb::Permission;
use crate::testing::MemoryRows;
use crate::{EtcdRefusal, FeatureRules, KeyRange};

#[derive(Default)]
struct Users(MemoryRows);

impl Users {
    fn run(&mut self, change: Change) -> Option<EtcdRefusal> {
        let command = Command {
            command: Some(command::Command::Auth(AuthChange {
                change: Some(change),
            })),
        };
        match self
            .0
            .run(1, FeatureRules::default(), &command)
            .expect("applies")
            .answer
            .answer
        {
            Some(Answer::Refused(number)) => EtcdRefusal::from_u32(number),
            _ => None,
        }
    }

    fn with_root() -> Self {
        let mut users = Self::default();
        assert_eq!(users.run(enable(1)), Some(EtcdRefusal::RootUserMissing));
        users.run(Change::AddUser(user(ROOT, "hash")));
        assert_eq!(users.run(enable(1)), Some(EtcdRefusal::RootRoleMissing));
        users.run(Change::GrantRole(AuthUserGrantRoleRequest {
            user: ROOT.into(),
            role: ROOT.into(),
        }));
        assert_eq!(users.run(enable(1)), None);
        users
    }

    fn store(&self) -> AuthStore {
        AuthStore::default().next(read(&self.0).expect("reads"))
    }

    fn token(&self, name: &str) -> String {
        let store = self.store();
        store
            .issue_token(store.user(name).expect("exists"), 7)
            .expect("has a key")
    }

    fn accepts(&self, token: &str) -> bool {
        self.store().verify_token(token).is_some()
    }
}

fn enable(key: u8) -> Change {
    Change::Enable(vec![key; TOKEN_KEY_BYTES].into())
}

fn user(name: &'static str, hash: &'static str) -> User {
    User {
        name: name.into(),
        password: hash.into(),
        ..User::default()
    }
}

fn delete(name: &str) -> Change {
    Change::DeleteUser(AuthUserDeleteRequest { name: name.into() })
}

#[test]
fn earlier_permissions_stay_until_authentication_is_enabled_again() {
    use crate::NamesKeys;
    use crate::api::{CompactionRequest, LeaseKeepAliveRequest};

    let mut users = Users::with_root();
    users.run(Change::AddUser(user("app", "hash")));
    let token = users.token("app");
    let rules = |users: &Users, name| {
        let store = users.store();
        let bounds = store.bounds(name).expect("exists");
        (
            CompactionRequest::default().keeps_to(bounds),
            LeaseKeepAliveRequest::default().lease_access(bounds),
        )
    };
    assert_eq!(rules(&users, "app"), (true, None));
    users.run(Change::EnableStrict(vec![2; TOKEN_KEY_BYTES].into()));
    assert_eq!(rules(&users, "app"), (false, Some(Write)));
    assert!(rules(&users, ROOT).0 && users.accepts(&token));
}

#[test]
fn root_cannot_be_deleted_while_authentication_is_enabled() {
    let mut users = Users::with_root();
    assert_eq!(
        users.run(delete(ROOT)),
        Some(EtcdRefusal::InvalidAuthChange)
    );
    users.run(Change::Disable(AuthDisableRequest {}));
    assert_eq!(users.run(delete(ROOT)), None);
}

#[test]
fn a_token_ends_with_its_password_its_user_or_authentication() {
    let ends: [&[Change]; 3] = [
        &[Change::ChangePassword(user("app", "new hash"))],
        &[delete("app"), Change::AddUser(user("app", "new hash"))],
        &[Change::Disable(AuthDisableRequest {}), enable(2)],
    ];
    for changes in ends {
        let mut users = Users::with_root();
        users.run(Change::AddUser(user("app", "hash")));
        let token = users.token("app");
        users.run(Change::AddUser(user("other", "hash")));
        users.run(enable(3));
        assert!(users.accepts(&token));
        for change in changes {
            assert_eq!(users.run(change.clone()), None);
        }
        assert!(!users.accepts(&token), "{changes:?}");
    }
}

fn any_range() -> impl Strategy<Value = (Vec<u8>, Vec<u8>)> {
    (
        prop::collection::vec(0..3_u8, 1..3),
        prop::collection::vec(0..3_u8, 0..3),
    )
}

/// All keys of up to three bytes, which include one in every gap between the ranges of [`any_range`].
fn all_keys() -> Vec<Vec<u8>> {
    let longer = |keys: &[Vec<u8>]| -> Vec<Vec<u8>> {
        keys.iter()
            .flat_map(|key| (0..4).map(move |byte| [&key[..], &[byte]].concat()))
            .collect()
    };
    let one = longer(&[Vec::new()]);
    let two = longer(&one);
    [longer(&two), one, two].concat()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(65), ..ProptestConfig::default() })]

    #[test]
    fn a_range_is_permitted_if_each_of_its_keys_is(
        granted in prop::collection::vec((any_range(), 0..3), 0..6),
        (key, range_end) in any_range(),
        per_role in 1..6usize,
    ) {
        let granted = granted.into_iter().map(|((key, range_end), perm_type)| Permission {
            perm_type,
            key: key.into(),
            range_end: range_end.into(),
        });
        let has_keys = |key: &[u8], end: &[u8]| KeyRange::new(key, end).holds(key);
        let granted: Vec<Permission> = granted.filter(|it| has_keys(&it.key, &it.range_end)).collect();
        prop_assume!(has_keys(&key, &range_end));
        let roles = granted.chunks(per_role).map(RoleRanges::merge).map(Arc::new).collect();
        let permissions = Permissions { roles, is_strict: true };
        for (access, other_type) in [(Read, 1), (Write, 0)] {
            let is_granted = |key: &[u8]| {
                let mut granted = granted.iter().filter(|it| it.perm_type != other_type);
                granted.any(|it| KeyRange::new(&it.key, &it.range_end).holds(key))
            };
            let range = KeyRange::new(&key, &range_end);
            let expected = all_keys().iter().filter(|key| range.holds(key)).all(|key| is_granted(key));
            prop_assert_eq!(permissions.permit(access, &key, &range_end), expected);
        }
    }

    #[test]
    fn a_changed_token_is_rejected(at in any::<prop::sample::Index>(), other in any::<char>()) {
        let users = Users::with_root();
        let mut token: Vec<char> = users.token(ROOT).chars().collect();
        let changed = at.get_mut(&mut token);
        prop_assume!(!changed.eq_ignore_ascii_case(&other));
        *changed = other;
        prop_assert!(!users.accepts(&String::from_iter(token)));
    }
}
