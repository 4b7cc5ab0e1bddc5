//! The workers of a queue that reads both inputs.

use super::model::{At, Fate, Job, Log, Write};
use super::world::{INPUTS, OUTPUT, World, agree};
use crate::queues::worker::HOUR_MS;
use rand::RngExt;
use serde_json::{Value, json};
use std::ops::RangeInclusive;

pub const QUEUE: &str = "jobs";

impl World {
    /// Creates the queue, or adds a recreated topic to it. Its locks and delays outlast the run.
    pub async fn declare_queue(&mut self) {
        self.call("PUT topics/dead", json!({ "partitions": 1 })).await;
        let settings = json!({ "topics": INPUTS, "lock_ms": HOUR_MS, "deliveries_max": 100, "dead_letter_topic": "dead" });
        self.call(&format!("PUT queues/{QUEUE}"), settings).await;
    }

    pub async fn receive(&mut self) {
        let max = self.rng.random_range(1..12);
        self.receive_up_to(max).await;
    }

    async fn receive_up_to(&mut self, max: usize) {
        let request = json!({ "max": max, "wait_ms": 100 });
        let response = self.call(&format!("POST queues/{QUEUE}/receive"), request).await;
        let records = response["records"].as_array().unwrap();
        let name = |it: &Value| {
            format!("{}-{}@{}", it["topic"].as_str().unwrap(), it["partition"], it["offset"])
        };
        self.note(format!(
            "receive {}",
            records.iter().take(12).map(name).collect::<Vec<_>>().join(" ")
        ));
        for record in records {
            let at = self.model.locate(record);
            let write = self.model.log(at).identify(at, record);
            assert_eq!(write.job, Job::Ready, "{write:?} of {at:?} is delivered");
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
                5 => Job::Delayed,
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
            Job::Locked { .. } | Job::Acknowledged => ("ack", json!({})),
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
        log.writes.iter_mut().find(|write| write.offset == offset).unwrap().job = job;
    }

    pub async fn redrive(&mut self) {
        // A job is dead once its letter is written, which this check waits for.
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

    pub async fn drain_queue(&mut self) {
        agree("the workers finish every job", async || {
            self.receive_up_to(1000).await;
            for (at, offset, receipt) in self.locked_jobs() {
                self.settle_job(at, offset, &receipt, Job::Acknowledged).await;
            }
            for (at, log) in self.model.logs.iter().filter(|(at, _)| **at != OUTPUT) {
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
            for (at, log) in self.model.logs.iter().filter(|(at, _)| **at != OUTPUT) {
                let is_partition = |it: &&Value| it["topic"] == at.0 && it["partition"] == at.1;
                let mut partitions = view["partitions"].as_array().unwrap().iter();
                let partition =
                    partitions.find(is_partition).ok_or(format!("{at:?} is missing"))?;
                let topic = self.source.get(&format!("/v1/topics/{}", at.0)).await;
                let start =
                    topic["partitions"][at.1]["log_start_offset"].as_u64().ok_or("no leader")?;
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
    }
}

/// Predicts a queue's counts in a log that starts at `start`. They are exact unless compaction or retention is involved.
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
