//! The calls about users and access rules.

use super::{Call, Client, Error};
use protocol::api::UserView;
use protocol::path::segment;
use reqwest::Method;
use serde::{Deserialize, Serialize};

/// An access rule, as `/v1/acls` has it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AccessRule {
    /// Whom it is about: `User:alice`, or `User:*` for all.
    pub principal: String,
    /// Where he calls from: an address, a network, or `*`.
    pub host: String,
    /// `allow` or `deny`.
    pub permission: String,
    /// What he does, such as `read`.
    pub operation: String,
    /// What he does it to: `topic`, `group`, `cluster` or `transactional-id`.
    pub resource: String,
    /// The name of that, or `*`.
    pub name: String,
    /// Whether that is only how the names begin.
    pub is_prefix: bool,
}

/// Whether something is allowed, and which rules say so.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessDecision {
    /// Whether he may.
    pub allowed: bool,
    /// `administrator`, who may do everything; `rules`; or `default`: no rule speaks of it.
    pub by: String,
    /// The rules that decide.
    pub rules: Vec<AccessRule>,
}

/// How much somebody may do in a second, at each broker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedQuota {
    /// The user; `*` is each that has no quota of his own.
    pub user: Option<String>,
    /// The client id of Kafka's protocol.
    pub client_id: Option<String>,
    /// In place of them an address that connections come from; `*` is each that has no quota of its own.
    pub ip: Option<String>,
    /// Bytes that he may write.
    pub produce_bytes_per_second: Option<u64>,
    /// Bytes that he may read.
    pub fetch_bytes_per_second: Option<u64>,
    /// How much of one thread's time his requests may take, in percent.
    pub request_percentage: Option<u64>,
    /// Partitions that he may create or delete.
    pub controller_mutation_rate: Option<u64>,
    /// Connections that may come from the address.
    pub connection_creation_rate: Option<u64>,
}

/// What a user is to be; what is not said stays.
#[derive(Clone, Default, PartialEq, Eq, Serialize)]
pub struct UserWanted {
    /// The password to set for the user.
    pub password: Option<String>,
    /// Whether he may do everything.
    pub admin: Option<bool>,
    /// All his roles: access rules can be about `Role:NAME`.
    pub roles: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct TokenMade {
    token: String,
}

#[derive(Deserialize)]
struct Quotas {
    quotas: Vec<OwnedQuota>,
}

#[derive(Deserialize)]
struct Users {
    users: Vec<UserView>,
}

#[derive(Deserialize)]
struct Rules {
    rules: Vec<AccessRule>,
}

impl Client {
    /// Lists the users.
    pub async fn users(&self) -> Result<Vec<UserView>, Error> {
        let Users { users } = self.call(&Call::get("/v1/users")).await?.json()?;
        Ok(users)
    }

    /// Makes a user, or changes him.
    pub async fn set_user(&self, name: &str, wanted: &UserWanted) -> Result<(), Error> {
        let call = Call::new(Method::PUT, format!("/v1/users/{}", segment(name))).json(wanted);
        self.call(&call.repeatable()).await.map(drop)
    }

    /// Creates or changes a user that has no password, because it authenticates by a certificate or a token.
    pub async fn set_user_without_password(
        &self,
        name: &str,
        wanted: &UserWanted,
    ) -> Result<(), Error> {
        let UserWanted { password, admin, roles } = wanted;
        let body = serde_json::json!({
            "password": password, "admin": admin, "roles": roles, "no_password": true,
        });
        let call = Call::new(Method::PUT, format!("/v1/users/{}", segment(name))).json(&body);
        self.call(&call.repeatable()).await.map(drop)
    }

    /// Makes a token for a user, good for so many seconds or for good; gives what it is, which nobody can read again.
    pub async fn make_token(
        &self,
        user: &str,
        name: &str,
        seconds: Option<u64>,
    ) -> Result<String, Error> {
        let wanted = serde_json::json!({ "name": name, "expires_in_seconds": seconds });
        let path = format!("/v1/users/{}/tokens", segment(user));
        let made = self.call(&Call::new(Method::POST, path).json(&wanted)).await?;
        made.json().map(|TokenMade { token }| token)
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

    /// Lists the access rules.
    pub async fn access_rules(&self) -> Result<Vec<AccessRule>, Error> {
        let Rules { rules } = self.call(&Call::get("/v1/acls")).await?.json()?;
        Ok(rules)
    }

    /// Adds access rules and removes others.
    pub async fn change_access_rules(
        &self,
        add: &[AccessRule],
        remove: &[AccessRule],
    ) -> Result<(), Error> {
        let wanted = serde_json::json!({ "add": add, "remove": remove });
        let call = Call::new(Method::POST, "/v1/acls").json(&wanted).repeatable();
        self.call(&call).await.map(drop)
    }

    /// Lists the quotas.
    pub async fn quotas(&self) -> Result<Vec<OwnedQuota>, Error> {
        let Quotas { quotas } = self.call(&Call::get("/v1/quotas")).await?.json()?;
        Ok(quotas)
    }

    /// Sets a quota, or removes it where it has no limit.
    pub async fn set_quota(&self, quota: &OwnedQuota) -> Result<(), Error> {
        let call = Call::new(Method::PUT, "/v1/quotas").json(quota).repeatable();
        self.call(&call).await.map(drop)
    }

    /// Whether a user may do something, and why.
    pub async fn check_access(
        &self,
        user: &str,
        operation: &str,
        (resource, name): (&str, &str),
    ) -> Result<AccessDecision, Error> {
        let (user, name) = (segment(user), segment(name));
        let query = format!("user={user}&operation={operation}&resource={resource}&name={name}");
        self.call(&Call::get(format!("/v1/acls/check?{query}"))).await?.json()
    }
}
