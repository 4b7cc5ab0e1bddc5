//! ACL filters, expressed in the numeric codes of the Kafka protocol (KIP-140, KIP-290).

use super::rule::Rule;

/// The code that matches any pattern type, operation, permission or resource type.
pub const ANY: i8 = 1;
/// The pattern type that selects all ACLs that apply to a name, including wildcard and prefixed ones.
pub const MATCH: i8 = 2;
/// The pattern type of an ACL for one exact name.
pub const LITERAL: i8 = 3;
/// The pattern type of an ACL for all names with a prefix.
pub const PREFIXED: i8 = 4;

/// A filter that selects ACLs. A field that is `None` matches every value.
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
