//! Checks and describes ACLs.

use crate::error::{Error, ErrorKind};
use client::AccessRule;
use server_core::security::Rule;

/// Rejects an ACL that the cluster would reject, without contacting it.
pub fn validate_acl(rule: &AccessRule) -> Result<(), Error> {
    let parsed = serde_json::to_value(rule).and_then(serde_json::from_value::<Rule>);
    let checked = parsed
        .map_err(|error| error.to_string())
        .and_then(|parsed| parsed.check().map_err(|error| error.message));
    checked.map_err(|reason| {
        Error::new(ErrorKind::InvalidInput, format!("{}: {reason}", format_acl(rule)))
    })
}

/// Describes an ACL on one line.
pub fn format_acl(rule: &AccessRule) -> String {
    let AccessRule { principal, host, permission, operation, resource, name, is_prefix } = rule;
    let star = if *is_prefix { "*" } else { "" };
    let from = if host == "*" { String::new() } else { format!(" from {host}") };
    format!("{permission} {principal} {operation} on {resource} {name}{star}{from}")
}
