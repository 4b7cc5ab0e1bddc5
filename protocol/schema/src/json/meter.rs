//! Stops a validation that takes too many steps or too much stack.
//!
//! The validator has no limits of its own, and its callbacks can neither fail nor carry state. The
//! meter therefore belongs to the thread, and stops the validator by unwinding. `resume_unwind`
//! does not call the panic hook.

use super::survey::Weights;
use crate::encoding::{Budget, Rejection};
use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};

/// The maximum stack that the validator may have in use when it looks at a value.
const STACK_BYTES_MAX: usize = 768 << 10;
/// The number of states of a regular expression that are charged like one plain pass over the text.
const STATES_PER_SCAN: usize = 4;
/// The number of a schema's references and branches that add one step to every look at a value.
const BRANCHES_PER_STEP: usize = 64;

struct Meter {
    /// The number of errors that the validator may still build.
    errors_left: usize,
    budget: Budget,
    weights: Weights,
    stack_start: usize,
}

thread_local! {
    static METER: RefCell<Option<Meter>> = const { RefCell::new(None) };
}

/// Runs `work` until it returns or exceeds a limit.
pub(super) fn run<T>(
    budget: Budget,
    weights: Weights,
    errors_left: usize,
    work: impl FnOnce() -> T,
) -> Result<T, Rejection> {
    METER.set(Some(Meter { errors_left, budget, weights, stack_start: stack_position() }));
    let outcome = panic::catch_unwind(AssertUnwindSafe(work));
    METER.set(None);
    outcome.map_err(|cause| {
        cause.downcast().map_or_else(|_panic| Rejection::new("the validator failed"), |it| *it)
    })
}

pub(super) fn spend(steps: usize) {
    charge(|meter| meter.budget.spend(steps));
}

pub(super) fn build_error() {
    charge(|meter| {
        let left = meter.errors_left.checked_sub(1);
        meter.errors_left = left.ok_or_else(|| Rejection::limit("too many errors"))?;
        meter.budget.spend(1)
    });
}

pub(super) fn scan(text: &str) {
    charge(|meter| meter.budget.scan(text.len()));
}

/// Pays in advance for matching a string against a `pattern`, because a match cannot be
/// interrupted.
pub(super) fn match_string(text: &str) {
    charge(|meter| meter.budget.scan(match_cost(text, meter.weights.string)));
}

/// Pays in advance for matching a name against `patternProperties`.
pub(super) fn match_name(name: &str) {
    charge(|meter| meter.budget.scan(match_cost(name, meter.weights.name)));
}

fn match_cost(text: &str, states: usize) -> usize {
    text.len().saturating_mul(1 + states / STATES_PER_SCAN)
}

fn charge(pay: impl FnOnce(&mut Meter) -> Result<(), Rejection>) {
    let paid = METER.with_borrow_mut(|meter| match meter {
        Some(meter) if meter.stack_start.abs_diff(stack_position()) > STACK_BYTES_MAX => Err(Rejection::limit(format_args!(
            "following the schema's references exceeds the limit of {STACK_BYTES_MAX} bytes of stack"
        ))),
        Some(meter) => pay(meter).and_then(|()| meter.budget.spend(meter.weights.branches / BRANCHES_PER_STEP)),
        None => Ok(()),
    });
    if let Err(rejection) = paid {
        panic::resume_unwind(Box::new(rejection));
    }
}

fn stack_position() -> usize {
    let local = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&local)).addr()
}
