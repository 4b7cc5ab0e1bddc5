//! Users.

use serde::{Deserialize, Serialize};

/// A user of the cluster. His password is never told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UserView {
    /// The name that the user logs in with.
    pub name: String,
    /// Whether he may do everything.
    pub admin: bool,
    /// The mechanisms of SASL that his password is known for; none if he has no password.
    pub mechanisms: Vec<String>,
    /// The roles that the user has.
    #[serde(default)]
    pub roles: Vec<String>,
    /// The tokens issued to the user.
    #[serde(default)]
    pub tokens: Vec<TokenView>,
}

/// A token of a user. What it is, is never told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenView {
    /// What it is called.
    pub name: String,
    /// Until when it counts; for good if missing.
    pub expires: Option<String>,
}
