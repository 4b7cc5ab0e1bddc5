//! Guesses the syntax of a text that a parser has rejected, so that the error can say what the file
//! is instead.

use std::fmt;

/// A syntax of configuration files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// A JSON object.
    Json,
    /// XML or HTML.
    Markup,
    /// Java properties, the syntax of Kafka's configuration files.
    Properties,
    /// YAML.
    Yaml,
}

impl Syntax {
    /// Returns the syntax that `text` appears to have. Returns `None` for TOML, and if there is no
    /// clear sign.
    pub fn guess(text: &str) -> Option<Self> {
        let lines = text.lines().map(str::trim);
        let lines: Vec<&str> =
            lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        let first = *lines.first()?;
        let is_majority = |matches: fn(&str) -> bool| {
            2 * lines.iter().filter(|line| matches(line)).count() > lines.len()
        };
        if first.starts_with('{') {
            Some(Self::Json)
        } else if first.starts_with('<') {
            Some(Self::Markup)
        } else if lines.iter().any(|line| line.starts_with('[')) {
            None
        } else if is_majority(is_property) {
            Some(Self::Properties)
        } else {
            (first == "---" || is_yaml_entry(first)).then_some(Self::Yaml)
        }
    }
}

/// Returns whether a line assigns an unquoted value to a dotted key, as in `log.dirs=/data`.
fn is_property(line: &str) -> bool {
    line.split_once('=').is_some_and(|(key, value)| {
        key.contains('.') && is_key(key.trim()) && !value.trim().starts_with(['"', '\''])
    })
}

fn is_yaml_entry(line: &str) -> bool {
    line.split_once(':')
        .is_some_and(|(key, value)| is_key(key) && (value.is_empty() || value.starts_with(' ')))
}

fn is_key(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
}

impl fmt::Display for Syntax {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Json => "JSON",
            Self::Markup => "XML or HTML",
            Self::Properties => "Java properties, such as Kafka's server.properties",
            Self::Yaml => "YAML",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_syntax_is_recognized_and_toml_is_none_of_them() {
        for (text, expected) in [
            ("# Kafka\nnode.id=1\nlisteners=A://:9092\nlog.dirs=/data", Some(Syntax::Properties)),
            ("\n{\"a\": 1}", Some(Syntax::Json)),
            ("<?xml version=\"1.0\"?>", Some(Syntax::Markup)),
            ("topics:\n  - name: a", Some(Syntax::Yaml)),
            ("node-id = 1\nhttp = \"a:1\"", None),
            ("log.level = \"debug\"", None),
            ("[topics.a.config]\nretention.ms = 1\nsegment.ms = 1", None),
            ("ada.l:pass=word", None),
            ("", None),
        ] {
            assert_eq!(Syntax::guess(text), expected, "{text}");
        }
    }
}
