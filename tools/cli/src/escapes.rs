//! Backslash escapes in command-line arguments, such as `\t` for a tab, which shells do not expand.

/// Replaces the escapes in `text` with the characters that they represent.
pub fn unescape(text: &str) -> Result<String, String> {
    let mut chars = text.chars();
    let mut unescaped = String::with_capacity(text.len());
    while let Some(next) = chars.next() {
        unescaped.push(if next == '\\' { decode_escape(chars.next())? } else { next });
    }
    Ok(unescaped)
}

/// Returns the character that `letter` represents after a `\`.
pub fn decode_escape(letter: Option<char>) -> Result<char, String> {
    Ok(match letter {
        Some('n') => '\n',
        Some('t') => '\t',
        Some('r') => '\r',
        Some('0') => '\0',
        Some('\\') => '\\',
        Some(other) => {
            return Err(format!("unknown escape \\{other}: expected one of \\t \\n \\r \\0 \\\\"));
        }
        None => return Err("the text ends with a lone \\; write \\\\ for a backslash".to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_sequences_are_decoded() {
        assert_eq!(unescape(r"\t").as_deref(), Ok("\t"));
        assert_eq!(unescape(r"a\\b \0\r\n|").as_deref(), Ok("a\\b \0\r\n|"));
        assert!(unescape(r"\q").unwrap_err().contains(r"\q"));
        assert!(unescape("\\").unwrap_err().contains("end"));
    }
}
