//! A linearizability check for the operations on one register.
//!
//! This is the search of Wing and Gong with Lowe's two improvements: configurations are memoized,
//! and each operation is linearized just in time, when it returns. A configuration is the
//! register's state and the set of operations that have been linearized but have not returned.
//! Three reductions limit the number of configurations without changing the result:
//!
//! - A read is linearized as soon as the state equals the value that it read, because it does not
//!   affect other operations.
//! - A write with an unknown outcome is dropped if no read returned its value and no
//!   compare-and-set expects it.
//! - A read with an unknown outcome is dropped, because it carries no information.

use std::collections::BTreeSet;

use crate::history::Outcome;
use crate::index::{Index, OpId};

/// The maximum number of simultaneous configurations. Above it, the search ends without a result.
const CONFIGURATIONS_MAX: usize = 50_000;

/// The value of a register.
pub(super) type State = Option<u64>;

/// An access to a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Write(State),
    Read(State),
    /// A compare-and-set from the first state to the second.
    CompareAndSet(State, State),
}

/// An operation and its access to the register.
#[derive(Clone, Copy, Debug)]
pub(super) struct RegisterOperation {
    pub(super) op: OpId,
    pub(super) access: Access,
}

/// The result of the search for a linearization.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LinearizationResult {
    Linearizable,
    /// No linearization includes `op`. `states` are the states that the operation could have
    /// observed.
    NotLinearizable {
        op: OpId,
        states: BTreeSet<State>,
    },
    /// The search was abandoned because it reached too many configurations.
    Inconclusive,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    state: State,
    /// The operations that are linearized but have not returned, in ascending order.
    linearized: Vec<usize>,
}

struct Search<'a> {
    operations: &'a [RegisterOperation],
    /// Operations that have begun and not returned.
    pending: Vec<usize>,
    configurations: BTreeSet<Configuration>,
}

impl Access {
    fn apply(self, state: State) -> Option<State> {
        match self {
            Access::Write(to) => Some(to),
            Access::Read(value) => (value == state).then_some(state),
            Access::CompareAndSet(from, to) => (from == state).then_some(to),
        }
    }
}

/// Searches for a linearization that starts from one of the states in `initial`.
pub(super) fn linearize(
    index: &Index,
    initial: &[State],
    operations: Vec<RegisterOperation>,
) -> LinearizationResult {
    let operations = retain_relevant(index, operations);
    let mut timeline = Vec::new();
    for (position, item) in operations.iter().enumerate() {
        let op = index.op(item.op);
        timeline.push((op.invoked, 0, position));
        if let (Some(completed), Outcome::Ok) = (op.completed, op.outcome) {
            timeline.push((completed, 1, position));
        }
    }
    timeline.sort_unstable();
    let configurations = initial
        .iter()
        .map(|state| Configuration { state: *state, linearized: Vec::new() })
        .collect();
    let mut search = Search { operations: &operations, pending: Vec::new(), configurations };
    for (_, is_return, position) in timeline {
        if is_return == 0 {
            search.on_invoke(position);
            continue;
        }
        let states = search.configurations.iter().map(|item| item.state).collect();
        match search.on_return(position) {
            Ok(()) if !search.configurations.is_empty() => {}
            Ok(()) => {
                let op = operations.get(position).map_or(OpId(0), |item| item.op);
                return LinearizationResult::NotLinearizable { op, states };
            }
            Err(SearchLimitExceeded) => return LinearizationResult::Inconclusive,
        }
    }
    LinearizationResult::Linearizable
}

struct SearchLimitExceeded;

/// Drops the operations that cannot affect the result.
fn retain_relevant(index: &Index, operations: Vec<RegisterOperation>) -> Vec<RegisterOperation> {
    let outcome = |operation: &RegisterOperation| index.op(operation.op).outcome;
    let observed: BTreeSet<State> = operations
        .iter()
        .filter_map(|operation| match operation.access {
            Access::Read(value) if outcome(operation) == Outcome::Ok => Some(value),
            Access::CompareAndSet(from, _) => Some(from),
            Access::Read(_) | Access::Write(_) => None,
        })
        .collect();
    let keep = |operation: &RegisterOperation| match (outcome(operation), operation.access) {
        (Outcome::Ok, _) | (Outcome::Info, Access::CompareAndSet(..)) => true,
        (Outcome::Info, Access::Write(value)) => observed.contains(&value),
        (Outcome::Info, Access::Read(_)) | (Outcome::Fail, _) => false,
    };
    operations.into_iter().filter(keep).collect()
}

impl Search<'_> {
    fn access(&self, position: usize) -> Access {
        self.operations.get(position).map_or(Access::Read(None), |operation| operation.access)
    }

    /// Linearizes every pending read whose value equals the current state.
    fn with_reads(&self, mut configuration: Configuration) -> Configuration {
        for position in &self.pending {
            let matches_state = self.access(*position) == Access::Read(configuration.state);
            if let (true, Err(slot)) =
                (matches_state, configuration.linearized.binary_search(position))
            {
                configuration.linearized.insert(slot, *position);
            }
        }
        configuration
    }

    fn on_invoke(&mut self, position: usize) {
        self.pending.push(position);
        if matches!(self.access(position), Access::Read(_)) {
            let previous = std::mem::take(&mut self.configurations);
            self.configurations =
                previous.into_iter().map(|configuration| self.with_reads(configuration)).collect();
        }
    }

    fn on_return(&mut self, position: usize) -> Result<(), SearchLimitExceeded> {
        let previous = std::mem::take(&mut self.configurations);
        let mut survivors = BTreeSet::new();
        let mut seen: BTreeSet<Configuration> = BTreeSet::new();
        let mut stack: Vec<Configuration> = previous.into_iter().collect();
        while let Some(mut configuration) = stack.pop() {
            if let Ok(slot) = configuration.linearized.binary_search(&position) {
                configuration.linearized.remove(slot);
                survivors.insert(configuration);
                continue;
            }
            for next in &self.pending {
                let Err(slot) = configuration.linearized.binary_search(next) else { continue };
                if let Some(state) = self.access(*next).apply(configuration.state) {
                    let mut linearized = configuration.linearized.clone();
                    linearized.insert(slot, *next);
                    let successor = self.with_reads(Configuration { state, linearized });
                    if seen.insert(successor.clone()) {
                        stack.push(successor);
                    }
                }
            }
            if seen.len() + survivors.len() > CONFIGURATIONS_MAX {
                return Err(SearchLimitExceeded);
            }
        }
        self.pending.retain(|other| *other != position);
        self.configurations = survivors;
        Ok(())
    }
}
