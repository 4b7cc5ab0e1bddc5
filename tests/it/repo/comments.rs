//! Comments are no wider than the code, which stable rustfmt does not check.

use super::sources::{assert_no_violations, crate_directories, root, sources_below};

/// The `max_width` of `.rustfmt.toml`.
const WIDTH_MAX: usize = 100;

#[test]
fn comments_are_wrapped() {
    let mut violations = Vec::new();
    for dir in crate_directories(root()) {
        for source in sources_below(&dir, &["src", "tests/it"]) {
            let mut is_in_block = false;
            for (number, line) in source.text.lines().enumerate() {
                let Some(comment) = line.trim_start().strip_prefix("//") else { continue };
                let text = comment.trim_start_matches(['/', '!', ' ']);
                is_in_block ^= text.starts_with("```");
                // Diagrams and the rows of a table cannot be wrapped.
                if !is_in_block && !text.starts_with('|') && line.chars().count() > WIDTH_MAX {
                    violations.push(format!("{}:{}", dir.join(&source.path).display(), number + 1));
                }
            }
        }
    }
    assert_no_violations(&violations, "wrap these comments at 100 columns");
}
