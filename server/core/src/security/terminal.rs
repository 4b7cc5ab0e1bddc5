//! Escaping of untrusted text, so that a terminal displays it instead of interpreting it.
//!
//! Control characters (C0, DEL and C1) can start escape sequences, and bidirectional controls
//! reorder the text around them. Both become visible escapes such as `\x1b` and `\u{202e}`. All
//! other characters, including `\`, stay as they are.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Returns whether a terminal may act on this character rather than display it.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Escapes text that must stay on one line, such as a table cell or a log field.
pub fn escape_line(text: &str) -> Cow<'_, str> {
    replace(text, is_unsafe, push_escape)
}

/// Escapes text that may contain line feeds and tabs.
pub fn escape_text(text: &str) -> Cow<'_, str> {
    replace(
        text,
        |character| is_unsafe(character) && !matches!(character, '\n' | '\t'),
        push_escape,
    )
}

/// Escapes serialized JSON without changing its value. JSON serializers already escape the C0
/// controls within strings.
pub fn escape_json(json: &str) -> Cow<'_, str> {
    replace(
        json,
        |character| character >= '\x7f' && is_unsafe(character),
        |out, character| {
            write!(out, "\\u{:04x}", u32::from(character))
                .expect("writing to a String cannot fail");
        },
    )
}

/// Applies `escape` to the valid UTF-8 in `bytes`, and writes every other byte as `\xNN`.
pub fn escape_bytes(bytes: &[u8], escape: fn(&str) -> Cow<'_, str>) -> String {
    let mut escaped = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        escaped.push_str(&escape(chunk.valid()));
        escaped.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    escaped
}

/// Escapes bytes for one line, so that `printf %b` of Bash or GNU restores them exactly. A space at
/// either end is escaped too, because the shell's `read` would drop it.
pub fn escape_reversibly(bytes: &[u8]) -> String {
    const SPACE: &str = r"\x20";
    let mut escaped = escape_bytes(bytes, |text| {
        replace(
            text,
            |character| character == '\\' || is_unsafe(character),
            |out, character| {
                out.extend(character.to_string().as_bytes().escape_ascii().map(char::from));
            },
        )
    });
    if escaped.starts_with(' ') {
        escaped.replace_range(..1, SPACE);
    }
    if escaped.ends_with(' ') {
        escaped.replace_range(escaped.len() - 1.., SPACE);
    }
    escaped
}

fn push_escape(out: &mut String, character: char) {
    match u8::try_from(character) {
        Ok(byte) if byte.is_ascii() => out.extend(byte.escape_ascii().map(char::from)),
        Ok(_) | Err(_) => out.extend(character.escape_unicode()),
    }
}

fn replace(
    text: &str,
    needs_escape: impl Fn(char) -> bool,
    escape: impl Fn(&mut String, char),
) -> Cow<'_, str> {
    if !text.contains(&needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escape(character) {
            escape(&mut escaped, character);
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn control_characters_are_escaped_and_other_text_is_unchanged() {
        let hostile = "a\x1b]0;X\x07\r\n\t\u{9b}\u{202e}\x7f";
        assert_eq!(escape_line(hostile), r"a\x1b]0;X\x07\r\n\t\u{9b}\u{202e}\x7f");
        assert_eq!(escape_text("a\r\n\tb"), "a\\r\n\tb");
        assert_eq!(escape_bytes(b"\x9b\xff\xc3\xa9\0", escape_line), r"\x9b\xffé\x00");
        let plain = "Zoë \"שלום\" 日本 👩\u{200d}💻 C:\\x";
        assert_eq!(escape_line(plain), plain);
    }

    proptest! {
        #[test]
        fn escaped_json_has_the_same_value(text in "[\\x00-\\xff\\u{2020}-\\u{2070}]{0,20}") {
            let json = serde_json::to_string(&text).unwrap();
            let escaped = escape_json(&json);
            prop_assert!(!escaped.contains(is_unsafe));
            prop_assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), text);
        }
    }

    #[test]
    fn different_bytes_have_different_reversible_escapes() {
        for (bytes, expected) in [
            (&b"a\nb"[..], r"a\nb"),
            (br"a\nb", r"a\\nb"),
            (b"  a b ", r"\x20 a b\x20"),
            ("é \"\u{85}\u{202e}".as_bytes(), r#"é "\xc2\x85\xe2\x80\xae"#),
            (b"\x85\x1b", r"\x85\x1b"),
        ] {
            assert_eq!(escape_reversibly(bytes), expected);
        }
    }
}
