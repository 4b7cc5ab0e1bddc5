//! Detects a declaration that would leave its caller unable to restore the ACLs.

use super::Desired;
use cli::failure::Failure;
use client::{AccessRule, Client};
use copy::declaration::{Declaration, UserDeclaration};
use std::collections::BTreeSet;

/// Returns the caller's name if `desired` restricts its permission to change ACLs.
pub(super) async fn locked_out_caller(
    current: &Declaration,
    desired: &Desired,
    prune: bool,
    client: &Client,
) -> Result<Option<String>, Failure> {
    if current.access_rules.is_empty() {
        return Ok(None);
    }
    let caller = client.inventory().await?.user;
    Ok(caller.filter(|name| is_locked_out(name, current, desired, prune)))
}

/// The caller does not know which address the brokers see, so the loss of any host counts.
fn is_locked_out(name: &str, current: &Declaration, desired: &Desired, prune: bool) -> bool {
    let before = Access::of(name, current.users.get(name), &current.access_rules);
    // A user that the file omits stays unchanged.
    let user = desired.users.get(name).or(current.users.get(name));
    let kept = current.access_rules.iter().filter(|_| !prune);
    let after = Access::of(name, user, desired.access_rules.iter().chain(kept));
    let is_narrower = !after.allowed.contains("*") && !before.allowed.is_subset(&after.allowed);
    !before.allowed.is_empty() && (is_narrower || !after.denied.is_subset(&before.denied))
}

/// The hosts from which a user is allowed and denied to alter the cluster.
#[derive(Default)]
struct Access<'a> {
    allowed: BTreeSet<&'a str>,
    denied: BTreeSet<&'a str>,
}

impl<'a> Access<'a> {
    fn of(
        name: &str,
        user: Option<&UserDeclaration>,
        rules: impl IntoIterator<Item = &'a AccessRule>,
    ) -> Self {
        let mut access = Self::default();
        if user.is_some_and(|user| user.admin) {
            access.allowed.insert("*");
            return access;
        }
        let granted = user.map_or_default(|user| user.roles.as_slice());
        for rule in rules.into_iter().filter(|rule| governs_alter(rule, name, granted)) {
            let hosts =
                if rule.permission == "allow" { &mut access.allowed } else { &mut access.denied };
            hosts.insert(&rule.host);
        }
        access
    }
}

fn governs_alter(rule: &AccessRule, name: &str, roles: &[String]) -> bool {
    let is_own = match rule.principal.split_once(':') {
        Some(("User", user)) => user == name || user == "*",
        Some(("Role", granted)) => roles.iter().any(|own| own == granted),
        _ => false,
    };
    is_own && rule.resource == "cluster" && matches!(rule.operation.as_str(), "alter" | "all")
}
