//! Runs the invariant checks of the replicated state machines in tests and simulations.
//!
//! Each machine lists its invariants in its module documentation, and its `check_invariants` checks
//! all of them. That check follows every restore, and every apply while the state [is
//! small](is_small). For a larger state, an apply checks only what its entry has touched, so that
//! filling a machine to its limits does not take quadratic time.

use std::panic::Location;

/// Whether this build checks invariants. Fuzz targets are exempt, because they make up checkpoints
/// and entries that no node writes.
const ENABLED: bool = cfg!(debug_assertions) && !cfg!(fuzzing);

/// The number of items up to which a state is checked in full after each apply.
const SMALL_ITEMS_MAX: usize = 64;

/// An invariant that does not hold.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{description}")]
pub(crate) struct Violation {
    /// The check that has failed, which identifies the invariant.
    pub(crate) check: &'static Location<'static>,
    /// Names the object and the rule that it violates.
    pub(crate) description: String,
}

impl Violation {
    #[track_caller]
    pub(crate) fn new(description: String) -> Self {
        Self { check: Location::caller(), description }
    }

    /// Names the object that contains the violating one.
    pub(crate) fn within(self, object: impl std::fmt::Display) -> Self {
        Self { description: format!("{object}: {self}"), ..self }
    }
}

pub(crate) type CheckResult = Result<(), Violation>;

/// Returns an error with a formatted message unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            return Err($crate::invariants::Violation::new(format!($($message)+)));
        }
    }};
}
pub(crate) use ensure;

/// Returns whether this process checks invariants.
fn are_enabled() -> bool {
    // The fault tests must prove that they find a planted bug by its effects on clients.
    #[cfg(feature = "sabotage")]
    if std::env::var_os(storage::sabotage::VARIABLE).is_some() {
        return false;
    }
    ENABLED
}

/// Returns whether a state with this number of items is cheap enough to check in full after each
/// apply.
pub(crate) fn is_small(items: usize) -> bool {
    items <= SMALL_ITEMS_MAX
}

/// Runs `check` if this process checks invariants.
///
/// # Panics
/// Panics if the check fails.
#[track_caller]
pub(crate) fn enforce(check: impl FnOnce() -> CheckResult) {
    if are_enabled()
        && let Err(violation) = check()
    {
        panic!("invariant violated: {violation} (checked at {})", violation.check);
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use super::CheckResult;

    /// A part of the expected message, and a change that violates an invariant.
    pub(crate) type Corruption<T> = (&'static str, fn(&mut T));

    /// Asserts that `check` accepts a valid state, and reports each corruption of it.
    #[track_caller]
    pub(crate) fn assert_detects<T>(
        valid: impl Fn() -> T,
        check: impl Fn(&T) -> CheckResult,
        corruptions: &[Corruption<T>],
    ) {
        assert_eq!(check(&valid()), Ok(()));
        for (expected, corrupt) in corruptions {
            let mut state = valid();
            corrupt(&mut state);
            let violation = check(&state).expect_err(expected).description;
            assert!(violation.contains(expected), "expected {expected:?} in {violation:?}");
        }
    }
}
