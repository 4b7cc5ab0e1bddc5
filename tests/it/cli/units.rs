//! Durations and sizes with units in settings and quotas, and changes to single limits of a quota.

use super::selection::{run_failing, single_node, words};
use crate::harness::DEADLINE;
use crate::harness::cli::ottla;
use client::{Client, TopicName};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[tokio::test(flavor = "multi_thread")]
async fn settings_accept_units_and_are_stored_as_numbers() {
    let demo = single_node();
    let run = |line: &str| demo.stdout_of(&words(line));
    let create = "topic create t -c retention.ms=7d -c retention.bytes=10GB --if-not-exists";
    run(create);
    assert_eq!(demo.json(&words(create))["differences"], Value::Null);
    run("topic alter t --set segment.bytes=1MiB");
    run("config set slow-request-ms 2s");
    run("config set new-topic-settings segment.ms=1h30m");

    // The brokers convert the values of other clients.
    let client = Client::new(std::slice::from_ref(&demo.servers), DEADLINE);
    let change = |name: &str, value: &str| BTreeMap::from([(name.into(), Some(value.into()))]);
    client.alter(&TopicName::new("t").unwrap(), &change("flush.ms", "1.5s")).await.unwrap();
    client.set_cluster_config(&change("move-bytes-per-second", "10MB")).await.unwrap();

    let exported = demo.json(&words("cluster export"));
    let topic = json!({
        "flush.ms": "1500", "retention.bytes": "10000000000", "retention.ms": "604800000",
        "segment.bytes": "1048576", "segment.ms": "604800000",
    });
    assert_eq!(exported["topics"]["t"]["config"], topic);
    let cluster = json!({
        "move-bytes-per-second": "10000000", "new-topic-settings": "segment.ms=5400000",
        "slow-request-ms": "2000",
    });
    assert_eq!(exported["settings"], cluster);

    let (code, stderr) = run_failing(&demo, "topic alter t --set retention.bytes=10G");
    assert!(code == 1 && stderr.contains("10G") && stderr.contains("4GiB"), "{stderr}");
}

#[test]
fn node_settings_accept_units_in_flags_variables_and_the_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "election-max-ms = \"2s\"\ntail-cache-bytes = \"10MB\"\n").unwrap();
    let check = |election_min: &str| {
        let mut command = ottla();
        command.args(words("server --check --segment-bytes 1GiB --config")).arg(file.path());
        command.env("OTTLA_ELECTION_MIN_MS", election_min).output().unwrap()
    };
    assert!(check("1.5s").status.success());
    let stderr = String::from_utf8(check("1m").stderr).unwrap();
    assert!(stderr.contains("election-min-ms 60000 is not below election-max-ms 2000"), "{stderr}");
}

#[test]
fn setting_one_limit_of_a_quota_keeps_the_others() {
    let demo = single_node();
    let limits = |args: &str| -> Vec<Value> {
        demo.stdout_of(&words(&format!("quota set {args}")));
        let quotas = demo.json(&words("quota list"));
        let fields = ["produce_bytes_per_second", "fetch_bytes_per_second", "request_percentage"];
        let rows = quotas.as_array().unwrap().iter();
        rows.map(|quota| json!(fields.map(|field| &quota[field]))).collect()
    };
    for (args, expected) in [
        ("--user ada --produce 10MB", json!([10_000_000, null, null])),
        ("--user User:ada --fetch 1MiB/s", json!([10_000_000, 1_048_576, null])),
        ("--user ada --produce none --request-percentage 50", json!([null, 1_048_576, 50])),
        ("--user ada --produce 2000 --replace", json!([2000, null, null])),
    ] {
        assert_eq!(limits(args), [expected], "{args}");
    }
    assert!(limits("--user ada --produce none").is_empty());
    assert_eq!(limits("--ip ::0001 --connection-creation-rate 500").len(), 1);
    demo.stdout_of(&words("quota remove --ip ::0001"));
}
