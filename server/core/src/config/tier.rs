//! The node settings of tiered storage.

/// The settings of tiered storage. They are apart from `Config`, because the command opens the location and gives the
/// node only the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
#[non_exhaustive]
pub struct TierConfig {
    /// Location for the old records of tiered topics: `s3://BUCKET/PREFIX`, or a directory that all nodes share
    #[arg(long, env = "OTTLA_TIER_LOCATION", value_name = "LOCATION")]
    pub tier_location: Option<String>,
}
