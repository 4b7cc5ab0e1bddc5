//! The settings of a queue. They are stored under the names of Kafka's group configuration.

use super::delivery_time::SCHEDULE_MS_MAX;
use crate::error::{Error, ErrorKind};
use crate::maps::CollectMap;
use protocol::TopicName;
use protocol::api::QueueConfig;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

/// The valid durations of a lock in milliseconds: up to 12 hours.
pub const LOCK_MS: RangeInclusive<u64> = 100..=12 * 3_600_000;
/// The longest delay or back-off in milliseconds: 7 days.
pub const DELAY_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// The maximum number of records of a partition that a queue has read and that are neither finished
/// nor delayed.
pub const UNFINISHED_MAX: u64 = 10_000;
/// The maximum length of a setting's value.
const VALUE_BYTES_MAX: usize = 255;

/// New values by setting name. `None` restores the default.
pub type SettingChanges = BTreeMap<String, Option<String>>;

/// The definition of one setting.
#[derive(Debug)]
pub struct QueueSetting {
    /// The name in Kafka's group configuration.
    pub name: &'static str,
    /// The name of the field in the HTTP API, if it has one.
    pub field: Option<&'static str>,
    /// The default value.
    pub default: &'static str,
    /// The valid values.
    pub kind: SettingType,
    /// A description for users.
    pub about: &'static str,
}

/// The values that a setting accepts.
#[derive(Debug)]
pub enum SettingType {
    /// An integer in the range.
    Number(RangeInclusive<u64>),
    /// `true` or `false`.
    Boolean,
    /// The name of a topic, or nothing.
    Topic,
    /// An [`InitialOffset`].
    InitialOffset,
    /// Only the default.
    Fixed,
}

macro_rules! settings {
    ($($constant:ident = $name:literal, $field:expr, $default:literal, $kind:expr, $about:literal;)*) => {
        /// The names of the settings.
        pub mod names {
            $(#[doc = $about] pub const $constant: &str = $name;)*
        }

        /// All settings of a queue.
        pub const QUEUE_SETTINGS: &[QueueSetting] = &[
            $(QueueSetting { name: $name, field: $field, default: $default, kind: $kind, about: $about },)*
        ];
    };
}

settings! {
    LOCK = "share.record.lock.duration.ms", Some("lock_ms"), "30000", SettingType::Number(LOCK_MS),
        "How long a received record stays locked";
    DELIVERIES_MAX = "share.delivery.count.limit", Some("deliveries_max"), "5", SettingType::Number(1..=10_000),
        "The number of failed deliveries after which a record is dead";
    LOCKS_MAX = "share.partition.max.record.locks", Some("locks_max"), "2000", SettingType::Number(1..=UNFINISHED_MAX),
        "The maximum number of locked records per partition";
    BACKOFF = "share.retry.backoff.ms", Some("backoff_ms"), "1000", SettingType::Number(0..=DELAY_MS_MAX),
        "The delay before the second delivery, which doubles with each further one";
    BACKOFF_MAX = "share.retry.backoff.max.ms", Some("backoff_max_ms"), "3600000", SettingType::Number(0..=DELAY_MS_MAX),
        "The upper bound of the back-off";
    DELAY = "share.delivery.delay.ms", Some("delay_ms"), "0", SettingType::Number(0..=SCHEDULE_MS_MAX),
        "How long after its timestamp a record is first delivered";
    ORDER_BY_KEY = "share.order.by.key.enable", Some("order_by_key"), "false", SettingType::Boolean,
        "Whether a record waits until the earlier records with its key are acknowledged or dead";
    DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name", Some("dead_letter_topic"), "", SettingType::Topic,
        "The topic that gets a copy of each dead record";
    DEAD_LETTER_COPY = "errors.deadletterqueue.copy.record.enable", None, "true", SettingType::Boolean,
        "Whether a dead letter has the key, value and headers of its record";
    INITIAL_OFFSET = "share.auto.offset.reset", None, "earliest", SettingType::InitialOffset,
        "Where the queue starts in a topic that a Kafka client subscribes it to";
    ISOLATION = "share.isolation.level", None, "read_committed", SettingType::Fixed,
        "Queues read committed records only";
    RENEWAL = "share.renew.acknowledge.enable", None, "true", SettingType::Boolean,
        "Whether workers may extend their locks";
    HEARTBEAT_INTERVAL = "share.heartbeat.interval.ms", None, "5000", SettingType::Number(100..=60_000),
        "The interval between the heartbeats of a Kafka client";
    SESSION_TIMEOUT = "share.session.timeout.ms", None, "45000", SettingType::Number(1000..=600_000),
        "The time without a heartbeat after which a Kafka client leaves the group";
}

/// Where a queue starts in a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum InitialOffset {
    /// At the log start offset.
    #[default]
    Earliest,
    /// At the last stable offset.
    Latest,
    /// At the first record that is at most this old (KIP-1106).
    Age(Duration),
}

impl FromStr for InitialOffset {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let age = || {
            let span: jiff::Span = text.strip_prefix("by_duration:")?.parse().ok()?;
            span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
        };
        match text {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            _ => age().map(Self::Age).ok_or(()),
        }
    }
}

impl QueueSetting {
    /// Returns the setting with this name.
    pub fn named(name: &str) -> Result<&'static Self, Error> {
        QUEUE_SETTINGS
            .iter()
            .find(|setting| setting.name == name)
            .ok_or_else(|| invalid(format!("a queue has no setting {:?}", format!("{name:.60}"))))
    }

    /// Describes the valid values.
    pub fn expected(&self) -> String {
        match &self.kind {
            SettingType::Number(range) => format!("{} to {}", range.start(), range.end()),
            SettingType::Boolean => "true or false".to_owned(),
            SettingType::Topic => "a topic name".to_owned(),
            SettingType::InitialOffset => {
                "earliest, latest, or an age such as by_duration:PT1H".to_owned()
            }
            SettingType::Fixed => self.default.to_owned(),
        }
    }

    /// Validates a value and returns its canonical form.
    fn check(&self, value: &str) -> Result<String, Error> {
        let value = value.trim();
        let lowercase = value.to_ascii_lowercase();
        let canonical = match &self.kind {
            _ if value.len() > VALUE_BYTES_MAX => None,
            SettingType::Number(range) => {
                value.parse::<u64>().ok().filter(|it| range.contains(it)).map(|it| it.to_string())
            }
            SettingType::Boolean => lowercase.parse::<bool>().is_ok().then_some(lowercase),
            SettingType::Topic => {
                (value.is_empty() || TopicName::new(value).is_ok()).then(|| value.to_owned())
            }
            SettingType::InitialOffset => [value.to_owned(), lowercase]
                .into_iter()
                .find(|spelling| spelling.parse::<InitialOffset>().is_ok()),
            SettingType::Fixed => (lowercase == self.default).then_some(lowercase),
        };
        canonical.ok_or_else(|| {
            let value = format!("{value:.60}");
            let expected = self.expected();
            invalid(format!("{} is {value:?}, but must be {expected}", self.label()))
        })
    }

    fn label(&self) -> String {
        self.field.map_or_else(|| self.name.to_owned(), |field| format!("{field} ({})", self.name))
    }
}

/// The settings of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, String>", into = "BTreeMap<String, String>")]
pub struct QueueSettings {
    overrides: BTreeMap<String, String>,
    /// How long a received record stays locked, in milliseconds.
    pub lock_ms: u64,
    /// The number of failed deliveries after which a record is dead.
    pub deliveries_max: u16,
    /// The maximum number of locked records per partition.
    pub locks_max: u64,
    backoff_ms: u64,
    backoff_max_ms: u64,
    /// How long after its timestamp a record is first delivered, in milliseconds.
    pub delay_ms: u64,
    /// Whether records with the same key are delivered one after another.
    pub order_by_key: bool,
    /// The topic that gets a copy of each dead record.
    pub dead_letter_topic: Option<TopicName>,
}

impl Default for QueueSettings {
    fn default() -> Self {
        BTreeMap::new().into()
    }
}

impl From<BTreeMap<String, String>> for QueueSettings {
    fn from(overrides: BTreeMap<String, String>) -> Self {
        Self {
            lock_ms: parse(&overrides, names::LOCK),
            deliveries_max: parse(&overrides, names::DELIVERIES_MAX),
            locks_max: parse(&overrides, names::LOCKS_MAX),
            backoff_ms: parse(&overrides, names::BACKOFF),
            backoff_max_ms: parse(&overrides, names::BACKOFF_MAX),
            delay_ms: parse(&overrides, names::DELAY),
            order_by_key: parse(&overrides, names::ORDER_BY_KEY),
            dead_letter_topic: overrides
                .get(names::DEAD_LETTER_TOPIC)
                .and_then(|name| TopicName::new(name).ok()),
            overrides,
        }
    }
}

impl From<QueueSettings> for BTreeMap<String, String> {
    fn from(settings: QueueSettings) -> Self {
        settings.overrides
    }
}

impl QueueSettings {
    /// Returns the settings that were set explicitly.
    pub fn overrides(&self) -> &BTreeMap<String, String> {
        &self.overrides
    }

    /// Returns the value of one of the [`names`].
    pub fn get<T: FromStr + Default>(&self, name: &str) -> T {
        parse(&self.overrides, name)
    }

    /// Returns whether each dead record has a whole copy in the dead-letter topic.
    pub fn keeps_dead_letters(&self) -> bool {
        self.dead_letter_topic.is_some() && self.get::<bool>(names::DEAD_LETTER_COPY)
    }

    /// Validates `changes` and returns the resulting settings.
    pub fn with(&self, changes: &SettingChanges) -> Result<Self, Error> {
        let mut overrides = self.overrides.clone();
        for (name, value) in changes {
            let setting = QueueSetting::named(name)?;
            match value {
                Some(value) => overrides.insert(name.clone(), setting.check(value)?),
                None => overrides.remove(name),
            };
        }
        let settings = Self::from(overrides);
        for (lower, upper) in [
            (names::BACKOFF, names::BACKOFF_MAX),
            (names::HEARTBEAT_INTERVAL, names::SESSION_TIMEOUT),
        ] {
            let low = settings.get::<u64>(lower);
            let high = settings.get::<u64>(upper);
            // The maximum caps the default back-off instead of conflicting with it.
            let is_capped = lower == names::BACKOFF && !settings.overrides.contains_key(lower);
            if low > high && !is_capped {
                let lower = QueueSetting::named(lower)?.label();
                let upper = QueueSetting::named(upper)?.label();
                return Err(invalid(format!("{lower} is {low}, but {upper} is only {high}")));
            }
        }
        Ok(settings)
    }

    /// Returns the changes that set the given fields of `config`, and restore the defaults of its
    /// other fields.
    pub fn changes_for(config: &QueueConfig) -> SettingChanges {
        let number = |value: Option<u64>| value.map(|value| value.to_string());
        let changes = [
            (names::LOCK, number(config.lock_ms)),
            (names::DELIVERIES_MAX, number(config.deliveries_max)),
            (names::LOCKS_MAX, number(config.locks_max)),
            (names::BACKOFF, number(config.backoff_ms)),
            (names::BACKOFF_MAX, number(config.backoff_max_ms)),
            (names::DEAD_LETTER_TOPIC, config.dead_letter_topic.clone()),
            (names::ORDER_BY_KEY, config.order_by_key.map(|value| value.to_string())),
        ];
        changes.into_iter().map(|(name, value)| (name.to_owned(), value)).collect_map()
    }

    /// Returns the settings in the form of the HTTP API.
    pub fn config(&self) -> QueueConfig {
        QueueConfig {
            lock_ms: Some(self.lock_ms),
            deliveries_max: Some(self.deliveries_max.into()),
            locks_max: Some(self.locks_max),
            backoff_ms: Some(self.backoff_ms),
            backoff_max_ms: Some(self.backoff_max_ms),
            dead_letter_topic: self.dead_letter_topic.as_ref().map(TopicName::to_string),
            order_by_key: Some(self.order_by_key),
        }
    }

    /// Returns the delay after the failure of delivery number `deliveries`. `jitter` is an
    /// arbitrary number. It adds up to a fifth, so that the records of different workers do not
    /// return at the same moment.
    pub(super) fn backoff_after(&self, deliveries: u16, jitter: u64) -> u64 {
        let factor = 2_u64.saturating_pow(deliveries.saturating_sub(1).into());
        let delay = self.backoff_ms.saturating_mul(factor);
        delay.saturating_add(jitter % (delay / 5 + 1)).min(self.backoff_max_ms)
    }
}

/// Parses a stored value or its default, both of which are valid.
fn parse<T: FromStr + Default>(overrides: &BTreeMap<String, String>, name: &str) -> T {
    let default = || QueueSetting::named(name).ok()?.default.parse().ok();
    overrides.get(name).and_then(|value| value.parse().ok()).or_else(default).unwrap_or_default()
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::InvalidSettings, message)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn settings(values: &[(&str, &str)]) -> Result<QueueSettings, Error> {
        let changes =
            values.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned())));
        QueueSettings::default().with(&changes.collect())
    }

    #[test]
    fn every_default_is_valid() {
        for setting in QUEUE_SETTINGS {
            assert_eq!(setting.check(setting.default).unwrap(), setting.default);
        }
    }

    #[test]
    fn an_invalid_setting_is_rejected_with_the_valid_values() {
        for (name, value, reason) in [
            (names::LOCK, "5", "must be 100 to 43200000"),
            (names::ISOLATION, "read_uncommitted", "must be read_committed"),
            (names::INITIAL_OFFSET, "by_duration:-PT1H", "by_duration:PT1H"),
            (names::BACKOFF, "3600001", "is only 3600000"),
            ("a\nb", "1", "no setting \"a\\nb\""),
        ] {
            let message = settings(&[(name, value)]).unwrap_err().message;
            assert!(message.ends_with(reason), "{message}");
        }
        assert_eq!("by_duration:P1DT1H".parse(), Ok(InitialOffset::Age(Duration::from_hours(25))));
    }

    #[test]
    fn the_backoff_doubles_up_to_its_maximum() {
        assert_eq!(settings(&[(names::BACKOFF_MAX, "500")]).unwrap().backoff_after(1, 0), 500);
        let settings = settings(&[(names::BACKOFF, "100"), (names::BACKOFF_MAX, "500")]).unwrap();
        assert_eq!(
            [1, 2, 3, 4, 9999].map(|n| settings.backoff_after(n, 0)),
            [100, 200, 400, 500, 500]
        );
        assert!((0..100).all(|jitter| (100..=120).contains(&settings.backoff_after(1, jitter))));
    }
}
