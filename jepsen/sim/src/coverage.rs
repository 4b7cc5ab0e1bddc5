//! Fault coverage: how often each fault was injected in each cluster state.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Injection counts, keyed by fault name and state name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage(BTreeMap<String, BTreeMap<String, u64>>);

impl Coverage {
    /// Records that `fault` was injected while the cluster was in `states`.
    pub fn record(&mut self, fault: &str, states: &[&str]) {
        for state in states {
            *self.counter_mut(fault, state) += 1;
        }
    }

    /// Adds the counts of another run.
    pub(crate) fn add(&mut self, other: &Self) {
        for (fault, states) in &other.0 {
            for (state, count) in states {
                *self.counter_mut(fault, state) += count;
            }
        }
    }

    /// Prints a row for each fault, and a column for each of these states.
    pub(crate) fn print(&self, states: &[&str]) {
        let print_row = |label: &str, cell: &dyn Fn(&str) -> String| {
            let cells: Vec<_> = states.iter().map(|state| format!("{:>15}", cell(state))).collect();
            println!("{label:<14}{}", cells.concat());
        };
        print_row("fault", &str::to_owned);
        for (fault, counts) in &self.0 {
            print_row(fault, &|state| counts.get(state).unwrap_or(&0).to_string());
        }
    }

    fn counter_mut(&mut self, fault: &str, state: &str) -> &mut u64 {
        self.0.entry(fault.to_owned()).or_default().entry(state.to_owned()).or_default()
    }
}
