//! Backslash escapes in command-line arguments, such as `\t` for a tab, which shells do not expand.

/// Replaces the escapes in `text` with the characters that they represent.
pub(crate) fn unescaped(text: &str) -> Result<String, String> {
    let mut letters = text.chars();
    let mut unescaped = String::with_capacity(text.len());
    while let Some(next) = letters.next() {
        unescaped.push(if next == '\\' { letter(letters.next())? } else { next });
    }
    Ok(unescaped)
}

/// Returns the character that `letter` represents after a `\`.
pub(crate) fn letter(letter: Option<char>) -> Result<char, String> {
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
        assert_eq!(unescaped(r"\t").as_deref(), Ok("\t"));
        assert_eq!(unescaped(r"a\\b \0\r\n|").as_deref(), Ok("a\\b \0\r\n|"));
        assert!(unescaped(r"\q").unwrap_err().contains(r"\q"));
        assert!(unescaped("\\").unwrap_err().contains("end"));
    }
}
