//! Changes of who can log in, and of what is allowed to whom.

use crate::metadata::{Command, Image, UserChange};
use crate::security::quota::{Quota, QuotaOwner};
use crate::security::{Rule, Token, TokenHash, UserName};
use serde::{Deserialize, Serialize};

/// One change to authentication or access control.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) enum AccessChange {
    /// A user is made or changed; without a change he is removed.
    SetUser {
        /// The name of the user to set or remove.
        name: UserName,
        /// What is new.
        change: Option<UserChange>,
    },
    /// Access rules come and go.
    AlterRules {
        /// Those that come.
        add: Vec<Rule>,
        /// Those that go.
        remove: Vec<Rule>,
    },
    /// A token is set or removed.
    SetToken {
        /// What it is recognised by.
        hash: TokenHash,
        /// Whose it is; nothing to remove it.
        token: Option<Token>,
    },
    /// Somebody gets other limits.
    SetQuota {
        /// Whose limits they are.
        owner: QuotaOwner,
        /// The limits; without any the quota is removed.
        quota: Quota,
    },
}

impl AccessChange {
    /// The command that makes it.
    pub(super) fn command(&self, image: &Image) -> Command {
        match self.clone() {
            Self::SetUser { name, change: None } if image.has_level(2) => {
                Command::DeleteUser { name, at_ms: jiff::Timestamp::now().as_millisecond() }
            }
            Self::SetUser { name, change } => {
                let before = image.access().user(&name).cloned().unwrap_or_default();
                Command::SetUser { name, user: change.map(|change| before.with(&change)) }
            }
            Self::AlterRules { add, remove } => Command::ChangeRules { add, remove },
            Self::SetToken { hash, token } => Command::SetToken { hash, token },
            Self::SetQuota { owner, quota } => Command::SetQuota { owner, quota },
        }
    }

    /// Says in the log that it was made.
    pub(super) fn tell(&self, revision: u64) {
        match self {
            Self::SetUser { name, change } => {
                let what = if change.is_some() { "set" } else { "removed" };
                tracing::info!(user = ?name.as_str(), revision, "a user was {what}");
            }
            Self::AlterRules { add, remove } => {
                let (added, removed) = (add.len(), remove.len());
                tracing::info!(added, removed, revision, "access rules were changed");
            }
            Self::SetToken { token: Some(Token { user, name, .. }), .. } => {
                tracing::info!(user = ?user.as_str(), ?name, revision, "a token was made");
            }
            Self::SetToken { token: None, .. } => {
                tracing::info!(revision, "a token was removed");
            }
            Self::SetQuota { owner, .. } => tracing::info!(?owner, revision, "a quota was set"),
        }
    }
}
