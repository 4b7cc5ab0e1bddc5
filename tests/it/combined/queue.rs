//! The workers of a queue that reads both inputs.

use super::Feature;
use super::archive::ARCHIVE_QUEUE;
use super::model::{At, Fate, Job, Log, Write};
use super::world::{ARCHIVE, INPUTS, World, agree, is_input, read_whole_partition};
use crate::copies::site::Site;
use crate::queues::worker::HOUR_MS;
use rand::RngExt;
use serde_json::{Value, json};
use std::ops::RangeInclusive;

pub const QUEUE: &str = "jobs";

impl World {
    /// Creates the queues, or adds a recreated topic again. Their locks and delays outlast the run.
    pub async fn declare_queue(&mut self) {
        self.call("PUT topics/dead", json!({ "partitions": 1 })).await;
        let settings = json!({ "topics": INPUTS, "lock_ms": HOUR_MS, "backoff_ms": 0, "deliveries_max": 100, "order_by_key": self.has(Feature::OrderByKey), "dead_letter_topic": "dead" });
        self.call(&format!("PUT queues/{QUEUE}"), settings).await;
        let settings = json!({ "topics": [ARCHIVE.0], "lock_ms": HOUR_MS });
        self.call(&format!("PUT queues/{ARCHIVE_QUEUE}"), settings).await;
    }

    pub async fn receive(&mut self) {
        let max = self.rng.random_range(1..12);
        self.receive_up_to(max).await;
    }

    async fn receive_up_to(&mut self, max: usize) {
        let request = json!({ "max": max, "wait_ms": 100 });
        let response = self.call(&format!("POST queues/{QUEUE}/receive"), request).await;
        let records = response["records"].as_array().unwrap();
        let name = |record: &Value| {
            format!(
                "{}-{}@{}",
                record["topic"].as_str().unwrap(),
                record["partition"],
                record["offset"]
            )
        };
        self.note(format!(
            "receive {}",
            records.iter().take(12).map(name).collect::<Vec<_>>().join(" ")
        ));
        for record in records {
            let at = self.model.locate(record);
            if self.has(Feature::OrderByKey) {
                assert_in_order(at, self.model.log(at), record);
            }
            let write = self.model.log(at).identify(at, record);
            assert_eq!(write.job, Job::Ready, "{write:?} of {at:?} is delivered");
            assert!(write.is_due(), "{write:?} of {at:?} is delivered early");
            write.deliveries += 1;
            assert_eq!(record["delivery_count"], write.deliveries, "{write:?} of {at:?}");
            write.job = Job::Locked { receipt: record["receipt"].as_str().unwrap().to_owned() };
        }
    }

    pub async fn settle(&mut self) {
        for (at, offset, receipt) in self.locked_jobs() {
            let job = match self.rng.random_range(0..10) {
                0..4 => Job::Acknowledged,
                4 => Job::Ready,
                // A delayed job would hold back its key until after the run.
                5 if !self.has(Feature::OrderByKey) => Job::Delayed,
                6 => Job::Dead,
                _ => continue,
            };
            self.note(format!("job {offset} of {at:?} becomes {job:?}"));
            self.settle_job(at, offset, &receipt, job).await;
        }
    }

    fn locked_jobs(&self) -> Vec<(At, u64, String)> {
        let mut locked = Vec::new();
        for (at, log) in &self.model.logs {
            for write in &log.writes {
                if let Job::Locked { receipt } = &write.job {
                    locked.push((*at, write.offset, receipt.clone()));
                }
            }
        }
        locked
    }

    async fn settle_job(&mut self, at: At, offset: u64, receipt: &str, job: Job) {
        let (decision, mut body) = match job {
            Job::Ready => ("release", json!({})),
            Job::Delayed => ("release", json!({ "delay_ms": HOUR_MS })),
            Job::Dead => ("reject", json!({})),
            Job::Locked { .. } | Job::Acknowledged | Job::Cancelled => ("ack", json!({})),
        };
        body["receipts"] = json!([receipt]);
        let line = format!("POST queues/{QUEUE}/{decision}");
        let mut result = self.call(&line, body.clone()).await["results"][0].take();
        let is_repeated = result == "unknown";
        while result == "unknown" {
            result = self.call(&line, body.clone()).await["results"][0].take();
        }
        let log = self.model.log(at);
        if log.required().any(|write| write.offset == offset) {
            assert!(
                result == "ok" || is_repeated,
                "{decision} of job {offset} of {at:?}: {result}"
            );
        } else {
            log.finished_late.insert(offset);
        }
        log.rejected.extend((job == Job::Dead && result == "ok").then_some(offset));
        log.writes.iter_mut().find(|write| write.offset == offset).unwrap().job = job;
    }

    pub async fn redrive(&mut self) {
        // A job is dead only once its dead letter is written, so wait for that with this check.
        self.check_queue().await;
        self.note("redrive");
        self.call(&format!("POST queues/{QUEUE}/redrive"), Value::Null).await;
        for log in self.model.logs.values_mut() {
            let required: Vec<u64> = log.required().map(|write| write.offset).collect();
            for write in log.writes.iter_mut().filter(|write| write.job == Job::Dead) {
                write.job = Job::Ready;
                write.deliveries = 0;
                if !required.contains(&write.offset) {
                    log.finished_late.insert(write.offset);
                }
            }
        }
    }

    pub async fn reset_queue(&mut self) {
        // Wait for the dead letters first, because a reset discards the jobs that still await
        // theirs.
        self.check_queue().await;
        self.note("reset the queue");
        self.call(
            &format!("POST queues/{QUEUE}/reset?accept_loss=true"),
            json!({ "to": "earliest" }),
        )
        .await;
        for log in self.model.logs.values_mut() {
            log.finished_late = log
                .writes
                .iter()
                .filter(|it| log.may_have_expired(it))
                .map(|write| write.offset)
                .collect();
            for write in &mut log.writes {
                write.job = write.first_job();
                write.is_hastened = false;
                write.deliveries = 0;
            }
        }
    }

    /// Checks that each rejected job has a letter, which has the whole record or says why not.
    pub async fn check_letters(&self) {
        self.check_queue().await;
        let letters = read_whole_partition(&self.source, ("dead", 0)).await.unwrap().records;
        let has_header = |letter: &Value, name: &str, value: String| {
            let header = json!({ "name": format!("__dlq.errors.{name}"), "value": value });
            letter["headers"].as_array().unwrap().contains(&header)
        };
        for (at, log) in &self.model.logs {
            for write in log.writes.iter().filter(|write| log.rejected.contains(&write.offset)) {
                let is_removable = log.may_be_compacted(write) || log.may_have_expired(write);
                let is_its_letter = |letter: &Value| {
                    let is_whole = letter["key"] == write.key
                        && letter["value"].as_str() == write.value.as_deref();
                    has_header(letter, "topic", at.0.to_owned())
                        && has_header(letter, "partition", at.1.to_string())
                        && has_header(letter, "offset", write.offset.to_string())
                        && (is_whole
                            || (is_removable
                                && has_header(letter, "record.omitted", "removed".to_owned())))
                };
                assert!(letters.iter().any(is_its_letter), "{write:?} of {at:?} has no letter");
            }
        }
    }

    /// Runs the workers of a copy, which must get each job that is unfinished in the source, and no
    /// other.
    pub async fn drain_copied_queue(&self, target: &Site, is_complete: bool) {
        let mut model = self.model.without_open_transactions();
        let mut receipts = json!([]);
        let copied = target.get(&format!("/v1/queues/{QUEUE}/progress")).await;
        let original = self.source.get(&format!("/v1/queues/{QUEUE}/progress")).await;
        agree("the workers of a copy finish every job", async || {
            loop {
                let request = json!({ "max": 1000, "ack": receipts });
                let response =
                    target.call(&format!("POST /v1/queues/{QUEUE}/receive"), request).await;
                let records = response["records"].as_array().unwrap();
                receipts = records.iter().map(|it| it["receipt"].clone()).collect();
                // A mirror writes tombstones of its own.
                for record in records.iter().filter(|it| !it["value"].is_null()) {
                    let at = model.locate(record);
                    let write = model.log(at).identify(at, record);
                    let is_unfinished = matches!(write.job, Job::Ready | Job::Locked { .. });
                    assert!(is_unfinished && write.is_due(), "a copy delivers {write:?} of {at:?} in {response}\ncopy: {copied}\nsource: {original}");
                    assert_eq!(
                        record["delivery_count"],
                        write.deliveries + 1,
                        "{write:?} of {at:?}"
                    );
                    write.job = Job::Acknowledged;
                }
                if records.is_empty() {
                    break;
                }
            }
            for (at, log) in model.logs.iter().filter(|(at, _)| is_complete && is_input(**at)) {
                if let Some(write) =
                    log.required().find(|it| matches!(it.job, Job::Ready | Job::Locked { .. }))
                {
                    return Err(format!("{write:?} of {at:?} is not delivered"));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Checks that a queue which was copied as a share group starts at or before every unfinished
    /// job.
    pub async fn check_migrated_queue(&self, target: &Site) {
        agree("the migrated queue skips no job", async || {
            let view = target.get(&format!("/v1/queues/{QUEUE}")).await;
            for (at, log) in self.model.logs.iter().filter(|(at, _)| is_input(**at)) {
                let mut rows = view["partitions"].as_array().unwrap().iter();
                let row = rows.find(|row| row["topic"] == at.0 && row["partition"] == at.1);
                let start = row.ok_or("a partition is missing")?["start_offset"].as_u64().unwrap();
                let unfinished =
                    log.required().find(|it| matches!(it.job, Job::Ready | Job::Locked { .. }));
                if unfinished.is_some_and(|write| write.offset < start) {
                    return Err(format!("{at:?} starts at {start}, after {unfinished:?}"));
                }
            }
            Ok(())
        })
        .await;
    }

    pub async fn drain_queue(&mut self) {
        agree("the workers finish every job", async || {
            self.receive_up_to(1000).await;
            for (at, offset, receipt) in self.locked_jobs() {
                self.settle_job(at, offset, &receipt, Job::Acknowledged).await;
            }
            for (at, log) in self.model.logs.iter().filter(|(at, _)| is_input(**at)) {
                if let Some(write) = log.required().find(|write| write.job == Job::Ready) {
                    return Err(format!("{write:?} of {at:?} is not delivered"));
                }
            }
            Ok(())
        })
        .await;
    }

    pub async fn check_queue(&self) {
        agree("the counts of the queue", async || {
            let view = self.source.get(&format!("/v1/queues/{QUEUE}")).await;
            let dead =
                self.source.get(&format!("/v1/queues/{QUEUE}/dead?max=1000")).await["records"]
                    .take();
            for (at, log) in self.model.logs.iter().filter(|(at, _)| is_input(**at)) {
                let is_partition = |it: &&Value| it["topic"] == at.0 && it["partition"] == at.1;
                let mut partitions = view["partitions"].as_array().unwrap().iter();
                let partition =
                    partitions.find(is_partition).ok_or(format!("{at:?} is missing"))?;
                let topic = self.source.get(&format!("/v1/topics/{}", at.0)).await;
                let start =
                    topic["partitions"][at.1]["log_start_offset"].as_u64().ok_or("no leader")?;
                let listed = dead.as_array().unwrap().iter().filter(is_partition);
                let is_rejected = |job: &Value| {
                    job["reason"] == "rejected"
                        && log.rejected.contains(&job["offset"].as_u64().unwrap())
                };
                if partition["counts"]["dead"] != listed.clone().count()
                    || !listed.into_iter().all(is_rejected)
                {
                    return Err(format!("{dead} are not the dead jobs of {partition}"));
                }
                for (name, expected) in expected_counts(log, start) {
                    if !expected.contains(&partition["counts"][name].as_u64().unwrap()) {
                        return Err(format!(
                            "{name} is not in {expected:?} with the log start {start}: {partition}"
                        ));
                    }
                }
            }
            Ok(())
        })
        .await;
        // The counts are incomplete while a transaction is open.
        if !self.model.has_open_transaction() {
            agree("the impact of deleting the queue", async || self.compare_impact().await).await;
        }
    }

    /// Compares the jobs that a deletion of the queue would skip with the unfinished ones.
    async fn compare_impact(&self) -> Result<(), String> {
        let line = format!("DELETE /v1/queues/{QUEUE}?dry_run=true");
        let impact = self.source.call(&line, Value::Null).await["impact"].take();
        let losses = impact["losses"].as_array().unwrap();
        let counted: Option<u64> = losses.iter().map(|loss| loss["count"].as_u64()).sum();
        let counted = counted.ok_or(format!("a count has failed: {impact}"))?;
        let (mut least, mut most) = (0, 0);
        for (at, log) in self.model.logs.iter().filter(|(at, _)| is_input(**at)) {
            let topic = self.source.get(&format!("/v1/topics/{}", at.0)).await;
            let start =
                topic["partitions"][at.1]["log_start_offset"].as_u64().ok_or("no leader")?;
            for (name, expected) in expected_counts(log, start) {
                if ["ready", "delayed", "locked"].contains(&name) {
                    // Locked jobs add nothing to the minimum, because a lock can outlast its
                    // record.
                    least += if name == "locked" { 0 } else { *expected.start() };
                    most += *expected.end();
                }
            }
        }
        let is_exact = losses.iter().all(|loss| loss["is_exact"] == true);
        if counted < least || (is_exact && counted > most) {
            return Err(format!("{least} to {most} jobs are unfinished: {impact}"));
        }
        Ok(())
    }
}

/// Checks that no job with the key of a delivered `record` is locked, or is earlier and ready. A
/// scheduled job takes its place in the order when the queue finds it due.
fn assert_in_order(at: At, log: &Log, record: &Value) {
    let has_key = |write: &&Write| record["key"] == write.key;
    let locked = log.writes.iter().filter(has_key).find(|it| matches!(it.job, Job::Locked { .. }));
    let is_overtaken = |write: &&Write| {
        write.job == Job::Ready
            && write.due_ms.is_none()
            && Some(write.offset) < record["offset"].as_u64()
    };
    let other = locked.or(log.required().filter(has_key).find(is_overtaken));
    assert!(other.is_none(), "{record} of {at:?} is delivered despite {other:?}");
}

/// Predicts a queue's counts in a log that starts at `start`. They are exact unless compaction or
/// retention is involved.
fn expected_counts(log: &Log, start: u64) -> [(&'static str, RangeInclusive<u64>); 7] {
    let in_state = |is_in_state: fn(&Job) -> bool| {
        let jobs = || log.readable().filter(|write| is_in_state(&write.job));
        let kept = jobs().filter(|write| write.offset >= start && !log.may_be_compacted(write));
        let possible = jobs().filter(|write| write.offset >= start || log.may_be_compacted(write));
        kept.count() as u64..=possible.count() as u64
    };
    // A lock outlasts its record, because the worker may still finish the job.
    let locked =
        log.writes.iter().filter(|write| matches!(write.job, Job::Locked { .. })).count() as u64;
    let is_late = |write: &Write| log.finished_late.contains(&write.offset);
    let acknowledged = || log.writes.iter().filter(|write| write.job == Job::Acknowledged);
    let removed = || log.writes.iter().filter(|write| write.offset < start);
    let is_lost = |write: &&Write| {
        let is_unfinished = matches!(write.job, Job::Ready | Job::Delayed) && !is_late(write);
        is_unfinished
            && write.deliveries + u64::from(write.transaction.is_none()) > 0
            && !log.may_be_compacted(write)
    };
    // A transaction may have been open when its records were removed.
    let may_be_lost = |write: &&Write| match (&write.job, write.fate) {
        (Job::Acknowledged | Job::Dead, _) => is_late(write),
        (_, Fate::Aborted) => log.may_have_expired(write),
        _ => true,
    };
    [
        ("ready", in_state(|job| *job == Job::Ready)),
        ("locked", locked..=locked),
        ("delayed", in_state(|job| *job == Job::Delayed)),
        ("dead", in_state(|job| *job == Job::Dead)),
        ("dying", 0..=0),
        (
            "acknowledged_total",
            acknowledged().filter(|it| !is_late(it)).count() as u64..=acknowledged().count() as u64,
        ),
        (
            "expired_total",
            removed().filter(is_lost).count() as u64..=removed().filter(may_be_lost).count() as u64,
        ),
    ]
}
