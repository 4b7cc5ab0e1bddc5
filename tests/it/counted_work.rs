//! Checks the work that the nodes do per request against a budget. `counted_work.toml` explains
//! what is counted and how to raise a budget.

use crate::harness::cli::ottla;
use serde_json::Value;
use std::fmt::Write as _;
use std::process::Stdio;

const BUDGET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/counted_work.toml");

#[test]
fn work_per_request_stays_within_its_budget() {
    let output = ottla()
        .args(["bench", "work", "--demo", "--format", "json"])
        .env_remove("OTTLA_SERVER")
        // Prevent the failover of a CPU-starved leader, because requests with an unknown outcome
        // cannot be counted.
        .envs([("OTTLA_ELECTION_MIN_MS", "5000"), ("OTTLA_ELECTION_MAX_MS", "8000")])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let cases = report["cases"].as_array().unwrap();
    let budget: toml::Table = std::fs::read_to_string(BUDGET).unwrap().parse().unwrap();
    assert_eq!(budget.len(), cases.len(), "each case needs a budget: {report}");
    let mut violations = String::new();
    for case in cases {
        let name = case["name"].as_str().unwrap();
        for (counter, limit) in budget[name].as_table().unwrap() {
            let counted = case[counter].as_f64().unwrap();
            let limit = limit.as_float().unwrap();
            if counted > limit {
                writeln!(violations, "  {name}: {counted:.2} {counter}, but the budget is {limit}")
                    .unwrap();
            }
        }
    }
    assert!(violations.is_empty(), "a request exceeds its work budget:\n{violations}{report:#}");
}
