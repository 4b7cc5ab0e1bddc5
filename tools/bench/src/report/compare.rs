//! `--compare FILE`: shows each figure of a result next to that of an earlier result saved with
//! `--format json`.
//!
//! A report identifies its settings and figures by JSON path, such as `written.latency_ms.p99`.
//! List elements are matched by a key field: `runs[name].cost` expands to
//! `runs[16 partitions].cost` in both results, regardless of the element's position. `[]` matches
//! elements by position.

use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::size::format_significant;
use cli::table::Table;
use serde::Serialize;
use serde_json::Value;
use std::fmt::Write as _;
use std::path::Path;

/// A report that can be compared with an earlier one of the same command.
pub(crate) trait Comparable: Serialize {
    /// The paths of the load and node settings that should be equal in both results. Differences
    /// are reported.
    const SETTINGS: &'static [&'static str];
    /// The paths of the numbers to compare.
    const FIGURES: &'static [&'static str];

    /// Formats the report as text.
    fn render(&self) -> String;
}

/// The destination of a command's result, and the earlier result to compare it with.
pub(crate) struct ResultSink<'a> {
    pub(crate) output: &'a mut Output,
    pub(crate) previous: Option<PreviousResult>,
}

/// A result of an earlier run.
#[derive(Debug)]
pub(crate) struct PreviousResult {
    file: String,
    report: Value,
}

/// The differences between the current result and an earlier one.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct ResultDiff {
    file: String,
    /// The Ottla version that produced the earlier result.
    version: Value,
    different_settings: Vec<SettingDiff>,
    figures: Vec<MetricDiff>,
}

/// A setting that differs between the two results.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct SettingDiff {
    name: String,
    before: Value,
    after: Value,
}

/// A number from the earlier and the current result. A value is `None` if only the other result has
/// it.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct MetricDiff {
    name: String,
    before: Option<f64>,
    after: Option<f64>,
    /// The current value divided by the earlier one.
    ratio: Option<f64>,
}

/// A report together with its differences from an earlier one.
#[derive(Serialize)]
struct ReportWithDiff<'a, T> {
    #[serde(flatten)]
    report: &'a T,
    compared: &'a ResultDiff,
}

impl ResultSink<'_> {
    /// Writes a report, and how it differs from the earlier one if there is one.
    pub(crate) fn write_report<T: Comparable>(&mut self, report: &T) -> Result<(), Failure> {
        let Some(previous) = &self.previous else {
            return Ok(self.output.result(report, T::render)?);
        };
        let compared = &previous.diff(report);
        match self.output.format() {
            Format::Json => self.output.json(&ReportWithDiff { report, compared })?,
            Format::Text => {
                self.output.line(format!("{}\n\n{}", report.render(), compared.render()))?;
            }
        }
        Ok(())
    }
}

impl PreviousResult {
    /// Reads the result of an earlier run of the same command.
    pub(crate) fn read(path: &Path, bench: &str) -> Result<Self, Failure> {
        let text = protocol::text::read(path).map_err(|error| Failure::file(path, &error))?;
        let file = path.display().to_string();
        let reject = |reason: String| {
            let hint = format!("write one with `ottla bench {bench} … --format json > FILE`");
            Err(Failure::new(Exit::Usage, format!("--compare {file}: {reason}")).hint(hint))
        };
        let report: Value = match serde_json::from_str(&text) {
            Ok(report) => report,
            Err(error) => return reject(format!("the file is not a single JSON value: {error}")),
        };
        match report.get("bench").and_then(Value::as_str) {
            Some(other) if other == bench => Ok(Self { file, report }),
            Some(other) => {
                reject(format!("the file is a result of `bench {other}`, not of `{bench}`"))
            }
            None => reject("the file is not a result of `bench`".to_owned()),
        }
    }

    /// Rejects a comparison between a single run and a series of runs.
    pub(crate) fn check_runs(&self, is_series: bool) -> Result<(), Failure> {
        if self.report.get("runs").is_some() == is_series {
            return Ok(());
        }
        let (in_file, in_command) =
            if is_series { ("one run", "several") } else { ("several runs", "one") };
        let message = format!(
            "--compare {}: the file contains {in_file}, but this command performs {in_command}",
            self.file
        );
        Err(Failure::new(Exit::Usage, message).hint("both need the same --partitions and --rate"))
    }

    fn diff<T: Comparable>(&self, report: &T) -> ResultDiff {
        let current = serde_json::to_value(report).expect("a report is plain data");
        let settings = paired_values(&self.report, &current, T::SETTINGS).into_iter();
        let settings = settings.filter(|(_, before, after)| before != after);
        let number = |value: &Value| value.as_f64();
        let figures = paired_values(&self.report, &current, T::FIGURES).into_iter().map(
            |(name, before, after)| {
                let before = number(&before);
                let after = number(&after);
                let ratio = before.zip(after).filter(|(before, _)| *before > 0.0);
                MetricDiff {
                    name,
                    before,
                    after,
                    ratio: ratio.map(|(before, after)| after / before),
                }
            },
        );
        ResultDiff {
            file: self.file.clone(),
            version: self.report.get("version").cloned().unwrap_or_default(),
            different_settings: settings
                .map(|(name, before, after)| SettingDiff { name, before, after })
                .collect(),
            figures: figures.filter(|it| it.before.is_some() || it.after.is_some()).collect(),
        }
    }
}

impl ResultDiff {
    fn render(&self) -> String {
        let version = self.version.as_str().unwrap_or("of an unknown version");
        let mut text = format!("Compared with {} (ottla {version}):\n", self.file);
        for SettingDiff { name, before, after } in &self.different_settings {
            writeln!(text, "  setting differs: {name} was {before}, and is now {after}")
                .expect("writing to a string cannot fail");
        }
        let cell = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), format_significant);
        let mut table = Table::new(["FIGURE", "BEFORE", "AFTER", "RATIO"]).right_align([1, 2, 3]);
        for MetricDiff { name, before, after, ratio } in &self.figures {
            let ratio = ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}"));
            table.row([name.clone(), cell(*before), cell(*after), ratio]);
        }
        format!("{text}\n{}", table.render())
    }
}

/// Returns the name and both values for each of the JSON paths. A value that one result lacks is
/// `null`.
fn paired_values(before: &Value, after: &Value, paths: &[&str]) -> Vec<(String, Value, Value)> {
    let mut pairs: Vec<(String, Value, Value)> = Vec::new();
    for path in paths {
        let mut previous = select(before, path);
        let current = select(after, path);
        for (name, after) in current {
            let position = previous.iter().position(|(other, _)| *other == name);
            let before = position.map_or_default(|position| previous.swap_remove(position).1);
            pairs.push((name, before, after));
        }
        previous.sort_by(|one, other| one.0.cmp(&other.0));
        pairs.extend(previous.into_iter().map(|(name, before)| (name, before, Value::Null)));
    }
    pairs
}

/// Returns the values that match a JSON path, each with its expanded path.
fn select(value: &Value, path: &str) -> Vec<(String, Value)> {
    let (first, rest) = path.split_once('.').map_or((path, None), |(a, b)| (a, Some(b)));
    let (member, key) = first.split_once('[').map_or((first, None), |(a, b)| (a, Some(b)));
    let Some(value) = value.get(member) else { return Vec::new() };
    let elements: Vec<(String, &Value)> = match key.map(|key| key.trim_end_matches(']')) {
        None => vec![(member.to_owned(), value)],
        Some(key) => {
            let list = value.as_array().into_iter().flatten().enumerate();
            let name = |(position, element): (usize, &Value)| match element.get(key) {
                Some(Value::String(name)) => name.clone(),
                Some(name) => name.to_string(),
                None => position.to_string(),
            };
            list.map(|entry| (format!("{member}[{}]", name(entry)), entry.1)).collect()
        }
    };
    let Some(rest) = rest else {
        return elements.into_iter().map(|(name, value)| (name, value.clone())).collect();
    };
    let nested = elements.into_iter().flat_map(|(name, value)| {
        select(value, rest)
            .into_iter()
            .map(move |(inner, value)| (format!("{name}.{inner}"), value))
    });
    nested.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[derive(Serialize)]
    struct Sample(Value);

    impl Comparable for Sample {
        const SETTINGS: &'static [&'static str] = &["load.partitions", "engine"];
        const FIGURES: &'static [&'static str] = &["runs[name].rate", "gone[].cpu", "memory[]"];

        fn render(&self) -> String {
            String::new()
        }
    }

    fn previous_result(report: Value) -> PreviousResult {
        PreviousResult { file: "old.json".to_owned(), report }
    }

    #[test]
    fn metrics_are_matched_by_name_and_differing_settings_are_reported() {
        let before = previous_result(json!({
            "version": "0.1.0", "engine": "segment", "load": {"partitions": 4}, "memory": [10, 0],
            "runs": [{"name": "b", "rate": 50}, {"name": "a", "rate": 200.0}],
        }));
        let current = Sample(json!({
            "engine": "segment", "load": {"partitions": 16}, "memory": [15, 7],
            "runs": [{"name": "a", "rate": 100.0}, {"name": "c", "rate": 1}, {"name": "d", "rate": null}],
        }));
        let diff = before.diff(&current);
        let settings = &diff.different_settings;
        assert_eq!(settings.len(), 1, "{settings:?}");
        assert_eq!(
            (settings[0].name.as_str(), &settings[0].before),
            ("load.partitions", &json!(4))
        );
        let figure = |name: &str, before, after, ratio| MetricDiff {
            name: name.into(),
            before,
            after,
            ratio,
        };
        assert_eq!(
            diff.figures,
            [
                figure("runs[a].rate", Some(200.0), Some(100.0), Some(0.5)),
                figure("runs[c].rate", None, Some(1.0), None),
                figure("runs[b].rate", Some(50.0), None, None),
                figure("memory[0]", Some(10.0), Some(15.0), Some(1.5)),
                figure("memory[1]", Some(0.0), Some(7.0), None),
            ]
        );
        let text = diff.render();
        assert!(text.contains("setting differs: load.partitions was 4, and is now 16"), "{text}");
        assert!(text.contains("runs[a].rate     200    100   0.50"), "{text}");
    }

    #[test]
    fn a_file_that_is_not_a_result_of_the_same_command_is_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, expected) in [
            ("", "not a single JSON value"),
            ("{}", "not a result of `bench`"),
            (r#"{"bench":"idle"}"#, "a result of `bench idle`, not of `produce`"),
        ] {
            std::fs::write(file.path(), text).unwrap();
            let failure = PreviousResult::read(file.path(), "produce").unwrap_err();
            assert!(failure.message.contains(expected), "{}", failure.message);
            assert_eq!(failure.exit, Exit::Usage);
        }
        let missing = PreviousResult::read(Path::new("/nowhere/at/all"), "produce").unwrap_err();
        assert_eq!(missing.exit, Exit::NotFound);
        let series = previous_result(json!({"bench": "produce", "runs": []}));
        assert!(series.check_runs(true).is_ok());
        assert!(series.check_runs(false).unwrap_err().message.contains("several runs"));
    }
}
