//! Kafka's numbers for the source of a setting's value.

use server_broker::SettingSource;

/// The config source of a setting that a topic overrides.
pub(crate) const SOURCE_TOPIC: i8 = 1;
/// The config source of a default that was set for the whole cluster.
pub(super) const SOURCE_CLUSTER: i8 = 3;
/// The config source of a built-in default.
pub(super) const SOURCE_DEFAULT: i8 = 5;
/// The config source of a broker setting that was fixed at startup.
pub(super) const SOURCE_STATIC: i8 = 4;
/// The config source of a setting that a group overrides.
pub(super) const SOURCE_GROUP: i8 = 8;

/// Returns Kafka's number for a source. `own` is that of the resource which has the setting.
pub(crate) fn config_source(source: SettingSource, own: i8) -> i8 {
    match source {
        SettingSource::BuiltIn => SOURCE_DEFAULT,
        SettingSource::Cluster => SOURCE_CLUSTER,
        SettingSource::Own => own,
    }
}
