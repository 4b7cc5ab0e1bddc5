//! Maps certificates from external CAs to user names, with rules in the syntax of Kafka's
//! `ssl.principal.mapping.rules`.
//!
//! ```text
//!   RULE:^CN=(.*?),OU=robots.*$/$1/L,DEFAULT
//! ```
//!
//! The first rule whose pattern matches the whole subject determines the name. `L` and `U` convert
//! it to lower or upper case. `DEFAULT` selects the common name. In Kafka it selects the whole
//! subject, but a subject contains characters that Ottla does not allow in user names.

use regex_lite::{Captures, Regex};
use std::fmt;
use std::str::FromStr;

/// An ordered list of mapping rules.
#[derive(Clone)]
pub struct NameMapping {
    text: String,
    rules: Vec<MappingRule>,
}

#[derive(Clone)]
enum MappingRule {
    CommonName,
    Pattern { subject: Regex, name: String, case: CaseConversion },
}

#[derive(Clone, Copy)]
enum CaseConversion {
    Unchanged,
    Lower,
    Upper,
}

impl Default for NameMapping {
    fn default() -> Self {
        Self { text: "DEFAULT".to_owned(), rules: vec![MappingRule::CommonName] }
    }
}

impl fmt::Debug for NameMapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.text)
    }
}

impl PartialEq for NameMapping {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for NameMapping {}

/// The reason why a text is not a list of mapping rules.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum InvalidMapping {
    #[error("{0:?}: expected a comma")]
    MissingComma(String),
    #[error("{0:?} is neither DEFAULT nor RULE:PATTERN/NAME/")]
    NotRule(String),
    #[error("pattern {pattern:?}: {cause}")]
    Pattern { pattern: String, cause: regex_lite::Error },
}

impl FromStr for NameMapping {
    type Err = InvalidMapping;

    fn from_str(text: &str) -> Result<Self, InvalidMapping> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        loop {
            let (rule, after) = parse_rule(rest)?;
            rules.push(rule);
            match after.trim_start().strip_prefix(',') {
                Some(next) => rest = next.trim_start(),
                None if after.trim().is_empty() => break,
                None => return Err(InvalidMapping::MissingComma(after.to_owned())),
            }
        }
        Ok(Self { text: text.to_owned(), rules })
    }
}

/// Parses the first rule of `text`, and returns it with the remaining text.
fn parse_rule(text: &str) -> Result<(MappingRule, &str), InvalidMapping> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((MappingRule::CommonName, rest));
    }
    let invalid = || InvalidMapping::NotRule(text.to_owned());
    let rest = text.strip_prefix("RULE:").ok_or_else(invalid)?;
    let (pattern, rest) = split_at_slash(rest).ok_or_else(invalid)?;
    let (name, rest) = split_at_slash(rest).ok_or_else(invalid)?;
    let subject = Regex::new(&format!("^(?:{pattern})$"))
        .map_err(|cause| InvalidMapping::Pattern { pattern: pattern.to_owned(), cause })?;
    let (case, rest) = match (rest.strip_prefix('L'), rest.strip_prefix('U')) {
        (Some(rest), _) => (CaseConversion::Lower, rest),
        (None, Some(rest)) => (CaseConversion::Upper, rest),
        (None, None) => (CaseConversion::Unchanged, rest),
    };
    Ok((MappingRule::Pattern { subject, name: name.to_owned(), case }, rest))
}

/// Splits `text` at the first slash that is not escaped with a backslash.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let index = text.find(|letter| {
        let is_delimiter = letter == '/' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        is_delimiter
    })?;
    Some((text.get(..index)?, text.get(index + 1..)?))
}

impl NameMapping {
    /// Returns the user name for a certificate, or `None` if no rule matches.
    pub fn name(&self, subject: &str, common_name: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| match rule {
            MappingRule::CommonName => Some(common_name.to_owned()),
            MappingRule::Pattern { subject: pattern, name, case } => {
                let name = expand_captures(name, &pattern.captures(subject)?);
                Some(match case {
                    CaseConversion::Unchanged => name,
                    CaseConversion::Lower => name.to_lowercase(),
                    CaseConversion::Upper => name.to_uppercase(),
                })
            }
        })
    }
}

/// Replaces `$1` to `$9` in `name` with the corresponding capture groups.
fn expand_captures(name: &str, captures: &Captures<'_>) -> String {
    let mut expanded = String::new();
    let mut chars = name.chars().peekable();
    while let Some(letter) = chars.next() {
        let group = chars.peek().and_then(|digit| digit.to_digit(10));
        match group.filter(|_| letter == '$') {
            Some(group) => {
                chars.next();
                let group = usize::try_from(group).ok().and_then(|group| captures.get(group));
                expanded.push_str(group.map_or("", |group| group.as_str()));
            }
            None => expanded.push(letter),
        }
    }
    expanded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_map_subjects_as_the_examples_of_kafka_do() {
        let rules: NameMapping = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, \
            RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L, \
            RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U,DEFAULT"
            .parse()
            .unwrap();
        for (subject, name) in [
            (
                "CN=serviceuser,OU=ServiceUsers,O=Unknown,L=Unknown,ST=Unknown,C=Unknown",
                "serviceuser",
            ),
            ("CN=adminUser,OU=Admin,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "adminuser@admin"),
            ("O=x,cn=kafka1.example", "KAFKA1.EXAMPLE"),
            ("O=only", "common"),
        ] {
            assert_eq!(rules.name(subject, "common").as_deref(), Some(name), "{subject}");
        }
        let strict: NameMapping = r"RULE:^CN=a\/b$/x/".parse().unwrap();
        assert_eq!(strict.name("CN=a/b", "c").as_deref(), Some("x"));
        assert_eq!(strict.name("CN=c", "c"), None);
    }

    #[test]
    fn an_unparsable_mapping_rule_is_rejected() {
        for invalid in ["", "CN=a", "RULE:a", "RULE:a/b", "RULE:(/b/", "DEFAULT DEFAULT"] {
            assert!(invalid.parse::<NameMapping>().is_err(), "{invalid}");
        }
    }
}
