//! A linearizability check for the operations on one register.
//!
//! This is the search of Wing and Gong with Lowe's two improvements: configurations are memoized, and each operation is
//! linearized just in time, when it returns. A configuration is the register's state and the set of operations that
//! have been linearized but have not returned. Three reductions limit the number of configurations without changing the
//! result:
//!
//! - A read is linearized as soon as the state equals the value that it read, because it does not affect other
//!   operations.
//! - A write with an unknown outcome is dropped if no read returned its value and no compare-and-set expects it.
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
    Exchange(State, State),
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
    Exists,
    /// No linearization includes `op`. `states` are the states that the operation could have observed.
    None {
        op: OpId,
        states: BTreeSet<State>,
    },
    /// The search was abandoned because it reached too many configurations.
    Open,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    state: State,
    /// The operations that are linearized but have not returned, in ascending order.
    placed: Vec<usize>,
}

struct Search<'a> {
    operated: &'a [RegisterOperation],
    /// Operations that have begun and not returned.
    open: Vec<usize>,
    configurations: BTreeSet<Configuration>,
}

impl Access {
    fn apply(self, state: State) -> Option<State> {
        match self {
            Access::Write(to) => Some(to),
            Access::Read(value) => (value == state).then_some(state),
            Access::Exchange(from, to) => (from == state).then_some(to),
        }
    }
}

/// Searches for a linearization that starts from one of the states in `initial`.
pub(super) fn order(
    index: &Index,
    initial: &[State],
    operated: Vec<RegisterOperation>,
) -> LinearizationResult {
    let operated = relevant(index, operated);
    let mut line = Vec::new();
    for (place, one) in operated.iter().enumerate() {
        let op = index.op(one.op);
        line.push((op.invoked, 0, place));
        if let (Some(completed), Outcome::Ok) = (op.completed, op.outcome) {
            line.push((completed, 1, place));
        }
    }
    line.sort_unstable();
    let configurations =
        initial.iter().map(|state| Configuration { state: *state, placed: Vec::new() }).collect();
    let mut search = Search { operated: &operated, open: Vec::new(), configurations };
    for (_, returns, place) in line {
        if returns == 0 {
            search.begins(place);
            continue;
        }
        let states = search.configurations.iter().map(|one| one.state).collect();
        match search.returns(place) {
            Ok(()) if !search.configurations.is_empty() => {}
            Ok(()) => {
                let op = operated.get(place).map_or(OpId(0), |one| one.op);
                return LinearizationResult::None { op, states };
            }
            Err(SearchLimitExceeded) => return LinearizationResult::Open,
        }
    }
    LinearizationResult::Exists
}

struct SearchLimitExceeded;

/// Drops the operations that cannot affect the result.
fn relevant(index: &Index, operated: Vec<RegisterOperation>) -> Vec<RegisterOperation> {
    let outcome = |one: &RegisterOperation| index.op(one.op).outcome;
    let wanted: BTreeSet<State> = operated
        .iter()
        .filter_map(|one| match one.access {
            Access::Read(value) if outcome(one) == Outcome::Ok => Some(value),
            Access::Exchange(from, _) => Some(from),
            Access::Read(_) | Access::Write(_) => None,
        })
        .collect();
    let keep = |one: &RegisterOperation| match (outcome(one), one.access) {
        (Outcome::Ok, _) | (Outcome::Info, Access::Exchange(..)) => true,
        (Outcome::Info, Access::Write(value)) => wanted.contains(&value),
        (Outcome::Info, Access::Read(_)) | (Outcome::Fail, _) => false,
    };
    operated.into_iter().filter(keep).collect()
}

impl Search<'_> {
    fn access(&self, place: usize) -> Access {
        self.operated.get(place).map_or(Access::Read(None), |one| one.access)
    }

    /// Linearizes every pending read whose value equals the current state.
    fn with_reads(&self, mut configuration: Configuration) -> Configuration {
        for place in &self.open {
            let answered = self.access(*place) == Access::Read(configuration.state);
            if let (true, Err(at)) = (answered, configuration.placed.binary_search(place)) {
                configuration.placed.insert(at, *place);
            }
        }
        configuration
    }

    fn begins(&mut self, place: usize) {
        self.open.push(place);
        if matches!(self.access(place), Access::Read(_)) {
            let before = std::mem::take(&mut self.configurations);
            self.configurations = before.into_iter().map(|one| self.with_reads(one)).collect();
        }
    }

    fn returns(&mut self, place: usize) -> Result<(), SearchLimitExceeded> {
        let before = std::mem::take(&mut self.configurations);
        let mut after = BTreeSet::new();
        let mut seen: BTreeSet<Configuration> = BTreeSet::new();
        let mut stack: Vec<Configuration> = before.into_iter().collect();
        while let Some(mut one) = stack.pop() {
            if let Ok(at) = one.placed.binary_search(&place) {
                one.placed.remove(at);
                after.insert(one);
                continue;
            }
            for next in &self.open {
                let Err(at) = one.placed.binary_search(next) else { continue };
                if let Some(state) = self.access(*next).apply(one.state) {
                    let mut placed = one.placed.clone();
                    placed.insert(at, *next);
                    let moved = self.with_reads(Configuration { state, placed });
                    if seen.insert(moved.clone()) {
                        stack.push(moved);
                    }
                }
            }
            if seen.len() + after.len() > CONFIGURATIONS_MAX {
                return Err(SearchLimitExceeded);
            }
        }
        self.open.retain(|open| *open != place);
        self.configurations = after;
        Ok(())
    }
}
