//! Kafka's topic settings that have no effect in Ottla.
//!
//! Tools that copy a topic set all of its settings, so these are validated and accepted, and kept
//! only as [notes](super::declared). A value that promises behaviour which Ottla does not have is
//! rejected.

use super::syntax;
use crate::config::units;
use crate::error::{Error, ErrorKind};

/// A setting that is accepted and has no effect.
#[derive(Debug)]
pub struct IgnoredSetting {
    name: &'static str,
    values: IgnoredSettingValues,
}

/// The values that an ignored setting accepts.
#[derive(Debug, Clone, Copy)]
enum IgnoredSettingValues {
    Any,
    Boolean,
    /// Only `false`; the text gives the reason.
    False(&'static str),
    /// An integer in this inclusive range.
    Integer(i64, i64),
    /// `*`, or a list of `PARTITION:BROKER`.
    Replicas,
}

const INT_MAX: i64 = (1 << 31) - 1;

const fn ignored(name: &'static str, values: IgnoredSettingValues) -> IgnoredSetting {
    IgnoredSetting { name, values }
}

/// The settings, sorted by name. The two that begin with `message.` exist in Kafka 3 only.
const IGNORED: &[IgnoredSetting] = &[
    ignored("compression.gzip.level", IgnoredSettingValues::Integer(-1, 9)),
    ignored("compression.lz4.level", IgnoredSettingValues::Integer(1, 17)),
    ignored("compression.zstd.level", IgnoredSettingValues::Integer(-131_072, 22)),
    ignored("errors.deadletterqueue.group.enable", IgnoredSettingValues::Boolean),
    ignored("file.delete.delay.ms", IgnoredSettingValues::Integer(0, i64::MAX)),
    ignored("follower.replication.throttled.replicas", IgnoredSettingValues::Replicas),
    ignored("index.interval.bytes", IgnoredSettingValues::Integer(0, INT_MAX)),
    ignored("internal.segment.bytes", IgnoredSettingValues::Integer(0, INT_MAX)),
    ignored("leader.replication.throttled.replicas", IgnoredSettingValues::Replicas),
    ignored("message.downconversion.enable", IgnoredSettingValues::Boolean),
    ignored("message.format.version", IgnoredSettingValues::Any),
    ignored("preallocate", IgnoredSettingValues::Boolean),
    ignored("remote.copy.lag.bytes", IgnoredSettingValues::Integer(-1, i64::MAX)),
    ignored("remote.copy.lag.ms", IgnoredSettingValues::Integer(-1, i64::MAX)),
    ignored("segment.index.bytes", IgnoredSettingValues::Integer(4, INT_MAX)),
    ignored("segment.jitter.ms", IgnoredSettingValues::Integer(0, i64::MAX)),
    ignored(
        "unclean.leader.election.enable",
        IgnoredSettingValues::False("a replica that lacks committed records is never elected"),
    ),
];

impl IgnoredSetting {
    /// Returns the ignored setting with this name, if there is one.
    pub fn named(name: &str) -> Option<&'static Self> {
        IGNORED.iter().find(|setting| setting.name == name)
    }

    /// Returns whether the value is a list.
    pub fn is_list(&self) -> bool {
        matches!(self.values, IgnoredSettingValues::Replicas)
    }

    /// Checks a value. The error names the setting, the value and what is accepted.
    pub(super) fn check(&self, value: &str) -> Result<(), Error> {
        let (is_valid, accepted) = match self.values {
            IgnoredSettingValues::Any => return Ok(()),
            IgnoredSettingValues::Boolean => {
                (syntax::boolean(value).is_some(), "true or false".to_owned())
            }
            IgnoredSettingValues::False(reason) => {
                (syntax::boolean(value) == Some(false), format!("only false, because {reason}"))
            }
            IgnoredSettingValues::Integer(min, max) => (
                syntax::integer(&units::plain_number(self.name, value))
                    .is_some_and(|number| (min..=max).contains(&number)),
                format!("a number from {min} to {max}"),
            ),
            IgnoredSettingValues::Replicas => (
                syntax::trim(value) == "*" || syntax::list(value).all(is_replica),
                "* or a comma-separated list of PARTITION:BROKER".to_owned(),
            ),
        };
        if is_valid {
            return Ok(());
        }
        let message = format!("{}={value:?}: expected {accepted}", self.name);
        Err(Error::new(ErrorKind::InvalidSettings, message))
    }
}

fn is_replica(item: &str) -> bool {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let parts = item.split_once(':');
    item.is_empty()
        || parts.is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::settings::Setting;

    fn check(name: &str, value: &str) -> Result<(), Error> {
        IgnoredSetting::named(name).unwrap().check(value)
    }

    #[test]
    fn no_stored_setting_is_ignored() {
        assert!(IGNORED.iter().all(|setting| Setting::named(setting.name).is_err()));
        assert!(IGNORED.is_sorted_by_key(|setting| setting.name));
    }

    #[test]
    fn values_that_kafka_accepts_are_accepted() {
        for (name, value) in [
            ("preallocate", " TRUE"),
            ("unclean.leader.election.enable", "False"),
            ("leader.replication.throttled.replicas", ""),
            ("leader.replication.throttled.replicas", "*"),
            ("leader.replication.throttled.replicas", "0:1, 1:2"),
        ] {
            check(name, value).unwrap();
        }
    }

    #[test]
    fn malformed_values_and_unsupported_features_are_rejected() {
        for (name, value, reason) in [
            ("preallocate", "yes", "true or false"),
            ("segment.jitter.ms", "-1", "from 0"),
            ("leader.replication.throttled.replicas", "x", "PARTITION:BROKER"),
            ("unclean.leader.election.enable", "True", "never elected"),
        ] {
            let error = check(name, value).unwrap_err();
            assert!(error.message.contains(name) && error.message.contains(reason), "{error}");
        }
    }
}
