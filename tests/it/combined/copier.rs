//! A static member that copies the inputs to the output by the manual's recipe for exactly-once
//! processing, and a group that only commits offsets.

use super::Feature;
use super::consumers::log_start;
use super::model::Write;
use super::world::{INPUTS, OUTPUT, World, agree, is_input};
use super::writers::as_json;
use rand::RngExt;
use serde_json::{Value, json};
use server_core::error::ErrorKind;
use std::collections::BTreeSet;

pub const COPIER: &str = "copier";
const READER: &str = "reader";

pub struct Copier {
    /// Whether all processes join with one member id, instead of letting the server choose.
    has_fixed_id: bool,
    member: Option<String>,
}

/// What a process has polled and not yet committed.
struct Polled {
    member: String,
    page: Value,
}

impl Copier {
    pub const fn new(has_fixed_id: bool) -> Self {
        Self { has_fixed_id, member: None }
    }
}

impl World {
    pub async fn commit_offset(&mut self) {
        let at = self.any_input();
        let end = self.model.log(at).writes.last().map_or(0, |last| last.offset + 1);
        let offset = self.rng.random_range(0..=end);
        self.note(format!("{READER} commits {offset} in {at:?}"));
        let offsets = json!([{ "topic": at.0, "partition": at.1, "offset": offset }]);
        self.call(&format!("PUT groups/{READER}/offsets"), json!({ "offsets": offsets })).await;
        self.model.log(at).offsets.insert(READER, offset);
    }

    /// Copies one poll. Sometimes the node that delivered it then stops, and the copier continues
    /// through another.
    pub async fn copy(&mut self) {
        let node = self.any_node();
        let has_copied = self.copy_through(node, 3).await;
        if has_copied && self.has(Feature::Restarts) && self.rng.random_bool(0.3) {
            self.restart_nodes(&[node]).await;
            self.copy_through((node + 1) % 3, 3).await;
        }
    }

    /// Stops the node that has delivered a poll after the poll is committed. The node then reports
    /// the response as lost, which must not make the coordinator deliver it again.
    pub async fn stop_copiers_node(&mut self) {
        self.produce_anywhere().await;
        let node = self.any_node();
        self.copy_through(node, 3).await;
        self.restart_as(&[node], true).await;
        self.copy_through((node + 1) % 3, 500).await;
    }

    /// Replaces the copier twice, once with each kind of member id.
    pub async fn replace_copier(&mut self) {
        for _ in 0..2 {
            self.stop_copier().await;
            self.copier.has_fixed_id ^= true;
            self.take_over().await;
        }
    }

    /// Lets a new process take over while the old one holds a poll.
    async fn take_over(&mut self) {
        self.produce_anywhere().await;
        let node = self.any_node();
        let Some(stale) = self.poll(node, 3).await else { return };
        self.note("the copier is replaced");
        self.copier.member = None;
        self.join_copier().await;
        if self.rng.random() {
            self.copy_through(node, 3).await;
        }
        assert!(
            !self.commit_poll(&stale).await,
            "the replaced process has committed {}",
            stale.page
        );
    }

    pub async fn drain_copier(&mut self) {
        agree("the copier catches up", async || {
            let node = self.any_node();
            self.copy_through(node, 500).await;
            for (at, log) in self.model.logs.iter().filter(|(at, _)| is_input(**at)) {
                if let Some(write) = log.required().find(|write| write.output.is_none()) {
                    return Err(format!("{write:?} of {at:?} is not copied"));
                }
            }
            Ok(())
        })
        .await;
    }

    async fn copy_through(&mut self, node: usize, records_max: usize) -> bool {
        let Some(polled) = self.poll(node, records_max).await else { return false };
        let is_committed = self.commit_poll(&polled).await;
        if !is_committed {
            self.copier.member = None;
        }
        is_committed
    }

    pub async fn stop_copier(&mut self) {
        if let Some(member) = self.copier.member.take() {
            self.source
                .send(&format!("DELETE /v1/groups/{COPIER}/members/{member}"), Value::Null)
                .await;
        }
    }

    async fn join_copier(&mut self) -> String {
        if let Some(member) = &self.copier.member {
            return member.clone();
        }
        let options = json!({
            "topics": INPUTS, "auto_offset_reset": "earliest", "auto_commit": false,
            "instance_id": "w1", "member_id": self.copier.has_fixed_id.then_some("w1"),
        });
        let joined = self.call(&format!("POST groups/{COPIER}/members"), options).await;
        self.copier.member.insert(joined["member_id"].as_str().unwrap().to_owned()).clone()
    }

    /// Returns `None` if there is nothing to commit.
    async fn poll(&mut self, node: usize, records_max: usize) -> Option<Polled> {
        let member = self.join_copier().await;
        let line = format!(
            "GET groups/{COPIER}/members/{member}/records?max_records={records_max}&wait_ms=100"
        );
        let (status, page) = self.send(node, &line, None, &Value::Null).await;
        if status != 200 {
            self.note(format!("the copier's poll fails: {page}"));
            self.copier.member = None;
            if page["error_code"] == ErrorKind::OffsetOutOfRange.row().code {
                self.pass_gaps().await;
            }
            return None;
        }
        for record in page["records"].as_array().unwrap() {
            let at = self.model.locate(record);
            let write = self.model.log(at).identify(at, record);
            assert!(write.output.is_none(), "{write:?} of {at:?} is delivered after it was copied");
        }
        (page["partitions"] != json!([])).then_some(Polled { member, page })
    }

    /// Follows the commits of a poll that has reported removed records. They pass no other record.
    async fn pass_gaps(&mut self) {
        let stored = self.source.get(&format!("/v1/groups/{COPIER}/offsets")).await;
        for row in stored["offsets"].as_array().unwrap() {
            let (at, offset) = (self.model.locate(row), row["offset"].as_u64().unwrap());
            let previous = self.model.log(at).offsets.insert(COPIER, offset).unwrap_or(0);
            let start = log_start(&self.source, at).await;
            assert!((previous..=previous.max(start)).contains(&offset), "{row} after {previous}");
        }
    }

    /// Commits the output and the offsets of a poll. Returns false if the transaction is refused.
    async fn commit_poll(&mut self, Polled { member, page }: &Polled) -> bool {
        let inputs = page["records"].as_array().unwrap();
        let transaction = self.writers.tick();
        let in_transaction =
            |write| Write { transaction: Some(transaction.cast_unsigned()), ..write };
        let outputs: Vec<Write> =
            inputs.iter().map(|_| in_transaction(self.writers.draft("copy", 0))).collect();
        let mut records: Vec<Value> = outputs.iter().map(as_json).collect();
        for record in &mut records {
            record["topic"] = OUTPUT.0.into();
        }
        let as_offset = |position: &Value| json!({ "topic": position["topic"], "partition": position["partition"], "offset": position["next_offset"] });
        let offsets: Vec<Value> =
            page["partitions"].as_array().unwrap().iter().map(as_offset).collect();
        let body = json!({
            "records": records, "offsets": offsets,
            "group": COPIER, "member_id": member, "generation": page["generation"],
        });
        let node = self.any_node();
        let (status, receipt) =
            self.send(node, "POST transactions", Some(&transaction.to_string()), &body).await;
        self.note(format!(
            "the copier commits {} records and {}: {status}",
            inputs.len(),
            body["offsets"]
        ));
        if status != 200 {
            assert!(status < 500, "{receipt}");
            self.model.log(OUTPUT).refused.extend(outputs.iter().map(|write| write.timestamp));
            return false;
        }
        for (input, output) in inputs.iter().zip(&outputs) {
            let at = self.model.locate(input);
            self.model.log(at).identify(at, input).output = Some(output.timestamp);
        }
        if let Some(first) = receipt["batches"][0]["offset"].as_u64() {
            self.record(OUTPUT, first, outputs);
        }
        for offset in &offsets {
            let at = self.model.locate(offset);
            let offset = offset["offset"].as_u64().unwrap();
            let log = self.model.log(at);
            log.offsets.insert(COPIER, offset);
            let is_skipped = |write: &&Write| write.offset < offset && write.output.is_none();
            let skipped: BTreeSet<u64> =
                log.required().filter(is_skipped).map(|it| it.offset).collect();
            assert!(skipped.is_empty(), "the copier has skipped {skipped:?} in {at:?}");
        }
        true
    }
}
