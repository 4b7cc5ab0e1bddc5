//! The table of topic settings. Settings that exist in Kafka use its names, values and defaults.

use super::syntax;
use crate::config::nearest;
use crate::config::units::{self, Quantity};
use crate::error::{Error, ErrorKind};
use protocol::levels::DECLARED_SETTINGS_LEVEL;

/// The definition of a topic setting.
#[derive(Debug)]
pub struct Setting {
    /// The name of the setting, as in Kafka.
    pub name: &'static str,
    /// The value that applies if none is set.
    pub default: &'static str,
    /// The description of the setting, including its unit and bounds.
    pub documentation: &'static str,
    values: AllowedSettingValues,
}

/// The values that a setting accepts.
#[derive(Debug)]
enum AllowedSettingValues {
    Boolean,
    OneOf(&'static [&'static str]),
    Number {
        min: u64,
        max: u64,
    },
    /// A comma-separated list of these, which may be empty.
    ListOf(&'static [&'static str]),
    /// A number, or -1 for the broker's setting.
    NumberOrBroker {
        min: u64,
        max: u64,
    },
    /// Any number below 2^63, or -1 for no limit.
    Limit,
    /// Any number below 2^63, where every negative number means no limit.
    SignedLimit,
    /// A limit, or -2 for the limit of the whole log.
    LocalLimit,
    /// A decimal fraction from 0 to 1.
    Ratio,
    /// The name of a rack, which may be empty.
    Rack,
}

pub(super) const ACKS_ONE_POLICY: &str = "acks.one.policy";
pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(super) const COMPRESSION_TYPE: &str = "compression.type";
pub(super) const DELETE_RETENTION_MS: &str = "delete.retention.ms";
pub(super) const FLUSH_MESSAGES: &str = "flush.messages";
pub(super) const FLUSH_MS: &str = "flush.ms";
pub(super) const FLUSH_POLICY: &str = "flush.policy";
pub(super) const IDEMPOTENCY_WINDOW_MS: &str = "idempotency.window.ms";
pub(super) const KEY_INDEX: &str = "key.index";
pub(super) const KEY_SCHEMA_VALIDATION: &str = "confluent.key.schema.validation";
pub(super) const LEADER_RACK: &str = "leader.rack";
pub(super) const LOCAL_RETENTION_BYTES: &str = "local.retention.bytes";
pub(super) const LOCAL_RETENTION_MS: &str = "local.retention.ms";
pub(super) const MAX_COMPACTION_LAG_MS: &str = "max.compaction.lag.ms";
pub(super) const MAX_DECOMPRESSED_BYTES: &str = "max.decompressed.message.bytes";
pub(super) const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
pub(super) const MESSAGE_TIMESTAMP_AFTER_MAX_MS: &str = "message.timestamp.after.max.ms";
pub(super) const MESSAGE_TIMESTAMP_BEFORE_MAX_MS: &str = "message.timestamp.before.max.ms";
pub(super) const MESSAGE_TIMESTAMP_TYPE: &str = "message.timestamp.type";
pub(super) const MIN_CLEANABLE_DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
pub(super) const MIN_COMPACTION_LAG_MS: &str = "min.compaction.lag.ms";
pub(super) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
pub(super) const REMOTE_COPY_DISABLE: &str = "remote.log.copy.disable";
pub(super) const REMOTE_DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
pub(super) const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
pub(super) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const RETENTION_MS: &str = "retention.ms";
pub const SCHEMA_REGISTRY_BUILTIN: &str = "schema.registry.builtin";
pub(super) const SEGMENT_BYTES: &str = "segment.bytes";
pub(super) const SEGMENT_MS: &str = "segment.ms";
pub(super) const VALUE_SCHEMA_VALIDATION: &str = "confluent.value.schema.validation";

/// The settings of tiered storage.
pub const TIER_SETTINGS: [&str; 5] = [
    LOCAL_RETENTION_BYTES,
    LOCAL_RETENTION_MS,
    REMOTE_COPY_DISABLE,
    REMOTE_DELETE_ON_DISABLE,
    REMOTE_STORAGE_ENABLE,
];

/// The value of a local limit that equals the limit of the whole log.
pub(super) const AS_TOTAL: &str = "-2";
/// The value for "no limit", as in Kafka. For `NumberOrBroker` it selects the broker's setting.
const UNSET: &str = "-1";
/// The largest limit. Kafka stores limits as signed 64-bit integers.
pub(super) const LIMIT_MAX: u64 = u64::MAX >> 1;
/// The largest value of a setting that Kafka keeps in a signed 32-bit integer.
const INT_MAX: u64 = (1 << 31) - 1;

/// The upper bound of `max.message.bytes`. A batch must fit in one peer frame and, Base64-encoded,
/// in one HTTP body.
pub const BATCH_BYTES_MAX: u64 = 32 << 20;
/// The upper bound and the default of `max.decompressed.message.bytes`, as in Kafka.
pub(super) const DECOMPRESSED_RECORD_BYTES_MAX: u64 = INT_MAX - 8;
/// The lower bound of `segment.bytes`. Each segment costs extra files, state rows and syncs.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// The maximum length of `leader.rack`.
const RACK_BYTES_MAX: usize = 255;

/// All topic settings, sorted by name.
pub const TABLE: &[Setting] = &[
    Setting {
        name: ACKS_ONE_POLICY,
        default: "quorum",
        documentation: "When a Kafka producer with acks=1 gets its response: quorum (once a majority of the replicas \
                        has the records) or leader (once the leader has them; a change of leader can then lose \
                        acknowledged records).",
        values: AllowedSettingValues::OneOf(&["quorum", "leader"]),
    },
    Setting {
        name: CLEANUP_POLICY,
        default: "delete",
        documentation: "How old records are removed: delete (by retention.ms and retention.bytes), compact (keep \
                        the latest record of each key; records require keys and are not removed by age or \
                        size), compact,delete (both), or empty (keep all records).",
        values: AllowedSettingValues::ListOf(&["compact", "delete"]),
    },
    Setting {
        name: COMPRESSION_TYPE,
        default: "producer",
        documentation: "The compression of stored batches: producer (keep the producer's codec), or uncompressed, \
                        gzip, snappy, lz4 or zstd (the leader re-encodes batches that use another codec).",
        values: AllowedSettingValues::OneOf(&[
            "producer",
            "uncompressed",
            "gzip",
            "snappy",
            "lz4",
            "zstd",
        ]),
    },
    Setting {
        name: KEY_SCHEMA_VALIDATION,
        default: "false",
        documentation: "Whether a batch is rejected with INVALID_RECORD if a key is not null and lacks the id of a \
                        schema of the subject TOPIC-key: true or false.",
        values: AllowedSettingValues::Boolean,
    },
    Setting {
        name: VALUE_SCHEMA_VALIDATION,
        default: "false",
        documentation: "Whether a batch is rejected with INVALID_RECORD if a value is not null and lacks the id of a \
                        schema of the subject TOPIC-value: true or false.",
        values: AllowedSettingValues::Boolean,
    },
    Setting {
        name: DELETE_RETENTION_MS,
        default: "86400000",
        documentation: "With cleanup.policy=compact: the minimum time, in milliseconds, that a tombstone (a key \
                        without a value) is retained after it is first compacted, so that consumers that lag \
                        by less still see the deletion. The default also waits for active groups; a value that is \
                        set does not. 0 to 9223372036854775807.",
        values: AllowedSettingValues::Number { min: 0, max: LIMIT_MAX },
    },
    Setting {
        name: FLUSH_MESSAGES,
        default: "10000",
        documentation: "With flush.policy=interval: the maximum number of records between two flushes. 1 to \
                        9223372036854775807.",
        values: AllowedSettingValues::Number { min: 1, max: LIMIT_MAX },
    },
    Setting {
        name: FLUSH_MS,
        default: "1000",
        documentation: "With flush.policy=interval: the maximum time between a write and its flush, in milliseconds. \
                        0 to 9223372036854775807. A write is flushed within an hour even if the value is larger.",
        values: AllowedSettingValues::Number { min: 0, max: LIMIT_MAX },
    },
    Setting {
        name: FLUSH_POLICY,
        default: "always",
        documentation: "When a replica acknowledges a write: always (after flushing it to disk), interval (after \
                        writing it; flush.ms and flush.messages control flushing), or os (after writing it; \
                        the operating system controls flushing).",
        values: AllowedSettingValues::OneOf(&["always", "interval", "os"]),
    },
    Setting {
        name: IDEMPOTENCY_WINDOW_MS,
        default: "600000",
        documentation: "The minimum time, in milliseconds, for which a partition recognizes the retry of a request \
                        with an Idempotency-Key or a producer id, at any rate of writes. 1000 to 604800000.",
        values: AllowedSettingValues::Number { min: 1000, max: 604_800_000 },
    },
    Setting {
        name: KEY_INDEX,
        default: "auto",
        documentation: "When the replicas keep the index that requests by key need: auto (from such a request until \
                        a week has passed without one) or always (so that none waits for it to be built).",
        values: AllowedSettingValues::OneOf(&["auto", "always"]),
    },
    Setting {
        name: LEADER_RACK,
        default: "",
        documentation: "The rack whose replicas lead the topic's partitions while they are in sync, as set by a \
                        broker's --rack. At most 255 bytes, or empty for no preference.",
        values: AllowedSettingValues::Rack,
    },
    Setting {
        name: LOCAL_RETENTION_BYTES,
        default: "-2",
        documentation: "With remote.storage.enable=true: the minimum number of bytes per partition that replicas keep \
                        on their disks. At most retention.bytes; -1 for no limit, or -2 for retention.bytes.",
        values: AllowedSettingValues::LocalLimit,
    },
    Setting {
        name: LOCAL_RETENTION_MS,
        default: "-2",
        documentation: "With remote.storage.enable=true: the minimum time that replicas keep a record on their disks, \
                        in milliseconds. At most retention.ms; -1 for no limit, or -2 for retention.ms.",
        values: AllowedSettingValues::LocalLimit,
    },
    Setting {
        name: MAX_COMPACTION_LAG_MS,
        default: "9223372036854775807",
        documentation: "With cleanup.policy=compact: the maximum time, in milliseconds, between the append of a \
                        record and the compaction that removes the earlier records of its key, regardless of \
                        min.cleanable.dirty.ratio, of whether the segment is full, and of queues. 1 to \
                        9223372036854775807, and at least min.compaction.lag.ms.",
        values: AllowedSettingValues::Number { min: 1, max: LIMIT_MAX },
    },
    Setting {
        name: MAX_DECOMPRESSED_BYTES,
        default: "2147483639",
        documentation: "The maximum size of one record of a compressed batch after decompression, in bytes. \
                        1 to 2147483639.",
        values: AllowedSettingValues::Number { min: 1, max: DECOMPRESSED_RECORD_BYTES_MAX },
    },
    Setting {
        name: MAX_MESSAGE_BYTES,
        default: "1048588",
        documentation: "The maximum size of a record batch after compression, in bytes. 0 to 33554432.",
        values: AllowedSettingValues::Number { min: 0, max: BATCH_BYTES_MAX },
    },
    Setting {
        name: MESSAGE_TIMESTAMP_AFTER_MAX_MS,
        default: "3600000",
        documentation: "With message.timestamp.type=CreateTime: the maximum time, in milliseconds, by which a \
                        record's timestamp may be ahead of the leader's clock. A later timestamp is rejected \
                        with INVALID_TIMESTAMP. 0 to 9223372036854775807.",
        values: AllowedSettingValues::Number { min: 0, max: LIMIT_MAX },
    },
    Setting {
        name: MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
        default: "9223372036854775807",
        documentation: "With message.timestamp.type=CreateTime: the maximum time, in milliseconds, by which a \
                        record's timestamp may be behind the leader's clock. An earlier timestamp is rejected \
                        with INVALID_TIMESTAMP. 0 to 9223372036854775807.",
        values: AllowedSettingValues::Number { min: 0, max: LIMIT_MAX },
    },
    Setting {
        name: MESSAGE_TIMESTAMP_TYPE,
        default: "CreateTime",
        documentation: "The source of record timestamps: CreateTime (set by the producer) or LogAppendTime (set by \
                        the leader when it appends the record).",
        values: AllowedSettingValues::OneOf(&["CreateTime", "LogAppendTime"]),
    },
    Setting {
        name: MIN_CLEANABLE_DIRTY_RATIO,
        default: "0.5",
        documentation: "With cleanup.policy=compact: a partition is compacted once this fraction of the bytes in \
                        its sealed segments was written after the last compaction. 0 to 1.",
        values: AllowedSettingValues::Ratio,
    },
    Setting {
        name: MIN_COMPACTION_LAG_MS,
        default: "0",
        documentation: "With cleanup.policy=compact: the minimum time, in milliseconds, between the append of a \
                        record and its compaction, so that a consumer that lags by less reads every record. 0 to \
                        9223372036854775807.",
        values: AllowedSettingValues::Number { min: 0, max: LIMIT_MAX },
    },
    Setting {
        name: MIN_INSYNC_REPLICAS,
        default: "1",
        documentation: "With acks=quorum, or acks=all in Kafka: the minimum number of in-sync replicas, including the \
                        leader; 1 or more. With fewer, a write is rejected with 503 NOT_ENOUGH_REPLICAS and not \
                        appended. A write is acknowledged by a majority regardless of this value. A value above \
                        the replication factor rejects every such write.",
        values: AllowedSettingValues::Number { min: 1, max: INT_MAX },
    },
    Setting {
        name: REMOTE_COPY_DISABLE,
        default: "false",
        documentation: "With remote.storage.enable=true: whether uploads are stopped, while uploaded records stay \
                        readable: true or false. The local limits must then equal those of the whole log.",
        values: AllowedSettingValues::Boolean,
    },
    Setting {
        name: REMOTE_DELETE_ON_DISABLE,
        default: "false",
        documentation: "Whether remote.storage.enable may be set to false, which deletes the records that are no \
                        longer on the disks: true or false.",
        values: AllowedSettingValues::Boolean,
    },
    Setting {
        name: REMOTE_STORAGE_ENABLE,
        default: "false",
        documentation: "Whether sealed segments are uploaded to the brokers' --tier-location: true or false. A \
                        compacted topic cannot be tiered.",
        values: AllowedSettingValues::Boolean,
    },
    Setting {
        name: RETENTION_BYTES,
        default: UNSET,
        documentation: "The minimum number of bytes retained per partition. Whole segments beyond it are deleted, \
                        oldest first. 0 to 9223372036854775807, or -1 for no limit.",
        values: AllowedSettingValues::SignedLimit,
    },
    Setting {
        name: RETENTION_MS,
        default: "604800000",
        documentation: "The minimum time that a record is retained, in milliseconds, measured from its append and \
                        not from its timestamp. A segment is deleted once its newest record is older than this. \
                        The default waits for active groups and unfinished jobs; a value that is set does not. \
                        0 to 9223372036854775807, or -1 for no limit.",
        values: AllowedSettingValues::Limit,
    },
    Setting {
        name: SCHEMA_REGISTRY_BUILTIN,
        default: "false",
        documentation: "Only for the topic _schemas: whether the built-in schema registry owns it. While this is \
                        true, clients cannot write to the topic or delete it, and its compaction is suspended.",
        values: AllowedSettingValues::Boolean,
    },
    Setting {
        name: SEGMENT_BYTES,
        default: UNSET,
        documentation: "The size, in bytes, at which a partition rolls to a new segment. Retention and compaction \
                        work on whole segments. 65536 to 2147483647, although segments are capped at 1 GiB, or \
                        -1 for the broker's --segment-bytes.",
        values: AllowedSettingValues::NumberOrBroker { min: SEGMENT_BYTES_MIN, max: INT_MAX },
    },
    Setting {
        name: SEGMENT_MS,
        default: "604800000",
        documentation: "A partition rolls to a new segment when a record is this many milliseconds newer than the \
                        segment's first record, even if the segment is not full, so that retention and compaction \
                        also apply to low-volume topics. 1 to 9223372036854775807.",
        values: AllowedSettingValues::Number { min: 1, max: LIMIT_MAX },
    },
];

impl Setting {
    /// Returns the setting with this name, or an error that suggests the most similar name.
    pub fn named(name: &str) -> Result<&'static Self, Error> {
        TABLE.iter().find(|setting| setting.name == name).ok_or_else(|| {
            let suggestion = nearest(name, TABLE.iter().map(|setting| setting.name))
                .map_or_else(String::new, |suggestion| format!("; did you mean {suggestion}?"));
            Error::new(ErrorKind::UnknownSetting, format!("no setting {name:?}{suggestion}"))
        })
    }

    /// Validates a value. The error names the setting, the value and the bounds.
    pub fn check(&self, value: &str) -> Result<(), Error> {
        self.canonical(value).map(drop)
    }

    /// Returns the spelling in which a value is stored, such as `compact,delete` for
    /// `compact, delete`, or `1000` for `1s`.
    ///
    /// # Errors
    ///
    /// Fails if the setting does not accept the value. The message names the setting, the value and
    /// the bounds.
    pub fn canonical(&self, value: &str) -> Result<String, Error> {
        self.values.canonical(&units::plain_number(self.name, value)).ok_or_else(|| {
            let units = Quantity::of_setting(self.name).map(|quantity| {
                format!("; a value may have a unit, as in {}", quantity.examples())
            });
            let expected = self.values.describe();
            let units = units.unwrap_or_default();
            let message = format!("{}={value:?}: expected {expected}{units}", self.name);
            Error::new(ErrorKind::InvalidSettings, message)
        })
    }

    /// Returns whether Kafka would accept this spelling of a value. It knows no units.
    pub(super) fn is_kafka_spelling(&self, value: &str) -> bool {
        self.values.canonical(value).is_some()
    }

    /// Returns the feature level that a cluster needs to store the setting.
    pub(super) fn level(&self) -> u32 {
        match self.name {
            MAX_DECOMPRESSED_BYTES => DECLARED_SETTINGS_LEVEL,
            _ => 1,
        }
    }
}

impl AllowedSettingValues {
    fn canonical(&self, value: &str) -> Option<String> {
        let number = syntax::integer(value);
        let within = |min: u64, max: u64| {
            let number = u64::try_from(number?).ok()?;
            (min..=max).contains(&number).then(|| number.to_string())
        };
        let unset = |is_unset: bool| is_unset.then(|| UNSET.to_owned());
        match self {
            Self::Boolean => syntax::boolean(value).map(|value| value.to_string()),
            Self::OneOf(allowed) => {
                let value = syntax::trim(value);
                allowed.contains(&value).then(|| value.to_owned())
            }
            Self::ListOf(allowed) => {
                let mut items = Vec::new();
                for item in syntax::list(value) {
                    if !allowed.contains(&item) {
                        return None;
                    }
                    if !items.contains(&item) {
                        items.push(item);
                    }
                }
                Some(items.join(","))
            }
            Self::Number { min, max } => within(*min, *max),
            Self::NumberOrBroker { min, max } => {
                within(*min, *max).or_else(|| unset(number? == -1))
            }
            Self::Limit => within(0, LIMIT_MAX).or_else(|| unset(number? == -1)),
            Self::SignedLimit => within(0, LIMIT_MAX).or_else(|| unset(number? < 0)),
            Self::LocalLimit => number.filter(|number| *number >= -2).map(|it| it.to_string()),
            Self::Rack => {
                let rack = syntax::trim(value);
                let is_valid = rack.len() <= RACK_BYTES_MAX && !rack.contains(char::is_control);
                is_valid.then(|| rack.to_owned())
            }
            Self::Ratio => {
                let (text, ratio) = syntax::decimal(value)?;
                (0.0..=1.0).contains(&ratio).then(|| text.to_owned())
            }
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Boolean => "true or false".into(),
            Self::OneOf(allowed) => format!("one of {}", allowed.join(" ")),
            Self::Number { min, max } => format!("a number from {min} to {max}"),
            Self::NumberOrBroker { min, max } => {
                format!("a number from {min} to {max}, or {UNSET} for the broker's setting")
            }
            Self::ListOf(allowed) => format!("a comma-separated list of {}", allowed.join(" and ")),
            Self::Limit | Self::SignedLimit => {
                format!("a number from 0 to {LIMIT_MAX}, or {UNSET} for no limit")
            }
            Self::Rack => {
                format!("a rack of at most {RACK_BYTES_MAX} bytes without control characters")
            }
            Self::LocalLimit => {
                format!(
                    "a number from 0 to {LIMIT_MAX}, {UNSET} for no limit, or {AS_TOTAL} for that of the whole log"
                )
            }
            Self::Ratio => "a decimal fraction from 0 to 1".into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_is_valid_for_its_setting() {
        for setting in TABLE {
            setting.check(setting.default).unwrap();
            assert!(setting.documentation.ends_with('.'), "{}", setting.name);
        }
        assert!(TABLE.is_sorted_by_key(|setting| setting.name));
    }

    #[test]
    fn an_unknown_setting_error_suggests_the_closest_name() {
        let error = Setting::named("flush.polcy").unwrap_err();
        assert_eq!(error.kind, ErrorKind::UnknownSetting);
        assert!(error.message.contains("flush.policy"), "{error}");
    }

    #[test]
    fn an_invalid_value_is_rejected_with_its_name_and_value() {
        for (name, value) in [
            (MAX_COMPACTION_LAG_MS, "0"),
            (MAX_MESSAGE_BYTES, "33554433"),
            (MAX_MESSAGE_BYTES, "-1"),
            (FLUSH_MS, "-1"),
            (FLUSH_MESSAGES, "many"),
            (FLUSH_POLICY, "never"),
            (RETENTION_MS, "-2"),
            (RETENTION_BYTES, "9223372036854775808"),
            (RETENTION_BYTES, "1k"),
            (CLEANUP_POLICY, "compacted"),
            (CLEANUP_POLICY, "compact,"),
            (CLEANUP_POLICY, "Compact"),
            (RETENTION_MS, "1 000"),
            (COMPRESSION_TYPE, "none"),
            (DELETE_RETENTION_MS, "-1"),
            (MESSAGE_TIMESTAMP_AFTER_MAX_MS, "-1"),
            (MESSAGE_TIMESTAMP_BEFORE_MAX_MS, "9223372036854775808"),
            (MESSAGE_TIMESTAMP_TYPE, "createtime"),
            (MIN_CLEANABLE_DIRTY_RATIO, "1.1"),
            (MIN_CLEANABLE_DIRTY_RATIO, "-0.1"),
            (MIN_CLEANABLE_DIRTY_RATIO, "NaN"),
            (MIN_INSYNC_REPLICAS, "0"),
            (MIN_INSYNC_REPLICAS, "2147483648"),
            (SEGMENT_BYTES, "65535"),
            (SEGMENT_BYTES, "2147483648"),
            (SEGMENT_BYTES, "-2"),
            (SEGMENT_MS, "0"),
            (SEGMENT_MS, "-1"),
        ] {
            let error = Setting::named(name).unwrap().check(value).unwrap_err();
            assert_eq!(error.kind, ErrorKind::InvalidSettings);
            assert!(error.message.contains(name) && error.message.contains(value), "{error}");
        }
    }

    #[test]
    fn every_spelling_that_kafka_accepts_has_one_canonical_value() {
        for (name, value, canonical) in [
            (ACKS_ONE_POLICY, " leader", "leader"),
            (CLEANUP_POLICY, " compact , delete ", "compact,delete"),
            (CLEANUP_POLICY, "compact,compact", "compact"),
            (CLEANUP_POLICY, " ", ""),
            (COMPRESSION_TYPE, "\tgzip\n", "gzip"),
            (FLUSH_MESSAGES, "1000000001", "1000000001"),
            (FLUSH_MS, "0", "0"),
            (FLUSH_MS, "12345678", "12345678"),
            (LEADER_RACK, " zone-a ", "zone-a"),
            (MAX_COMPACTION_LAG_MS, "100", "100"),
            (MAX_MESSAGE_BYTES, "0", "0"),
            (MAX_MESSAGE_BYTES, "8388608", "8388608"),
            (MAX_MESSAGE_BYTES, "8388609", "8388609"),
            (MIN_CLEANABLE_DIRTY_RATIO, " 0.5d", "0.5"),
            (MIN_INSYNC_REPLICAS, "6", "6"),
            (RETENTION_BYTES, "-5", "-1"),
            (RETENTION_MS, " 1000", "1000"),
            (RETENTION_MS, "+007", "7"),
            (RETENTION_MS, "-01", "-1"),
            (RETENTION_MS, "-0", "0"),
            (SEGMENT_BYTES, " -1", "-1"),
            (SEGMENT_BYTES, "2147483647", "2147483647"),
        ] {
            let setting = Setting::named(name).unwrap();
            assert_eq!(setting.canonical(value).unwrap(), canonical, "{name}={value:?}");
        }
    }

    #[test]
    fn a_value_with_a_unit_is_stored_as_a_number_within_the_same_bounds() {
        let canonical = |name, value| Setting::named(name).unwrap().canonical(value);
        assert_eq!(canonical(RETENTION_MS, "7d").unwrap(), "604800000");
        assert_eq!(canonical(RETENTION_BYTES, "10GB").unwrap(), "10000000000");
        for (name, value) in [(MAX_MESSAGE_BYTES, "33MiB"), (SEGMENT_MS, "0s"), (FLUSH_MS, "1MB")] {
            let error = canonical(name, value).unwrap_err();
            assert!(error.message.contains(&format!("{name}={value:?}")), "{error}");
        }
    }

    #[test]
    fn a_value_within_bounds_is_accepted() {
        for (name, value) in [
            (CLEANUP_POLICY, "compact"),
            (CLEANUP_POLICY, "delete,compact"),
            (COMPRESSION_TYPE, "zstd"),
            (MESSAGE_TIMESTAMP_TYPE, "LogAppendTime"),
            (MIN_CLEANABLE_DIRTY_RATIO, "0"),
            (MIN_CLEANABLE_DIRTY_RATIO, "0.01"),
            (SEGMENT_BYTES, "-1"),
            (SEGMENT_BYTES, "65536"),
            (SEGMENT_MS, "1"),
            (RETENTION_MS, "-1"),
        ] {
            Setting::named(name).unwrap().check(value).unwrap();
        }
    }
}
