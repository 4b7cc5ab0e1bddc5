//! The response types for users and their tokens.

use serde::{Deserialize, Serialize};

/// A user of the cluster. The password is never returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UserView {
    /// The name that the user logs in with.
    pub name: String,
    /// Whether the user is an administrator, who has all permissions.
    pub admin: bool,
    /// The SASL mechanisms for which the user has credentials. Empty if the user has no password.
    pub mechanisms: Vec<String>,
    /// The roles that the user has.
    #[serde(default)]
    pub roles: Vec<String>,
    /// The tokens issued to the user.
    #[serde(default)]
    pub tokens: Vec<TokenView>,
}

/// A token issued to a user. The secret value of the token is never included.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenView {
    /// The name of the token.
    pub name: String,
    /// The expiry time of the token, or null if the token never expires.
    pub expires: Option<String>,
}
