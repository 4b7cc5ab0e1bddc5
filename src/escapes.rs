//! Escapes in words of the command line, where a shell does not take them: `\t` is a tab.

/// A text with its escapes taken for what they mean.
pub(super) fn unescaped(text: &str) -> Result<String, String> {
    let mut letters = text.chars();
    let mut unescaped = String::with_capacity(text.len());
    while let Some(next) = letters.next() {
        unescaped.push(if next == '\\' { letter(letters.next())? } else { next });
    }
    Ok(unescaped)
}

/// What the letter after a `\` means.
pub(super) fn letter(letter: Option<char>) -> Result<char, String> {
    Ok(match letter {
        Some('n') => '\n',
        Some('t') => '\t',
        Some('r') => '\r',
        Some('0') => '\0',
        Some('\\') => '\\',
        Some(other) => {
            return Err(format!("unknown escape \\{other}: there are \\t \\n \\r \\0 \\\\"));
        }
        None => return Err("a \\ stands at the end; \\\\ is one".to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_taken_for_what_they_mean() {
        assert_eq!(unescaped(r"\t").as_deref(), Ok("\t"));
        assert_eq!(unescaped(r"a\\b \0\r\n|").as_deref(), Ok("a\\b \0\r\n|"));
        assert!(unescaped(r"\q").unwrap_err().contains(r"\q"));
        assert!(unescaped("\\").unwrap_err().contains("end"));
    }
}
