//! Listing, cancelling and hastening scheduled jobs, their order, and the warnings before their
//! loss.

use super::worker::{HOUR_MS, Worker, each, start_with_maintenance, start_with_queue};
use crate::harness::embedded::{Cluster, eventually};
use crate::harness::records::now_ms;
use crate::harness::transactions::TransactionalProducer;
use crate::kafka::{Connection, produce_request};
use protocol::batch::{Compression, Record, RecordBatch};
use protocol::kafka::{ErrorCode, delete_records, incremental_alter_configs};
use serde_json::{Value, json};

const HOUR: i64 = HOUR_MS.cast_signed();

/// Produces jobs whose keys are their values.
async fn schedule(worker: &Worker, jobs: &[(&str, i64)]) {
    let record =
        |(key, due_ms): &(&str, i64)| json!({ "key": key, "value": key, "deliver_at": due_ms });
    let records: Vec<Value> = jobs.iter().map(record).collect();
    worker.call("POST topics/t/records", json!({ "records": records })).await;
}

fn at(offsets: &[u64]) -> Value {
    let place = |offset| json!({ "topic": "t", "partition": 0, "offset": offset });
    json!({ "jobs": offsets.iter().map(place).collect::<Vec<_>>() })
}

async fn change(worker: &Worker, action: &str, selection: Value) -> Value {
    let response = worker.call(&format!("POST queues/q/scheduled/{action}"), selection).await;
    each(response["results"].as_array().unwrap(), "status")
}

async fn listed_keys(worker: &Worker, query: &str) -> (Value, Value) {
    let mut page = worker.call(&format!("GET queues/q/scheduled?{query}"), Value::Null).await;
    (each(page["jobs"].as_array().unwrap(), "key"), page["next"].take())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_job_stays_cancelled_after_a_restart() {
    let (mut cluster, worker) = start_with_queue(json!({})).await;
    let later = now_ms() + HOUR;
    schedule(&worker, &[("c", later + 2), ("a", later), ("b", later + 1), ("a", later + 3)]).await;
    schedule(&worker, &[("due", now_ms() - 1)]).await;
    worker.enqueue(&["plain"]).await;
    worker.settle("ack", &worker.receive(2).await).await;
    assert_eq!(worker.describe().await["next_due_at"], later);
    let (keys, next) = listed_keys(&worker, "max=3").await;
    assert_eq!(keys, json!(["a", "b", "c"]));
    let rest = listed_keys(&worker, &format!("from={}", next.as_str().unwrap())).await;
    assert_eq!(rest, (json!(["a"]), Value::Null));

    assert_eq!(change(&worker, "cancel", json!({ "key": "a" })).await, json!(vec!["cancelled"; 2]));
    assert_eq!(change(&worker, "cancel", json!({ "key_base64": "YQ==" })).await, json!([]));
    assert_eq!(change(&worker, "run", at(&[0, 1])).await, json!(["ready", "cancelled"]));
    assert_eq!(worker.describe().await["next_due_at"], later + 1);

    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.wait_until_ready().await;
    let worker = Worker(cluster.client(0));
    assert_eq!(worker.receive(1).await[0]["value"], "c");
    assert_eq!(listed_keys(&worker, "").await.0, json!(["b"]));
    assert_eq!(
        change(&worker, "cancel", at(&[0, 1, 2, 4, 5, 6])).await,
        json!(["too_late", "cancelled", "cancelled", "too_late", "not_scheduled", "not_found"])
    );
    let view = worker.wait_for_counts(json!({ "ready": 0, "locked": 1, "delayed": 0 })).await;
    assert_eq!(view["next_due_at"], Value::Null);

    let line = "POST queues/q/scheduled/cancel";
    worker.assert_rejected(line, json!({}), "exactly one").await;
    worker.assert_rejected(line, json!({ "key": "a", "topic": "dead" }), "does not read").await;
    worker.assert_rejected(line, at(&[0; 1001]), "1000").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_behind_a_backlog_can_be_changed() {
    let (cluster, worker) = start_with_queue(json!({ "locks_max": 10_000 })).await;
    worker.enqueue(&vec!["backlog"; 13_000]).await;
    schedule(&worker, &[("cancelled", now_ms()), ("hastened", now_ms() + HOUR)]).await;
    assert_eq!(listed_keys(&worker, "").await.0, json!(["cancelled", "hastened"]));
    assert_eq!(change(&worker, "cancel", json!({ "key": "cancelled" })).await[0], "cancelled");
    assert_eq!(change(&worker, "run", json!({ "key": "hastened" })).await[0], "ready");
    worker.wait_for_counts(json!({ "ready": 13_001 })).await;
    schedule(&worker, &[("endangered", now_ms() + 2 * HOUR)]).await;
    worker
        .call("PATCH topics/t/config?accept_loss=true", json!({ "retention.ms": HOUR.to_string() }))
        .await;
    eventually("health finds the job behind the backlog", async || {
        let warnings = worker.0.json("/v1/cluster/health").await["warnings"].to_string();
        warnings.contains("may remove 1 of").then_some(())
    })
    .await;
    for _ in 0..13 {
        worker.settle("ack", &worker.receive(1000).await).await;
    }
    assert_eq!(worker.receive(1).await[0]["value"], "hastened");
    worker.assert_nothing_to_receive().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_worker_gets_the_jobs_of_a_key_in_the_order_of_their_times() {
    let (cluster, worker) = start_with_queue(json!({ "order_by_key": true })).await;
    let start = now_ms() - HOUR;
    let job = |value: u8, written: i64, due: Option<i64>| {
        let due_ms = due.map(|due| start + due);
        json!({ "key": "k", "value": value.to_string(), "timestamp": start + written, "deliver_at": due_ms })
    };
    let records = [job(4, 0, Some(40)), job(1, 0, Some(10)), job(3, 0, Some(30)), job(2, 20, None)];
    worker.call("POST topics/t/records", json!({ "records": records })).await;
    for expected in ["1", "2", "3", "4"] {
        let records = worker.receive(1).await;
        assert_eq!(records[0]["value"], expected);
        worker.assert_nothing_to_receive().await;
        worker.settle("ack", &records).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_behind_a_due_one_count_as_delayed_in_an_ordered_queue() {
    let (cluster, worker) = start_with_queue(json!({ "order_by_key": true })).await;
    let start = now_ms() - HOUR;
    let overdue =
        json!({ "key": "overdue", "value": "", "timestamp": start, "deliver_at": start + 1 });
    worker.call("POST topics/t/records", json!({ "records": [overdue] })).await;
    let later = now_ms() + HOUR;
    schedule(&worker, &[("a", later), ("b", later), ("c", later)]).await;
    worker.enqueue(&["plain"]).await;
    worker.wait_for_counts(json!({ "ready": 2, "delayed": 3 })).await;

    assert_eq!(change(&worker, "cancel", at(&[1])).await[0], "cancelled");
    assert_eq!(change(&worker, "run", at(&[2])).await[0], "ready");
    worker.wait_for_counts(json!({ "ready": 3, "delayed": 1 })).await;
    assert_eq!(change(&worker, "cancel", at(&[0])).await[0], "cancelled");
    worker.wait_for_counts(json!({ "ready": 2, "delayed": 1 })).await;
    assert_eq!(each(&worker.receive(2).await, "value"), json!(["b", "plain"]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn more_jobs_than_can_be_unfinished_count_as_delayed_behind_a_due_one() {
    let (cluster, worker) = start_with_queue(json!({ "order_by_key": true })).await;
    let start = now_ms() - HOUR;
    let overdue =
        json!({ "key": "overdue", "value": "", "timestamp": start, "deliver_at": start + 1 });
    worker.call("POST topics/t/records", json!({ "records": [overdue] })).await;
    let jobs = vec![("later", now_ms() + HOUR); 1000];
    for _ in 0..21 {
        schedule(&worker, &jobs).await;
    }
    worker.wait_for_counts(json!({ "ready": 1, "delayed": 21_000 })).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_that_are_due_in_any_order_cost_few_reads() {
    const JOBS: i64 = 4000;
    let (cluster, worker) =
        start_with_queue(json!({ "order_by_key": true, "locks_max": 10_000 })).await;
    let start = now_ms() - HOUR;
    let job = |number: i64| {
        Record { timestamp: start, ..Record::default() }
            .deliver_at(start + 1 + number * 7919 % JOBS)
    };
    let mut connection = Connection::to_node(&cluster, 0).await;
    let mut stored_bytes = 0;
    for first in (0..JOBS).step_by(1000) {
        let records: Vec<Record> = (first..first + 1000).map(job).collect();
        let batch = RecordBatch::build(&records, Compression::Zstd).into_bytes();
        stored_bytes += batch.len();
        let mut request = produce_request("t", &["replaced"]);
        request.topic_data[0].partition_data[0].records = Some(batch);
        assert_eq!(
            connection.call(9, &request).await.responses[0].partition_responses[0].error_code,
            0
        );
    }
    assert_eq!(worker.receive(JOBS.try_into().unwrap()).await.len(), 4000);
    let metrics = worker.0.metrics().await;
    let fetched = metrics
        .lines()
        .find(|line| line.starts_with("ottla_topic_fetched_bytes_total{topic=\"t\""));
    let read_bytes: usize = fetched.unwrap().rsplit(' ').next().unwrap().parse().unwrap();
    assert!(read_bytes < 20 * stored_bytes, "{read_bytes} bytes were read for {stored_bytes}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_removes_scheduled_jobs_says_how_many() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    let now = now_ms();
    let jobs =
        [("a", now + 5 * HOUR), ("b", now + HOUR), ("c", now + 3 * HOUR), ("d", now + 4 * HOUR)];
    schedule(&worker, &jobs).await;
    change(&worker, "cancel", json!({ "key": "d" })).await;
    assert_eq!(worker.describe().await["scheduled"], 3);
    let count = |jobs: u64| json!({ "jobs": jobs, "is_complete": true });
    let warnings = async || worker.0.json("/v1/cluster/health").await["warnings"].to_string();
    assert!(!warnings().await.contains("scheduled"));

    let two_hours = json!({ "retention.ms": (2 * HOUR).to_string() });
    let preview = "POST topics/t/scheduled/at-risk";
    assert_eq!(worker.call(preview, json!({ "config": two_hours })).await, count(2));
    let below_two = json!({ "before": [{ "partition": 0, "offset": 2 }] });
    assert_eq!(worker.call(preview, below_two).await, count(2));
    assert_eq!(
        worker.call("PATCH topics/t/config?accept_loss=true", two_hours).await["scheduled_lost"],
        count(2)
    );
    assert!(warnings().await.contains("may remove 2 of the scheduled jobs of queue q"));
    let restored = worker.call("PATCH topics/t/config", json!({ "retention.ms": null })).await;
    assert_eq!(restored.get("scheduled_lost"), None);

    let compact =
        json!({ "config": { "cleanup.policy": "compact", "max.compaction.lag.ms": "1" } });
    assert_eq!(worker.call(preview, compact).await, json!({ "jobs": 3, "is_complete": false }));
    worker.call("PUT queues/other", json!({ "topics": ["t"] })).await;
    let changed =
        worker.call("PATCH queues/other?accept_loss=true", json!({ "remove_topics": ["t"] })).await;
    assert_eq!(changed["scheduled_lost"], count(4));

    let trimmed = worker
        .call("POST topics/t/partitions/0/trim?accept_loss=true", json!({ "offset": 1 }))
        .await;
    assert_eq!(trimmed["scheduled_lost"], count(1));
    let reset =
        worker.call("POST queues/q/reset?accept_loss=true", json!({ "to": "latest" })).await;
    assert_eq!(reset["scheduled_lost"], count(2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_warns_before_a_size_limit_reaches_a_job() {
    let cluster = Cluster::start_with(1, |config| config.segment_bytes = 65_536).await;
    let worker = Worker(cluster.client(0));
    worker.create(json!({})).await;
    worker.call("PATCH topics/t/config", json!({ "retention.bytes": "1000000" })).await;
    schedule(&worker, &[("a", now_ms() + HOUR)]).await;
    worker.describe().await;
    let warns = async || {
        worker.0.json("/v1/cluster/health").await["warnings"]
            .to_string()
            .contains("may remove 1 of")
    };
    let fill = async |records: usize| {
        for _ in 0..records {
            worker.enqueue(&[&"x".repeat(50_000)]).await;
        }
    };
    fill(12).await;
    assert!(!warns().await);
    fill(7).await;
    eventually("health warns", async || warns().await.then_some(())).await;
    assert_eq!(listed_keys(&worker, "").await.0, json!(["a"]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dead_letter_of_a_job_that_ran_early_is_not_scheduled() {
    let (cluster, worker) = start_with_queue(json!({ "dead_letter_topic": "dead" })).await;
    schedule(&worker, &[("a", now_ms() + HOUR)]).await;
    change(&worker, "run", at(&[0])).await;
    worker.settle("reject", &worker.receive(1).await).await;
    let letter = &worker.dead_letters(1).await[0];
    assert!(letter["key"] == "a" && !letter.to_string().contains("deliver-at"), "{letter}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_overlooks_a_job_behind_an_open_transaction() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    producer.produce("t", 0, &["open"]).await;
    schedule(&worker, &[("a", now_ms() + HOUR)]).await;
    let trim = json!({ "before": [{ "partition": 0, "offset": 2 }] });
    assert_eq!(worker.call("POST topics/t/scheduled/at-risk", trim).await["is_complete"], false);
    for selection in [json!({ "key": "a" }), at(&[1])] {
        let line = "POST queues/q/scheduled/cancel?timeout_ms=2000";
        let (status, error) = worker.try_call(line, selection).await;
        assert!(status >= 500 && error.to_string().contains("open transaction"), "{error}");
    }
    let (statuses, ()) =
        tokio::join!(change(&worker, "cancel", json!({ "key": "a" })), producer.commit());
    assert_eq!(statuses, json!(["cancelled"]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_compaction_has_removed_is_no_longer_counted() {
    let (cluster, worker) = start_with_maintenance(json!({})).await;
    let later = now_ms() + HOUR;
    schedule(&worker, &[("a", later), ("b", later + 1), ("a", later + 2)]).await;
    assert_eq!(worker.describe().await["scheduled"], 3);
    let compact = json!({ "cleanup.policy": "compact", "max.compaction.lag.ms": "200" });
    worker.call("PATCH topics/t/config?accept_loss=true", compact).await;
    let queue = eventually("the first job is gone", async || {
        Some(worker.describe().await).filter(|queue| queue["scheduled"] == 2)
    })
    .await;
    assert_eq!(queue["next_due_at"], later + 1);
    assert_eq!(queue["counts"]["expired_total"], 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_requests_that_would_remove_scheduled_jobs_are_refused() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    worker.enqueue(&["plain"]).await;
    worker.settle("ack", &worker.receive(1).await).await;
    schedule(&worker, &[("a", now_ms() + 3 * HOUR)]).await;
    let mut connection = Connection::to_node(&cluster, 0).await;
    for (hours, offset, expected) in [(2, 2, ErrorCode::POLICY_VIOLATION), (48, 1, ErrorCode::NONE)]
    {
        let config = incremental_alter_configs::AlterableConfig {
            name: "retention.ms".into(),
            config_operation: 0,
            value: Some((hours * HOUR).to_string()),
        };
        let resources = vec![incremental_alter_configs::AlterConfigsResource {
            resource_type: 2,
            resource_name: "t".into(),
            configs: vec![config],
        }];
        let alter = incremental_alter_configs::Request { resources, validate_only: false };
        assert_eq!(connection.call(1, &alter).await.responses[0].error_code, expected.0);

        let partitions = vec![delete_records::Partition { partition_index: 0, offset }];
        let topics = vec![delete_records::Topic { name: "t".into(), partitions }];
        let delete = delete_records::Request { topics, timeout_ms: 30_000 };
        assert_eq!(
            connection.call(2, &delete).await.topics[0].partitions[0].error_code,
            expected.0
        );
    }
    assert_eq!(worker.describe().await["scheduled"], 1);
    cluster.stop().await;
}
