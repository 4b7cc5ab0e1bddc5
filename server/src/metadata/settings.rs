//! What is set on a topic, and what that means: the values in force, each as its own type.

mod canonical;
mod ignored;
mod syntax;
mod table;

pub use canonical::is_satisfied;
pub(crate) use canonical::{canonical_changes, canonical_values};
pub(crate) use ignored::IgnoredSetting;
pub(crate) use syntax::list;
pub use table::{BATCH_BYTES_MAX, Setting, TABLE};

use crate::compaction::{Cleaning, CompactionLag};
use crate::error::{Error, ErrorKind};
use crate::retention::Retention;
use protocol::batch::Compression;
use raft::{FlushPolicy, Roll};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::time::Duration;
use table::{
    CLEANUP_POLICY, COMPRESSION_TYPE, DELETE_RETENTION_MS, FLUSH_MESSAGES, FLUSH_MS, FLUSH_POLICY,
    LIMIT_MAX, MAX_COMPACTION_LAG_MS, MAX_MESSAGE_BYTES, MESSAGE_TIMESTAMP_AFTER_MAX_MS,
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS, MESSAGE_TIMESTAMP_TYPE, MIN_CLEANABLE_DIRTY_RATIO,
    MIN_COMPACTION_LAG_MS, MIN_INSYNC_REPLICAS, RETENTION_BYTES, RETENTION_MS, SEGMENT_BYTES,
    SEGMENT_MS,
};

/// The settings of a topic: what was set, by its names in the table, and the values in force. They are parsed once,
/// when they are made.
#[derive(Debug, Clone)]
pub struct Settings {
    set: BTreeMap<String, String>,
    values: Values,
}

/// The values in force.
#[derive(Debug, Clone, Copy)]
struct Values {
    flush: FlushPolicy,
    roll: Roll,
    batch_bytes_max: usize,
    retention: Retention,
    cleaning: Option<Cleaning>,
    compaction_lag: CompactionLag,
    is_compacted_only: bool,
    compression: Option<Compression>,
    timestamp_type: TimestampType,
    timestamp_bounds: TimestampBounds,
    in_sync_min: usize,
}

/// How a partition's log is kept on a node: what can be changed while it is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tuning {
    /// When it is flushed.
    pub flush: FlushPolicy,
    /// When it begins a segment.
    pub roll: Roll,
}

/// The most bytes of a segment of commands. Such a log is purged to its last sealed segment, and what comes
/// after that is folded anew at a start: so this bounds both, however large segments of records are. A
/// checkpoint is written with each segment, so this is above what a coordinator's can have, 12 MiB.
const COMMAND_SEGMENT_BYTES_MAX: u64 = 16 << 20;

/// The size at which a segment ends even if `segment.bytes` is larger.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// The time after which a write is flushed even if `flush.ms` is larger.
const FLUSH_INTERVAL_MAX: Duration = Duration::from_hours(1);
/// The slowest link between brokers over which a forwarded batch must arrive before its request times out.
const TRANSFER_BYTES_PER_SECOND_MIN: usize = 2 << 20;

impl Tuning {
    /// How a log of commands is kept, the metadata's or a coordinator's, where segments have
    /// `segment_bytes`. What a group decided is never worth less than a record.
    pub fn of_commands(segment_bytes: u64) -> Self {
        let bytes = segment_bytes.min(COMMAND_SEGMENT_BYTES_MAX);
        Self { flush: FlushPolicy::Always, roll: Roll { bytes: Some(bytes), ms: None } }
    }
}

/// Whose time records have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampType {
    /// The time that the producer gave.
    CreateTime,
    /// The leader's, when it appends them.
    LogAppendTime,
}

/// How far from the leader's clock a record's timestamp may be, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampBounds {
    /// Earlier by so much.
    pub before: u64,
    /// Later by so much.
    pub after: u64,
}

impl TimestampBounds {
    /// Any time in the past.
    pub const ANY_BEFORE: u64 = u64::MAX >> 1;

    /// Whether a timestamp is within the bounds; one that is not set is.
    pub fn allow(self, timestamp: i64, now_ms: i64) -> bool {
        let ahead = i128::from(timestamp) - i128::from(now_ms);
        let is_old = self.before < Self::ANY_BEFORE && ahead < -i128::from(self.before);
        timestamp == -1 || !(is_old || ahead > i128::from(self.after))
    }
}

/// Checks names and values.
pub fn check<'a>(
    changes: impl IntoIterator<Item = (&'a String, Option<&'a String>)>,
) -> Result<(), Error> {
    changes.into_iter().try_for_each(|(name, value)| {
        let setting = Setting::named(name)?;
        value.map_or(Ok(()), |value| setting.check(value))
    })
}

impl Settings {
    /// Settings that were checked before they were proposed.
    pub fn of(checked: BTreeMap<String, String>) -> Self {
        Self { values: Values::of(&Texts(&checked)), set: checked }
    }

    /// With changes that were checked before they were proposed: `None` resets.
    #[must_use]
    pub fn with(&self, changes: &BTreeMap<String, Option<String>>) -> Self {
        let mut set = self.set.clone();
        for (name, value) in changes {
            match value {
                Some(value) => set.insert(name.clone(), value.clone()),
                None => set.remove(name),
            };
        }
        Self::of(set)
    }

    /// What was set: names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.set.iter()
    }

    /// The value in force, as text.
    pub fn value<'a>(&'a self, setting: &'a Setting) -> &'a str {
        Texts(&self.set).value(setting)
    }

    /// Whether the setting has its default because nothing was set.
    pub fn is_default(&self, setting: &Setting) -> bool {
        !self.set.contains_key(setting.name)
    }

    /// Whether each of `wanted` is in force.
    pub fn agrees_with(&self, wanted: &BTreeMap<String, String>) -> bool {
        wanted.iter().all(|(name, value)| {
            is_satisfied(name, Setting::named(name).ok().map(|setting| self.value(setting)), value)
        })
    }

    /// Checks the rules that involve more than one setting.
    pub(crate) fn check_consistent(&self) -> Result<(), Error> {
        let CompactionLag { min_ms, max_ms } = self.compaction_lag();
        let Some(max_ms) = max_ms.filter(|max_ms| *max_ms < min_ms) else { return Ok(()) };
        let message = format!(
            "{MIN_COMPACTION_LAG_MS}={min_ms} must not exceed {MAX_COMPACTION_LAG_MS}={max_ms}"
        );
        Err(Error::new(ErrorKind::InvalidSettings, message))
    }

    /// How the topic's logs are kept.
    pub fn tuning(&self) -> Tuning {
        Tuning { flush: self.flush(), roll: self.roll() }
    }

    /// When the topic's logs are flushed.
    pub fn flush(&self) -> FlushPolicy {
        self.values.flush
    }

    /// When the topic's logs begin a segment.
    pub fn roll(&self) -> Roll {
        self.values.roll
    }

    /// The most bytes a batch may have.
    pub fn batch_bytes_max(&self) -> usize {
        self.values.batch_bytes_max
    }

    /// The extra time that a request between brokers gets to carry the topic's largest batch. It is zero by default.
    pub(crate) fn transfer_time(&self) -> Duration {
        let seconds = self.batch_bytes_max() / TRANSFER_BYTES_PER_SECOND_MIN;
        Duration::from_secs(u32::try_from(seconds).unwrap_or(u32::MAX).into())
    }

    /// How much of the topic's partitions is kept, whatever its keys.
    pub fn retention(&self) -> Retention {
        self.values.retention
    }

    /// How the topic is compacted, if it is.
    pub fn cleaning(&self) -> Option<Cleaning> {
        self.values.cleaning
    }

    /// The bounds on the age at which records are compacted.
    pub fn compaction_lag(&self) -> CompactionLag {
        self.values.compaction_lag
    }

    /// Whether records go by compaction alone: then nobody trims, and a reader of what is gone goes on
    /// with what follows.
    pub fn is_compacted_only(&self) -> bool {
        self.values.is_compacted_only
    }

    /// The codec that batches have in the log, unless it is their producer's.
    pub fn compression(&self) -> Option<Compression> {
        self.values.compression
    }

    /// Whose time records have.
    pub fn timestamp_type(&self) -> TimestampType {
        self.values.timestamp_type
    }

    /// How far from the leader's clock a record's timestamp may be.
    pub fn timestamp_bounds(&self) -> TimestampBounds {
        self.values.timestamp_bounds
    }

    /// How many replicas must be in sync for a write by quorum.
    pub fn in_sync_min(&self) -> usize {
        self.values.in_sync_min
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::of(BTreeMap::new())
    }
}

impl PartialEq for Settings {
    fn eq(&self, other: &Self) -> bool {
        self.set == other.set
    }
}

impl Eq for Settings {}

impl Serialize for Settings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.set.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(Self::of)
    }
}

/// The settings as texts, each with its default.
struct Texts<'a>(&'a BTreeMap<String, String>);

impl<'a> Texts<'a> {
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

    /// A limit, if there is one. What cannot be read removes nothing.
    fn limit(&self, name: &'static str) -> Option<u64> {
        self.text(name).parse().ok()
    }
}

impl Values {
    fn of(texts: &Texts<'_>) -> Self {
        let size = |name| usize::try_from(texts.number(name)).unwrap_or(usize::MAX);
        let policy = texts.text(CLEANUP_POLICY);
        let is_compacted_only = policy == "compact";
        Self {
            flush: match texts.text(FLUSH_POLICY) {
                "os" => FlushPolicy::Os,
                "interval" => FlushPolicy::Interval {
                    every: Duration::from_millis(texts.number(FLUSH_MS)).min(FLUSH_INTERVAL_MAX),
                    messages: texts.number(FLUSH_MESSAGES),
                },
                // What cannot be read is as safe as can be.
                _ => FlushPolicy::Always,
            },
            roll: Roll {
                bytes: texts.limit(SEGMENT_BYTES).map(|bytes| bytes.min(SEGMENT_BYTES_MAX)),
                ms: Some(texts.number(SEGMENT_MS)),
            },
            batch_bytes_max: size(MAX_MESSAGE_BYTES),
            retention: if is_compacted_only || policy.is_empty() {
                Retention::default()
            } else {
                Retention { ms: texts.limit(RETENTION_MS), bytes: texts.limit(RETENTION_BYTES) }
            },
            cleaning: policy.split(',').any(|part| part == "compact").then(|| Cleaning {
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
    fn without_settings_a_topic_is_durable_and_takes_a_mebibyte() {
        let settings = Settings::default();
        assert_eq!(settings.flush(), FlushPolicy::Always);
        assert_eq!(settings.batch_bytes_max(), 1_048_588);
        assert_eq!(settings.compression(), None);
        assert_eq!(settings.timestamp_type(), TimestampType::CreateTime);
        assert_eq!(settings.in_sync_min(), 1);
        assert!(settings.cleaning().is_none());
    }

    #[test]
    fn a_timestamp_may_be_an_hour_ahead_and_as_old_as_it_likes() {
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
        let allowed = [-11, -10, 0, 1].map(|by| settings.timestamp_bounds().allow(now + by, now));
        assert_eq!(allowed, [false, true, true, false]);
    }

    #[test]
    fn an_interval_has_both_its_bounds() {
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
    fn records_are_kept_for_a_week_whatever_their_size() {
        let week = Retention { ms: Some(604_800_000), bytes: None };
        assert_eq!(Settings::default().retention(), week);
        let settings = settings(&[(RETENTION_MS, "-1"), (RETENTION_BYTES, "0")]);
        assert_eq!(settings.retention(), Retention { ms: None, bytes: Some(0) });
    }

    #[test]
    fn a_policy_says_what_goes() {
        let week = Retention { ms: Some(604_800_000), bytes: None };
        let rows = [
            ("delete", week, false, false),
            ("", Retention::default(), false, false),
            ("compact", Retention::default(), true, true),
            ("compact,delete", week, true, false),
            ("delete,compact", week, true, false),
        ];
        for (policy, retention, compacted, only) in rows {
            let settings = settings(&[(CLEANUP_POLICY, policy)]);
            let found = (settings.retention(), settings.cleaning().is_some());
            assert_eq!(found, (retention, compacted), "{policy}");
            assert_eq!(settings.is_compacted_only(), only, "{policy}");
        }
        let settings = settings(&[
            (CLEANUP_POLICY, "compact"),
            (MIN_CLEANABLE_DIRTY_RATIO, "0.25"),
            (DELETE_RETENTION_MS, "1500"),
        ]);
        let expected =
            Cleaning { dirty_ratio_min: 0.25, tombstones_kept: Duration::from_millis(1500) };
        assert_eq!(settings.cleaning(), Some(expected));
    }

    #[test]
    fn a_segment_is_as_the_broker_says_unless_the_topic_does() {
        let week = Some(604_800_000);
        assert_eq!(Settings::default().roll(), Roll { bytes: None, ms: week });
        let settings = settings(&[(SEGMENT_BYTES, "65536"), (SEGMENT_MS, "10")]);
        assert_eq!(settings.roll(), Roll { bytes: Some(65_536), ms: Some(10) });
    }

    #[test]
    fn a_segment_of_commands_is_small_however_large_those_of_records_are() {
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
    fn what_was_said_agrees_with_a_default_in_force() {
        let none = Settings::default();
        assert!(none.agrees_with(&BTreeMap::from([(FLUSH_POLICY.into(), "always".into())])));
        assert!(!none.agrees_with(&BTreeMap::from([(FLUSH_POLICY.into(), "os".into())])));
    }
}
