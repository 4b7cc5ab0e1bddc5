//! The dashboard for Grafana, from one table: a row for each question that an operator has.

use serde_json::{Value, json};

/// A picture: its title, its unit as Grafana calls it, and each line with its name.
type Panel = (&'static str, &'static str, &'static [(&'static str, &'static str)]);

/// The unit of what is counted.
const COUNT: &str = "short";

/// Rows with their pictures.
const ROWS: &[(&str, &[Panel])] = &[
    (
        "Is all well?",
        &[
            (
                "Partitions that take no records",
                COUNT,
                &[
                    ("max(ottla_partitions_leaderless)", "without a leader"),
                    ("max(ottla_partitions_without_quorum)", "without a majority"),
                ],
            ),
            (
                "Partitions at risk",
                COUNT,
                &[
                    ("max(ottla_partitions_under_replicated)", "replicas out of sync"),
                    ("max(ottla_moves)", "being moved"),
                ],
            ),
            (
                "Brokers",
                COUNT,
                &[("max(ottla_brokers)", "all"), ("max(ottla_brokers_down)", "do not answer")],
            ),
        ],
    ),
    (
        "What goes in and out?",
        &[
            (
                "Records produced a second",
                COUNT,
                &[(
                    "topk(20, sum by (topic) (rate(ottla_topic_produced_records_total[1m])))",
                    "{{topic}}",
                )],
            ),
            (
                "Bytes produced",
                "Bps",
                &[(
                    "topk(20, sum by (topic) (rate(ottla_topic_produced_bytes_total[1m])))",
                    "{{topic}}",
                )],
            ),
            (
                "Bytes read",
                "Bps",
                &[(
                    "topk(20, sum by (topic) (rate(ottla_topic_fetched_bytes_total[1m])))",
                    "{{topic}}",
                )],
            ),
        ],
    ),
    (
        "Who is behind?",
        &[
            (
                "Lag of consumer groups, in time",
                "s",
                &[(
                    "topk(20, max by (group, topic) (ottla_group_lag_seconds))",
                    "{{group}} in {{topic}}",
                )],
            ),
            (
                "Lag of consumer groups, in records",
                COUNT,
                &[(
                    "topk(20, max by (group, topic) (ottla_group_lag_records))",
                    "{{group}} in {{topic}}",
                )],
            ),
        ],
    ),
    (
        "How long do requests take?",
        &[
            (
                "HTTP, 99 %",
                "s",
                // The comparison leaves out what nobody asks for: there is no number.
                &[(
                    "histogram_quantile(0.99, sum by (le, route) (rate(ottla_http_request_duration_seconds_bucket[1m]))) >= 0",
                    "{{route}}",
                )],
            ),
            (
                "Kafka's protocol, 99 %",
                "s",
                // Who joins a group waits for its other members.
                &[(
                    "histogram_quantile(0.99, sum by (le, api) (rate(ottla_kafka_request_duration_seconds_bucket{api!~\"JoinGroup|SyncGroup\"}[1m]))) >= 0",
                    "{{api}}",
                )],
            ),
        ],
    ),
    (
        "What is slow?",
        &[
            (
                "Slow requests a minute, by what they waited for",
                COUNT,
                &[
                    ("sum(increase(ottla_slow_requests_total[1m]))", "all"),
                    ("sum by (stage) (increase(ottla_slow_requests_total[1m])) > 0", "{{stage}}"),
                ],
            ),
            (
                "Flushes to disk, 99 %",
                "s",
                &[(
                    "histogram_quantile(0.99, rate(ottla_storage_fsync_seconds_bucket[1m])) >= 0",
                    "{{instance}}",
                )],
            ),
            (
                "Timers late for want of a processor, 99 %",
                "s",
                &[(
                    "histogram_quantile(0.99, rate(ottla_runtime_delay_seconds_bucket[1m])) >= 0",
                    "{{instance}}",
                )],
            ),
        ],
    ),
    (
        "Who leads?",
        &[
            ("Partitions led", COUNT, &[("ottla_raft_groups_leading", "{{instance}}")]),
            (
                "Elections a minute, because a leader was silent",
                COUNT,
                &[("increase(ottla_raft_elections_total[1m])", "{{instance}}")],
            ),
            (
                "Sent to other brokers",
                "Bps",
                &[("rate(ottla_transport_sent_bytes_total[1m])", "{{instance}}")],
            ),
        ],
    ),
    (
        "What does it use?",
        &[
            (
                "Processor time",
                "percentunit",
                &[("rate(process_cpu_seconds_total[1m])", "{{instance}}")],
            ),
            ("Memory", "bytes", &[("process_resident_memory_bytes", "{{instance}}")]),
            ("Free disk", "bytes", &[("ottla_storage_disk_free_bytes", "{{instance}}")]),
            (
                "Traces dropped a minute",
                COUNT,
                &[("increase(ottla_traces_dropped_total[1m])", "{{instance}}")],
            ),
        ],
    ),
];

/// Grafana divides a page into so many columns.
const COLUMNS: usize = 24;
/// The height of a picture.
const HEIGHT: usize = 8;

/// The whole dashboard, as Grafana imports it.
pub(super) fn dashboard() -> Value {
    let source = json!({ "type": "prometheus", "uid": "${source}" });
    let (mut panels, mut top) = (Vec::new(), 0);
    for (title, pictures) in ROWS {
        let id = panels.len() + 1;
        let place = json!({ "x": 0, "y": top, "w": COLUMNS, "h": 1 });
        panels.push(json!({ "id": id, "type": "row", "title": title, "gridPos": place }));
        top += 1;
        let width = COLUMNS / pictures.len();
        for (at, (title, unit, lines)) in pictures.iter().enumerate() {
            let targets = lines.iter().zip(["A", "B", "C"]).map(|((expression, legend), name)| {
                json!({ "refId": name, "expr": expression, "legendFormat": legend, "datasource": source })
            });
            panels.push(json!({
                "id": panels.len() + 1,
                "type": "timeseries",
                "title": title,
                "datasource": source,
                "gridPos": { "x": at * width, "y": top, "w": width, "h": HEIGHT },
                "fieldConfig": { "defaults": defaults(unit), "overrides": [] },
                "options": {
                    "legend": { "showLegend": true, "displayMode": "list", "placement": "bottom", "calcs": [] },
                    "tooltip": { "mode": "multi", "sort": "desc" },
                },
                "targets": targets.collect::<Vec<Value>>(),
            }));
        }
        top += HEIGHT;
    }
    json!({
        "title": "Ottla",
        "uid": "ottla",
        "schemaVersion": 39,
        "refresh": "10s",
        "graphTooltip": 1,
        "time": { "from": "now-1h", "to": "now" },
        "templating": { "list": [
            { "name": "source", "label": "Prometheus", "type": "datasource", "query": "prometheus" },
        ] },
        "panels": panels,
    })
}

/// How the lines of a picture look.
fn defaults(unit: &str) -> Value {
    let mut lines = json!({ "lineWidth": 2, "showPoints": "never" });
    if unit == COUNT
        && let Some(lines) = lines.as_object_mut()
    {
        // Where nothing was counted the axis would go up to 100.
        lines.insert("axisSoftMax".to_owned(), 5.into());
    }
    json!({ "unit": unit, "min": 0, "custom": lines })
}
