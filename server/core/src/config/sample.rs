//! Generates a sample configuration file.

use super::flags;
use std::fmt::Write as _;

/// Returns a configuration file that lists every setting with its help and default. All lines are
/// commented out.
pub fn sample() -> String {
    let mut text = "# Node settings for `ottla server --config FILE`. Flags and OTTLA_* variables override them.\n\
                    # Durations and sizes also accept units, in quotes: \"30s\", \"7d\", \"10MB\", \"4GiB\".\n"
        .to_owned();
    for flag in flags().get_arguments() {
        let (Some(name), false) = (flag.get_long(), flag.is_hide_set()) else { continue };
        let help = flag.get_help().map_or_default(ToString::to_string);
        let default = flag.get_default_values().first().map(|it| it.to_string_lossy().into_owned());
        let is_bare = |value: &str| value.parse::<u64>().is_ok() || value == "false";
        let value = match default {
            Some(value) if is_bare(&value) => value,
            Some(value) => format!("{value:?}"),
            None => "…".to_owned(),
        };
        write!(text, "\n# {help}\n# {name} = {value}\n").expect("writing to a string cannot fail");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SettingsFile;
    use std::path::Path;

    #[test]
    fn the_defaults_in_the_sample_config_are_valid() {
        let text = sample();
        let is_setting = |line: &&str| line.contains(" = ") && !line.ends_with('…');
        let settings: Vec<&str> = text.lines().filter(is_setting).collect();
        assert!(settings.len() > 30, "{text}");
        let file = settings.iter().map(|line| line.trim_start_matches("# ")).collect::<Vec<_>>();
        let file = file.join("\n");
        SettingsFile::read(Path::new("sample"), &file).unwrap();
    }
}
