//! Calls that manage users, ACLs and quotas.

use super::{Call, Client, Error};
use protocol::api::QuotaLimit;
use protocol::api::UserView;
use protocol::path::segment;
use reqwest::Method;
use serde::{Deserialize, Serialize};

/// An ACL entry, in the format of `/v1/acls`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AccessRule {
    /// The principal that the ACL applies to: `User:alice`, or `User:*` for all users.
    pub principal: String,
    /// The client host that the ACL applies to: an IP address, a network, or `*`.
    pub host: String,
    /// `allow` or `deny`.
    pub permission: String,
    /// The operation, such as `read`.
    pub operation: String,
    /// The resource type: `topic`, `group`, `cluster` or `transactional-id`.
    pub resource: String,
    /// The resource name, or `*` for all resources of the type.
    pub name: String,
    /// Whether `name` is matched as a prefix.
    pub is_prefix: bool,
}

/// The result of an authorization check, with the ACLs that determined it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessDecision {
    /// Whether the operation is allowed.
    pub allowed: bool,
    /// The basis of the decision: `administrator` (the user has all permissions), `rules` (ACLs
    /// matched), or `default` (no ACL matched).
    pub by: String,
    /// The ACLs that determined the decision.
    pub rules: Vec<AccessRule>,
}

/// The quota of a user, client ID or IP address. Each broker enforces the rates separately.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaEntry {
    /// The user name, or `*` for the default quota of users without their own.
    pub user: Option<String>,
    /// The client ID, as sent in the Kafka protocol.
    pub client_id: Option<String>,
    /// A client IP address, used instead of `user` and `client_id`, or `*` for the default quota of
    /// addresses without their own.
    pub ip: Option<String>,
    /// The maximum produce rate, in bytes per second.
    pub produce_bytes_per_second: Option<u64>,
    /// The maximum fetch rate, in bytes per second.
    pub fetch_bytes_per_second: Option<u64>,
    /// The maximum request processing time, as a percentage of one thread.
    pub request_percentage: Option<QuotaLimit>,
    /// The maximum number of partitions created or deleted per second.
    pub controller_mutation_rate: Option<QuotaLimit>,
    /// The maximum number of new connections per second from the IP address.
    pub connection_creation_rate: Option<u64>,
}

/// The desired settings of a user. Fields that are `None` stay unchanged.
#[derive(Clone, Default, PartialEq, Eq, Serialize)]
pub struct UserUpdate {
    /// The password to set for the user.
    pub password: Option<String>,
    /// Whether the user is an administrator, with all permissions.
    pub admin: Option<bool>,
    /// The complete list of the user's roles. ACLs refer to a role as `Role:NAME`.
    pub roles: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct CreateTokenResponse {
    token: String,
}

#[derive(Deserialize)]
struct QuotasResponse {
    quotas: Vec<QuotaEntry>,
}

#[derive(Deserialize)]
struct UsersResponse {
    users: Vec<UserView>,
}

#[derive(Deserialize)]
struct AclListResponse {
    rules: Vec<AccessRule>,
}

impl Client {
    /// Lists the users.
    pub async fn users(&self) -> Result<Vec<UserView>, Error> {
        let UsersResponse { users } = self.call(&Call::get("/v1/users")).await?.json()?;
        Ok(users)
    }

    /// Creates or updates a user.
    pub async fn set_user(&self, name: &str, update: &UserUpdate) -> Result<(), Error> {
        let call = Call::new(Method::PUT, format!("/v1/users/{}", segment(name))).json(update);
        self.call(&call.repeatable()).await.map(drop)
    }

    /// Creates or changes a user that has no password, because it authenticates by a certificate or
    /// a token.
    pub async fn set_user_without_password(
        &self,
        name: &str,
        update: &UserUpdate,
    ) -> Result<(), Error> {
        let UserUpdate { password, admin, roles } = update;
        let body = serde_json::json!({
            "password": password, "admin": admin, "roles": roles, "no_password": true,
        });
        let call = Call::new(Method::PUT, format!("/v1/users/{}", segment(name))).json(&body);
        self.call(&call.repeatable()).await.map(drop)
    }

    /// Creates a token for a user that expires after `seconds`, or never if that is `None`. Returns
    /// the token's secret, which cannot be retrieved later.
    pub async fn create_token(
        &self,
        user: &str,
        name: &str,
        seconds: Option<u64>,
    ) -> Result<String, Error> {
        let body = serde_json::json!({ "name": name, "expires_in_seconds": seconds });
        let path = format!("/v1/users/{}/tokens", segment(user));
        let response = self.call(&Call::new(Method::POST, path).json(&body)).await?;
        response.json().map(|CreateTokenResponse { token }| token)
    }

    /// Removes a token of a user.
    pub async fn remove_token(&self, user: &str, name: &str) -> Result<(), Error> {
        let path = format!("/v1/users/{}/tokens/{}", segment(user), segment(name));
        self.call(&Call::new(Method::DELETE, path)).await.map(drop)
    }

    /// Deletes a user with its tokens, ACLs and quotas, and revokes its certificates.
    pub async fn remove_user(&self, name: &str) -> Result<(), Error> {
        let call = Call::new(Method::DELETE, format!("/v1/users/{}", segment(name)));
        self.call(&call).await.map(drop)
    }

    /// Lists all ACL entries.
    pub async fn access_rules(&self) -> Result<Vec<AccessRule>, Error> {
        let AclListResponse { rules } = self.call(&Call::get("/v1/acls")).await?.json()?;
        Ok(rules)
    }

    /// Adds the ACLs in `add` and removes those in `remove`.
    pub async fn change_access_rules(
        &self,
        add: &[AccessRule],
        remove: &[AccessRule],
    ) -> Result<(), Error> {
        let body = serde_json::json!({ "add": add, "remove": remove });
        let call = Call::new(Method::POST, "/v1/acls").json(&body).repeatable();
        self.call(&call).await.map(drop)
    }

    /// Lists the quotas.
    pub async fn quotas(&self) -> Result<Vec<QuotaEntry>, Error> {
        let QuotasResponse { quotas } = self.call(&Call::get("/v1/quotas")).await?.json()?;
        Ok(quotas)
    }

    /// Sets a quota, or removes it if it has no limits.
    pub async fn set_quota(&self, quota: &QuotaEntry) -> Result<(), Error> {
        let call = Call::new(Method::PUT, "/v1/quotas").json(quota).repeatable();
        self.call(&call).await.map(drop)
    }

    /// Checks whether a user may perform an operation on a resource, and returns the reason for the
    /// decision.
    pub async fn check_access(
        &self,
        user: &str,
        operation: &str,
        (resource, name): (&str, &str),
    ) -> Result<AccessDecision, Error> {
        let user = segment(user);
        let name = segment(name);
        let query = format!("user={user}&operation={operation}&resource={resource}&name={name}");
        self.call(&Call::get(format!("/v1/acls/check?{query}"))).await?.json()
    }
}
