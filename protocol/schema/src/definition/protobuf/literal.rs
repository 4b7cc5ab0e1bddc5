//! The values of options in source text. They are printed in the subset of Protobuf's text format
//! that the parsers of other registries read.

use crate::error::Error;
use crate::limits::DEPTH_MAX;
use prost_reflect::prost_types::UninterpretedOption;
use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};
use std::slice;

/// The fields of a message, by name. The name of an extension is in square brackets.
pub(super) type Members = BTreeMap<String, Literal>;

#[derive(Debug)]
pub(super) enum Literal {
    /// A number or an identifier.
    Word(String),
    Text(Vec<u8>),
    List(Vec<Literal>),
    Message(Members),
}

/// Displays a string literal.
pub(super) struct Quoted<'a>(pub(super) &'a [u8]);

/// The unread text of a message. Its comments are gone, and its escapes are those of
/// [`u8::escape_ascii`].
struct Parser<'a>(&'a str);

impl Literal {
    pub(super) fn from_option(option: &UninterpretedOption) -> Result<Self, Error> {
        Ok(match option {
            UninterpretedOption { aggregate_value: Some(text), .. } => {
                Parser(&format!("{{{text}}}")).value(1)?
            }
            UninterpretedOption { string_value: Some(bytes), .. } => Self::Text(bytes.clone()),
            UninterpretedOption { positive_int_value: Some(value), .. } => Self::word(value),
            UninterpretedOption { negative_int_value: Some(value), .. } => Self::word(value),
            UninterpretedOption { double_value: Some(value), .. } => Self::float(value),
            _ => Self::word(option.identifier_value()),
        })
    }

    /// Returns an option without a name, which [`Self::from_option`] turns into this value again.
    pub(super) fn to_option(&self) -> UninterpretedOption {
        let mut option = UninterpretedOption::default();
        match self {
            Self::Word(word) => option.identifier_value = Some(word.clone()),
            Self::Text(bytes) => option.string_value = Some(bytes.clone()),
            Self::Message(_) | Self::List(_) => {
                let text = self.to_string();
                option.aggregate_value = text.get(1..text.len() - 1).map(str::to_owned);
            }
        }
        option
    }

    pub(super) fn word(value: impl Display) -> Self {
        Self::Word(value.to_string())
    }

    pub(super) fn float(value: impl fmt::Debug) -> Self {
        let text = format!("{value:?}").to_ascii_lowercase();
        // The parser allows no sign before an identifier in an option.
        Self::word(if text == "-inf" { "-1e999" } else { &text })
    }

    /// Returns a number or an identifier, even in quotes, which Karapace adds to those inside a
    /// message.
    pub(super) fn as_word(&self) -> Option<&str> {
        match self {
            Self::Word(word) => Some(word),
            Self::Text(bytes) => str::from_utf8(bytes).ok(),
            Self::List(_) | Self::Message(_) => None,
        }
    }

    /// Returns the items of a list, or else the value itself.
    pub(super) fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { slice::from_ref(self) }
    }

    fn into_items(self) -> Vec<Self> {
        if let Self::List(items) = self { items } else { vec![self] }
    }
}

/// Adds a value to a message. The values of a field that appears several times form a list.
fn append(members: &mut Members, name: String, mut value: Literal) {
    if let Some(earlier) = members.remove(&name) {
        let mut items = earlier.into_items();
        items.extend(value.into_items());
        value = Literal::List(items);
    }
    members.insert(name, value);
}

impl Display for Literal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |index| if index == 0 { "" } else { ", " };
        match self {
            Self::Word(word) => formatter.write_str(word),
            Self::Text(bytes) => Quoted(bytes).fmt(formatter),
            Self::List(items) => {
                formatter.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    write!(formatter, "{}{item}", separator(index))?;
                }
                formatter.write_char(']')
            }
            Self::Message(members) => {
                formatter.write_char('{')?;
                for (index, (name, value)) in members.iter().enumerate() {
                    write!(formatter, "{}{name}: {value}", separator(index))?;
                }
                formatter.write_char('}')
            }
        }
    }
}

impl Display for Quoted<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_char('"')?;
        for chunk in self.0.utf8_chunks() {
            for char in chunk.valid().chars() {
                // Other parsers read each escape as a character, so UTF-8 must stay unescaped.
                match u8::try_from(char) {
                    Ok(byte) if byte.is_ascii() && byte != b'\'' => {
                        byte.escape_ascii().fmt(formatter)?;
                    }
                    _ => formatter.write_char(char)?,
                }
            }
            chunk.invalid().escape_ascii().fmt(formatter)?;
        }
        formatter.write_char('"')
    }
}

impl<'a> Parser<'a> {
    fn value(&mut self, depth: usize) -> Result<Literal, Error> {
        if depth > DEPTH_MAX {
            Err(Error::too_deep())
        } else if self.skip('{') {
            self.message('}', depth)
        } else if self.skip('<') {
            self.message('>', depth)
        } else if self.skip('"') {
            self.strings().map(Literal::Text).ok_or_else(|| self.unexpected())
        } else {
            let sign = if self.skip('-') { "-" } else { "" };
            Ok(Literal::Word([sign, self.word()?].concat()))
        }
    }

    fn message(&mut self, end: char, depth: usize) -> Result<Literal, Error> {
        let mut members = Members::new();
        while !self.skip(end) {
            let name = self.field_name()?;
            self.skip(':');
            let value = if self.skip('[') { self.list(depth + 1)? } else { self.value(depth + 1)? };
            append(&mut members, name, value);
            self.skip(',');
            self.skip(';');
        }
        Ok(Literal::Message(members))
    }

    fn list(&mut self, depth: usize) -> Result<Literal, Error> {
        let mut items = Vec::new();
        while !self.skip(']') {
            items.push(self.value(depth)?);
            self.skip(',');
        }
        Ok(Literal::List(items))
    }

    fn field_name(&mut self) -> Result<String, Error> {
        if !self.skip('[') {
            return Ok(self.word()?.to_owned());
        }
        let mut name = String::new();
        while !self.skip(']') {
            name.push_str(self.word()?);
        }
        Ok(format!("[{name}]"))
    }

    /// Reads the rest of a string, and the strings that follow it directly.
    fn strings(&mut self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        loop {
            bytes.extend(self.take(self.0.find(['"', '\\'])?)?.bytes());
            if self.take(1)? == "\\" {
                bytes.push(match self.take(1)? {
                    "n" => b'\n',
                    "r" => b'\r',
                    "t" => b'\t',
                    "x" => u8::from_str_radix(self.take(2)?, 16).ok()?,
                    other => other.bytes().next()?,
                });
            } else if !self.skip('"') {
                return Some(bytes);
            }
        }
    }

    fn word(&mut self) -> Result<&'a str, Error> {
        self.0 = self.0.trim_start();
        let end = self.0.find(|char: char| !char.is_ascii_alphanumeric() && !"_.-/".contains(char));
        end.filter(|end| *end > 0).and_then(|end| self.take(end)).ok_or_else(|| self.unexpected())
    }

    fn take(&mut self, length: usize) -> Option<&'a str> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn skip(&mut self, symbol: char) -> bool {
        self.0.trim_start().strip_prefix(symbol).inspect(|rest| self.0 = rest).is_some()
    }

    fn unexpected(&self) -> Error {
        Error::new(format_args!("the value of an option is not valid at: {}", self.0))
    }
}
