//! Detects a `--prune` that would leave its caller unable to restore the ACLs.

use crate::cli::failure::Failure;
use client::{AccessRule, Client};
use copy::declaration::Declaration;

/// Returns the caller's name if `desired` removes its last ACL that allows `Alter` on the cluster.
pub(super) async fn locked_out_caller(
    current: &Declaration,
    desired: &Declaration,
    client: &Client,
) -> Result<Option<String>, Failure> {
    if current.access_rules.is_empty() {
        return Ok(None);
    }
    let caller = match client.inventory().await {
        // The brokers of earlier releases do not name the caller.
        Err(client::Error::Refused { status: 403..=405, .. }) => None,
        inventory => inventory?.user,
    };
    Ok(caller.filter(|name| is_locked_out(name, current, desired)))
}

fn is_locked_out(name: &str, current: &Declaration, desired: &Declaration) -> bool {
    let may_alter = |state: &Declaration| {
        // A user that the file omits stays unchanged.
        let user = state.users.get(name).or(current.users.get(name));
        let roles = user.map(|user| user.roles.as_slice()).unwrap_or_default();
        user.is_some_and(|user| user.admin)
            || state.access_rules.iter().any(|rule| allows_alter(rule, name, roles))
    };
    may_alter(current) && !may_alter(desired)
}

fn allows_alter(rule: &AccessRule, name: &str, roles: &[String]) -> bool {
    let is_own = match rule.principal.split_once(':') {
        Some(("User", user)) => user == name || user == "*",
        Some(("Role", granted)) => roles.iter().any(|own| own == granted),
        _ => false,
    };
    is_own
        && rule.permission == "allow"
        && rule.resource == "cluster"
        && matches!(rule.operation.as_str(), "alter" | "all")
}
