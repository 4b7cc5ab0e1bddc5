//! The result of a guard: a check that precedes an operation which can lose something.
//!
//! Invariant: only [`Verdict::Safe`] lets the operation pass by itself. A guard that cannot check
//! is treated like one that has found a loss, so a failure never removes a protection.

/// The result of a safety check. `R` is the reason for a refusal.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "only a safe operation may proceed"]
pub enum Verdict<R = String> {
    /// The check was complete, and found no loss.
    Safe,
    /// The operation loses something, or cannot have its promised effect.
    Loses(R),
    /// The check failed or was incomplete.
    Unknown(R),
}

impl<R> Verdict<R> {
    /// Fails with the reason, unless the operation is safe.
    pub fn require_safe(self) -> Result<(), R> {
        match self {
            Self::Safe => Ok(()),
            Self::Loses(reason) | Self::Unknown(reason) => Err(reason),
        }
    }

    /// Converts the reason.
    pub fn map<T>(self, convert: impl FnOnce(R) -> T) -> Verdict<T> {
        match self {
            Self::Safe => Verdict::Safe,
            Self::Loses(reason) => Verdict::Loses(convert(reason)),
            Self::Unknown(reason) => Verdict::Unknown(convert(reason)),
        }
    }
}
