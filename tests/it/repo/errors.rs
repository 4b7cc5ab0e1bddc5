//! The errors of storage, Raft and the server are typed, so that no caller needs to read a message.

use super::sources::{assert_no_violations, sources};

/// The types that carry nothing but text, without white space and lifetimes.
const TEXT_TYPES: [&str; 7] =
    ["String", "&str", "Box<str>", "Arc<str>", "Cow<str>", "Vec<String>", "Option<String>"];

/// Returns the arguments of a generic type, given the text after its `<`.
fn arguments(text: &str) -> Vec<&str> {
    let mut arguments = Vec::new();
    let (mut depth, mut start) = (0, 0);
    for (index, letter) in text.char_indices() {
        match letter {
            '>' if text[..index].ends_with('-') => {}
            ',' | '>' if depth == 0 => {
                arguments.push(text[start..index].trim());
                start = index + 1;
                if letter == '>' {
                    break;
                }
            }
            '<' | '(' | '[' => depth += 1,
            '>' | ')' | ']' => depth -= 1,
            _ => {}
        }
    }
    arguments
}

fn is_text(name: &str) -> bool {
    let mut parts = name.split('\'');
    let first = parts.next().unwrap_or_default();
    let after_lifetimes = parts.map(|part| {
        part.trim_start_matches(|it: char| it.is_alphanumeric() || it == '_')
            .trim_start_matches(',')
    });
    let plain: String = [first].into_iter().chain(after_lifetimes).collect();
    TEXT_TYPES.contains(&plain.replace(char::is_whitespace, "").as_str())
}

/// Returns the numbers of the lines on which a `Result` or an alias has text as its error.
fn text_errors(code: &str) -> Vec<usize> {
    let results =
        ["Result<", "Result::<"].into_iter().flat_map(|pattern| code.match_indices(pattern));
    let results = results.filter(|(index, opening)| {
        let arguments = arguments(&code[index + opening.len()..]).into_iter();
        arguments.filter(|it| !it.starts_with('\'')).nth(1).is_some_and(is_text)
    });
    let aliases = code.match_indices("type ").filter(|(index, keyword)| {
        let definition = code[index + keyword.len()..].split(';').next().unwrap_or_default();
        definition.split_once(" = ").is_some_and(|(name, target)| {
            (name.ends_with("Err") || name.ends_with("Error")) && is_text(target)
        })
    });
    results.chain(aliases).map(|(index, _)| code[..index].matches('\n').count() + 1).collect()
}

#[test]
fn no_error_of_a_node_is_plain_text() {
    let mut violations = Vec::new();
    for source in sources(&["storage", "raft", "server"]) {
        let lines = text_errors(&source.text).into_iter();
        violations.extend(lines.map(|line| format!("{}:{line}", source.path.display())));
    }
    assert_no_violations(&violations, "give these errors a type whose variants name the cause");
}

#[test]
fn every_spelling_of_a_text_error_is_found() {
    for (code, is_found) in [
        ("fn f() -> Result<(), String> {}", true),
        ("fn f() -> Result<\n    BTreeMap<u8, u8>,\n    String,\n> {}", true),
        ("fn f() -> io::Result<Result<(u8, u8), &'static str>> {}", true),
        ("fn f() -> Result<impl Fn() -> u8, Cow<'_, str>> {}", true),
        ("type Checked<T> = Result<T, Vec<String>>;", true),
        ("type Err = String;", true),
        ("let all = parts.collect::<Result<Vec<_>, String>>();", true),
        ("fn f() -> Result<String, Error> {}", false),
        ("fn f() -> StoreResult<'a, Vec<String>> {}", false),
        ("fn f() -> io::Result<(u8, String)> {}", false),
        ("fn f() -> io::Result<BTreeMap<u8, String>> {}", false),
    ] {
        assert_eq!(!text_errors(code).is_empty(), is_found, "{code}");
    }
}
