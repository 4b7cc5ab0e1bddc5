//! Classifies disk errors as transient or as requiring an operator.
//!
//! | error | fault | consequence |
//! |---|---|---|
//! | `ENOSPC`, `EDQUOT` | [`Fault::NoSpace`] | the log stops, and is reopened once space is available |
//! | `EMFILE`, `ENFILE` | [`Fault::NoDescriptors`] | the log stops, and is reopened once files have been closed |
//! | a checksum mismatch, or a truncated or missing file | [`Fault::Damaged`] | the entries are copied from another replica, or an operator accepts their loss |
//! | anything else (`EIO`) | [`Fault::Device`] | the replica moves to another node, or an operator intervenes |

use crate::Offset;
use rustix::io::Errno;
use std::fmt;
use std::io;
use std::ops::Range;

/// The category of a disk error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// The disk is full, or a disk quota is exhausted.
    NoSpace,
    /// This process, or the system, has no file descriptor left.
    NoDescriptors,
    /// The data read from disk differs from what was written.
    Damaged,
    /// The device or its file system failed.
    Device,
}

impl Fault {
    /// All fault categories.
    pub const ALL: [Self; 4] = [Self::NoSpace, Self::NoDescriptors, Self::Damaged, Self::Device];

    /// Classifies an error, including one that this crate has wrapped with context.
    pub fn of(error: &io::Error) -> Self {
        if let Some(fault) = of_storage(error) {
            return fault;
        }
        if let Some(errno) = Errno::from_io_error(error) {
            return match errno {
                Errno::NOSPC | Errno::DQUOT => Self::NoSpace,
                Errno::MFILE | Errno::NFILE => Self::NoDescriptors,
                _ => Self::Device,
            };
        }
        let kind = error.kind();
        if matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            Self::NoSpace
        } else if matches!(kind, io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) {
            Self::Damaged
        } else {
            Self::Device
        }
    }

    /// Returns whether the fault is transient, so that it can clear without a repair.
    pub const fn is_transient(self) -> bool {
        match self {
            Self::NoSpace | Self::NoDescriptors => true,
            Self::Damaged | Self::Device => false,
        }
    }

    /// Creates an error of this category with the message `message`.
    pub fn error(self, message: &str) -> io::Error {
        io::Error::other(ContextualError {
            message: message.to_owned(),
            fault: self,
            offsets: None,
        })
    }

    /// Returns the name used in metric labels.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoSpace => "no_space",
            Self::NoDescriptors => "no_descriptors",
            Self::Damaged => "damaged",
            Self::Device => "device",
        }
    }
}

/// An error message with added context that preserves the fault category.
#[derive(Debug)]
struct ContextualError {
    message: String,
    fault: Fault,
    offsets: Option<Range<Offset>>,
}

impl fmt::Display for ContextualError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ContextualError {}

/// Returns the category of an error that this crate has wrapped with context, or `None` for any
/// other error.
pub fn of_storage(error: &io::Error) -> Option<Fault> {
    let inner = error.get_ref()?;
    inner.downcast_ref::<ContextualError>().map(|contextual| contextual.fault)
}

/// Returns the damaged offsets at which a read has failed, if the error has them.
pub fn offsets_of(error: &io::Error) -> Option<Range<Offset>> {
    error.get_ref()?.downcast_ref::<ContextualError>()?.offsets.clone()
}

/// Creates the error of a read that has met damage.
pub(crate) fn damaged(message: String, offsets: Range<Offset>) -> io::Error {
    let offsets = Some(offsets).filter(|offsets| !offsets.is_empty());
    io::Error::new(
        io::ErrorKind::InvalidData,
        ContextualError { message, fault: Fault::Damaged, offsets },
    )
}

/// Duplicates an error, so that it can be reported to another caller.
pub(crate) fn clone_error(error: &io::Error) -> io::Error {
    with_message(error, error.to_string())
}

/// Replaces the message of `error` with `message`, preserving its kind and fault category.
pub fn with_message(error: &io::Error, message: String) -> io::Error {
    io::Error::new(
        error.kind(),
        ContextualError { message, fault: Fault::of(error), offsets: offsets_of(error) },
    )
}

/// Prefixes `error` with the name of the log that it concerns.
pub(crate) fn with_log_name(name: &str, error: &io::Error) -> io::Error {
    with_message(error, format!("log of {name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_its_fault_kind_when_context_is_added() {
        for (errno, fault, is_transient) in [
            (Errno::NOSPC, Fault::NoSpace, true),
            (Errno::DQUOT, Fault::NoSpace, true),
            (Errno::MFILE, Fault::NoDescriptors, true),
            (Errno::NFILE, Fault::NoDescriptors, true),
            (Errno::IO, Fault::Device, false),
            (Errno::ROFS, Fault::Device, false),
        ] {
            let error = io::Error::from(errno);
            assert_eq!(Fault::of(&error), fault);
            let outer = with_message(
                &with_message(&error, format!("a.log: {error}")),
                "group 1: a.log".into(),
            );
            assert_eq!((Fault::of(&outer), outer.to_string().as_str()), (fault, "group 1: a.log"));
            assert_eq!(fault.is_transient(), is_transient);
        }
    }

    #[test]
    fn corrupt_data_is_classified_as_damaged() {
        for kind in [io::ErrorKind::InvalidData, io::ErrorKind::UnexpectedEof] {
            assert_eq!(Fault::of(&io::Error::new(kind, "crc")), Fault::Damaged);
        }
        assert_eq!(Fault::of(&io::ErrorKind::StorageFull.into()), Fault::NoSpace);
    }
}
