//! Filters that select access rules, in the numbers of Kafka's protocol (KIP-140, KIP-290).

use super::rule::Rule;

/// Any pattern, operation, permission or resource.
pub const ANY: i8 = 1;
/// The pattern that selects all rules which bear on a name.
pub const MATCH: i8 = 2;
/// The pattern of a rule about one name.
pub const LITERAL: i8 = 3;
/// The pattern of a rule about all names that begin so.
pub const PREFIXED: i8 = 4;

/// Which rules are meant. A text that is missing selects all.
#[derive(Debug)]
pub(crate) struct RuleFilter {
    pub(crate) resource: i8,
    pub(crate) name: Option<String>,
    pub(crate) pattern: i8,
    pub(crate) principal: Option<String>,
    pub(crate) host: Option<String>,
    pub(crate) operation: i8,
    pub(crate) permission: i8,
}

impl RuleFilter {
    pub(crate) fn has(&self, rule: &Rule) -> bool {
        let is = |wanted: i8, number: i8| wanted == ANY || wanted == number;
        let named = |wanted: &Option<String>, is: &str| wanted.as_deref().is_none_or(|it| it == is);
        let pattern = if rule.is_prefix { PREFIXED } else { LITERAL };
        let fits = self.name.as_deref().is_none_or(|name| {
            rule.name == name
                || (self.pattern == MATCH
                    && (rule.name == "*" || (rule.is_prefix && name.starts_with(&rule.name))))
        });
        fits && ([ANY, MATCH].contains(&self.pattern) || self.pattern == pattern)
            && is(self.resource, rule.resource.number())
            && named(&self.principal, &rule.principal)
            && named(&self.host, &rule.host)
            && is(self.operation, rule.operation.number())
            && is(self.permission, rule.permission.number())
    }
}
