//! Tells the settings that the operator has given from those that have their defaults.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command, FromArgMatches};
use std::collections::BTreeSet;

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
