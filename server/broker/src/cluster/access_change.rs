//! Changes to users, tokens, ACLs and quotas.

use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Command, Image, UserChange};
use server_core::security::quota::{Quota, QuotaOwner};
use server_core::security::{Rule, Token, TokenHash, UserName};

/// One change to authentication or access control.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum AccessChange {
    /// Creates, updates or deletes a user.
    SetUser {
        /// The name of the user to set or remove.
        name: UserName,
        /// The fields to change, or `None` to delete the user.
        change: Option<UserChange>,
    },
    /// Adds and deletes ACLs.
    AlterRules {
        /// The ACLs to add.
        add: Vec<Rule>,
        /// The ACLs to delete.
        remove: Vec<Rule>,
    },
    /// Creates or deletes an API token.
    SetToken {
        /// The hash that identifies the token.
        hash: TokenHash,
        /// The token's owner, name and expiry, or `None` to delete it.
        token: Option<Token>,
    },
    /// Sets or removes a quota.
    SetQuota {
        /// The user, client ID or address that the quota applies to.
        owner: QuotaOwner,
        /// The new limits. A quota without any limit is removed.
        quota: Quota,
    },
    /// Creates a user, and fails if it exists.
    CreateUser {
        /// The name of the new user.
        name: UserName,
        /// Its fields.
        change: UserChange,
    },
}

impl AccessChange {
    /// Fails if the change creates a user who exists.
    pub(crate) fn check(&self, image: &Image) -> Result<(), Error> {
        if let Self::CreateUser { name, .. } = self
            && image.access().user(name).is_some()
        {
            let message = format!("user {name} already exists; change it instead");
            return Err(Error::new(ErrorKind::IllegalState, message));
        }
        Ok(())
    }

    /// Returns the metadata command that applies this change.
    pub(super) fn command(&self, image: &Image) -> Command {
        match self.clone() {
            Self::SetUser { name, change: None } => {
                Command::DeleteUser { name, at_ms: jiff::Timestamp::now().as_millisecond() }
            }
            Self::SetUser { name, change: Some(change) } | Self::CreateUser { name, change } => {
                let previous = image.access().user(&name).cloned().unwrap_or_default();
                Command::SetUser { name, user: Some(previous.with(&change)) }
            }
            Self::AlterRules { add, remove } => Command::ChangeRules { add, remove },
            Self::SetToken { hash, token } => Command::SetToken { hash, token },
            Self::SetQuota { owner, quota } => Command::SetQuota { owner, quota },
        }
    }

    /// Logs that the change was applied at `revision`.
    pub(super) fn log_applied(&self, revision: u64) {
        match self {
            Self::SetUser { name, change } => {
                let action = if change.is_some() { "set" } else { "removed" };
                tracing::info!(user = ?name.as_str(), revision, "a user was {action}");
            }
            Self::CreateUser { name, .. } => {
                tracing::info!(user = ?name.as_str(), revision, "a user was set");
            }
            Self::AlterRules { add, remove } => {
                let added = add.len();
                let removed = remove.len();
                tracing::info!(added, removed, revision, "ACLs were changed");
            }
            Self::SetToken { token: Some(Token { user, name, .. }), .. } => {
                tracing::info!(user = ?user.as_str(), ?name, revision, "a token was created");
            }
            Self::SetToken { token: None, .. } => {
                tracing::info!(revision, "a token was removed");
            }
            Self::SetQuota { owner, .. } => tracing::info!(?owner, revision, "a quota was set"),
        }
    }
}
