//! Group names, member ids and instance ids, validated on construction.

pub use super::apply_limits::NAME_BYTES_MAX;

use crate::error::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        /// It has 1 to 255 bytes and no control characters. `.` and `..` are invalid because they
        /// cannot be URL path segments.
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(Arc<str>);

        impl $name {
            /// Validates `name` and wraps it.
            pub fn new(name: &str) -> Result<Self, Error> {
                validate_name($what, name)?;
                Ok(Self(name.into()))
            }

            /// Returns the name as a string slice.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl TryFrom<String> for $name {
            type Error = Error;
            fn try_from(name: String) -> Result<Self, Error> {
                Self::new(&name)
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.0.as_ref().to_owned()
            }
        }
    };
}

name! {
    /// A group's name.
    GroupName, "group name"
}
name! {
    /// A member's id, unique within its group. The server generates it unless the client supplies
    /// one.
    MemberId, "member id"
}
name! {
    /// The instance id of a static member. Unlike the member id, it stays the same across restarts.
    InstanceId, "instance id"
}

fn validate_name(kind: &str, name: &str) -> Result<(), Error> {
    let reason = if name.is_empty() {
        "is empty".to_owned()
    } else if name.len() > NAME_BYTES_MAX {
        format!("has {} bytes; the limit is {NAME_BYTES_MAX}", name.len())
    } else if name == "." || name == ".." {
        "is a reserved path segment".to_owned()
    } else if let Some(control) = name.chars().find(|c| c.is_control()) {
        format!("contains the control character {control:?}")
    } else {
        return Ok(());
    };
    let truncated: String = name.chars().take(60).collect();
    Err(Error::new(ErrorKind::InvalidGroup, format!("{kind} {truncated:?} {reason}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_that_fits_in_a_url_path_is_a_valid_group_name() {
        let long = "x".repeat(NAME_BYTES_MAX);
        for name in ["g", "a b", "häuser/2", "...", &long] {
            assert_eq!(GroupName::new(name).unwrap().as_str(), name);
        }
    }

    #[test]
    fn an_invalid_name_is_rejected_with_the_reason() {
        let long = "x".repeat(NAME_BYTES_MAX + 1);
        let cases = [
            ("", "group name \"\" is empty"),
            (".", "group name \".\" is a reserved path segment"),
            ("a\nb", "group name \"a\\nb\" contains the control character '\\n'"),
            (&long, "has 256 bytes; the limit is 255"),
        ];
        for (name, expected) in cases {
            let error = GroupName::new(name).unwrap_err();
            assert_eq!(error.kind, ErrorKind::InvalidGroup);
            assert!(error.message.ends_with(expected), "{error}");
        }
    }
}
