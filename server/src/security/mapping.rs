//! Maps certificates from external CAs to user names, with rules in the syntax of Kafka's
//! `ssl.principal.mapping.rules`.
//!
//! ```text
//!   RULE:^CN=(.*?),OU=robots.*$/$1/L,DEFAULT
//! ```
//!
//! The first rule whose pattern matches the whole subject determines the name. `L` and `U` convert it to lower or upper
//! case. `DEFAULT` selects the common name. In Kafka it selects the whole subject, but a subject contains characters
//! that Ottla does not allow in user names.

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
    Pattern { subject: Regex, name: String, letters: CaseConversion },
}

#[derive(Clone, Copy)]
enum CaseConversion {
    AsTheyAre,
    Small,
    Large,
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

impl FromStr for NameMapping {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        loop {
            let (rule, after) = read(rest)?;
            rules.push(rule);
            match after.trim_start().strip_prefix(',') {
                Some(next) => rest = next.trim_start(),
                None if after.trim().is_empty() => break,
                None => return Err(format!("{after:?}: expected a comma")),
            }
        }
        Ok(Self { text: text.to_owned(), rules })
    }
}

/// Parses the first rule of `text`, and returns it with the remaining text.
fn read(text: &str) -> Result<(MappingRule, &str), String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((MappingRule::CommonName, rest));
    }
    let wrong = || format!("{text:?} is neither DEFAULT nor RULE:PATTERN/NAME/");
    let rest = text.strip_prefix("RULE:").ok_or_else(wrong)?;
    let (pattern, rest) = until_slash(rest).ok_or_else(wrong)?;
    let (name, rest) = until_slash(rest).ok_or_else(wrong)?;
    let subject = Regex::new(&format!("^(?:{pattern})$"))
        .map_err(|error| format!("pattern {pattern:?}: {error}"))?;
    let (letters, rest) = match (rest.strip_prefix('L'), rest.strip_prefix('U')) {
        (Some(rest), _) => (CaseConversion::Small, rest),
        (None, Some(rest)) => (CaseConversion::Large, rest),
        (None, None) => (CaseConversion::AsTheyAre, rest),
    };
    Ok((MappingRule::Pattern { subject, name: name.to_owned(), letters }, rest))
}

/// Splits `text` at the first slash that is not escaped with a backslash.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let at = text.find(|letter| {
        let ends = letter == '/' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        ends
    })?;
    Some((text.get(..at)?, text.get(at + 1..)?))
}

impl NameMapping {
    /// Returns the user name for a certificate, or `None` if no rule matches.
    pub fn name(&self, subject: &str, common_name: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| match rule {
            MappingRule::CommonName => Some(common_name.to_owned()),
            MappingRule::Pattern { subject: pattern, name, letters } => {
                let name = filled(name, &pattern.captures(subject)?);
                Some(match letters {
                    CaseConversion::AsTheyAre => name,
                    CaseConversion::Small => name.to_lowercase(),
                    CaseConversion::Large => name.to_uppercase(),
                })
            }
        })
    }
}

/// Replaces `$1` to `$9` in `name` with the corresponding capture groups.
fn filled(name: &str, captures: &Captures<'_>) -> String {
    let (mut filled, mut letters) = (String::new(), name.chars().peekable());
    while let Some(letter) = letters.next() {
        let group = letters.peek().and_then(|digit| digit.to_digit(10));
        match group.filter(|_| letter == '$') {
            Some(group) => {
                letters.next();
                let group = usize::try_from(group).ok().and_then(|group| captures.get(group));
                filled.push_str(group.map_or("", |group| group.as_str()));
            }
            None => filled.push(letter),
        }
    }
    filled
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
    fn an_unparsable_mapping_rule_is_quoted_in_the_error() {
        for wrong in ["", "CN=a", "RULE:a", "RULE:a/b", "RULE:(/b/", "DEFAULT DEFAULT"] {
            assert!(wrong.parse::<NameMapping>().is_err(), "{wrong}");
        }
    }
}
