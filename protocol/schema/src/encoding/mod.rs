//! The parts that the encoders share. A conversion either keeps a value or rejects it.

mod budget;
mod decimal;
mod document;
mod number;
mod payload;
mod rejection;
pub(crate) mod time;

pub(crate) use budget::Budget;
pub(crate) use decimal::Decimal;
pub(crate) use document::{Json, Member, OBJECT_BYTES, VALUE_BYTES};
pub(crate) use number::{Digits, Fit, double, float, integer, rounded};
pub(crate) use payload::Payload;
pub(crate) use rejection::Rejection;
