//! A user who cancels scheduled jobs, or runs them before their time.

use super::model::{At, Job, Write};
use super::queue::QUEUE;
use super::world::{World, agree, is_input};
use crate::harness::records::now_ms;
use crate::queues::worker::HOUR_MS;
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::json;

impl World {
    /// Schedules two jobs, and changes the first of them and a few others in any state.
    pub async fn change_jobs(&mut self) {
        let at = self.any_input();
        let mut chosen = Vec::new();
        if self.model.log(at).cleanup.age.is_none() {
            let mut batch = Vec::new();
            for key in ["k0", "k1"] {
                let due_ms = Some(now_ms() + HOUR_MS.cast_signed());
                batch.push(Write { due_ms, job: Job::Delayed, ..self.writers.draft(key, 0) });
            }
            self.produce_batch(at, batch).await;
            let log = self.model.log(at);
            let first = log.writes[log.writes.len() - 2].offset;
            chosen.extend(log.required().any(|it| it.offset == first).then_some((at, first)));
        }
        let mut scheduled = Vec::new();
        for (at, log) in self.model.logs.iter().filter(|(at, _)| is_input(**at)) {
            // A cancelled record that is compacted before it is read counts against the backlog.
            let is_suitable = |it: &&Write| it.job != Job::Ready || !log.cleanup.is_compacted;
            let writes = log.required().filter(|it| it.due_ms.is_some()).filter(is_suitable);
            scheduled.extend(writes.map(|it| (*at, it.offset)));
        }
        chosen.extend(scheduled.sample(&mut self.rng, 2).copied());
        for (at, offset) in chosen {
            let action = if self.rng.random_bool(0.7) { "cancel" } else { "run" };
            self.change_job(at, offset, action).await;
        }
        self.check_scheduled().await;
    }

    async fn change_job(&mut self, at: At, offset: u64, action: &str) {
        let line = format!("POST queues/{QUEUE}/scheduled/{action}");
        let body = json!({ "jobs": [{ "topic": at.0, "partition": at.1, "offset": offset }] });
        let mut status = json!("unknown");
        while status == "unknown" {
            status = self.call(&line, body.clone()).await["results"][0]["status"].take();
        }
        let status = status.as_str().unwrap();
        self.note(format!("{action} job {offset} of {at:?}: {status}"));
        let log = self.model.log(at);
        let may_be_removed = !log.required().any(|write| write.offset == offset);
        let write = log.writes.iter_mut().find(|write| write.offset == offset).unwrap();
        let success = if action == "cancel" { "cancelled" } else { "ready" };
        let expected = match write.job {
            Job::Cancelled => vec!["cancelled"],
            _ if write.is_hastened && action == "run" => vec!["ready"],
            Job::Delayed if write.deliveries == 0 => vec![success],
            Job::Ready if write.deliveries == 0 => vec![success, "too_late"],
            Job::Ready | Job::Delayed | Job::Locked { .. } | Job::Acknowledged | Job::Dead => {
                vec!["too_late"]
            }
        };
        assert!(
            expected.contains(&status) || (may_be_removed && status == "not_found"),
            "{action} of {write:?} of {at:?}: {status}"
        );
        if status == "cancelled" {
            write.job = Job::Cancelled;
        } else if status == "ready" && !write.is_hastened {
            write.is_hastened = true;
            write.job = Job::Ready;
        }
    }

    /// Checks that the queue lists each job that waits for a distant time, and no changed one.
    async fn check_scheduled(&self) {
        agree("the list of scheduled jobs", async || {
            let page = self.source.get(&format!("/v1/queues/{QUEUE}/scheduled?max=1000")).await;
            let jobs = page["jobs"].as_array().unwrap();
            assert!(jobs.is_sorted_by_key(|job| job["due_at"].as_i64()), "{page}");
            for (at, log) in self.model.logs.iter().filter(|(at, _)| is_input(**at)) {
                for write in log.required() {
                    let is_listed = jobs
                        .iter()
                        .any(|job| self.model.locate(job) == *at && job["offset"] == write.offset);
                    let is_waiting = write.job == Job::Delayed && write.deliveries == 0;
                    let is_changed = write.job == Job::Cancelled || write.is_hastened;
                    if is_listed && (is_changed || write.deliveries > 0) {
                        return Err(format!("{write:?} of {at:?} is still listed"));
                    }
                    if is_waiting && !is_listed {
                        return Err(format!("{write:?} of {at:?} is not listed"));
                    }
                }
            }
            Ok(())
        })
        .await;
    }
}
