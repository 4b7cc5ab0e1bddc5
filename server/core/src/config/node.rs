//! The complete settings of a node.

use super::{Config, NAME, flags};
use clap::FromArgMatches as _;
use std::ops::{Deref, DerefMut};

/// All settings of a node. A new setting is a field of this private struct, because programs build
/// the released `Config` with struct literals. Code reads the fields of both in the same way.
#[derive(Debug, Clone, PartialEq, Eq, clap::Args)]
#[non_exhaustive]
pub struct NodeConfig {
    #[command(flatten)]
    pub released: Config,
    /// Location for the old records of tiered topics: `s3://BUCKET/PREFIX`, or a directory that all
    /// nodes share
    #[arg(long, env = "OTTLA_TIER_LOCATION", value_name = "LOCATION")]
    pub tier_location: Option<String>,
}

impl Default for NodeConfig {
    fn default() -> Self {
        let matches = flags().get_matches_from([NAME]);
        Self::from_arg_matches(&matches).expect("every default is valid for its flag")
    }
}

impl From<Config> for NodeConfig {
    fn from(released: Config) -> Self {
        Self { released, ..Self::default() }
    }
}

impl Deref for NodeConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.released
    }
}

impl DerefMut for NodeConfig {
    fn deref_mut(&mut self) -> &mut Config {
        &mut self.released
    }
}
