//! The form in which a search that ignores case compares text. The console's `match.js` follows
//! the same rules to show where a record matched.

use memchr::memmem;

/// Folds the case of UTF-8 text, independently of any language. Invalid bytes stay as they are.
pub(super) fn fold(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_ascii() {
        return bytes.to_ascii_lowercase();
    }
    let mut folded = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            push_folded(&mut folded, letter);
        }
        folded.extend_from_slice(chunk.invalid());
    }
    folded
}

/// Like [`fold`], but also decodes JSON's `\uXXXX`, which many encoders write for every character
/// outside ASCII. Returns `None` if the text has no `\u`.
pub(super) fn fold_escaped(mut bytes: &[u8]) -> Option<Vec<u8>> {
    memmem::find(bytes, br"\u")?;
    let mut plain = Vec::with_capacity(bytes.len());
    while let Some((first, rest)) = bytes.split_first() {
        bytes = if let Some(rest) = bytes.strip_prefix(br"\\") {
            plain.extend_from_slice(br"\\");
            rest
        } else if let Some((letter, rest)) = escaped_char(bytes) {
            push(&mut plain, letter);
            rest
        } else {
            plain.push(*first);
            rest
        };
    }
    Some(fold(&plain))
}

fn push_folded(to: &mut Vec<u8>, letter: char) {
    match letter {
        '\0'..='\x7f' => push(to, letter.to_ascii_lowercase()),
        // The standard lower case of `İ` has a combining dot, which users do not type.
        'İ' => to.push(b'i'),
        // The upper case unites the variants of a letter, such as σ and ς, or ß and ss.
        _ => letter
            .to_lowercase()
            .flat_map(char::to_uppercase)
            .flat_map(char::to_lowercase)
            .for_each(|folded| push(to, folded)),
    }
}

fn push(to: &mut Vec<u8>, letter: char) {
    to.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
}

/// Splits off a leading escape, or the two escapes of a surrogate pair.
fn escaped_char(bytes: &[u8]) -> Option<(char, &[u8])> {
    let (first, rest) = escaped_unit(bytes)?;
    char::from_u32(first.into()).map(|letter| (letter, rest)).or_else(|| {
        let (second, rest) = escaped_unit(rest)?;
        Some((char::decode_utf16([first, second]).next()?.ok()?, rest))
    })
}

fn escaped_unit(bytes: &[u8]) -> Option<(u16, &[u8])> {
    let (digits, rest) = bytes.strip_prefix(br"\u")?.split_at_checked(4)?;
    let add = |sum: u32, digit: &u8| Some(sum * 16 + char::from(*digit).to_digit(16)?);
    Some((digits.iter().try_fold(0, add)?.try_into().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_cases_of_a_text_fold_to_one_form() {
        for (text, expected) in [
            ("TimeOut", "timeout"),
            ("ZÜRICH Москва 茶", "zürich москва 茶"),
            ("Straße STRAẞE", "strasse strasse"),
            ("ΟΔΟΣ οδος", "οδοσ οδοσ"),
            ("İzmir Iğdır", "izmir iğdir"),
        ] {
            assert_eq!(fold(text.as_bytes()), expected.as_bytes(), "{text}");
        }
        assert_eq!(fold(b"\xffA\xc3\x84\xc3"), b"\xffa\xc3\xa4\xc3");
    }

    #[test]
    fn only_valid_escapes_are_decoded() {
        for (text, expected) in [
            ("plain", None),
            (r"Z\u00DCrich \ud83c\udf75", Some("zürich 🍵")),
            (r"\\u00dc \ud83c \u+0dc \u00", Some(r"\\u00dc \ud83c \u+0dc \u00")),
        ] {
            assert_eq!(fold_escaped(text.as_bytes()).as_deref(), expected.map(str::as_bytes));
        }
    }
}
