//! Parses source text that Confluent's registry accepts and `protoc` does not: names with a hyphen
//! or a leading digit, which Connect's converter takes from servers and tables, and raw control
//! characters in strings.
//!
//! The names are escaped for the parser, and restored in its result. The escapes have only letters
//! and digits, so they survive in the names that the parser derives for maps.

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};
use protox::file::File;
use std::fmt::Write;

const HYPHEN: &str = "Q0xHyphenQ";
const BEFORE_DIGIT: &str = "Q0xDigitQ";

/// Returns `None` if the text has another error.
pub(super) fn parse(name: &str, text: &str) -> Option<FileDescriptorProto> {
    if text.contains(HYPHEN) || text.contains(BEFORE_DIGIT) {
        return None;
    }
    let mut file: FileDescriptorProto = File::from_source(name, &escape(text)?).ok()?.into();
    restore(&mut file.package);
    file.message_type.iter_mut().for_each(restore_message);
    file.enum_type.iter_mut().for_each(restore_enum);
    file.extension.iter_mut().for_each(restore_field);
    for service in &mut file.service {
        restore(&mut service.name);
        for method in &mut service.method {
            let names = [&mut method.name, &mut method.input_type, &mut method.output_type];
            names.into_iter().for_each(restore);
        }
    }
    Some(file)
}

/// The position within a statement.
#[derive(Default)]
struct Statement {
    has_words: bool,
    is_option: bool,
    /// Whether only numbers and options follow.
    has_no_more_names: bool,
    /// The number of open brackets and braces in its options.
    depth: usize,
}

fn escape(mut rest: &str) -> Option<String> {
    let is_in_word = |char: char| char.is_ascii_alphanumeric() || "_-.".contains(char);
    let mut escaped = String::new();
    let mut statement = Statement::default();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '/' if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
            '/' if rest.starts_with("/*") => rest.find("*/")? + 2,
            '"' | '\'' => string_length(rest, first)?,
            _ if is_in_word(first) => rest.find(|it| !is_in_word(it)).unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };
        let token;
        (token, rest) = rest.split_at(length);
        match first {
            '"' | '\'' => escape_controls(token, &mut escaped),
            _ if is_in_word(first) && statement.takes_name(token) => {
                escape_name(token, &mut escaped);
            }
            _ => {
                statement.follow(first);
                escaped.push_str(token);
            }
        }
    }
    Some(escaped)
}

impl Statement {
    fn takes_name(&mut self, word: &str) -> bool {
        if !std::mem::replace(&mut self.has_words, true) {
            self.is_option = word == "option";
            self.has_no_more_names = matches!(word, "option" | "reserved" | "extensions");
        }
        !self.has_no_more_names
    }

    fn follow(&mut self, symbol: char) {
        match symbol {
            '=' => self.has_no_more_names = true,
            '[' => self.depth += 1,
            '{' if self.is_option || self.depth > 0 => self.depth += 1,
            ']' | '}' if self.depth > 0 => self.depth -= 1,
            '{' | '}' | ';' if self.depth == 0 => *self = Self::default(),
            _ => {}
        }
    }
}

/// Returns the length of the string literal that a text starts with.
fn string_length(text: &str, quote: char) -> Option<usize> {
    let mut chars = text.char_indices().skip(1);
    loop {
        match chars.next()? {
            (_, '\\') => drop(chars.next()),
            (at, char) if char == quote => return Some(at + 1),
            _ => {}
        }
    }
}

fn escape_controls(literal: &str, output: &mut String) {
    for char in literal.chars() {
        if char.is_ascii_control() {
            write!(output, "\\{:03o}", u32::from(char)).expect("writing to a string cannot fail");
        } else {
            output.push(char);
        }
    }
}

fn escape_name(name: &str, output: &mut String) {
    for part in name.split_inclusive('.') {
        if part.starts_with(|first: char| first.is_ascii_digit()) {
            output.push_str(BEFORE_DIGIT);
        }
        output.push_str(&part.replace('-', HYPHEN));
    }
}

fn restore(name: &mut Option<String>) {
    if let Some(name) = name {
        *name = name.replace(HYPHEN, "-").replace(BEFORE_DIGIT, "");
    }
}

fn restore_message(message: &mut DescriptorProto) {
    restore(&mut message.name);
    message.field.iter_mut().chain(&mut message.extension).for_each(restore_field);
    message.oneof_decl.iter_mut().for_each(|oneof| restore(&mut oneof.name));
    message.enum_type.iter_mut().for_each(restore_enum);
    message.nested_type.iter_mut().for_each(restore_message);
}

fn restore_field(field: &mut FieldDescriptorProto) {
    for name in [&mut field.name, &mut field.json_name, &mut field.type_name, &mut field.extendee] {
        restore(name);
    }
}

fn restore_enum(item: &mut EnumDescriptorProto) {
    restore(&mut item.name);
    item.value.iter_mut().for_each(|value| restore(&mut value.name));
}
