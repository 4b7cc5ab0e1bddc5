//! The steps of the `schemas` workload. Each is one event, which is recorded when its request has
//! ended.

use serde::{Deserialize, Serialize};

/// The topic that stores the schema registry.
pub const TOPIC: &str = "_schemas";
/// The number of acknowledged ids that a run needs for a verdict.
pub(crate) const SCHEMA_IDS_MIN: usize = 50;

/// An acknowledged registration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The subject in the request.
    pub subject: String,
    /// The text in the request.
    pub schema: String,
    /// The id in the response.
    pub id: u32,
    /// The version in the response.
    pub version: u32,
}

/// A kind of request to the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SchemaRequest {
    /// Registers a schema under a subject.
    Register,
    /// Soft-deletes a version.
    Delete,
    /// Reads a schema by its id.
    LookUp,
}

/// A step of a client of the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SchemaStep {
    /// A registration was acknowledged.
    Registered(Registration),
    /// This version of this subject was soft-deleted.
    Deleted(String, u32),
    /// A node returned the text of an id, or reported it as missing. The lookup began after the id
    /// was acknowledged.
    LookedUp(u32, Option<String>),
    /// A request got an error or no response. A change may still take effect.
    Failed(SchemaRequest, String),
    /// Every node has answered a lookup of every acknowledged id.
    Final,
}
