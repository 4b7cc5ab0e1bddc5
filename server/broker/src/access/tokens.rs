//! API tokens: their creation, import, revocation and removal after expiry.

use super::Access;
use crate::cluster::AccessChange;
use futures::{StreamExt, TryStreamExt, stream};
use server_core::config::LiveConfig;
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::security::{Token, TokenHash, UserName};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The number of valid tokens from which a user gets no new one. They must fit into the one request
/// with which a restore imports the user.
const USER_TOKENS_MAX: usize = 10_000;
/// The maximum number of token changes that one request or sweep has in flight.
const CHANGES_IN_FLIGHT_MAX: usize = 8;
/// The time that one sweep may take. The next one removes what is left.
const SWEEP_TIMEOUT: Duration = Duration::from_secs(30);

impl Access {
    /// Creates an API token and returns its secret, which cannot be retrieved later.
    #[boxed]
    pub async fn create_token(&self, token: Token, deadline: Instant) -> Result<String, Error> {
        let table = self.table();
        let is_held = |it: &Token| it.user == token.user && !self.has_expired(it);
        if table.tokens().filter(|(_, it)| is_held(it)).count() >= USER_TOKENS_MAX {
            let message = format!(
                "user {} has {USER_TOKENS_MAX} tokens, which is the limit; revoke unused ones, or let new ones expire",
                token.user
            );
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        let (secret, hash) = TokenHash::generate();
        self.change(AccessChange::SetToken { hash, token: Some(token) }, deadline).await?;
        Ok(secret)
    }

    /// Replaces all of a user's tokens with those in `tokens` that have not expired.
    #[boxed]
    pub async fn replace_tokens(
        &self,
        user: &UserName,
        mut tokens: BTreeMap<TokenHash, Token>,
        deadline: Instant,
    ) -> Result<(), Error> {
        tokens.retain(|_, token| !self.has_expired(token));
        let table = self.table();
        let current = table.tokens().filter(|(_, token)| token.user == *user);
        let revoked = current.filter(|(hash, token)| tokens.get(hash) != Some(token));
        // Revoke first, because a new token may reuse the name of a revoked one.
        self.set_tokens(revoked.map(|(hash, _)| (*hash, None)).collect(), deadline).await?;
        let added = tokens.into_iter().filter(|(hash, token)| table.token(hash) != Some(token));
        self.set_tokens(added.map(|(hash, token)| (hash, Some(token))).collect(), deadline).await
    }

    /// Deletes a user's token, which ends the sessions that authenticated with it.
    #[boxed]
    pub async fn remove_token(
        &self,
        user: &UserName,
        name: &str,
        deadline: Instant,
    ) -> Result<(), Error> {
        let table = self.table();
        let mut tokens = table.tokens();
        let found = tokens.find(|(_, token)| token.user == *user && token.name == name);
        let not_found =
            || Error::new(ErrorKind::NotFound, format!("user {user} has no token {name:?}"));
        let (hash, _) = found.ok_or_else(not_found)?;
        self.change(AccessChange::SetToken { hash: *hash, token: None }, deadline).await
    }

    /// Removes expired tokens at every retention check, while this node is the controller.
    pub(crate) async fn sweep_tokens(self: Arc<Self>, live: LiveConfig) {
        loop {
            live.pause(|config| config.retention_check).await;
            if self.cluster.liveness().controller() != Some(self.router.id()) {
                continue;
            }
            let table = self.table();
            let expired = table.tokens().filter(|(_, token)| self.has_expired(token));
            let removals = expired.map(|(hash, _)| (*hash, None)).collect();
            if let Err(error) = self.set_tokens(removals, Instant::now() + SWEEP_TIMEOUT).await {
                tracing::debug!(%error, "expired tokens remain until the next retention check");
            }
        }
    }

    /// Uses the cluster's time, so that one clock that jumps ahead removes no valid token.
    fn has_expired(&self, token: &Token) -> bool {
        self.cluster.liveness().has_compared_clocks()
            && !token.is_valid_at(self.cluster.liveness().now_ms().div_euclid(1000))
    }

    async fn set_tokens(
        &self,
        changes: Vec<(TokenHash, Option<Token>)>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let changes = stream::iter(changes)
            .map(|(hash, token)| self.change(AccessChange::SetToken { hash, token }, deadline));
        changes.in_any_order(CHANGES_IN_FLIGHT_MAX).try_collect().await
    }
}
