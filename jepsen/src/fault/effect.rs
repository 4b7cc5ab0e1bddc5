//! The measured effect of an injected fault.

use std::collections::BTreeMap;

/// Named counters, each with its unit in the name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effect(BTreeMap<&'static str, u64>);

impl Effect {
    /// Adds `amount` to a counter.
    pub fn add(&mut self, name: &'static str, amount: u64) {
        *self.0.entry(name).or_default() += amount;
    }

    /// Adds `amount` to a counter and returns `self`.
    #[must_use]
    pub fn with(mut self, name: &'static str, amount: u64) -> Self {
        self.add(name, amount);
        self
    }

    /// Returns a counter's value, or 0 if it was not measured.
    pub fn of(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Returns whether any counter is nonzero.
    pub fn is_any(&self) -> bool {
        self.0.values().any(|amount| *amount > 0)
    }

    /// Returns the counters in the form that the history stores.
    pub fn amounts(&self) -> BTreeMap<String, u64> {
        self.0.iter().map(|(name, amount)| ((*name).to_owned(), *amount)).collect()
    }
}
