//! Deliberately planted bugs, which `make jepsen-selftest` and `make etcd-selftest` use to prove that the tests detect
//! them.
//!
//! They exist only with the `planted-bugs` feature, which only those tests enable. Without it, [`planted`] is `false`
//! at compile time.

use std::sync::LazyLock;

/// Whether this bug was chosen, by its name in `QUORATE_BUG`.
///
/// The environment is the one input that a pure core may have here: a bug is chosen for a whole run.
#[inline]
pub fn planted(bug: &str) -> bool {
    static CHOSEN: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("QUORATE_BUG").ok());
    cfg!(feature = "planted-bugs") && CHOSEN.as_deref() == Some(bug)
}
