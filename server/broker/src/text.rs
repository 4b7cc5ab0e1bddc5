//! Helpers for messages.

/// Formats `count` followed by the singular or the plural noun.
pub fn pluralize(count: usize, singular: &str, plural: &str) -> String {
    format!("{count} {}", if count == 1 { singular } else { plural })
}
