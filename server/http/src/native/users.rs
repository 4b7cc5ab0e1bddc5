//! `/v1/users` and `/v1/acls`: management of users, tokens and ACLs.

use super::topic::TimeParams;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::document::JsonBody;
use crate::extract::{NamedPathParams, QueryParams};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use jiff::Timestamp;
use protocol::api::{TokenView, UserView};
use serde::{Deserialize, Serialize};
use server_broker::hash_password;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::UserChange;
use server_core::security::rule::CLUSTER;
use server_core::security::{Mechanism, Operation, Password, ResourceKind, Rule, Token, UserName};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

/// The users of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Users {
    /// The users, ordered by name.
    users: Vec<UserView>,
}

/// A request to create or update a user. Omitted fields are left unchanged.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct UserWanted {
    /// The new password, 1 to 1024 bytes. Only verifiers derived from it are stored.
    password: Option<String>,
    /// Whether the user is an administrator, who has every permission.
    admin: Option<bool>,
    /// The complete set of the user's roles. ACLs refer to a role as `Role:NAME`.
    roles: Option<BTreeSet<String>>,
    /// Leaves the user without a password, for clients that authenticate by a certificate or a
    /// token.
    no_password: bool,
    /// Makes the request fail with 409 if the user exists.
    create_only: bool,
}

/// A request to create a token.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TokenWanted {
    /// The token's name, which identifies it among the user's tokens.
    #[schema(example = "nightly-import")]
    name: String,
    /// The token's lifetime in seconds. If omitted, the token does not expire.
    #[serde(default)]
    expires_in_seconds: Option<u32>,
}

/// A newly created token.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TokenMade {
    /// The token's secret value. It cannot be retrieved again.
    token: String,
}

/// A list of ACLs.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Rules {
    /// The ACLs, in sorted order.
    rules: Vec<Rule>,
}

/// A request to add and remove ACLs.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RulesWanted {
    /// The ACLs to add.
    add: Vec<Rule>,
    /// The ACLs to remove.
    remove: Vec<Rule>,
}

/// The query parameters of a permission check.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct CheckParams {
    /// The name of the user.
    #[param(example = "alice")]
    user: String,
    /// The operation to check.
    #[param(inline)]
    operation: Operation,
    /// The kind of resource that the operation is on.
    #[param(inline)]
    resource: ResourceKind,
    /// The name of the resource.
    #[param(example = "orders")]
    name: String,
    /// The client address to check for. Defaults to `127.0.0.1`.
    #[param(value_type = Option<String>)]
    host: Option<IpAddr>,
}

/// The result of a permission check.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Checked {
    /// Whether the operation is allowed.
    allowed: bool,
    /// The reason for the decision: `administrator` (the user has every permission), `rules` (the
    /// listed ACLs), or `default` (no ACL matches, so the operation is denied).
    by: &'static str,
    /// The ACLs that determine the decision.
    rules: Vec<Rule>,
}

/// The maximum length of a token's name, in bytes.
const TOKEN_NAME_BYTES_MAX: usize = 255;

fn user_name(path: &NamedPathParams) -> Result<UserName, Error> {
    UserName::external(path.get("user")?)
}

/// Checks role names, which follow the rules of user names.
pub(super) fn check_roles(roles: &BTreeSet<String>) -> Result<(), Error> {
    let checked = roles.iter().try_for_each(|role| UserName::new(role).map(drop));
    checked.map_err(|error| Error::new(error.kind, error.message.replacen("user", "role", 1)))
}

/// Checks the length of a token's name.
pub(super) fn check_token_name(name: &str) -> Result<(), Error> {
    if (1..=TOKEN_NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    let message = format!("the name of a token must have 1 to {TOKEN_NAME_BYTES_MAX} bytes");
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

/// Lists the users. Passwords are never returned.
#[openapi_macros::operation(
    get, path = "/v1/users", tag = "security",
    responses((status = 200, description = "The users", body = Users))
)]
pub(super) async fn list(State(state): State<HttpState>) -> Json<Users> {
    let table = state.broker.access().table();
    let view = |(name, user): (&UserName, &server_core::metadata::User)| UserView {
        name: name.to_string(),
        admin: user.is_admin,
        roles: user.roles.iter().cloned().collect(),
        tokens: table
            .tokens()
            .filter(|(_, it)| it.user == *name)
            .map(|(_, token)| token_view(token))
            .collect(),
        mechanisms: Mechanism::ALL
            .into_iter()
            .filter(|mechanism| user.password.verifier(*mechanism).is_some())
            .map(|mechanism| mechanism.name().to_owned())
            .collect(),
    };
    Json(Users { users: table.users().map(view).collect() })
}

/// Creates a user, or updates a user's password, roles or administrator status.
#[openapi_macros::operation(
    put, path = "/v1/users/{user}", tag = "security",
    params(("user" = String, Path, description = "The user name"), TimeParams),
    request_body = UserWanted,
    responses((status = 204, description = "The user was created or updated"))
)]
pub(super) async fn set(
    State(state): State<HttpState>,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(request): JsonBody<UserWanted>,
) -> Result<StatusCode, Error> {
    state.check_secured()?;
    let name = user_name(&path)?;
    let access = state.broker.access();
    let invalid = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
    match (&request.password, request.no_password) {
        (Some(_), true) => {
            return invalid("password and no_password are mutually exclusive".into());
        }
        // A name that is sent with a password has stricter rules.
        (Some(_), false) => drop(UserName::new(name.as_str())?),
        (None, true) => drop(UserName::referenced(name.as_str())?),
        (None, false) if access.table().user(&name).is_none() => {
            return invalid(format!(
                "user {name} is new: specify a password, or no_password, as `ottla user create` does"
            ));
        }
        (None, false) => {}
    }
    let password = match request.password {
        Some(password) => Some(hash_password(password).await?),
        None => request.no_password.then(Password::default),
    };
    request.roles.iter().try_for_each(check_roles)?;
    let deadline = state.deadline(query.timeout_ms)?;
    let change = UserChange { password, is_admin: request.admin, roles: request.roles };
    if request.create_only {
        access.create_user(name, change, deadline).await?;
    } else {
        access.set_user(name, change, deadline).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Creates a token for a user: a named credential for an application, with an optional expiry.
#[openapi_macros::operation(
    post, path = "/v1/users/{user}/tokens", tag = "security",
    params(("user" = String, Path, description = "The user name"), TimeParams),
    request_body = TokenWanted,
    responses((status = 201, description = "The token; it is never shown again", body = TokenMade))
)]
pub(super) async fn make_token(
    State(state): State<HttpState>,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(request): JsonBody<TokenWanted>,
) -> Result<(StatusCode, Json<TokenMade>), Error> {
    state.check_secured()?;
    let TokenWanted { name, expires_in_seconds } = request;
    check_token_name(&name)?;
    let now = Timestamp::now().as_second();
    let expires = expires_in_seconds.map(|seconds| now + i64::from(seconds));
    let token = Token { user: user_name(&path)?, name, expires };
    let deadline = state.deadline(query.timeout_ms)?;
    let token = state.broker.access().create_token(token, deadline).await?;
    Ok((StatusCode::CREATED, Json(TokenMade { token })))
}

/// Revokes a user's token, and ends the requests and streams that use it.
#[openapi_macros::operation(
    delete, path = "/v1/users/{user}/tokens/{token}", tag = "security",
    params(
        ("user" = String, Path, description = "The user name"),
        ("token" = String, Path, description = "The name of the token"),
        TimeParams
    ),
    responses((status = 204, description = "The token was revoked"))
)]
pub(super) async fn remove_token(
    State(state): State<HttpState>,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
) -> Result<StatusCode, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    let access = state.broker.access();
    access.remove_token(&user_name(&path)?, path.get("token")?, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn token_view(token: &Token) -> TokenView {
    let expires = token.expires.and_then(|second| Timestamp::from_second(second).ok());
    TokenView { name: token.name.clone(), expires: expires.map(|it| it.to_string()) }
}

/// Deletes a user with its tokens, ACLs and quotas, and revokes its certificates. The last
/// administrator cannot be deleted.
#[openapi_macros::operation(
    delete, path = "/v1/users/{user}", tag = "security",
    params(("user" = String, Path, description = "The user name"), TimeParams),
    responses((status = 204, description = "The user was deleted"))
)]
pub(super) async fn remove(
    State(state): State<HttpState>,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
) -> Result<StatusCode, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.access().remove_user(user_name(&path)?, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Lists the ACLs.
#[openapi_macros::operation(
    get, path = "/v1/acls", tag = "security",
    responses((status = 200, description = "All ACLs", body = Rules))
)]
pub(super) async fn rules(State(state): State<HttpState>) -> Json<Rules> {
    Json(Rules { rules: state.broker.access().table().rules().cloned().collect() })
}

/// Adds and removes ACLs atomically.
#[openapi_macros::operation(
    post, path = "/v1/acls", tag = "security",
    params(TimeParams),
    request_body = RulesWanted,
    responses((status = 200, description = "All ACLs after the change", body = Rules))
)]
pub(super) async fn change_rules(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(RulesWanted { add, remove }): JsonBody<RulesWanted>,
) -> Result<Json<Rules>, Error> {
    state.check_secured()?;
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.access().alter_acls(add, remove, deadline).await?;
    Ok(rules(State(state)).await)
}

/// Checks whether a user may perform an operation, and returns the ACLs that decide it.
#[openapi_macros::operation(
    get, path = "/v1/acls/check", tag = "security",
    params(CheckParams),
    responses((status = 200, description = "The decision", body = Checked))
)]
pub(super) async fn check(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<CheckParams>,
) -> Result<Json<Checked>, Error> {
    let CheckParams { user, operation, resource, name, host } = query;
    let user = UserName::external(&user)?;
    let host = host.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let access = state.broker.access();
    let permissions = access.permissions(&user, host);
    let table = access.table();
    let principals = table.principals(&user);
    let creates_topic = (operation, resource) == (Operation::Create, ResourceKind::Topic);
    let on_cluster = (Operation::Create, ResourceKind::Cluster, CLUSTER);
    let applies = |rule: &&Rule| {
        rule.decides(&principals, host, (operation, resource, &name))
            || (creates_topic && rule.decides(&principals, host, on_cluster))
    };
    // Clients with the certificate or the tokens of a deleted user cannot authenticate.
    if table.is_deleted(&user) && !permissions.is_admin() {
        return Ok(Json(Checked { allowed: false, by: "default", rules: Vec::new() }));
    }
    let allowed = if creates_topic {
        permissions.may_create_topic(&name)
    } else {
        permissions.may(operation, resource, &name)
    };
    let rules = table.rules().filter(applies).cloned();
    // A deny ACL takes precedence over any allow ACL.
    let mut rules: Vec<Rule> = rules.filter(|rule| rule.allows() == allowed).collect();
    let by = match (permissions.is_admin(), rules.is_empty()) {
        (true, _) => {
            rules.clear();
            "administrator"
        }
        (false, true) => "default",
        (false, false) => "rules",
    };
    Ok(Json(Checked { allowed, by, rules }))
}
