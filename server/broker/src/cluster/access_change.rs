//! Changes to users, tokens, ACLs and quotas.

use protocol::api::QuotaLimit;
use protocol::levels::FRACTIONAL_QUOTAS_LEVEL;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Command, Image, UserChange};
use server_core::security::quota::{Quota, QuotaKind, QuotaOwner};
use server_core::security::{Rule, Token, TokenHash, UserName};

/// One change to authentication or access control.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum AccessChange {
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
    /// Sets or removes some limits of a quota, and keeps the others.
    AlterQuota {
        /// The user, client ID or address that the quota applies to.
        owner: QuotaOwner,
        /// The new limits. `None` removes one.
        limits: Vec<(QuotaKind, Option<QuotaLimit>)>,
    },
}

impl AccessChange {
    /// Returns the metadata command that applies this change.
    pub fn command(&self, image: &Image) -> Result<Command, Error> {
        Ok(match self.clone() {
            Self::CreateUser { name, .. } if image.access().user(&name).is_some() => {
                let message = format!("user {name} already exists; change it instead");
                return Err(Error::new(ErrorKind::IllegalState, message));
            }
            Self::SetUser { name, change: None } => {
                Command::DeleteUser { name, at_ms: jiff::Timestamp::now().as_millisecond() }
            }
            Self::SetUser { name, change: Some(change) } | Self::CreateUser { name, change } => {
                let previous = image.access().user(&name).cloned().unwrap_or_default();
                Command::SetUser { name, user: Some(previous.with(&change)) }
            }
            Self::AlterRules { add, remove } => Command::ChangeRules { add, remove },
            Self::SetToken { hash, token } => Command::SetToken { hash, token },
            Self::SetQuota { owner, quota } => set_quota(image, owner, quota)?,
            Self::AlterQuota { owner, limits } => {
                let mut quota = image.access().quota(&owner).copied().unwrap_or_default();
                for (kind, limit) in limits {
                    quota.set(kind, limit)?;
                }
                set_quota(image, owner, quota)?
            }
        })
    }

    /// Logs that the change was applied at `revision`.
    pub fn log_applied(&self, revision: u64) {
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
            Self::SetQuota { owner, .. } | Self::AlterQuota { owner, .. } => {
                tracing::info!(?owner, revision, "a quota was set");
            }
        }
    }
}

fn set_quota(image: &Image, owner: QuotaOwner, quota: Quota) -> Result<Command, Error> {
    quota.check(&owner)?;
    if quota.has_fraction() {
        image.require_level(FRACTIONAL_QUOTAS_LEVEL, "a quota with a fraction")?;
    }
    Ok(Command::SetQuota { owner, quota })
}
