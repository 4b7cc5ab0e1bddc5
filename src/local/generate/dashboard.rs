//! Builds the Grafana dashboard from a table of rows and panels.

use serde_json::{Value, json};

/// A panel: its title, its Grafana unit, and the query and legend of each series.
type Panel = (&'static str, &'static str, &'static [(&'static str, &'static str)]);

/// The Grafana unit for plain counts.
const COUNT_UNIT: &str = "short";

/// The rows of the dashboard, each with its title and panels.
const ROWS: &[(&str, &[Panel])] = &[
    (
        "Health",
        &[
            (
                "Unavailable partitions",
                COUNT_UNIT,
                &[
                    ("max(ottla_partitions_leaderless)", "without a leader"),
                    ("max(ottla_partitions_without_quorum)", "without a quorum"),
                    (
                        "max(ottla_coordinators_leaderless + ottla_coordinators_without_quorum)",
                        "coordinators",
                    ),
                ],
            ),
            (
                "Partitions at risk",
                COUNT_UNIT,
                &[
                    ("max(ottla_partitions_under_replicated)", "under-replicated"),
                    ("max(ottla_coordinators_under_replicated)", "under-replicated coordinators"),
                    ("max(ottla_moves)", "being moved"),
                ],
            ),
            (
                "Brokers",
                COUNT_UNIT,
                &[("max(ottla_brokers)", "all"), ("max(ottla_brokers_down)", "unreachable")],
            ),
        ],
    ),
    (
        "Throughput",
        &[
            (
                "Records produced per second",
                COUNT_UNIT,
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
                "Bytes fetched",
                "Bps",
                &[(
                    "topk(20, sum by (topic) (rate(ottla_topic_fetched_bytes_total[1m])))",
                    "{{topic}}",
                )],
            ),
        ],
    ),
    (
        "Consumer lag",
        &[
            (
                "Consumer group lag, in time",
                "s",
                &[(
                    "topk(20, max by (group, topic) (ottla_group_lag_seconds))",
                    "{{group}} in {{topic}}",
                )],
            ),
            (
                "Consumer group lag, in records",
                COUNT_UNIT,
                &[(
                    "topk(20, max by (group, topic) (ottla_group_lag_records))",
                    "{{group}} in {{topic}}",
                )],
            ),
        ],
    ),
    (
        "Transactions",
        &[
            (
                "Transactions per second",
                COUNT_UNIT,
                &[
                    ("sum(rate(ottla_transactions_committed_total[1m]))", "committed"),
                    (
                        "sum by (cause) (rate(ottla_transactions_aborted_total[1m])) > 0",
                        "aborted by {{cause}}",
                    ),
                ],
            ),
            (
                "Age of the oldest open transaction",
                "s",
                &[
                    ("max(ottla_topic_open_transaction_age_seconds) or vector(0)", "all topics"),
                    (
                        "topk(20, max by (topic) (ottla_topic_open_transaction_age_seconds))",
                        "{{topic}}",
                    ),
                ],
            ),
        ],
    ),
    (
        "Queues",
        &[
            (
                "Ready records",
                COUNT_UNIT,
                &[
                    ("sum(ottla_queue_ready_records) or vector(0)", "all queues"),
                    ("topk(20, sum by (queue) (ottla_queue_ready_records))", "{{queue}}"),
                ],
            ),
            (
                "Age of the oldest ready record",
                "s",
                &[
                    ("max(ottla_queue_oldest_ready_age_seconds) or vector(0)", "all queues"),
                    (
                        "topk(20, max by (queue) (ottla_queue_oldest_ready_age_seconds))",
                        "{{queue}}",
                    ),
                ],
            ),
            (
                "Records in other states",
                COUNT_UNIT,
                &[
                    ("sum(ottla_queue_locked_records) or vector(0)", "locked"),
                    ("sum(ottla_queue_delayed_records) or vector(0)", "delayed"),
                    ("sum(ottla_queue_dying_records) or vector(0)", "dying"),
                    ("sum(ottla_queue_dead_records) or vector(0)", "dead"),
                    ("sum(ottla_queue_expired_records) or vector(0)", "expired"),
                ],
            ),
        ],
    ),
    (
        "Request latency",
        &[
            (
                "HTTP, p99",
                "s",
                // The comparison drops routes without requests, whose quantile is NaN.
                &[(
                    "histogram_quantile(0.99, sum by (le, route) (rate(ottla_http_request_duration_seconds_bucket[1m]))) >= 0",
                    "{{route}}",
                )],
            ),
            (
                "Kafka protocol, p99",
                "s",
                // JoinGroup and SyncGroup are excluded, because they wait for the other members of
                // the group.
                &[(
                    "histogram_quantile(0.99, sum by (le, api) (rate(ottla_kafka_request_duration_seconds_bucket{api!~\"JoinGroup|SyncGroup\"}[1m]))) >= 0",
                    "{{api}}",
                )],
            ),
        ],
    ),
    (
        "Slow operations",
        &[
            (
                "Slow requests per minute, by stage",
                COUNT_UNIT,
                &[
                    ("sum(increase(ottla_slow_requests_total[1m]))", "all"),
                    ("sum by (stage) (increase(ottla_slow_requests_total[1m])) > 0", "{{stage}}"),
                ],
            ),
            (
                "Disk flush latency, p99",
                "s",
                &[(
                    "histogram_quantile(0.99, rate(ottla_storage_fsync_seconds_bucket[1m])) >= 0",
                    "{{instance}}",
                )],
            ),
            (
                "Timer delay from CPU contention, p99",
                "s",
                &[(
                    "histogram_quantile(0.99, rate(ottla_runtime_delay_seconds_bucket[1m])) >= 0",
                    "{{instance}}",
                )],
            ),
        ],
    ),
    (
        "Leadership",
        &[
            ("Partitions led", COUNT_UNIT, &[("ottla_raft_groups_leading", "{{instance}}")]),
            (
                "Elections per minute after a leader stopped responding",
                COUNT_UNIT,
                &[("increase(ottla_raft_elections_total[1m])", "{{instance}}")],
            ),
            (
                "Bytes sent to other brokers",
                "Bps",
                &[("rate(ottla_transport_sent_bytes_total[1m])", "{{instance}}")],
            ),
        ],
    ),
    (
        "Resource usage",
        &[
            (
                "CPU usage",
                "percentunit",
                &[("rate(process_cpu_seconds_total[1m])", "{{instance}}")],
            ),
            (
                "Memory",
                "bytes",
                &[
                    ("process_resident_memory_bytes", "{{instance}}"),
                    ("ottla_node_memory_limit_bytes", "{{instance}} limit"),
                ],
            ),
            ("Free disk", "bytes", &[("ottla_storage_disk_free_bytes", "{{instance}}")]),
            (
                "Traces dropped per minute",
                COUNT_UNIT,
                &[("increase(ottla_traces_dropped_total[1m])", "{{instance}}")],
            ),
        ],
    ),
];

/// The number of columns in Grafana's layout grid.
const COLUMNS: usize = 24;
/// The height of a panel, in grid units.
const PANEL_HEIGHT: usize = 8;

/// Returns the dashboard as JSON that Grafana can import.
pub(super) fn dashboard() -> Value {
    let source = json!({ "type": "prometheus", "uid": "${source}" });
    let mut panels = Vec::new();
    let mut top = 0;
    for (title, row_panels) in ROWS {
        let id = panels.len() + 1;
        let position = json!({ "x": 0, "y": top, "w": COLUMNS, "h": 1 });
        panels.push(json!({ "id": id, "type": "row", "title": title, "gridPos": position }));
        top += 1;
        let width = COLUMNS / row_panels.len();
        for (index, (title, unit, series)) in row_panels.iter().enumerate() {
            let targets = series.iter().zip('A'..='Z').map(|((expression, legend), name)| {
                json!({ "refId": name, "expr": expression, "legendFormat": legend, "datasource": source })
            });
            panels.push(json!({
                "id": panels.len() + 1,
                "type": "timeseries",
                "title": title,
                "datasource": source,
                "gridPos": { "x": index * width, "y": top, "w": width, "h": PANEL_HEIGHT },
                "fieldConfig": { "defaults": defaults(unit), "overrides": [] },
                "options": {
                    "legend": { "showLegend": true, "displayMode": "list", "placement": "bottom", "calcs": [] },
                    "tooltip": { "mode": "multi", "sort": "desc" },
                },
                "targets": targets.collect::<Vec<Value>>(),
            }));
        }
        top += PANEL_HEIGHT;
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

/// Returns the default field configuration of a panel with the given unit.
fn defaults(unit: &str) -> Value {
    let mut custom = json!({ "lineWidth": 2, "showPoints": "never" });
    if unit == COUNT_UNIT
        && let Some(custom) = custom.as_object_mut()
    {
        // Without a soft maximum, Grafana scales the axis of an all-zero series to 100.
        custom.insert("axisSoftMax".to_owned(), 5.into());
    }
    json!({ "unit": unit, "min": 0, "custom": custom })
}
