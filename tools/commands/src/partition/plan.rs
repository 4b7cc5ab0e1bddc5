//! Reads the reassignment plan of `ottla partition move --plan`.

use cli::exit::Exit;
use cli::failure::Failure;
use cli::input;
use client::MovePlan;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

const EXAMPLE: &str = r#"a plan has the form {"partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2, 4]}]}"#;
/// The fields that select what to move. Every field of [`MovePlan`] has a default, so any object
/// would parse as one.
const SELECTORS: [&str; 3] = ["partitions", "away_from", "replication_factor"];

/// Reads a plan from a file, or from standard input if `path` is `-`.
pub(super) fn read(path: &Path) -> Result<MovePlan, Failure> {
    let text = input::read(path).map_err(|error| Failure::file(path, &error))?;
    parse(&text).map_err(|reason| {
        Failure::new(Exit::Usage, format!("{}: {reason}", path.display())).hint(EXAMPLE)
    })
}

fn parse(text: &str) -> Result<MovePlan, String> {
    let document: Value = serde_json::from_str(text).map_err(|error| syntax_error(text, &error))?;
    if SELECTORS.iter().all(|field| document.get(field).is_none()) {
        return Err(if document.get("topics").is_some() {
            "the file lists topics but no replicas, like Kafka's topics-to-move file; turn it into a plan with \
             `kafka-reassign-partitions --generate`"
        } else {
            "the file is not a plan, because it has no \"partitions\" field"
        }
        .to_owned());
    }
    if let Some(version) = document.get("version").filter(|version| **version != 1) {
        return Err(format!("the plan has version {version}; only version 1 is supported"));
    }
    // Parse the text again, so that errors have a line number.
    let plan: MovePlan = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let mut listed = BTreeSet::new();
    if let Some(again) = plan.partitions.iter().find(|it| !listed.insert((&it.topic, it.partition)))
    {
        return Err(format!("{}-{} is listed twice", again.topic, again.partition));
    }
    Ok(plan)
}

fn syntax_error(text: &str, error: &serde_json::Error) -> String {
    if text.contains("Proposed partition reassignment configuration") {
        return "the file is the whole output of `kafka-reassign-partitions --generate`; keep only the JSON below \
                \"Proposed partition reassignment configuration\""
            .to_owned();
    }
    if text.trim().is_empty() {
        return "the file is empty".to_owned();
    }
    format!("the file is not valid JSON: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOVE: &str = r#"{"topic":"t","partition":0,"replicas":[1],"log_dirs":["any"]}"#;

    #[test]
    fn the_plans_of_kafkas_tool_and_of_the_http_api_are_accepted() {
        let plan = parse(&format!(r#"{{"version":1,"partitions":[{MOVE}]}}"#)).unwrap();
        assert_eq!((plan.partitions.len(), &plan.partitions[0].replicas), (1, &vec![1]));
        assert_eq!(parse(r#"{"version":1,"partitions":[]}"#), Ok(MovePlan::default()));
        assert_eq!(parse(r#"{"away_from":[3],"comment":"x"}"#).unwrap().away_from, [3]);
    }

    #[test]
    fn a_file_that_is_not_a_plan_is_rejected_with_the_cause() {
        for (text, expected) in [
            (r#"{"topics":[{"topic":"t"}],"version":1}"#, "topics-to-move"),
            ("{}", "not a plan"),
            ("[]", "not a plan"),
            (MOVE, "not a plan"),
            (&format!(r#"{{"partitions":[{MOVE},{MOVE}]}}"#), "t-0 is listed twice"),
            (r#"{"partitions":[],"partitions":[]}"#, "duplicate field"),
            (r#"{"version":2,"partitions":[]}"#, "version 2"),
            ("Current\n{}\nProposed partition reassignment configuration\n{}", "keep only"),
            ("partitions:\n  - topic: t", "not valid JSON"),
            ("\n", "empty"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
