//! Bugs planted on purpose: `make jepsen-selftest` and `make etcd-selftest` prove with them that the tests find such
//! bugs.
//!
//! They exist only with the feature `planted-bugs`, which nothing but those tests switches on; without it [`planted`]
//! is `false` for the compiler, too.

/// Whether this bug was chosen, by its name in `QUORATE_BUG`.
///
/// The environment is the one input that a pure core may have here: a bug is chosen for a whole run.
#[inline]
pub fn planted(bug: &str) -> bool {
    cfg!(feature = "planted-bugs")
        && std::env::var_os("QUORATE_BUG").is_some_and(|name| name == bug)
}
