//! The `--config` file: a TOML file whose keys are the flag names.

use super::invalid_flag::first_line;
use super::{ConfigError, NAME, flags, nearest};
use clap::Command;
use std::collections::BTreeMap;
use std::path::Path;
use toml::{Spanned, Value};

const FORMAT_HINT: &str = "`ottla generate config` prints a TOML file with every key";

/// The settings in a configuration file. They replace the defaults, so flags and environment
/// variables override them.
#[derive(Debug, PartialEq, Eq)]
pub struct SettingsFile(BTreeMap<String, Vec<String>>);

impl SettingsFile {
    /// Parses a configuration file. Errors for unknown keys and invalid values include the line
    /// number.
    pub fn read(path: &Path, text: &str) -> Result<Self, ConfigError> {
        let error_at = |byte: usize, reason: &str| {
            ConfigError(format!("{}:{}: {reason}", path.display(), line_of(text, byte)))
        };
        let table: BTreeMap<String, Spanned<Value>> = toml::from_str(text).map_err(|error| {
            let byte = error.span().map_or(0, |span| span.start);
            let hint = protocol::text::space_hint(text, byte);
            error_at(byte, &format!("not valid TOML: {}{hint}; {FORMAT_HINT}", error.message()))
        })?;
        let mut settings = BTreeMap::new();
        for (key, value) in table {
            let byte = value.span().start;
            let args = to_args(value.into_inner());
            check(&key, &args).map_err(|reason| error_at(byte, &reason.to_string()))?;
            settings.insert(key, args);
        }
        Ok(Self(settings))
    }

    /// Returns the names of the settings in the file.
    pub fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// Returns `command` with these settings as the defaults of its flags.
    pub fn apply_defaults(self, command: Command) -> Command {
        command.mut_args(|flag| match flag.get_long().and_then(|key| self.0.get(key)) {
            Some(args) => flag.default_values(args.clone()),
            None => flag,
        })
    }
}

/// Converts a TOML value to flag arguments. An array corresponds to a repeated flag.
fn to_args(value: Value) -> Vec<String> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(values) => values.into_iter().flat_map(to_args).collect(),
        Value::Integer(_)
        | Value::Float(_)
        | Value::Boolean(_)
        | Value::Datetime(_)
        | Value::Table(_) => vec![value.to_string()],
    }
}

#[derive(Debug, thiserror::Error)]
enum InvalidEntry {
    #[error("unknown key {key:?}; {hint}")]
    UnknownKey { key: String, hint: String },
    #[error("{}", first_line(.0).trim_start_matches("error: "))]
    Value(clap::Error),
}

/// Checks that the flag `key` exists and accepts these arguments.
fn check(key: &str, args: &[String]) -> Result<(), InvalidEntry> {
    let command = flags();
    let keys = || command.get_arguments().filter_map(|flag| flag.get_long());
    if !keys().any(|known| known == key) {
        let hint = nearest(key, keys())
            .map_or_else(|| FORMAT_HINT.to_owned(), |near| format!("did you mean {near:?}?"));
        return Err(InvalidEntry::UnknownKey { key: key.to_owned(), hint });
    }
    let arguments = args.iter().map(|value| format!("--{key}={value}"));
    let parsed =
        command.clone().try_get_matches_from(std::iter::once(NAME.to_owned()).chain(arguments));
    parsed.map(drop).map_err(InvalidEntry::Value)
}

fn line_of(text: &str, byte: usize) -> usize {
    1 + text.bytes().take(byte).filter(|b| *b == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use clap::FromArgMatches;

    fn read(text: &str) -> Result<SettingsFile, ConfigError> {
        SettingsFile::read(Path::new("ottla.toml"), text)
    }

    fn read_error(text: &str) -> String {
        read(text).unwrap_err().0
    }

    #[test]
    fn a_no_break_space_is_kept_in_a_string_and_named_elsewhere() {
        assert_eq!(read("data = 'a\u{a0}b'").unwrap().0["data"], ["a\u{a0}b"]);
        let error = read_error("\ndata\u{a0}= 'a'\n");
        assert!(error.starts_with("ottla.toml:2:") && error.contains("U+00A0"), "{error}");
    }

    #[test]
    fn flags_override_the_file_and_the_file_overrides_defaults() {
        let file = r#"
            http = "a:1"
            peer = "b:2"
            heartbeat-ms = 20
            insecure = true
            initial = ["1=a:1", "2=b:2"]
            join = []
        "#;
        let command = read(file).unwrap().apply_defaults(flags());
        let matches = command.get_matches_from([NAME, "--http", "c:3"]);
        let config = Config::from_arg_matches(&matches).unwrap();
        assert_eq!((config.http.as_str(), config.peer.as_str()), ("c:3", "b:2"));
        assert_eq!((config.heartbeat.as_millis(), config.insecure), (20, true));
        assert_eq!((config.initial.len(), config.join.len()), (2, 0));
        assert_eq!(config.segment_bytes, Config::default().segment_bytes);
    }

    #[test]
    fn an_unknown_key_error_gives_the_line_and_the_closest_key() {
        let error = read_error("node-id = 1\n\nsegment-byte = 5\n");
        assert!(error.starts_with("ottla.toml:3: unknown key"), "{error}");
        assert!(error.contains("\"segment-bytes\""), "{error}");
    }

    #[test]
    fn a_wrong_value_type_error_gives_the_line() {
        for text in ["node-id = 1\nsegment-bytes = \"big\"", "node-id = 1\nengine = 5", "[a]\nb ="]
        {
            let error = read_error(text);
            assert!(error.starts_with("ottla.toml:2: "), "{error}");
        }
        let error = read_error("segment-bytes = \"big\"");
        assert!(error.contains("'big' for '--segment-bytes"), "{error}");
        assert!(read_error("data = [\"a\", \"b\"]").contains("--data"));
    }
}
