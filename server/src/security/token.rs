//! Tokens: passwords for programs. Each user can have many, each with a name and an expiry, and revoke one without the
//! others. The cluster keeps a hash: a token is random, so that nobody finds one that fits.

use super::user::UserName;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD as BASE64};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// How a token begins: so it is told from other passwords, and found where it was published by mistake.
const PREFIX: &str = "ottla_";
/// Random bytes of a token.
const RANDOM_BYTES: usize = 32;

/// What a token is recognised by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenHash([u8; 32]);

/// Whose token it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The user who logs in with it.
    pub user: UserName,
    /// What it is called among those of the user.
    pub name: String,
    /// The last second in which it counts, from 1970 on; for good if missing.
    pub expires: Option<i64>,
}

impl TokenHash {
    /// Makes a token: its text, which nobody can read again, and what it is recognised by.
    pub fn make() -> (String, Self) {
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

    /// Of a text that looks like a token.
    pub fn of(text: &str) -> Option<Self> {
        text.starts_with(PREFIX).then(|| Self(Sha256::digest(text).into()))
    }
}

impl Token {
    /// Whether it still counts at a second.
    pub fn counts(&self, now: i64) -> bool {
        self.expires.is_none_or(|expires| now <= expires)
    }

    /// The most bytes that the codec makes of it.
    pub fn bytes(&self) -> usize {
        size_of::<TokenHash>() + self.user.as_str().len() + self.name.len() + 3 * 9
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_known_by_its_hash_until_it_ends() {
        let (text, hash) = TokenHash::make();
        assert_eq!(TokenHash::of(&text), Some(hash));
        assert_ne!(TokenHash::of(&format!("{text}x")), Some(hash));
        assert_eq!(TokenHash::of("a password"), None);
        let user = UserName::new("alice").unwrap();
        let token = |expires| Token { user: user.clone(), name: "ci".to_owned(), expires };
        assert!(token(None).counts(i64::MAX));
        assert!(token(Some(7)).counts(7) && !token(Some(7)).counts(8));
    }
}
