//! Keeps the ACL changes that lock producers out of Kafka from being mirrored. The last step of a
//! move from Kafka makes these changes for the promoted topics, whose producers write to the target
//! by then.

use crate::acl::format_acl;
use crate::transfer::plan::is_promoted;
use client::AccessRule;
use protocol::api::InventoryTopic;
use std::collections::BTreeSet;

/// Changes Kafka's `rules` so that, on promoted topics, they revoke no write permission that the
/// target's `current` rules grant. Returns a warning for each denial that is left out.
pub(super) fn undo<'a>(
    rules: &mut BTreeSet<AccessRule>,
    current: &BTreeSet<AccessRule>,
    topics: impl IntoIterator<Item = &'a InventoryTopic>,
) -> Vec<String> {
    let promoted: Vec<_> = topics.into_iter().filter(|topic| is_promoted(topic)).collect();
    let applies = |rule: &AccessRule, permission: &str| {
        rule.permission == permission && promoted.iter().any(|it| decides_writes(rule, &it.name))
    };
    let denials: Vec<_> =
        rules.difference(current).filter(|rule| applies(rule, "deny")).cloned().collect();
    for denial in &denials {
        rules.remove(denial);
    }
    rules.extend(current.iter().filter(|rule| applies(rule, "allow")).cloned());
    let describe = |rule| {
        format!("! this denial covers a promoted topic, and is left out: {}", format_acl(rule))
    };
    denials.iter().map(describe).collect()
}

fn decides_writes(rule: &AccessRule, topic: &str) -> bool {
    let covers = if rule.is_prefix {
        topic.starts_with(&rule.name)
    } else {
        rule.name == "*" || rule.name == topic
    };
    covers && rule.resource == "topic" && matches!(rule.operation.as_str(), "write" | "all")
}
