//! Queues in the client library: single calls, lost responses, and the worker.

use crate::copies::site::Site;
use crate::harness::{DEADLINE, eventually};
use client::api::{QueueCounts, ReceiptStatus};
use client::queue::{Decision, Job, Queue, QueueSpec, QueueStart, Receive, Redrive};
use client::{Client, Error};
use protocol::ErrorKind;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use testbed::{Fault, Link};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Starts a cluster with a queue on one partition that has these records. No lock expires by
/// default.
async fn start_with_declared_queue(nodes: usize, records: &str) -> (Site, Client, Queue) {
    let site = Site::start(nodes, &["--election-min-ms=3000", "--election-max-ms=5000"]).await;
    site.run_ok("topic create t -p 1").await;
    site.produce("t", 0, records).await;
    let servers: Vec<String> = site.cluster.http_addresses();
    let client = Client::new(&servers, DEADLINE);
    let queue = client.queue("q/50%?");
    let mut spec = QueueSpec::on(["t"]);
    spec.config.lock_ms = Some(3_600_000);
    spec.config.backoff_ms = Some(0);
    queue.declare(&spec).await.unwrap();
    (site, client, queue)
}

async fn next_job(queue: &Queue) -> Job {
    eventually("a record is ready", async || queue.receive(Receive::up_to(1)).await.unwrap().pop())
        .await
}

async fn wait_for_counts(queue: &Queue, condition: impl Fn(&QueueCounts) -> bool) -> QueueCounts {
    eventually("the queue has the expected counts", async || {
        Some(queue.describe().await.ok()?.summary.counts).filter(&condition)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_is_released_rejected_redriven_and_acknowledged() {
    let (_site, client, queue) = start_with_declared_queue(1, "k=text").await;
    let producer = client.producer().build().unwrap();
    producer.send("t", "binary", [0xff_u8, 0]).await.unwrap();
    producer.close().await.unwrap();
    let ok = [ReceiptStatus::Ok];

    let first = next_job(&queue).await;
    assert_eq!((&*first.record.text(), first.record.headers.len()), ("text", 1));
    assert_eq!(queue.extend(&[&first.receipt], None).await.unwrap(), ok);
    assert_eq!(queue.release(&[&first.receipt], None).await.unwrap(), ok);
    let second = next_job(&queue).await;
    assert_eq!((&second.record, second.delivery_count), (&first.record, 2));
    let statuses = queue.reject(&[first.receipt, second.receipt], Some("bad")).await.unwrap();
    assert_eq!(statuses, [ReceiptStatus::LockLost, ReceiptStatus::Ok]);

    assert_eq!(queue.redrive(&Redrive::All).await.unwrap(), 1);
    let third = next_job(&queue).await;
    let received = queue.ack_and_receive(&[third.receipt], Receive::up_to(5)).await.unwrap();
    assert_eq!(received.acks, ok);
    assert_eq!(received.jobs[0].record.value.as_deref().unwrap(), [0xff, 0]);
    let error = queue.ack(&["nonsense"]).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorKind::InvalidReceipt.row().code));

    queue.reset(QueueStart::Earliest).await.unwrap();
    assert_eq!(next_job(&queue).await.record, first.record);
    client.accepting_loss().queue(queue.name()).delete().await.unwrap();
    assert!(client.queues().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledgement_is_retried_until_its_outcome_is_known() {
    let (site, _, queue) = start_with_declared_queue(1, "a=1").await;
    let receipts = [next_job(&queue).await.receipt];
    let proxy = Link::start(site.address(), Fault::CutAfter(0)).unwrap();
    let client = Client::new(&[proxy.address()], DEADLINE);
    let proxied = client.queue(queue.name());
    let (statuses, ()) = tokio::join!(proxied.ack(&receipts), async {
        wait_for_counts(&queue, |counts| counts.acknowledged_total == 1).await;
        client.add_brokers([site.address().to_owned()]);
    });
    assert_eq!(statuses.unwrap(), [ReceiptStatus::Ok]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_retry_does_not_deny_that_a_decision_took_effect() {
    let (site, _, queue) = start_with_declared_queue(1, "a=1").await;
    let proxy = Link::start(site.address(), Fault::CutAfter(0)).unwrap();
    let servers = [proxy.address(), site.address().to_owned()];
    // Each new client loses its first response, and then turns to the node itself.
    let retrying =
        || Client::new(&servers, DEADLINE).with_probe_timeout(DEADLINE).queue(queue.name());
    let unknown = [ReceiptStatus::Unknown];

    let receipts = [next_job(&queue).await.receipt];
    assert_eq!(retrying().give_back(&receipts).await.unwrap(), unknown);
    let receipts = [next_job(&queue).await.receipt];
    assert_eq!(retrying().release(&receipts, None).await.unwrap(), unknown);
    let receipts = [next_job(&queue).await.receipt];
    assert_eq!(retrying().reject(&receipts, None).await.unwrap(), unknown);
    assert_eq!(retrying().ack(&receipts).await.unwrap(), unknown);
    let received = retrying().ack_and_receive(&receipts, Receive::up_to(1)).await.unwrap();
    assert_eq!(received.acks, unknown);

    assert_eq!(retrying().extend(&receipts, None).await.unwrap(), [ReceiptStatus::LockLost]);
    assert_eq!(queue.ack(&receipts).await.unwrap(), [ReceiptStatus::LockLost]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_applies_each_decision_and_survives_a_panic() {
    let (_site, _, queue) =
        start_with_declared_queue(1, "a=ack b=release c=panic d=reject e=delay").await;
    let handler = |job: Job| async move {
        match (&*job.record.text(), job.delivery_count) {
            ("release", 1) => Decision::Release,
            ("panic", 1) => panic!("the handler fails"),
            ("reject", _) => Decision::Reject("€".repeat(1000)),
            ("delay", _) => Decision::ReleaseAfter(Duration::from_hours(1)),
            _ => Decision::Ack,
        }
    };
    let stop = wait_for_counts(&queue, |counts| {
        (counts.acknowledged_total, counts.dead, counts.delayed) == (3, 1, 1)
    });
    let totals = Box::pin(queue.worker().concurrency(3).run(handler, stop)).await.unwrap();
    assert_eq!(
        [totals.acknowledged, totals.released, totals.rejected, totals.unconfirmed],
        [3, 3, 1, 0]
    );
    let result = queue.worker().concurrency(0).run(handler, pending::<()>()).await;
    assert!(matches!(result, Err(Error::Invalid(_))), "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_worker_finishes_its_jobs_across_a_failover_and_takes_no_more() {
    let (mut site, _, queue) = start_with_declared_queue(3, "a=1 b=2 c=3 d=4 e=5").await;
    site.cluster.wait_until_in_sync("t").await;
    let started = Arc::new(Semaphore::new(0));
    let gate = CancellationToken::new();
    let shared = (Arc::clone(&started), gate.clone());
    let handler = move |_| {
        let (started, gate) = shared.clone();
        async move {
            started.add_permits(1);
            gate.cancelled().await;
            Decision::Ack
        }
    };
    let stop = async {
        started.acquire_many(2).await.unwrap().forget();
        let leader = site.cluster.leader("t", 0).await;
        site.cluster.kill(leader);
        gate.cancel();
    };
    let run = Box::pin(queue.worker().concurrency(2).run(handler, stop));
    assert_eq!(timeout(DEADLINE, run).await.unwrap().unwrap().acknowledged, 2);
    let counts = wait_for_counts(&queue, |counts| counts.acknowledged_total == 2).await;
    assert_eq!((counts.ready, counts.locked), (3, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_job_keeps_its_lock_while_a_later_lock_expires() {
    let (_site, _, queue) = start_with_declared_queue(1, "a=slow b=abandoned").await;
    let lock = Duration::from_secs(10);
    let gate = CancellationToken::new();
    let handler_gate = gate.clone();
    let handler = move |_| {
        let gate = handler_gate.clone();
        async move {
            gate.cancelled().await;
            Decision::Ack
        }
    };
    let stop = async {
        wait_for_counts(&queue, |counts| counts.locked == 1).await;
        assert_eq!(queue.receive(Receive::up_to(1).lock(lock)).await.unwrap().len(), 1);
        assert_eq!(next_job(&queue).await.record.text(), "abandoned");
        gate.cancel();
    };
    assert_eq!(
        Box::pin(queue.worker().lock(lock).run(handler, stop)).await.unwrap().acknowledged,
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_outlasts_a_restart_and_fails_once_its_queue_is_deleted() {
    let (mut site, client, queue) = start_with_declared_queue(1, "a=before").await;
    let (sender, mut values) = mpsc::channel(10);
    let handler = move |job: Job| {
        sender.try_send(job.record.text().into_owned()).unwrap();
        async { Decision::Ack }
    };
    let operator = async {
        assert_eq!(values.recv().await.unwrap(), "before");
        site.cluster.kill(0);
        site.cluster.start_node(0);
        site.produce("t", 0, "b=after").await;
        assert_eq!(values.recv().await.unwrap(), "after");
        client.accepting_loss().queue(queue.name()).delete().await.unwrap();
        pending::<()>().await;
    };
    let run = Box::pin(queue.worker().concurrency(2).run(handler, operator));
    let error = timeout(DEADLINE, run).await.unwrap().unwrap_err();
    assert_eq!(error.code(), Some(ErrorKind::UnknownQueue.row().code), "{error}");
    assert!(queue.describe().await.is_err(), "the worker failed before the queue was deleted");
}
