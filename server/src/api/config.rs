//! Node configuration.

pub use server_core::config::{
    Bootstrap, COORDINATORS_MAX, ClusterSettings, Config, ConfigError, ConsoleAccess,
    ConsoleColour, DECOMPRESSED_BATCH_BYTES_MAX, Engine, ExplainedSetting, FEATURE_LEVEL, HostName,
    InitialMember, KafkaListener, LIVE, LiveConfig, LogFormat, SettingsFile, TopicSettings,
    TraceUrl, WebOrigin, check_live, explain, nearest, plain_value, sample, setting_names,
};
#[doc(hidden)]
pub use server_core::memory::{MemoryBudgets, MemoryLimit};

/// Durations and sizes with units, for flags, node settings and topic settings.
pub mod units {
    pub use server_core::config::units::{bytes, duration, milliseconds, size};
}
