//! Parses `sasl.jaas.config`: a login module, a control flag, and options up to a semicolon.
//!
//! Kafka reads the value with Java's `StreamTokenizer`, so a quoted string has a second level of
//! escapes.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

pub(super) type Options = BTreeMap<String, String>;

enum Token {
    Text(String),
    Equals,
    Semicolon,
}

/// Returns the options of the login module, or `None` if the text is malformed.
pub(super) fn parse(text: &str) -> Option<Options> {
    let tokens = tokenize(text)?;
    let [Token::Text(_module), Token::Text(_flag), rest @ ..] = tokens.as_slice() else {
        return None;
    };
    let mut rest = rest;
    let mut options = Options::new();
    while let [Token::Text(name), Token::Equals, Token::Text(value), tail @ ..] = rest {
        options.insert(name.clone(), value.clone());
        rest = tail;
    }
    matches!(rest, [] | [Token::Semicolon]).then_some(options)
}

fn tokenize(text: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(first) = chars.next() {
        match first {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::Semicolon),
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut chars, first)?)),
            '/' if chars.next_if_eq(&'/').is_some() => {
                while chars.next_if(|next| *next != '\n').is_some() {}
            }
            '/' if chars.next_if_eq(&'*').is_some() => {
                while chars.next()? != '*' || chars.next_if_eq(&'/').is_none() {}
            }
            _ if first.is_whitespace() => {}
            _ => {
                let is_in_word = |next: &char| !next.is_whitespace() && !"=;\"'".contains(*next);
                let mut word = String::from(first);
                word.extend(std::iter::from_fn(|| chars.next_if(is_in_word)));
                tokens.push(Token::Text(word));
            }
        }
    }
    Some(tokens)
}

fn quoted(chars: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        match chars.next()? {
            '\\' => text.push(escaped(chars)?),
            next if next == quote => return Some(text),
            next => text.push(next),
        }
    }
}

fn escaped(chars: &mut Peekable<Chars<'_>>) -> Option<char> {
    Some(match chars.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        first @ '0'..='7' => {
            // An octal escape takes as many digits as fit in a byte.
            let more = if first <= '3' { 2 } else { 1 };
            let mut digits = String::from(first);
            digits.extend(std::iter::from_fn(|| chars.next_if(|next| next.is_digit(8))).take(more));
            u8::from_str_radix(&digits, 8).ok()?.into()
        }
        other => other,
    })
}
