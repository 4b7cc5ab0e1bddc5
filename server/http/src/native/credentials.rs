//! `/v1/credentials`: users with their password verifiers and token hashes, for backups and
//! mirrors.

use super::topic::TimeParams;
use super::users::{check_roles, check_token_name};
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{NamedPathParams, QueryParams};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::api::{TokenCredential, UserCredentials};
use serde::Serialize;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::UserChange;
use server_core::security::{Password, Token, TokenHash, UserName};
use std::collections::{BTreeMap, BTreeSet};

/// The credentials of all users.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Credentials {
    /// The credentials by user name.
    users: BTreeMap<String, UserCredentials>,
}

/// Exports the users with their password verifiers and token hashes.
///
/// The response has no passwords, but it allows guessing them offline. The request is audited.
#[openapi_macros::operation(
    get, path = "/v1/credentials", tag = "copies",
    responses((status = 200, description = "The credentials", body = Credentials))
)]
pub(super) async fn export(State(state): State<HttpState>) -> Result<Json<Credentials>, Error> {
    state.broker.cluster().check_caught_up()?;
    let table = state.broker.access().table();
    let mut users = BTreeMap::new();
    for (name, user) in table.users() {
        let credentials = UserCredentials {
            admin: user.is_admin,
            roles: user.roles.iter().cloned().collect(),
            verifiers: user.password.export(),
            tokens: Vec::new(),
        };
        users.insert(name.to_string(), credentials);
    }
    for (hash, Token { user, name, expires }) in table.tokens() {
        if let Some(user) = users.get_mut(user.as_str()) {
            let name = name.clone();
            let sha256 = hash.export();
            let expires = *expires;
            user.tokens.push(TokenCredential { name, sha256, expires });
        }
    }
    Ok(Json(Credentials { users }))
}

/// Creates or replaces a user from exported credentials. Tokens that the request does not list are
/// revoked, and expired ones are skipped.
#[openapi_macros::operation(
    put, path = "/v1/credentials/{user}", tag = "copies",
    params(("user" = String, Path, description = "The name of the user"), TimeParams),
    request_body = UserCredentials,
    responses((status = 204, description = "The user has these credentials"))
)]
pub(super) async fn import(
    State(state): State<HttpState>,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(imported): JsonBody<UserCredentials>,
) -> Result<StatusCode, Error> {
    state.check_secured()?;
    let invalid = |message: String| Error::new(ErrorKind::InvalidRequest, message);
    let user = UserName::external(path.get("user")?)?;
    let password =
        Password::import(&imported.verifiers).map_err(|error| invalid(error.to_string()))?;
    let roles: BTreeSet<String> = imported.roles.into_iter().collect();
    check_roles(&roles)?;
    let mut tokens = BTreeMap::new();
    for TokenCredential { name, sha256, expires } in imported.tokens {
        check_token_name(&name)?;
        let invalid_hash = || invalid(format!("token {name:?}: sha256 is not 32 bytes in Base64"));
        let hash = TokenHash::import(&sha256).ok_or_else(invalid_hash)?;
        tokens.insert(hash, Token { user: user.clone(), name, expires });
    }
    let access = state.broker.access();
    let deadline = state.deadline(query.timeout_ms)?;
    let password = Some(password);
    let is_admin = Some(imported.admin);
    let change = UserChange { password, is_admin, roles: Some(roles) };
    access.set_user(user.clone(), change, deadline).await?;
    access.replace_tokens(&user, tokens, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}
