//! ACL filters, expressed in the numeric codes of the Kafka protocol (KIP-140, KIP-290).

use super::rule::Rule;

/// The code that matches any pattern type, operation, permission or resource type.
pub const ANY: i8 = 1;
/// The pattern type that selects all ACLs that apply to a name, including wildcard and prefixed
/// ones.
pub const MATCH: i8 = 2;
/// The pattern type of an ACL for one exact name.
pub const LITERAL: i8 = 3;
/// The pattern type of an ACL for all names with a prefix.
pub const PREFIXED: i8 = 4;

/// A filter that selects ACLs. A field that is `None` matches every value.
#[derive(Debug)]
pub struct RuleFilter {
    pub resource: i8,
    pub name: Option<String>,
    pub pattern: i8,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: i8,
    pub permission: i8,
}

impl RuleFilter {
    pub fn matches(&self, rule: &Rule) -> bool {
        let code_matches = |filter: i8, code: i8| filter == ANY || filter == code;
        let text_matches = |filter: &Option<String>, code_matches: &str| {
            filter.as_deref().is_none_or(|it| it == code_matches)
        };
        let pattern = if rule.is_prefix { PREFIXED } else { LITERAL };
        let name_matches = self.name.as_deref().is_none_or(|name| {
            rule.name == name
                || (self.pattern == MATCH
                    && (rule.name == "*" || (rule.is_prefix && name.starts_with(&rule.name))))
        });
        name_matches
            && ([ANY, MATCH].contains(&self.pattern) || self.pattern == pattern)
            && code_matches(self.resource, rule.resource.number())
            && text_matches(&self.principal, &rule.principal)
            && text_matches(&self.host, &rule.host)
            && code_matches(self.operation, rule.operation.number())
            && code_matches(self.permission, rule.permission.number())
    }
}
