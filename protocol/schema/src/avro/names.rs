//! Escapes the names that Avro's specification forbids, such as `my-server`. Registries and writers
//! accept them, and the parser does not.

use std::fmt::Write;

/// Starts an escaped name. The bytes of the name follow in hexadecimal.
const PREFIX: &str = "_x_";

/// Returns a name that the parser accepts. Different names stay different.
pub(super) fn escape(name: &str) -> String {
    let is_valid = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_valid && !name.starts_with(PREFIX) {
        return name.to_owned();
    }
    let mut escaped = PREFIX.to_owned();
    for byte in name.bytes() {
        write!(escaped, "{byte:02x}").expect("writing to a string cannot fail");
    }
    escaped
}

/// Escapes each part of a namespace or a full name. An empty part stands for the null namespace,
/// and stays empty.
pub(super) fn escape_dotted(name: &str) -> String {
    let escape_part = |part: &str| if part.is_empty() { String::new() } else { escape(part) };
    name.split('.').map(escape_part).collect::<Vec<_>>().join(".")
}

/// Reverses [`escape`].
pub(super) fn unescape(name: &str) -> String {
    let Some(digits) = name.strip_prefix(PREFIX) else { return name.to_owned() };
    let byte_at = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let bytes: Vec<u8> = (0..digits.len()).step_by(2).filter_map(byte_at).collect();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Reverses [`escape_dotted`].
pub(super) fn unescape_dotted(name: &str) -> String {
    name.split('.').map(unescape).collect::<Vec<_>>().join(".")
}
