//! The findings and the budget of a comparison.

use crate::error::Error;
use crate::limits::{COMPARISON_STEPS_MAX, INCOMPATIBILITIES_MAX, PATH_BYTES_MAX};
use std::fmt::{self, Display};

/// The amount of text that one step may compare or copy.
const STEP_BYTES: usize = 16;

/// The work that the comparisons of one request may still do. It starts at
/// [`COMPARISON_STEPS_MAX`].
#[derive(Debug)]
pub struct Budget {
    steps: usize,
}

/// A reason why one schema cannot read the data of another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// The field, such as `Order.lines[].price`. A root without a name is `$`, and any key of a map
    /// is `*`.
    pub path: String,
    /// The name of the rule, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub rule: &'static str,
    /// One line that describes the difference between the reader and the writer.
    pub message: String,
}

/// The position of a value in a record.
#[derive(Debug, Clone)]
pub(super) struct Path(String);

/// Collects the incompatibilities of one comparison, and charges its work to the budget.
pub(super) struct Report<'a> {
    budget: &'a mut Budget,
    found: Vec<Incompatibility>,
}

impl Default for Budget {
    fn default() -> Self {
        Self { steps: COMPARISON_STEPS_MAX }
    }
}

impl Display for Incompatibility {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {} ({})", self.path, self.message, self.rule)
    }
}

impl Path {
    pub(super) fn root() -> Self {
        Self::new("$")
    }

    pub(super) fn new(text: impl Into<String>) -> Self {
        let text: String = text.into();
        if text.len() <= PATH_BYTES_MAX {
            return Self(text);
        }
        let start = text.ceil_char_boundary(text.len() - PATH_BYTES_MAX + '…'.len_utf8());
        Self(format!("…{}", text.split_at(start).1))
    }

    pub(super) fn field(&self, name: &str) -> Self {
        Self::new([&self.0, ".", name].concat())
    }

    pub(super) fn item(&self, index: usize) -> Self {
        Self::new(format!("{}[{index}]", self.0))
    }

    pub(super) fn any_item(&self) -> Self {
        Self::new([&self.0, "[]"].concat())
    }

    pub(super) fn any_key(&self) -> Self {
        self.field("*")
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

impl<'a> Report<'a> {
    pub(super) fn new(budget: &'a mut Budget) -> Self {
        Self { budget, found: Vec::new() }
    }

    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Error> {
        self.budget.steps = self.budget.steps.checked_sub(steps).ok_or_else(|| {
            Error::new(format_args!(
                "comparing the schemas exceeds the limit of {COMPARISON_STEPS_MAX} steps"
            ))
        })?;
        Ok(())
    }

    /// Charges for looking up or copying a text.
    pub(super) fn spend_on(&mut self, text: &str) -> Result<(), Error> {
        self.spend(steps_for(text.len()))
    }

    pub(super) fn add(&mut self, path: &Path, rule: &'static str, message: impl Display) {
        if !self.is_full() {
            // The path and the message quote names from the schemas, so `Error::new` limits their
            // length and replaces control characters.
            let path = Error::new(&path.0).to_string();
            self.found.push(Incompatibility {
                path,
                rule,
                message: Error::new(message).to_string(),
            });
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.found.len() >= INCOMPATIBILITIES_MAX
    }

    pub(super) fn finish(mut self) -> Vec<Incompatibility> {
        self.found.dedup();
        self.found
    }
}

/// Returns the charge for handling this many bytes.
pub(super) const fn steps_for(bytes: usize) -> usize {
    1 + bytes / STEP_BYTES
}
