//! Replaces the invisible characters that TOML picks up when it is copied from a web page.

/// Replaces no-break, zero-width and other Unicode spaces with plain ones, except in strings and
/// comments. TOML allows them nowhere else, so a valid document keeps its meaning. So does JSON.
pub fn normalize_toml_spaces(text: &str) -> String {
    let mut normalized = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let (token, after) = rest.split_at(match first {
            '#' => rest.find('\n').unwrap_or(rest.len()),
            '"' | '\'' => string_len(rest, first),
            _ => first.len_utf8(),
        });
        let is_space = first.is_whitespace() || matches!(first, '\u{200b}' | '\u{2060}');
        normalized.push_str(if is_space && !first.is_ascii() { " " } else { token });
        rest = after;
    }
    normalized
}

/// Returns the length in bytes of the string at the start of `text`, including its quotes.
fn string_len(text: &str, quote: char) -> usize {
    let delimiter_len = if text.chars().take(3).eq([quote; 3]) { 3 } else { 1 };
    let mut quotes = 0;
    let mut is_escaped = false;
    for (at, character) in text.char_indices().skip(delimiter_len) {
        // The content of a multi-line string may end with quotes.
        if quotes >= delimiter_len && character != quote {
            return at;
        }
        quotes = if character == quote && !is_escaped { quotes + 1 } else { 0 };
        is_escaped = !is_escaped && character == '\\' && quote == '"';
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_are_replaced_only_outside_strings_and_comments() {
        // `_` marks a space that is replaced, and `~` one that is kept.
        for case in [
            "_[_a_]_\n_\n\tb_=_1_",
            r#""é~"_=_["~",_'~',_"",_'',_"'#~"]_"#,
            r#"a_=_["\"~",_"~\\",_'~\',_'"~']_"#,
            "#~it's\na_=_'~'_#~\"\nb_=_1",
            "a_=_'''~\n'~''~'''''_\nb_=_'~'",
            r#"a_=_[""""~\"""~"""",_"""""",_"~"]"#,
            "a_=_'unclosed~",
        ] {
            for space in ["\u{a0}", "\u{202f}", "\u{3000}", "\u{200b}"] {
                let text = case.replace('~', space);
                let normalized = normalize_toml_spaces(&text.replace('_', space));
                assert_eq!(normalized, text.replace('_', " "), "{case}");
            }
        }
    }
}
