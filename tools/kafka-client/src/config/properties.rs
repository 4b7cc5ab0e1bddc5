//! The syntax of a properties file: that of `java.util.Properties`, except for the keys that only
//! librdkafka has.
//!
//! A value is checked only when it is used, so that an unrelated setting cannot cause an error.

use crate::Error;
use protocol::text;
use std::cell::Cell;
use std::collections::HashMap;
use std::fmt;

/// The keys of librdkafka, whose values have no escapes and no continuation lines. Inline PEM is
/// not listed: it has no backslashes of its own, so users may fold it.
const LITERAL_KEYS: &[&str] = &[
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.extensions",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
    "https.ca.location",
];

/// The settings of a file. The last line for a key applies.
pub(super) struct Properties(HashMap<String, Entry>);

struct Entry {
    line: usize,
    raw_value: String,
    is_used: Cell<bool>,
}

/// A known setting. `Display` shows its name and its line, and never its value.
pub(super) struct Setting {
    pub(super) key: &'static str,
    pub(super) line: usize,
    pub(super) value: String,
}

/// Decodes a file. Without a byte order mark, what is not UTF-8 is Latin-1, which is Java's
/// encoding for these files.
pub(super) fn decode(bytes: &[u8]) -> Result<String, text::Error> {
    match text::decode(bytes) {
        Err(text::Error::Malformed { .. }) if !text::has_byte_order_mark(bytes) => {
            text::decode(bytes.iter().copied().map(char::from).collect::<String>().as_bytes())
        }
        decoded => decoded,
    }
}

impl Properties {
    pub(super) fn parse(text: &str) -> Self {
        let mut entries = HashMap::new();
        let mut lines = (1..).zip(text.lines().map(str::trim_ascii_start));
        while let Some((line, mut part)) = lines.next() {
            if part.is_empty() || part.starts_with(['#', '!']) {
                continue;
            }
            let is_literal = LITERAL_KEYS.contains(&split(part).0);
            let mut joined = part.to_owned();
            while !is_literal && is_continued(part) {
                joined.pop();
                part = lines.next().map_or("", |(_, next)| next);
                joined.push_str(part);
            }
            let (key, value) = split(&joined);
            let entry = Entry { line, raw_value: value.to_owned(), is_used: Cell::new(false) };
            entries.insert(unescape(key).unwrap_or_default(), entry);
        }
        Self(entries)
    }

    /// Returns the first of `keys` that has a value.
    pub(super) fn get(&self, keys: &[&'static str]) -> Result<Option<Setting>, Error> {
        for key in keys {
            if let Some(setting) = self.get_even_if_empty(key)?
                && !setting.value.is_empty()
            {
                return Ok(Some(setting));
            }
        }
        Ok(None)
    }

    pub(super) fn get_even_if_empty(&self, key: &'static str) -> Result<Option<Setting>, Error> {
        let Some(entry) = self.0.get(key) else { return Ok(None) };
        entry.is_used.set(true);
        let mut setting = Setting { key, line: entry.line, value: entry.raw_value.clone() };
        let is_literal = LITERAL_KEYS.contains(&key);
        if !is_literal {
            setting.value = unescape(&entry.raw_value).ok_or_else(|| {
                setting.error("has a malformed \\u escape").with_hint("write a backslash as \\\\")
            })?;
        }
        setting.value = setting.value.trim_ascii().to_owned();
        // A literal value counts as a placeholder only if `${...}` encloses all of it, because a
        // generated password may contain any text.
        let is_enclosed = setting.value.starts_with("${") && setting.value.ends_with('}');
        if has_placeholder(&setting.value) && (!is_literal || is_enclosed) {
            return Err(setting
                .error("has a ${provider:...} placeholder, but config providers are not supported")
                .with_hint("put the value itself in a copy of the file that only you can read"));
        }
        Ok(Some(setting))
    }

    pub(super) fn flag(&self, key: &'static str) -> Result<Option<bool>, Error> {
        let Some(setting) = self.get(&[key])? else { return Ok(None) };
        match setting.value.to_ascii_lowercase().as_str() {
            "true" | "t" | "1" => Ok(Some(true)),
            "false" | "f" | "0" => Ok(Some(false)),
            _ => Err(setting.error("must be true or false")),
        }
    }

    /// Returns the line and the key of each setting that has not been read, in the order of the
    /// file.
    pub(super) fn unused(&self) -> Vec<(usize, &str)> {
        let entries = self.0.iter().filter(|(_, entry)| !entry.is_used.get());
        let mut unused: Vec<_> = entries.map(|(key, entry)| (entry.line, key.as_str())).collect();
        unused.sort_unstable();
        unused
    }
}

impl Setting {
    /// Returns an error with this setting as its subject.
    pub(super) fn error(&self, predicate: impl fmt::Display) -> Error {
        Error::config(format!("{self} {predicate}"))
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on line {}", self.key, self.line)
    }
}

fn is_continued(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Splits a line into its key and value. No known key contains a separator, so escaped ones need no
/// handling.
fn split(line: &str) -> (&str, &str) {
    let (key, rest) = line.split_at(line.find(['=', ':', ' ', '\t', '\x0c']).unwrap_or(line.len()));
    let rest = rest.trim_ascii_start();
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

fn unescape(text: &str) -> Option<String> {
    // A `\u` escape is a UTF-16 code unit, so one character may take two.
    let mut units = Vec::new();
    let mut chars = text.chars();
    while let Some(mut next) = chars.next() {
        if next == '\\' {
            next = match chars.next()? {
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                'u' => {
                    let (digits, rest) = chars.as_str().split_at_checked(4)?;
                    units.push(u16::from_str_radix(digits, 16).ok()?);
                    chars = rest.chars();
                    continue;
                }
                other => other,
            };
        }
        units.extend_from_slice(next.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

/// Returns whether a value refers to a config provider (KIP-297).
fn has_placeholder(value: &str) -> bool {
    let mut enclosed = value.split("${").skip(1).filter_map(|rest| rest.split_once('}'));
    enclosed.any(|(reference, _)| reference.contains(':'))
}
