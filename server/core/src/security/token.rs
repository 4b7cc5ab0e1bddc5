//! API tokens, which are passwords for programs. A user can have many tokens, each with its own
//! name and expiry, and can revoke them individually. The cluster stores only a hash, which
//! suffices because tokens are random and cannot be guessed.

use super::user::UserName;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD as BASE64};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The prefix of every token. It distinguishes tokens from passwords and makes leaked tokens easy
/// to search for.
const PREFIX: &str = "ottla_";
/// The number of random bytes in a token.
const RANDOM_BYTES: usize = 32;

/// The SHA-256 hash that identifies a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenHash([u8; 32]);

/// The stored description of a token: its user, name and expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The user that the token authenticates.
    pub user: UserName,
    /// The name of the token, unique among the user's tokens.
    pub name: String,
    /// The last second in which the token is valid, in seconds since the Unix epoch, or `None` if
    /// it never expires.
    pub expires: Option<i64>,
}

impl TokenHash {
    /// Generates a token. Returns its text, which cannot be recovered later, and its hash.
    pub fn generate() -> (String, Self) {
        let text = format!("{PREFIX}{}", BASE64.encode(rand::random::<[u8; RANDOM_BYTES]>()));
        let hash = Self(Sha256::digest(&text).into());
        (text, hash)
    }

    /// Returns the hash in Base64.
    pub fn export(&self) -> String {
        STANDARD.encode(self.0)
    }

    /// Parses the result of [`TokenHash::export`].
    pub fn import(text: &str) -> Option<Self> {
        STANDARD.decode(text).ok()?.try_into().ok().map(Self)
    }

    /// Returns the hash of `text`, or `None` if it lacks the token prefix.
    pub fn of(text: &str) -> Option<Self> {
        text.starts_with(PREFIX).then(|| Self(Sha256::digest(text).into()))
    }
}

impl Token {
    /// Returns whether the token is valid at `now`, in seconds since the Unix epoch.
    pub fn is_valid_at(&self, now: i64) -> bool {
        self.expires.is_none_or(|expires| now <= expires)
    }

    /// Returns an upper bound on the encoded size of the token and its hash.
    pub fn bytes(&self) -> usize {
        size_of::<TokenHash>() + self.user.as_str().len() + self.name.len() + 3 * 9
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_identified_by_its_hash_and_valid_until_it_expires() {
        let (text, hash) = TokenHash::generate();
        assert_eq!(TokenHash::of(&text), Some(hash));
        assert_ne!(TokenHash::of(&format!("{text}x")), Some(hash));
        assert_eq!(TokenHash::of("a password"), None);
        let user = UserName::new("alice").unwrap();
        let token = |expires| Token { user: user.clone(), name: "ci".to_owned(), expires };
        assert!(token(None).is_valid_at(i64::MAX));
        assert!(token(Some(7)).is_valid_at(7) && !token(Some(7)).is_valid_at(8));
    }
}
