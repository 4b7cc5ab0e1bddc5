//! Settings that Kafka's topics have and those here do not need. Tools that copy a topic set all of them, so what changes
//! nothing here is taken, and is not kept.

use crate::metadata::settings::Setting;
use std::collections::BTreeMap;

/// What such a setting may be set to.
enum Values {
    /// Anything: it is about how Kafka works inside.
    Any,
    /// Only what is so here.
    Only(&'static str),
}

/// The largest number, which stands for "never".
const NEVER: &str = "9223372036854775807";

/// The settings, by name.
const UNNEEDED: &[(&str, Values)] = &[
    ("compression.gzip.level", Values::Any),
    ("compression.lz4.level", Values::Any),
    ("compression.zstd.level", Values::Any),
    ("file.delete.delay.ms", Values::Any),
    ("flush.messages", Values::Only(NEVER)),
    ("flush.ms", Values::Only(NEVER)),
    ("follower.replication.throttled.replicas", Values::Only("")),
    ("index.interval.bytes", Values::Any),
    ("leader.replication.throttled.replicas", Values::Only("")),
    ("local.retention.bytes", Values::Only("-2")),
    ("local.retention.ms", Values::Only("-2")),
    ("max.compaction.lag.ms", Values::Only(NEVER)),
    ("message.downconversion.enable", Values::Any),
    ("message.format.version", Values::Any),
    ("min.compaction.lag.ms", Values::Only("0")),
    ("preallocate", Values::Any),
    ("remote.log.copy.disable", Values::Only("false")),
    ("remote.log.delete.on.disable", Values::Only("false")),
    ("remote.storage.enable", Values::Only("false")),
    ("segment.index.bytes", Values::Any),
    ("segment.jitter.ms", Values::Any),
    ("unclean.leader.election.enable", Values::Only("false")),
];

/// What is left of changes without what changes nothing here. A value that would promise something else is refused.
pub(super) fn left_of(
    changes: BTreeMap<String, Option<String>>,
) -> Result<BTreeMap<String, Option<String>>, String> {
    let mut needed = BTreeMap::new();
    for (name, value) in changes {
        let is_known = Setting::named(&name).is_ok();
        let unneeded = UNNEEDED.iter().find(|(unneeded, _)| *unneeded == name);
        match (&value, unneeded) {
            // What is not there has its default.
            (None, _) if !is_known => {}
            (Some(_), Some((_, Values::Any))) => {}
            (Some(value), Some((_, Values::Only(only)))) if value == only => {}
            (Some(value), Some((_, Values::Only(only)))) if !is_known => {
                return Err(format!("{name}={value:?}: here it is always {only:?}"));
            }
            _ => {
                needed.insert(name, value);
            }
        }
    }
    Ok(needed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(name: &str, value: Option<&str>) -> Result<usize, String> {
        let changes = BTreeMap::from([(name.to_owned(), value.map(str::to_owned))]);
        left_of(changes).map(|left| left.len())
    }

    #[test]
    fn what_changes_nothing_is_taken_and_not_kept() {
        assert_eq!(left("preallocate", Some("true")), Ok(0));
        assert_eq!(left("unclean.leader.election.enable", Some("false")), Ok(0));
        assert_eq!(left("flush.ms", Some(NEVER)), Ok(0));
        assert_eq!(left("no.such.setting", None), Ok(0));
    }

    #[test]
    fn what_would_promise_something_else_is_refused() {
        left("unclean.leader.election.enable", Some("true")).unwrap_err();
        let why = left("min.compaction.lag.ms", Some("1")).unwrap_err();
        assert_eq!(why, "min.compaction.lag.ms=\"1\": here it is always \"0\"");
    }

    #[test]
    fn what_there_is_goes_on_to_be_checked() {
        for (name, value) in [("flush.ms", "250"), ("retention.ms", "1"), ("no.such.setting", "1")]
        {
            assert_eq!(left(name, Some(value)), Ok(1), "{name}");
        }
        assert_eq!(left("flush.ms", None), Ok(1));
    }
}
