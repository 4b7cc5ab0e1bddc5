//! Topic settings: the configured values as text, and the effective values parsed into their types.

mod canonical;
mod declared;
mod defaults;
mod ignored;
mod syntax;
mod table;
mod tiering;

pub use canonical::is_satisfied;
pub use canonical::{canonical_changes, canonical_values};
pub use declared::add_notes;
pub use ignored::IgnoredSetting;
pub use syntax::list;
pub use table::{BATCH_BYTES_MAX, SCHEMA_REGISTRY_BUILTIN, Setting, TABLE, TIER_SETTINGS};

use crate::compaction::{CompactionLag, CompactionPolicy};
use crate::error::{Error, ErrorKind};
use crate::retention::Retention;
use protocol::batch::Compression;
use raft::{Acks, FlushPolicy, Roll};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::time::Duration;
use table::{
    ACKS_ONE_POLICY, CLEANUP_POLICY, COMPRESSION_TYPE, DECOMPRESSED_RECORD_BYTES_MAX,
    DELETE_RETENTION_MS, FLUSH_MESSAGES, FLUSH_MS, FLUSH_POLICY, IDEMPOTENCY_WINDOW_MS, KEY_INDEX,
    KEY_SCHEMA_VALIDATION, LEADER_RACK, LIMIT_MAX, MAX_COMPACTION_LAG_MS, MAX_DECOMPRESSED_BYTES,
    MAX_MESSAGE_BYTES, MESSAGE_TIMESTAMP_AFTER_MAX_MS, MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
    MESSAGE_TIMESTAMP_TYPE, MIN_CLEANABLE_DIRTY_RATIO, MIN_COMPACTION_LAG_MS, MIN_INSYNC_REPLICAS,
    REMOTE_STORAGE_ENABLE, RETENTION_BYTES, RETENTION_MS, SEGMENT_BYTES, SEGMENT_MS,
    VALUE_SCHEMA_VALIDATION,
};

/// The settings of a topic: the explicitly set values by name, and the effective values. The values
/// are parsed once, on construction.
#[derive(Debug, Clone)]
pub struct Settings {
    overrides: BTreeMap<String, String>,
    values: EffectiveSettings,
}

/// The effective values, with defaults applied.
#[derive(Debug, Clone, Copy)]
struct EffectiveSettings {
    acks_one: Acks,
    flush: FlushPolicy,
    roll: Roll,
    batch_bytes_max: usize,
    decompressed_record_bytes_max: Option<u64>,
    idempotency_window: Duration,
    retention: Retention,
    cleaning: Option<CompactionPolicy>,
    compaction_lag: CompactionLag,
    is_compacted_only: bool,
    compression: Option<Compression>,
    timestamp_type: TimestampType,
    timestamp_bounds: TimestampBounds,
    in_sync_min: usize,
    schema_validation: SchemaValidation,
    is_registry: bool,
    is_tiered: bool,
}

/// The parts of a record that must name a schema which is registered for the topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SchemaValidation {
    pub keys: bool,
    pub values: bool,
}

/// The storage settings of a log, which can be changed while the log is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tuning {
    /// When the log is flushed.
    pub flush: FlushPolicy,
    /// When the log rolls to a new segment.
    pub roll: Roll,
}

/// The maximum segment size of a command log. Such a log is purged up to its last sealed segment,
/// and the rest is replayed at startup. This limit therefore bounds both the log size and the
/// replay time, however large record segments are. A checkpoint is written with each segment, so
/// the limit is above the maximum size of a coordinator's checkpoint, 12 MiB.
const COMMAND_SEGMENT_BYTES_MAX: u64 = 16 << 20;

/// The size at which a segment ends even if `segment.bytes` is larger.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// The time after which a write is flushed even if `flush.ms` is larger.
const FLUSH_INTERVAL_MAX: Duration = Duration::from_hours(1);
/// The slowest link between brokers over which a forwarded batch must arrive before its request
/// times out.
const TRANSFER_BYTES_PER_SECOND_MIN: usize = 2 << 20;

impl Tuning {
    /// Returns the settings for the command log of the metadata group or a coordinator, given the
    /// node's `segment_bytes`. Commands are always flushed, so that they are at least as durable as
    /// any record.
    pub fn of_commands(segment_bytes: u64) -> Self {
        let bytes = segment_bytes.min(COMMAND_SEGMENT_BYTES_MAX);
        Self { flush: FlushPolicy::Always, roll: Roll { bytes: Some(bytes), ms: None } }
    }
}

/// The source of record timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampType {
    /// The timestamp set by the producer.
    CreateTime,
    /// The leader's clock at the time of the append.
    LogAppendTime,
}

/// The maximum difference between a record's timestamp and the leader's clock, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampBounds {
    /// The limit for timestamps in the past.
    pub before: u64,
    /// The limit for timestamps in the future.
    pub after: u64,
}

impl TimestampBounds {
    /// The value of `before` that allows any timestamp in the past.
    pub const ANY_BEFORE: u64 = u64::MAX >> 1;

    /// Returns whether a timestamp is within the bounds. An unset timestamp (-1) is always allowed.
    pub fn allow(self, timestamp: i64, now_ms: i64) -> bool {
        let ahead = i128::from(timestamp) - i128::from(now_ms);
        let is_old = self.before < Self::ANY_BEFORE && ahead < -i128::from(self.before);
        timestamp == -1 || !(is_old || ahead > i128::from(self.after))
    }
}

/// Validates setting names and values.
pub fn check<'a>(
    changes: impl IntoIterator<Item = (&'a String, Option<&'a String>)>,
) -> Result<(), Error> {
    changes.into_iter().try_for_each(|(name, value)| {
        let setting = Setting::named(name)?;
        value.map_or(Ok(()), |value| setting.check(value))
    })
}

/// Validates all settings of a topic together, as a cluster at `feature_level` does.
pub fn check_together(values: &BTreeMap<String, String>, feature_level: u32) -> Result<(), Error> {
    let require_level = |level: u32, feature: &str| {
        if level <= feature_level {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::PolicyViolation,
            format!(
                "{feature} requires feature level {level}, but the cluster is at level {feature_level}"
            ),
        ))
    };
    Settings::of(canonical_values(values, require_level)?).check_consistent()
}

/// Returns the settings that the topic of the built-in schema registry must have. Other registries
/// require the same cleanup policy, so the topic can be handed over as it is.
pub fn registry_topic_settings() -> BTreeMap<String, String> {
    let settings =
        [(SCHEMA_REGISTRY_BUILTIN, "true"), (CLEANUP_POLICY, "compact"), (FLUSH_POLICY, "always")];
    settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

impl Settings {
    /// Creates settings from values that were validated before they were proposed.
    pub fn of(overrides: BTreeMap<String, String>) -> Self {
        Self { values: EffectiveSettings::of(&SettingsTextView(&overrides)), overrides }
    }

    /// Returns a copy with already validated `changes` applied. `None` resets a setting to its
    /// default.
    #[must_use]
    pub fn with(&self, changes: &BTreeMap<String, Option<String>>) -> Self {
        let mut overrides = self.overrides.clone();
        for note in changes.keys().flat_map(|name| declared::notes_of(name)) {
            overrides.remove(&note);
        }
        for (name, value) in changes {
            match value {
                Some(value) => overrides.insert(name.clone(), value.clone()),
                None => overrides.remove(name),
            };
        }
        Self::of(overrides)
    }

    /// Returns the names and values of the explicitly set settings.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.stored().filter(|(name, _)| !declared::is_note(name))
    }

    /// Returns all stored entries, including the notes on how they were declared.
    pub(super) fn stored(&self) -> impl Iterator<Item = (&String, &String)> {
        self.overrides.iter()
    }

    /// Returns the effective value of a setting as text.
    pub fn value<'a>(&'a self, setting: &'a Setting) -> &'a str {
        SettingsTextView(&self.overrides).value(setting)
    }

    /// Returns whether the setting has its default because it was not set explicitly.
    pub fn is_default(&self, setting: &Setting) -> bool {
        !self.overrides.contains_key(setting.name)
    }

    /// Returns whether every value in `desired` is already in effect.
    pub fn agrees_with(&self, desired: &BTreeMap<String, String>) -> bool {
        desired.iter().all(|(name, value)| {
            is_satisfied(name, Setting::named(name).ok().map(|setting| self.value(setting)), value)
        })
    }

    /// Checks the rules that involve more than one setting.
    pub fn check_consistent(&self) -> Result<(), Error> {
        if self.is_registry() && !self.agrees_with(&registry_topic_settings()) {
            let message = format!(
                "{SCHEMA_REGISTRY_BUILTIN}=true requires {CLEANUP_POLICY}=compact and {FLUSH_POLICY}=always"
            );
            return Err(Error::new(ErrorKind::InvalidSettings, message));
        }
        self.check_tiering()?;
        let CompactionLag { min_ms, max_ms } = self.compaction_lag();
        let Some(max_ms) = max_ms.filter(|max_ms| *max_ms < min_ms) else { return Ok(()) };
        let message = format!(
            "{MIN_COMPACTION_LAG_MS}={min_ms} must not exceed {MAX_COMPACTION_LAG_MS}={max_ms}"
        );
        Err(Error::new(ErrorKind::InvalidSettings, message))
    }

    /// Returns the storage settings of the topic's logs.
    pub fn tuning(&self) -> Tuning {
        Tuning { flush: self.flush(), roll: self.roll() }
    }

    /// Returns what a Kafka producer with `acks=1` waits for. Several clients send that value by
    /// default, so only the topic can choose less than a quorum.
    pub fn acks_one(&self) -> Acks {
        self.values.acks_one
    }

    /// Returns the flush policy of the topic's logs.
    pub fn flush(&self) -> FlushPolicy {
        self.values.flush
    }

    /// Returns the limits at which the topic's logs roll to a new segment.
    pub fn roll(&self) -> Roll {
        self.values.roll
    }

    /// Returns the maximum size of a record batch, in bytes.
    pub fn batch_bytes_max(&self) -> usize {
        self.values.batch_bytes_max
    }

    /// Returns the maximum size of a record in a compressed batch, if the topic limits it.
    pub fn decompressed_record_bytes_max(&self) -> Option<u64> {
        self.values.decompressed_record_bytes_max
    }

    /// Returns the extra time that a request between brokers gets to transfer the topic's largest
    /// batch. It is zero with default settings.
    pub fn transfer_time(&self) -> Duration {
        let seconds = self.batch_bytes_max() / TRANSFER_BYTES_PER_SECOND_MIN;
        Duration::from_secs(u32::try_from(seconds).unwrap_or(u32::MAX).into())
    }

    /// Returns the time and size limits for retention, which apply regardless of keys.
    pub fn retention(&self) -> Retention {
        self.values.retention
    }

    /// Returns the limits of [`Self::retention`] that were set, and so wait for no reader.
    pub fn chosen_retention(&self) -> Retention {
        let Retention { ms, bytes } = self.values.retention;
        Retention { ms: ms.filter(|_| self.overrides.contains_key(RETENTION_MS)), bytes }
    }

    /// Returns whether the time for which tombstones are kept was set, and so waits for no reader.
    pub fn has_chosen_tombstone_retention(&self) -> bool {
        self.overrides.contains_key(DELETE_RETENTION_MS)
    }

    /// Returns for how long a retry is recognized.
    pub fn idempotency_window(&self) -> Duration {
        self.values.idempotency_window
    }

    /// Returns the compaction settings, or `None` if the topic is not compacted.
    pub fn cleaning(&self) -> Option<CompactionPolicy> {
        // Compaction would erase the ids of deleted schemas, which must not be assigned again.
        self.values.cleaning.filter(|_| !self.is_registry())
    }

    /// Returns the bounds on the age at which records are compacted.
    pub fn compaction_lag(&self) -> CompactionLag {
        self.values.compaction_lag
    }

    /// Returns whether records are removed only by compaction. Such a topic cannot be trimmed, and
    /// a fetch of a removed offset continues at the next available record.
    pub fn is_compacted_only(&self) -> bool {
        self.values.is_compacted_only
    }

    /// Returns the codec for stored batches, or `None` to keep the producer's codec.
    pub fn compression(&self) -> Option<Compression> {
        self.values.compression
    }

    /// Returns whether the replicas keep an index of keys even if no request needs it.
    pub fn always_indexes_keys(&self) -> bool {
        self.overrides.get(KEY_INDEX).is_some_and(|value| value == "always")
    }

    /// Returns the rack that should hold the leaders of the topic's partitions.
    pub fn leader_rack(&self) -> Option<&str> {
        self.overrides.get(LEADER_RACK).map(String::as_str).filter(|rack| !rack.is_empty())
    }

    /// Returns the source of record timestamps.
    pub fn timestamp_type(&self) -> TimestampType {
        self.values.timestamp_type
    }

    /// Returns the maximum difference between a record's timestamp and the leader's clock.
    pub fn timestamp_bounds(&self) -> TimestampBounds {
        self.values.timestamp_bounds
    }

    /// Returns the minimum number of in-sync replicas for a write with quorum acknowledgement.
    pub fn in_sync_min(&self) -> usize {
        self.values.in_sync_min
    }

    /// Returns which parts of a record must name a registered schema.
    pub fn schema_validation(&self) -> SchemaValidation {
        self.values.schema_validation
    }

    /// Returns whether the built-in schema registry owns the topic.
    pub fn is_registry(&self) -> bool {
        self.values.is_registry
    }

    /// Refuses an operation of a client if the built-in schema registry owns the topic.
    pub fn check_not_registry(&self, operation: &str) -> Result<(), Error> {
        if !self.is_registry() {
            return Ok(());
        }
        let message = format!(
            "cannot {operation} the topic of the built-in schema registry; use the registry's API, or \
             first set {SCHEMA_REGISTRY_BUILTIN}=false on the topic"
        );
        Err(Error::new(ErrorKind::PolicyViolation, message))
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::of(BTreeMap::new())
    }
}

impl PartialEq for Settings {
    fn eq(&self, other: &Self) -> bool {
        self.overrides == other.overrides
    }
}

impl Eq for Settings {}

impl Serialize for Settings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.overrides.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(Self::of)
    }
}

/// A view of the settings as text that falls back to the defaults.
struct SettingsTextView<'a>(&'a BTreeMap<String, String>);

impl<'a> SettingsTextView<'a> {
    fn value(&self, setting: &'a Setting) -> &'a str {
        self.0.get(setting.name).map_or(setting.default, String::as_str)
    }

    fn text(&self, name: &'static str) -> &'a str {
        Setting::named(name).map_or("", |setting| self.value(setting))
    }

    fn number(&self, name: &'static str) -> u64 {
        let default = || Setting::named(name).ok()?.default.parse().ok();
        self.text(name).parse().ok().or_else(default).unwrap_or(0)
    }

    /// Returns a limit, or `None` for no limit. An unparsable value means no limit, so that it
    /// never deletes data.
    fn limit(&self, name: &'static str) -> Option<u64> {
        self.text(name).parse().ok()
    }
}

impl EffectiveSettings {
    fn of(texts: &SettingsTextView<'_>) -> Self {
        let size = |name| usize::try_from(texts.number(name)).unwrap_or(usize::MAX);
        let policy = texts.text(CLEANUP_POLICY);
        let is_compacted_only = policy == "compact";
        Self {
            acks_one: match texts.text(ACKS_ONE_POLICY) {
                "leader" => Acks::Leader,
                _ => Acks::Quorum,
            },
            flush: match texts.text(FLUSH_POLICY) {
                "os" => FlushPolicy::Os,
                "interval" => FlushPolicy::Interval {
                    every: Duration::from_millis(texts.number(FLUSH_MS)).min(FLUSH_INTERVAL_MAX),
                    messages: texts.number(FLUSH_MESSAGES),
                },
                // An unknown value selects the safest policy.
                _ => FlushPolicy::Always,
            },
            roll: Roll {
                bytes: texts.limit(SEGMENT_BYTES).map(|bytes| bytes.min(SEGMENT_BYTES_MAX)),
                ms: Some(texts.number(SEGMENT_MS)),
            },
            decompressed_record_bytes_max: texts
                .limit(MAX_DECOMPRESSED_BYTES)
                .filter(|bytes| *bytes < DECOMPRESSED_RECORD_BYTES_MAX),
            batch_bytes_max: size(MAX_MESSAGE_BYTES),
            idempotency_window: Duration::from_millis(texts.number(IDEMPOTENCY_WINDOW_MS)),
            retention: if is_compacted_only || policy.is_empty() {
                Retention::default()
            } else {
                Retention { ms: texts.limit(RETENTION_MS), bytes: texts.limit(RETENTION_BYTES) }
            },
            cleaning: policy.split(',').any(|part| part == "compact").then(|| CompactionPolicy {
                dirty_ratio_min: texts.text(MIN_CLEANABLE_DIRTY_RATIO).parse().unwrap_or(1.0),
                tombstones_kept: Duration::from_millis(texts.number(DELETE_RETENTION_MS)),
            }),
            compaction_lag: CompactionLag {
                min_ms: texts.number(MIN_COMPACTION_LAG_MS),
                max_ms: texts.limit(MAX_COMPACTION_LAG_MS).filter(|ms| *ms < LIMIT_MAX),
            },
            is_compacted_only,
            compression: match texts.text(COMPRESSION_TYPE) {
                "uncompressed" => Some(Compression::None),
                codec => codec.parse().ok(),
            },
            timestamp_type: match texts.text(MESSAGE_TIMESTAMP_TYPE) {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_bounds: TimestampBounds {
                before: texts.number(MESSAGE_TIMESTAMP_BEFORE_MAX_MS),
                after: texts.number(MESSAGE_TIMESTAMP_AFTER_MAX_MS),
            },
            in_sync_min: size(MIN_INSYNC_REPLICAS),
            schema_validation: SchemaValidation {
                keys: texts.text(KEY_SCHEMA_VALIDATION) == "true",
                values: texts.text(VALUE_SCHEMA_VALIDATION) == "true",
            },
            is_tiered: texts.text(REMOTE_STORAGE_ENABLE) == "true",
            is_registry: texts.text(SCHEMA_REGISTRY_BUILTIN) == "true",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(rows: &[(&str, &str)]) -> Settings {
        Settings::of(rows.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect())
    }

    #[test]
    fn a_topic_defaults_to_durable_writes_and_a_1_mib_batch_limit() {
        let settings = Settings::default();
        assert_eq!(settings.flush(), FlushPolicy::Always);
        assert_eq!(settings.batch_bytes_max(), 1_048_588);
        assert_eq!(settings.compression(), None);
        assert_eq!(settings.timestamp_type(), TimestampType::CreateTime);
        assert_eq!(settings.in_sync_min(), 1);
        assert!(settings.cleaning().is_none());
    }

    #[test]
    fn default_timestamp_limits_are_one_hour_ahead_and_unlimited_age() {
        let now = 1_700_000_000_000;
        let bounds = Settings::default().timestamp_bounds();
        assert_eq!(bounds.before, TimestampBounds::ANY_BEFORE);
        for timestamp in [-1, 0, i64::MIN + 1, now, now + 3_600_000] {
            assert!(bounds.allow(timestamp, now), "{timestamp}");
        }
        for timestamp in [now + 3_600_001, now * 1000, i64::MAX] {
            assert!(!bounds.allow(timestamp, now), "{timestamp}");
        }
        let settings = settings(&[
            (MESSAGE_TIMESTAMP_BEFORE_MAX_MS, "10"),
            (MESSAGE_TIMESTAMP_AFTER_MAX_MS, "0"),
        ]);
        let allowed =
            [-11, -10, 0, 1].map(|delta| settings.timestamp_bounds().allow(now + delta, now));
        assert_eq!(allowed, [false, true, true, false]);
    }

    #[test]
    fn interval_flush_has_both_a_time_and_a_message_limit() {
        let settings = settings(&[(FLUSH_POLICY, "interval"), (FLUSH_MS, "250")]);
        let expected =
            FlushPolicy::Interval { every: Duration::from_millis(250), messages: 10_000 };
        assert_eq!(settings.flush(), expected);
    }

    #[test]
    fn very_large_flush_intervals_and_segments_are_capped() {
        let settings = settings(&[
            (FLUSH_POLICY, "interval"),
            (FLUSH_MS, "9223372036854775807"),
            (SEGMENT_BYTES, "2147483647"),
        ]);
        let expected = FlushPolicy::Interval { every: FLUSH_INTERVAL_MAX, messages: 10_000 };
        assert_eq!((settings.flush(), settings.roll().bytes), (expected, Some(1 << 30)));
    }

    #[test]
    fn default_retention_is_one_week_with_no_size_limit() {
        let week = Retention { ms: Some(604_800_000), bytes: None };
        assert_eq!(Settings::default().retention(), week);
        let settings = settings(&[(RETENTION_MS, "-1"), (RETENTION_BYTES, "0")]);
        assert_eq!(settings.retention(), Retention { ms: None, bytes: Some(0) });
    }

    #[test]
    fn cleanup_policy_selects_retention_and_compaction() {
        let week = Retention { ms: Some(604_800_000), bytes: None };
        let rows = [
            ("delete", week, false, false),
            ("", Retention::default(), false, false),
            ("compact", Retention::default(), true, true),
            ("compact,delete", week, true, false),
            ("delete,compact", week, true, false),
        ];
        for (policy, retention, compacted, compacted_only) in rows {
            let settings = settings(&[(CLEANUP_POLICY, policy)]);
            let actual = (settings.retention(), settings.cleaning().is_some());
            assert_eq!(actual, (retention, compacted), "{policy}");
            assert_eq!(settings.is_compacted_only(), compacted_only, "{policy}");
        }
        let settings = settings(&[
            (CLEANUP_POLICY, "compact"),
            (MIN_CLEANABLE_DIRTY_RATIO, "0.25"),
            (DELETE_RETENTION_MS, "1500"),
        ]);
        let expected = CompactionPolicy {
            dirty_ratio_min: 0.25,
            tombstones_kept: Duration::from_millis(1500),
        };
        assert_eq!(settings.cleaning(), Some(expected));
    }

    #[test]
    fn segment_settings_default_to_the_brokers_unless_the_topic_overrides_them() {
        let week = Some(604_800_000);
        assert_eq!(Settings::default().roll(), Roll { bytes: None, ms: week });
        let settings = settings(&[(SEGMENT_BYTES, "65536"), (SEGMENT_MS, "10")]);
        assert_eq!(settings.roll(), Roll { bytes: Some(65_536), ms: Some(10) });
    }

    #[test]
    fn command_log_segments_are_capped_regardless_of_the_segment_size() {
        let bytes = |segment_bytes| Tuning::of_commands(segment_bytes).roll.bytes.unwrap();
        assert_eq!(bytes(64 << 10), 64 << 10);
        assert_eq!(bytes(1 << 30), 16 << 20);
        assert_eq!(Tuning::of_commands(1 << 30).flush, FlushPolicy::Always);
    }

    #[test]
    fn each_codec_has_its_name() {
        for (name, codec) in [
            ("producer", None),
            ("uncompressed", Some(Compression::None)),
            ("gzip", Some(Compression::Gzip)),
            ("snappy", Some(Compression::Snappy)),
            ("lz4", Some(Compression::Lz4)),
            ("zstd", Some(Compression::Zstd)),
        ] {
            assert_eq!(settings(&[(COMPRESSION_TYPE, name)]).compression(), codec, "{name}");
        }
    }

    #[test]
    fn an_explicit_setting_matches_an_equal_default() {
        let defaults = Settings::default();
        assert!(defaults.agrees_with(&BTreeMap::from([(FLUSH_POLICY.into(), "always".into())])));
        assert!(!defaults.agrees_with(&BTreeMap::from([(FLUSH_POLICY.into(), "os".into())])));
    }
}
