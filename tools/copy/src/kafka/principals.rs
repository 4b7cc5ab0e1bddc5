//! Renames the users of certificates. Kafka names one by its whole subject, and Ottla by its common
//! name or by the rules of `--certificate-names`.

use crate::acl::{format_acl, validate_acl};
use client::AccessRule;
use server_core::security::NameMapping;
use std::collections::{BTreeMap, BTreeSet};

/// The ACLs of a Kafka cluster, with the target's names.
#[derive(Debug, Default)]
pub(crate) struct MappedAcls {
    pub(crate) rules: BTreeSet<AccessRule>,
    /// The lines of a plan about the renamed users, and the ACLs that have no counterpart.
    pub(crate) lines: Vec<String>,
    /// The reasons why the rules allow more than in Kafka.
    pub(crate) widenings: Vec<String>,
}

impl MappedAcls {
    pub(super) fn of(rules: Vec<AccessRule>, mapping: &NameMapping) -> Self {
        let mut mapped = Self::default();
        let mut origins = BTreeMap::<String, BTreeSet<String>>::new();
        for mut rule in rules {
            let original = rule.principal.clone();
            if let Some(name) = original.strip_prefix("User:") {
                rule.principal = format!("User:{}", user_name(name, mapping));
            }
            origins.entry(rule.principal.clone()).or_default().insert(original);
            if rule.permission == "deny" && validate_acl(&rule).is_err() {
                mapped
                    .widenings
                    .push(format!("this denial cannot be copied: {}", format_acl(&rule)));
            }
            mapped.rules.insert(rule);
        }
        for (principal, originals) in origins {
            if originals.len() > 1 {
                mapped.widenings.push(format!(
                    "{originals:?} all become {principal:?}; tell them apart with --certificate-names"
                ));
            } else if let Some(original) = originals.first().filter(|it| **it != principal) {
                mapped.lines.push(format!("= the ACLs of {original:?} belong to {principal:?}"));
            }
        }
        mapped
    }
}

/// Returns the name of a user in the target. Only the subject of a certificate changes.
pub(super) fn user_name(name: &str, mapping: &NameMapping) -> String {
    let mapped = common_name(name).and_then(|common_name| mapping.name(name, &common_name));
    // Never map a certificate to `*`: it would get the rules for everyone, and everyone would get
    // its rules.
    mapped.filter(|it| it != "*").unwrap_or_else(|| name.to_owned())
}

/// Returns the first common name of a subject in the form of RFC 2253.
fn common_name(subject: &str) -> Option<String> {
    let mut parts = vec![String::new()];
    let mut chars = subject.chars();
    while let Some(char) = chars.next() {
        match char {
            ',' | '+' => parts.push(String::new()),
            '\\' => parts.last_mut()?.extend(chars.next()),
            _ => parts.last_mut()?.push(char),
        }
    }
    parts.iter().find_map(|part| part.trim_start().strip_prefix("CN=").map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(rules: &[(&str, &str)], mapping: &str) -> MappedAcls {
        let rule = |&(principal, permission): &(&str, &str)| AccessRule {
            principal: principal.into(),
            host: "*".into(),
            permission: permission.into(),
            operation: "read".into(),
            resource: "topic".into(),
            name: "t".into(),
            is_prefix: false,
        };
        MappedAcls::of(rules.iter().map(rule).collect(), &mapping.parse().unwrap())
    }

    #[test]
    fn subjects_become_the_names_that_the_target_gives_their_certificates() {
        let rules =
            [("User:CN=app", "allow"), (r"User:OU=x,CN=a\, b,O=Y", "deny"), ("User:*", "allow")];
        let mapped = map(&rules, "DEFAULT");
        let principals: Vec<&str> = mapped.rules.iter().map(|it| it.principal.as_str()).collect();
        assert_eq!(principals, ["User:*", "User:a, b", "User:app"]);
        assert_eq!((mapped.lines.len(), mapped.widenings.len()), (2, 0));
    }

    #[test]
    fn merged_users_and_dropped_denials_widen_access() {
        let twins = [("User:CN=app,OU=test", "allow"), ("User:CN=app,OU=prod", "allow")];
        assert_eq!(map(&twins, "DEFAULT").widenings.len(), 1);
        assert!(map(&twins, "RULE:CN=(.*),OU=(.*)/$1.$2/").widenings.is_empty());
        let wildcards = [("User:CN=*.shop", "allow"), ("User:CN=*", "deny")];
        let mapped = map(&wildcards, "DEFAULT");
        assert!(matches!(&mapped.widenings[..], [denial] if denial.contains("CN=*")), "{mapped:?}");
    }
}
