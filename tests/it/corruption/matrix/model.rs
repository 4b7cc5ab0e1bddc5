//! Writes the data of a case, and checks it through the HTTP API.
//!
//! Every case has the topic `t`. A write to the coordinator commits an offset of a new group, and
//! a write to the metadata sets a quota.

use super::case::{Case, File, Subject};
use super::files::{Frame, LABEL, number_after};
use super::stage::{Stage, until};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub const TOPIC: &str = "/v1/topics/t";
pub const PARTITION: &str = "/v1/topics/t/partitions/0";
const QUEUE: &str = "/v1/queues/q";
const BATCH_RECORDS: u64 = 3;
/// The size of a write, of which fifteen fill a segment.
const WRITE_BYTES: usize = 3900;
/// The limit of a name in a quota.
const NAME_BYTES: usize = 255;
/// The growth of segments and writes at which a segment has a stored index.
const INDEXED_SCALE: usize = 3;

/// Data that a read may return. Nothing else may appear.
struct Item {
    value: String,
    is_required: bool,
}

pub struct Model {
    case: Case,
    /// The committed records by offset.
    records: BTreeMap<u64, Item>,
    /// The writes to the coordinator or the metadata, by number.
    changes: BTreeMap<u64, Item>,
    acknowledged_jobs: BTreeSet<u64>,
    /// Whether the operator has accepted a loss of acknowledgements.
    pub may_redeliver: bool,
    /// The lowest offset that a new record may have.
    pub end: u64,
    pub writes: u64,
}

impl Model {
    pub fn new(case: Case) -> Self {
        Self {
            case,
            records: BTreeMap::new(),
            changes: BTreeMap::new(),
            acknowledged_jobs: BTreeSet::new(),
            may_redeliver: false,
            end: 0,
            writes: 0,
        }
    }

    fn scale(&self) -> usize {
        if self.case.file == File::Index { INDEXED_SCALE } else { 1 }
    }

    /// Creates the topic and the queue, unless they exist.
    pub async fn declare(&self, stage: &impl Stage) {
        let config = json!({
            "segment.bytes": (self.scale() << 16).to_string(),
            "remote.storage.enable": (self.case.subject == Subject::Tiered).to_string(),
        });
        let factor = self.case.spread.nodes();
        let topic = json!({ "partitions": 1, "replication_factor": factor, "config": config });
        if stage.get(TOPIC).await.is_err() {
            stage.call(&format!("PUT {TOPIC}"), topic).await;
        }
        if self.case.subject == Subject::Queue {
            stage.call(&format!("PUT {QUEUE}"), json!({ "topics": ["t"] })).await;
        }
    }

    /// Returns the records of the next write. Compaction removes the first of each batch.
    fn next_batch(&mut self) -> Vec<Value> {
        self.writes += 1;
        let record = |at| {
            let key = format!("{:03}-{at}", if at == 0 { 0 } else { self.writes });
            json!({ "key": key, "value": self.text(at, self.scale() * WRITE_BYTES / 3) })
        };
        (0..BATCH_RECORDS).map(record).collect()
    }

    fn text(&self, part: u64, bytes: usize) -> String {
        format!("{LABEL}{:03}-{part}{}", self.writes, "x".repeat(bytes - 20))
    }

    /// Writes to the subject through `node`.
    pub async fn write(&mut self, stage: &impl Stage, node: u64) {
        match self.case.subject {
            Subject::Plain | Subject::Compacted | Subject::Tiered => self.append(stage, node).await,
            Subject::Transactional => self.transact(stage).await,
            Subject::Queue => {
                self.append(stage, node).await;
                if self.writes.is_multiple_of(3) {
                    let jobs = finish_jobs(stage, BATCH_RECORDS).await;
                    self.check_deliveries(&jobs);
                }
            }
            Subject::Coordinator => self.commit_offset(stage).await,
            Subject::Metadata => self.set_quota(stage).await,
        }
    }

    pub async fn append(&mut self, stage: &impl Stage, node: u64) {
        let records = self.next_batch();
        let line = format!("POST {PARTITION}/records?compression=none");
        let receipt = self.send_once(stage, node, &line, &records).await;
        self.add_records(&receipt["offsets"][0], &records);
    }

    async fn send_once<S: Stage>(
        &self,
        stage: &S,
        node: u64,
        line: &str,
        records: &[Value],
    ) -> Value {
        let key = self.writes.to_string();
        let body = json!({ "records": records });
        let send = async || stage.send(node, line, Some(&key), &body).await;
        until(S::TIMEOUT, "writes fail", send).await
    }

    /// Adds an acknowledged batch.
    fn add_records(&mut self, receipt: &Value, records: &[Value]) {
        let first = receipt["offset"].as_u64().unwrap();
        assert!(first >= self.end, "offset {first} is reused: the log had reached {}", self.end);
        for (offset, record) in (first..).zip(records) {
            let value = record["value"].as_str().unwrap().to_owned();
            let is_required = self.case.subject != Subject::Compacted || offset > first;
            self.records.insert(offset, Item { value, is_required });
        }
        self.end = first + BATCH_RECORDS;
    }

    /// Every third transaction aborts after its records were appended.
    async fn transact(&mut self, stage: &impl Stage) {
        let mut records = self.next_batch();
        for record in &mut records {
            record["topic"] = "t".into();
        }
        let line = "POST /v1/transactions?compression=none";
        if self.writes.is_multiple_of(3) {
            let offsets = [json!({ "topic": "t", "partition": 0, "offset": 0 })];
            let body =
                json!({ "records": records, "group": "g", "member_id": "no", "offsets": offsets });
            stage.try_call(line, &body).await.unwrap_err();
        } else {
            let receipt = self.send_once(stage, stage.nodes()[0], line, &records).await;
            self.add_records(&receipt["batches"][0], &records);
        }
    }

    async fn commit_offset(&mut self, stage: &impl Stage) {
        self.writes += 1;
        let value = self.text(0, WRITE_BYTES);
        let offset = json!({ "topic": "t", "partition": 0, "offset": 1, "metadata": value });
        let line = format!("PUT /v1/groups/g{}/offsets", self.writes);
        stage.call(&line, json!({ "offsets": [offset] })).await;
        self.changes.insert(self.writes, Item { value, is_required: true });
    }

    /// Quotas are the largest entries of an unsecured cluster, and seven make up a write.
    async fn set_quota(&mut self, stage: &impl Stage) {
        self.writes += 1;
        let value = self.text(0, NAME_BYTES);
        let filler = "x".repeat(NAME_BYTES);
        for step in 1..=7 {
            let id = if step == 1 { &value } else { &filler };
            let rate = step << 10;
            let quota = json!({ "user": filler, "client_id": id, "fetch_bytes_per_second": rate });
            stage.call("PUT /v1/quotas", quota).await;
        }
        self.changes.insert(self.writes, Item { value, is_required: true });
    }

    /// Accepts the loss of the records from `first` to `last`.
    pub fn give_up_records(&mut self, first: u64, last: u64) {
        for (offset, item) in &mut self.records {
            item.is_required &= !(first..=last).contains(offset);
        }
    }

    /// Accepts the loss of the writes to `subject` from number `from` on.
    pub fn give_up_changes(&mut self, subject: Subject, from: u64) {
        for (_, item) in self.changes.range_mut(from..) {
            item.is_required &= subject != self.case.subject;
        }
    }

    /// Allows an entry at the end to be truncated as a torn write, and its offsets to be reused.
    pub fn give_up_torn(&mut self, entry: &Frame) {
        if !entry.offsets.is_empty() {
            self.give_up_records(entry.offsets.start, entry.offsets.end - 1);
            self.end = entry.offsets.start;
        }
        match entry.write {
            Some(write) => self.give_up_changes(self.case.subject, write),
            None => self.may_redeliver = true,
        }
    }

    /// Accepts the loss of anything, including the end of the log.
    pub fn give_up_everything(&mut self) {
        self.give_up_records(0, u64::MAX);
        self.give_up_changes(self.case.subject, 0);
        self.may_redeliver = true;
        self.end = 0;
    }

    /// Reads everything. Returns the error of a failed read, and panics at a wrong result.
    pub async fn check(&mut self, stage: &impl Stage) -> Result<(), String> {
        let records = read_records(stage, "committed").await?;
        compare("offsets", &self.records, &records);
        self.acknowledged_jobs.retain(|offset| records.contains_key(offset));
        let changes = self.read_changes(stage).await?;
        compare("writes", &self.changes, &changes);
        Ok(())
    }

    pub async fn has_aborted_records(&self, stage: &impl Stage) -> Result<bool, String> {
        Ok(read_records(stage, "uncommitted").await?.len() > self.records.len())
    }

    async fn read_changes(&self, stage: &impl Stage) -> Result<BTreeMap<u64, String>, String> {
        let mut found: BTreeMap<u64, String> = BTreeMap::new();
        if self.case.subject == Subject::Metadata {
            // Unlike a read, a change waits until the node has applied all earlier ones.
            let page = stage.try_call("PUT /v1/quotas", &json!({ "user": "none" })).await?;
            for quota in page["quotas"].as_array().unwrap() {
                let id = quota["client_id"].as_str().unwrap();
                found.extend(number_after(id, LABEL).map(|number| (number, id.to_owned())));
            }
            return Ok(found);
        }
        for number in self.changes.keys() {
            let page = stage.get(&format!("/v1/groups/g{number}/offsets")).await?;
            found.extend(page["offsets"][0]["metadata"].as_str().map(|it| (*number, it.into())));
        }
        Ok(found)
    }

    /// Checks that the queue delivers exactly the jobs that are not acknowledged.
    pub async fn drain_queue<S: Stage>(&mut self, stage: &S) {
        until(S::TIMEOUT, "the queue has lost jobs", async || {
            self.check_deliveries(&finish_jobs(stage, 1000).await);
            let jobs = self.records.iter().filter(|(_, it)| it.is_required).map(|(at, _)| at);
            let open: Vec<&u64> = jobs.filter(|at| !self.acknowledged_jobs.contains(at)).collect();
            if open.is_empty() { Ok(()) } else { Err(format!("{open:?}")) }
        })
        .await;
    }

    fn check_deliveries(&mut self, jobs: &BTreeMap<u64, String>) {
        for (offset, value) in jobs {
            let is_written = self.records.get(offset).is_some_and(|it| it.value == *value);
            assert!(is_written, "wrong data is served: job {offset}");
            let is_new = self.acknowledged_jobs.insert(*offset);
            assert!(is_new || self.may_redeliver, "the acknowledged job {offset} is delivered");
        }
    }
}

fn compare(unit: &str, expected: &BTreeMap<u64, Item>, found: &BTreeMap<u64, String>) {
    let wrong =
        found.iter().filter(|(at, value)| expected.get(at).map(|it| &it.value) != Some(value));
    let wrong: Vec<&u64> = wrong.map(|(at, _)| at).collect();
    assert!(wrong.is_empty(), "wrong data is served: {unit} {wrong:?}");
    let lost = expected.iter().filter(|(at, it)| it.is_required && !found.contains_key(at));
    let lost: Vec<&u64> = lost.map(|(at, _)| at).collect();
    assert!(lost.is_empty(), "data is lost silently: {unit} {lost:?}");
}

fn values(page: &Value) -> impl Iterator<Item = (u64, String)> {
    let records = page["records"].as_array().unwrap().iter();
    records.map(|it| (it["offset"].as_u64().unwrap(), it["value"].as_str().unwrap().to_owned()))
}

pub async fn read_records(
    stage: &impl Stage,
    isolation: &str,
) -> Result<BTreeMap<u64, String>, String> {
    let mut found = BTreeMap::new();
    let mut from = "earliest".to_owned();
    loop {
        let query = format!("offset={from}&read=linearizable&isolation={isolation}");
        let page = stage.get(&format!("{PARTITION}/records?{query}")).await?;
        found.extend(values(&page));
        if page["next_offset"] == page["high_watermark"] {
            return Ok(found);
        }
        if std::mem::replace(&mut from, page["next_offset"].to_string()) == from {
            return Err(format!("reads do not pass offset {from}"));
        }
    }
}

/// Receives and acknowledges up to `count` jobs.
async fn finish_jobs(stage: &impl Stage, count: u64) -> BTreeMap<u64, String> {
    let page = stage.call(&format!("POST {QUEUE}/receive"), json!({ "max": count })).await;
    let jobs = page["records"].as_array().unwrap();
    let receipts: Vec<&Value> = jobs.iter().map(|it| &it["receipt"]).collect();
    if !receipts.is_empty() {
        stage.call(&format!("POST {QUEUE}/ack"), json!({ "receipts": receipts })).await;
    }
    values(&page).collect()
}
