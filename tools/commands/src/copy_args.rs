//! The flags that `ottla mirror` and `ottla backup restore` share.

use clap::{Args, ValueEnum};
use cli::duration;
use client::TopicName;
use copy::{ClusterStateKind, SessionOptions};
use std::time::Duration;

/// The flags that mirrors and restores share.
#[derive(Debug, Clone, Args)]
pub(crate) struct SessionArgs {
    /// Treat this existing topic as a copy even if that cannot be verified; repeatable
    #[arg(long, value_name = "TOPIC", value_parser = crate::topic::parse_name)]
    adopt: Vec<TopicName>,
    /// How long the topics keep rejecting other writers if this command is killed: 1s to 1m
    #[arg(long, value_name = "TIME", default_value = "6s", value_parser = parse_session_timeout)]
    session_timeout: Duration,
    /// Copy records that name schemas even if the target lacks those schemas, and may decode them
    /// wrongly
    #[arg(long)]
    without_schemas: bool,
}

impl SessionArgs {
    pub(crate) fn options(&self) -> SessionOptions {
        SessionOptions {
            adopt: self.adopt.clone(),
            timeout: self.session_timeout,
            without_schemas: self.without_schemas,
        }
    }
}

fn parse_session_timeout(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_secs(1)..=Duration::from_mins(1);
    Some(duration::parse(text)?)
        .filter(|parsed| allowed.contains(parsed))
        .ok_or("expected 1s to 1m".to_owned())
}

/// The values of `--include`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum IncludedState {
    /// Users with their password verifiers and token hashes
    Users,
    /// ACLs
    Acls,
    /// Quotas of users, client ids and IP addresses
    Quotas,
    /// Cluster-wide broker settings (`ottla config`)
    Settings,
}

impl From<IncludedState> for ClusterStateKind {
    fn from(state: IncludedState) -> Self {
        match state {
            IncludedState::Users => Self::Users,
            IncludedState::Acls => Self::Acls,
            IncludedState::Quotas => Self::Quotas,
            IncludedState::Settings => Self::Settings,
        }
    }
}
