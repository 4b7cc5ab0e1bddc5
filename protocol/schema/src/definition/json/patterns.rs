//! The regular expressions of one comparison.

use crate::definition::report::{Report, steps_for};
use crate::error::Error;
use crate::limits::PATTERN_BYTES_MAX;
use regex_lite::{Regex, RegexBuilder};
use std::collections::HashMap;

/// The approximate size of one state of a compiled pattern.
const STATE_BYTES: usize = 32;

#[derive(Default)]
pub(super) struct Patterns<'a>(HashMap<&'a str, Option<Regex>>);

impl<'a> Patterns<'a> {
    /// Returns `None` if the pattern is too large or has syntax that needs backtracking, such as a
    /// look-ahead.
    pub(super) fn matches(
        &mut self,
        pattern: &'a str,
        text: &str,
        report: &mut Report<'_>,
    ) -> Result<Option<bool>, Error> {
        // Charge for the worst case: a counted repetition can expand up to the size limit.
        let states =
            pattern.len() + if pattern.contains('{') { PATTERN_BYTES_MAX / STATE_BYTES } else { 1 };
        report.spend(steps_for(states.saturating_mul(text.len() + 1)))?;
        if !self.0.contains_key(pattern) {
            // The matcher keeps a position for each state and group.
            let groups = pattern.matches('(').count();
            report.spend(steps_for(states * STATE_BYTES).saturating_mul(groups + 2))?;
        }
        let compile = || RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build().ok();
        Ok(self.0.entry(pattern).or_insert_with(compile).as_ref().map(|regex| regex.is_match(text)))
    }
}

/// Returns whether two patterns demand different prefixes, so that no text matches both.
pub(super) fn are_disjoint(left: &str, right: &str) -> bool {
    prefix(left).zip(prefix(right)).any(|(left, right)| left != right)
}

fn prefix(pattern: &str) -> impl Iterator<Item = char> {
    let anchored = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')).unwrap_or_default();
    let following = anchored.chars().skip(1).chain(['$']);
    anchored.chars().zip(following).map_while(|(char, next)| {
        ((char.is_alphanumeric() || "_-".contains(char)) && !"?*{".contains(next)).then_some(char)
    })
}
