//! The errors of the parsers of flag values. Most variants hold the rejected text.

use std::num::ParseIntError;

/// The reason why a text is not a value of its flag.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFlag {
    #[error("{0:?} is not ID=HOST:PORT")]
    Member(String),
    #[error("{member:?}: id {id:?}: {cause}")]
    MemberId { member: String, id: String, cause: ParseIntError },
    #[error("{0:?}: ids begin at 1")]
    MemberZero(String),
    #[error("{member:?}: {peer:?} is not HOST:PORT")]
    MemberAddress { member: String, peer: String },
    #[error("invalid listener name {0:?}: use 1 to 64 letters, digits, - and _")]
    ListenerName(String),
    #[error("{0:?} is not HOST:PORT")]
    Address(String),
    #[error("{0:?} is not NAME=VALUE")]
    Setting(String),
    #[error("expected none or a URL such as http://collector:4318, not {0:?}")]
    TraceUrl(String),
    #[error(
        "the URL must not contain a user or password, because settings are not secret; use a \
         Collector, such as http://collector:4318, to add them"
    )]
    CredentialsInUrl,
    #[error("{0:?} is not a host name without a port, such as ottla.example or *.ottla.example")]
    HostName(String),
    #[error(
        "{0:?} is not an exact origin, such as https://console.example or http://localhost:3000"
    )]
    Origin(String),
}

/// Returns the line of a parser's error that names the value, without the usage that follows.
pub(super) fn first_line(error: &clap::Error) -> String {
    error.to_string().lines().next().unwrap_or_default().to_owned()
}
