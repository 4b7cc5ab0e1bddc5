//! Notes on how a topic's settings were declared.
//!
//! Tools such as Terraform compare what they have declared with what Kafka reports, as text. The
//! stored settings differ from the declared ones in three ways, and a note records each:
//!
//! | declared | stored | note |
//! |---|---|---|
//! | `cleanup.policy=compact, delete` | `compact,delete` | `cleanup.policy#given` has the text |
//! | `preallocate=true`, which has no effect | Nothing | `preallocate#given` has the text |
//! | Nothing, or a reset | The cluster's default | `retention.ms#inherited` is present |
//!
//! Notes are entries in the map of a topic's settings, under names that no setting can have. They
//! change only what is reported, and a change of a setting removes its notes.

use super::{IgnoredSetting, Setting, Settings};
use crate::error::{Error, ErrorKind};
use std::collections::BTreeMap;

const GIVEN: &str = "#given";
const INHERITED: &str = "#inherited";
/// The maximum length of a value that is kept as given. It is Kafka's limit.
const GIVEN_BYTES_MAX: usize = 32_767;

type Changes = BTreeMap<String, Option<String>>;

pub(super) fn is_note(name: &str) -> bool {
    name.contains('#')
}

pub(super) fn notes_of(name: &str) -> [String; 2] {
    [GIVEN, INHERITED].map(|note| format!("{name}{note}"))
}

/// Adds the notes to the changes `stored`, which are the result of the valid changes `given`.
pub fn add_notes(mut stored: Changes, given: &Changes) -> Result<Changes, Error> {
    let mut notes = Changes::new();
    for (name, value) in &stored {
        let Some(value) = value else { continue };
        match given.get(name) {
            None | Some(None) => notes.insert(format!("{name}{INHERITED}"), Some(String::new())),
            Some(Some(text)) if text != value && Setting::named(name)?.is_kafka_spelling(text) => {
                notes.insert(format!("{name}{GIVEN}"), Some(text.clone()))
            }
            Some(Some(_)) => continue,
        };
    }
    for (name, text) in given.iter().filter(|(name, _)| IgnoredSetting::named(name).is_some()) {
        notes.insert(format!("{name}{GIVEN}"), text.clone());
    }
    for (note, text) in &notes {
        if text.as_ref().is_some_and(|text| text.len() > GIVEN_BYTES_MAX) {
            let name = note.trim_end_matches(GIVEN);
            let message = format!("the value of {name} is longer than {GIVEN_BYTES_MAX} bytes");
            return Err(Error::new(ErrorKind::InvalidSettings, message));
        }
    }
    stored.extend(notes);
    Ok(stored)
}

impl Settings {
    /// Returns the name and the declared text of each setting whose stored value differs from it.
    pub fn given(&self) -> impl Iterator<Item = (&str, &str)> {
        let entries = self.overrides.iter();
        entries.filter_map(|(name, text)| Some((name.strip_suffix(GIVEN)?, text.as_str())))
    }

    /// Returns whether the topic took the value of a setting from the cluster's defaults.
    pub fn is_inherited(&self, name: &str) -> bool {
        self.overrides.contains_key(&format!("{name}{INHERITED}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::settings::canonical_changes;

    /// Applies `NAME=VALUE` or the reset `NAME`, in a cluster whose default retention is -1.
    fn apply(settings: &Settings, change: &str) -> Settings {
        let (name, value) = change.split_once('=').map_or((change, None), |(a, b)| (a, Some(b)));
        let given = Changes::from([(name.to_owned(), value.map(str::to_owned))]);
        let stored = canonical_changes(&given, |_, _: &str| Ok(())).unwrap();
        let of_cluster = BTreeMap::from([("retention.ms".to_owned(), "-1".to_owned())]);
        settings.with(&add_notes(settings.resolve_resets(stored, &of_cluster), &given).unwrap())
    }

    #[test]
    fn a_note_lasts_until_its_setting_changes() {
        for (changes, given, is_inherited) in [
            (&["cleanup.policy=compact, delete"][..], Some("compact, delete"), false),
            (&["cleanup.policy=compact, delete", "cleanup.policy=compact,delete"], None, false),
            (&["cleanup.policy=compact, delete", "cleanup.policy"], None, false),
            (&["preallocate=TRUE", "segment.ms=5"], Some("TRUE"), false),
            (&["preallocate=TRUE", "preallocate"], None, false),
            (&["retention.ms=7d"], None, false),
            (&["retention.ms=+5", "retention.ms"], None, true),
            (&["retention.ms", "retention.ms=-1"], None, false),
        ] {
            let settings =
                changes.iter().fold(Settings::default(), |it, change| apply(&it, change));
            assert_eq!(settings.given().next().map(|(_, text)| text), given, "{changes:?}");
            assert_eq!(settings.is_inherited("retention.ms"), is_inherited, "{changes:?}");
            assert!(settings.iter().all(|(name, _)| Setting::named(name).is_ok()), "{changes:?}");
        }
    }

    #[test]
    fn a_request_cannot_write_a_note() {
        let given = Changes::from([("retention.ms#given".to_owned(), Some("1".to_owned()))]);
        let error = canonical_changes(&given, |_, _: &str| Ok(())).unwrap_err();
        assert_eq!(error.kind, ErrorKind::UnknownSetting);
    }
}
