//! The complete settings of a node.

use super::{Config, NAME, flags, units};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, FromArgMatches};
use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};

/// All settings of a node. A new setting is a field of this private struct, because programs build
/// the released `Config` with struct literals. Code reads the fields of both in the same way.
#[derive(Debug, Clone, PartialEq, Eq, clap::Args)]
#[non_exhaustive]
pub struct NodeConfig {
    // This comes first, because the other fields remove their values from the matches.
    #[command(flatten)]
    pub explicit: ExplicitSettings,
    #[command(flatten)]
    pub released: Config,
    /// Location for the old records of tiered topics: `s3://BUCKET/PREFIX`, or a directory that all
    /// nodes share
    #[arg(long, env = "OTTLA_TIER_LOCATION", value_name = "LOCATION")]
    pub tier_location: Option<String>,
    /// Memory that this node may use, in bytes; it sizes all caches and buffers, and lowers the
    /// defaults of their settings [default: the limit of the container, or the machine's memory]
    #[arg(long, env = "OTTLA_MEMORY_LIMIT_BYTES", value_name = "BYTES")]
    #[arg(value_parser = units::bytes::<usize>)]
    pub memory_limit_bytes: Option<usize>,
    /// Memory for the records being read; lower it only to test reads that wait for memory
    #[arg(long, env = "OTTLA_READ_MEMORY_BYTES", value_name = "BYTES", hide = true)]
    #[arg(value_parser = units::bytes::<usize>)]
    pub read_memory_bytes: Option<usize>,
}

/// The names of the settings that the operator has set, even if only to their defaults. It adds no
/// flag of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExplicitSettings(pub BTreeSet<String>);

impl FromArgMatches for ExplicitSettings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let ids = matches.ids().map(clap::Id::as_str);
        let set = ids.filter(|id| matches.value_source(id) != Some(ValueSource::DefaultValue));
        Ok(Self(set.map(|id| id.replace('_', "-")).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl clap::Args for ExplicitSettings {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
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
