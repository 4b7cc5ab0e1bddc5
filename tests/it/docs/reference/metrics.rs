//! The metrics reference, generated from the scrapes of running nodes.

use super::{assert_page_is_current, code, table};
use crate::harness::demo::Demo;
use crate::harness::eventually;
use regex_lite::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

const INTRODUCTION: &str = "# Metrics\n\n\
    Each node serves its metrics in the OpenMetrics text format. A histogram has `_bucket`, `_sum` and `_count` series. Some\n\
    metrics appear only on the controller, on a node with a certificate, or after the first event that they count. See\n\
    [Monitoring](../operate/monitoring.md) for the alerts and the dashboard.";

/// The labels of the metrics that may have no series in this test, by name prefix.
const LABELS_WITHOUT_SERIES: [(&str, &str); 8] = [
    ("ottla_group_uncommitted_", "group"),
    ("ottla_group_uncommitted_", "topic"),
    ("ottla_mirror_", "topic"),
    ("ottla_queue_", "queue"),
    ("ottla_slow_requests", "stage"),
    ("ottla_topic_open_transaction_", "topic"),
    ("ottla_topic_tier_", "topic"),
    ("ottla_topic_unstable_", "topic"),
];

/// Formats the metrics in the scraped text as a table.
fn metrics_table(scraped: &str) -> String {
    let label = Regex::new(r#"[{,](\w+)=""#).unwrap();
    let mut metrics: BTreeMap<&str, (&str, &str, BTreeSet<&str>)> = BTreeMap::new();
    let mut current = "";
    for line in scraped.lines() {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", "HELP", name, help] => metrics.entry(name).or_default().0 = help,
            ["#", "TYPE", name, kind] => {
                metrics.entry(name).or_default().1 = kind;
                current = name;
            }
            ["#", ..] => {}
            _ => {
                let labels =
                    label.captures_iter(line).map(|captures| captures.get(1).unwrap().as_str());
                metrics.entry(current).or_default().2.extend(labels.filter(|it| *it != "le"));
            }
        }
    }
    let rows = metrics.into_iter().map(|(name, (help, kind, mut labels))| {
        let known = LABELS_WITHOUT_SERIES.iter().filter(|(prefix, _)| name.starts_with(prefix));
        labels.extend(known.map(|(_, label)| label));
        let labels: Vec<String> = labels.into_iter().map(code).collect();
        let suffix = if kind == "counter" { "_total" } else { "" };
        let help = help.trim_end_matches('.').to_owned();
        [code(&format!("{name}{suffix}")), kind.to_owned(), labels.join(", "), help]
    });
    table(["metric", "type", "labels", "description"], rows)
}

fn curl(arguments: &[&str]) -> String {
    let output = Command::new("curl").arg("-fsS").args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Sends a successful and a failing Kafka request, so that all Kafka metrics have series while the
/// connection is open.
fn send_kafka_requests(demo: &Demo) -> TcpStream {
    let api_versions_v3: &[u8] = b"\0\x12\0\x03\0\0\0\x01\xff\xff\0\x05test\x021\0";
    let create_topics_v2_with_an_invalid_name: &[u8] =
        b"\0\x13\0\x02\0\0\0\x02\xff\xff\0\0\0\x01\0\x01?\0\0\0\x01\0\x01\0\0\0\0\0\0\0\0\0\0\x75\x30\0";
    let mut connection = TcpStream::connect(demo.nodes[0]["kafka"].as_str().unwrap()).unwrap();
    for request in [api_versions_v3, create_topics_v2_with_an_invalid_name] {
        connection.write_all(&u32::try_from(request.len()).unwrap().to_be_bytes()).unwrap();
        connection.write_all(request).unwrap();
        let mut length = [0; 4];
        connection.read_exact(&mut length).unwrap();
        connection
            .read_exact(&mut vec![0; u32::from_be_bytes(length).try_into().unwrap()])
            .unwrap();
    }
    connection
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_reference_is_current() {
    let plain = Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1"]);
    let secure = Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1", "--secure"]);
    plain.stdout_of(&["topic", "create", "t"]);
    assert!(plain.run_produce(&["t"], "one\n").status.success());
    plain.stdout_of(&["consume", "t", "-g", "g", "-o", "earliest", "--no-follow"]);
    let _connection = send_kafka_requests(&plain);

    let node_metrics = eventually("the periodic metrics appear", async || {
        let text = curl(&[&format!("{}/metrics", plain.servers)]);
        let periodic = ["\nottla_cluster_healthy ", "\nottla_group_lag_records{"];
        periodic.iter().all(|it| text.contains(it)).then_some(text)
    })
    .await;
    assert!(node_metrics.contains("ottla_kafka_errors_total{"), "{node_metrics}");
    let files = secure.data.path().join("security");
    let login = std::fs::read_to_string(files.join("admin.password")).unwrap();
    let ca = files.join("ca.crt");
    let url = format!("https://{}/metrics", secure.servers);
    let tls_metrics = curl(&["--cacert", ca.to_str().unwrap(), "-u", login.trim(), &url]);
    let partitions = curl(&[&format!("{}/metrics/partitions", plain.servers)]);
    let sections = [
        INTRODUCTION.to_owned(),
        "## `GET /metrics`".to_owned(),
        metrics_table(&(node_metrics + &tls_metrics)),
        "## `GET /metrics/partitions`".to_owned(),
        metrics_table(&partitions),
    ];
    assert_page_is_current("metrics.md", &sections);
}
