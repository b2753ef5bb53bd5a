//! The tokens that users get for their passwords: `user.NAME.ISSUED.MAC`.
//!
//! A token is signed instead of stored, so a login needs no log entry, and is valid on every replica. The signature
//! covers the user's password hash: changing the password or deleting the user invalidates its tokens. Disabling
//! authentication discards the key, and with it all tokens.

use std::fmt::Write;

use super::AuthStore;
use crate::pb::authpb::User;

/// The length of the key that signs tokens.
pub const TOKEN_KEY_BYTES: usize = blake3::KEY_LEN;

const PREFIX: &str = "user.";

/// Whether a text has the form of a user's token, as opposed to one of Quorate's access tokens.
pub fn is_user_token(token: &str) -> bool {
    token.starts_with(PREFIX)
}

/// A token with a valid signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedToken {
    /// The user's name.
    pub user: String,
    /// When it was issued, in the cluster's time.
    pub issued_ms: u64,
    /// Identifies the token.
    pub mac: [u8; blake3::OUT_LEN],
}

fn from_hex(text: &str) -> Option<String> {
    let pairs = (0..text.len()).step_by(2);
    let bytes = pairs.map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok());
    String::from_utf8(bytes.collect::<Option<_>>()?).ok()
}

impl AuthStore {
    fn mac(&self, user: &User, issued_ms: u64) -> Option<blake3::Hash> {
        let mut hasher = blake3::Hasher::new_keyed(self.auth.token_key[..].try_into().ok()?);
        hasher
            .update(&issued_ms.to_be_bytes())
            .update(&(user.name.len() as u64).to_be_bytes());
        Some(hasher.update(&user.name).update(&user.password).finalize())
    }

    /// Issues a token to a user whose password was checked. `None` if there is no key yet.
    pub fn issue_token(&self, user: &User, now_ms: u64) -> Option<String> {
        let mac = self.mac(user, now_ms)?;
        let name = user.name.iter().fold(String::new(), |mut hex, byte| {
            let _infallible = write!(hex, "{byte:02x}");
            hex
        });
        Some(format!("{PREFIX}{name}.{now_ms}.{mac}"))
    }

    /// Whether a token, valid or not, names a user that exists.
    pub fn has_user_of(&self, token: &str) -> bool {
        let name = token.split('.').nth(1).and_then(from_hex);
        name.is_some_and(|name| self.user(&name).is_some())
    }

    /// Checks a token's signature, but not its age.
    pub fn verify_token(&self, token: &str) -> Option<VerifiedToken> {
        let (name, rest) = token.strip_prefix(PREFIX)?.split_once('.')?;
        let (issued_ms, mac) = rest.split_once('.')?;
        let (user, issued_ms) = (from_hex(name)?, issued_ms.parse().ok()?);
        let mac = blake3::Hash::from_hex(mac).ok()?;
        // Without a password hash, the key alone would be enough to sign a token.
        let signer = self.user(&user).filter(|it| !it.password.is_empty())?;
        // Hashes are compared in constant time.
        (self.mac(signer, issued_ms)? == mac).then(|| VerifiedToken {
            user,
            issued_ms,
            mac: mac.into(),
        })
    }
}
