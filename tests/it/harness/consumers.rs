//! HTTP consumer group members that record every delivery, and a per-group history that checks
//! these invariants:
//!
//! - a partition has one reader in each generation;
//! - a record is delivered only after all earlier records of its partition were delivered to the
//!   group;
//! - a committed offset covers only delivered records and never decreases.

use super::Cluster;
use crate::harness::http::client_builder;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The request timeout, which bounds the wait for a paused node.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between retries, and between heartbeats of a member that fetches records itself.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const SESSION_MS: u64 = 2500;

/// An HTTP client that fails over between the nodes in round-robin order.
#[derive(Clone)]
pub struct FailoverClient {
    http: reqwest::Client,
    addresses: Vec<String>,
    current: usize,
}

/// The status and JSON body of a response.
pub struct JsonResponse {
    pub status: u16,
    pub body: Value,
}

impl FailoverClient {
    pub fn new(cluster: &Cluster, current: usize) -> Self {
        let http = client_builder().timeout(REQUEST_TIMEOUT).build().unwrap();
        let addresses = cluster.http_addresses();
        Self { http, addresses, current }
    }

    /// Sends a request to the current node. If it does not respond, or responds with 429 or 5xx,
    /// returns `None` and switches to the next node.
    pub async fn request(
        &mut self,
        method: reqwest::Method,
        path: &str,
        body: Option<&Value>,
    ) -> Option<JsonResponse> {
        let address = &self.addresses[self.current % self.addresses.len()];
        let mut request = self.http.request(method, format!("http://{address}{path}"));
        if let Some(body) = body {
            request = request.json(body);
        }
        let result = async {
            let response = request.send().await.ok()?;
            let status = response.status().as_u16();
            let text = response.text().await.ok()?;
            Some(JsonResponse { status, body: serde_json::from_str(&text).unwrap_or(Value::Null) })
        };
        let result = result.await.filter(|result| result.status < 500 && result.status != 429);
        if result.is_none() {
            self.current += 1;
            sleep(RETRY_INTERVAL).await;
        }
        result
    }

    pub async fn get(&mut self, path: &str) -> Option<Value> {
        let response = self.request(reqwest::Method::GET, path, None).await?;
        (response.status == 200).then_some(response.body)
    }
}

/// The history of a group's deliveries and commits.
#[derive(Default)]
pub struct DeliveryTracker {
    state: Mutex<TrackerState>,
}

#[derive(Default)]
struct TrackerState {
    /// The delivered values of each partition, in offset order and without gaps.
    delivered: BTreeMap<u64, Vec<String>>,
    /// The member that read each (partition, generation).
    readers: BTreeMap<(u64, u64), String>,
    /// The number of redelivered records.
    redelivered: usize,
    /// The highest acknowledged commit of each partition.
    committed: BTreeMap<u64, u64>,
    fenced: usize,
}

impl DeliveryTracker {
    /// Records a delivery to a member, and checks the delivery invariants.
    fn record_delivery(&self, member: &str, generation: u64, partition: u64, record: &Value) {
        let offset = record["offset"].as_u64().unwrap();
        let value = record["value"].as_str().unwrap();
        let mut state = self.state.lock().unwrap();
        let reader = state.readers.entry((partition, generation)).or_insert_with(|| member.into());
        assert_eq!(
            reader, member,
            "partition {partition} has one reader in generation {generation}"
        );
        let delivered = state.delivered.entry(partition).or_default();
        let offset = usize::try_from(offset).unwrap();
        assert!(
            offset <= delivered.len(),
            "{member} received offset {offset} of partition {partition} before any member received offset {}",
            delivered.len()
        );
        match delivered.get(offset) {
            Some(previous) => {
                assert_eq!(previous, value, "offset {offset} of partition {partition}");
                state.redelivered += 1;
            }
            None => delivered.push(value.to_owned()),
        }
    }

    fn record_commit(&self, partition: u64, offset: u64) {
        let mut state = self.state.lock().unwrap();
        let committed = state.committed.entry(partition).or_default();
        *committed = (*committed).max(offset);
    }

    fn record_fenced(&self) {
        self.state.lock().unwrap().fenced += 1;
    }

    /// Returns the number of commits that were rejected because the member was fenced.
    pub fn fenced_count(&self) -> usize {
        self.state.lock().unwrap().fenced
    }

    /// Returns the number of distinct records delivered.
    pub fn delivered_count(&self) -> usize {
        self.state.lock().unwrap().delivered.values().map(Vec::len).sum()
    }

    /// Returns the number of redeliveries.
    pub fn redelivered_count(&self) -> usize {
        self.state.lock().unwrap().redelivered
    }

    /// Returns the delivered values of a partition.
    pub fn values(&self, partition: u64) -> Vec<String> {
        self.state.lock().unwrap().delivered.get(&partition).cloned().unwrap_or_default()
    }
}

/// A task that polls a group's committed offsets through all nodes. It checks that an offset never
/// decreases, is never below an acknowledged commit, and never exceeds the delivered records.
pub struct OffsetWatcher {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl OffsetWatcher {
    pub fn start(cluster: &Cluster, group: &'static str, tracker: Arc<DeliveryTracker>) -> Self {
        let (stop, stopped) = watch::channel(false);
        let mut nodes = FailoverClient::new(cluster, 0);
        let task = tokio::spawn(async move {
            let mut previous: BTreeMap<u64, u64> = BTreeMap::new();
            while !*stopped.borrow() {
                let acknowledged = tracker.state.lock().unwrap().committed.clone();
                let response = nodes.get(&format!("/v1/groups/{group}/offsets")).await;
                nodes.current += 1;
                let Some(response) = response else { continue };
                let mut current = BTreeMap::new();
                for row in response["offsets"].as_array().unwrap() {
                    if let Some(offset) = row["offset"].as_u64() {
                        current.insert(row["partition"].as_u64().unwrap(), offset);
                    }
                }
                for (partition, before) in previous.iter().chain(&acknowledged) {
                    let offset = current.get(partition);
                    assert!(
                        offset >= Some(before),
                        "{group}: partition {partition} went back from {before} to {offset:?}"
                    );
                }
                for (partition, offset) in &current {
                    let delivered = tracker.values(*partition).len() as u64;
                    assert!(
                        *offset <= delivered,
                        "{group}: offset {offset} of partition {partition} is committed, but only {delivered} records were delivered"
                    );
                }
                previous = current;
                sleep(RETRY_INTERVAL).await;
            }
        });
        Self { stop, task }
    }

    pub async fn stop(self) {
        self.stop.send_replace(true);
        self.task.await.unwrap();
    }
}

/// A command for a member's task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberCommand {
    Run,
    /// Pause at the current step, like a process that received SIGSTOP.
    Pause,
    /// Leave the group gracefully.
    Leave,
}

/// A group member that runs as a background task.
pub struct Member {
    command: watch::Sender<MemberCommand>,
    /// The member ID assigned by the coordinator; empty until the member has joined.
    pub id: watch::Receiver<String>,
    task: JoinHandle<()>,
}

/// The state of a member's task.
struct MemberTask {
    nodes: FailoverClient,
    group: &'static str,
    topic: &'static str,
    tracker: Arc<DeliveryTracker>,
    command: watch::Receiver<MemberCommand>,
    member_id: watch::Sender<String>,
}

/// An error indicating that the membership has ended and the member must rejoin.
struct MembershipEnded;

impl Member {
    /// Starts a member that fetches records itself, commits each page, and sends heartbeats.
    pub fn fetching(
        cluster: &Cluster,
        group: &'static str,
        topic: &'static str,
        tracker: &Arc<DeliveryTracker>,
    ) -> Self {
        Self::start(cluster, group, topic, tracker, MemberTask::fetch)
    }

    /// Starts a member that polls, and whose offsets the server commits.
    pub fn polling(
        cluster: &Cluster,
        group: &'static str,
        topic: &'static str,
        tracker: &Arc<DeliveryTracker>,
    ) -> Self {
        Self::start(cluster, group, topic, tracker, MemberTask::poll)
    }

    fn start<F: Future<Output = ()> + Send + 'static>(
        cluster: &Cluster,
        group: &'static str,
        topic: &'static str,
        tracker: &Arc<DeliveryTracker>,
        run: impl FnOnce(MemberTask) -> F,
    ) -> Self {
        let (command, commands) = watch::channel(MemberCommand::Run);
        let (member_id, id) = watch::channel(String::new());
        let first_node = group.len();
        let nodes = FailoverClient::new(cluster, first_node);
        let state = MemberTask {
            nodes,
            group,
            topic,
            tracker: Arc::clone(tracker),
            command: commands,
            member_id,
        };
        Self { command, id, task: tokio::spawn(run(state)) }
    }

    pub fn send(&self, command: MemberCommand) {
        self.command.send_replace(command);
    }

    /// Aborts the member without leaving the group, like `kill -9`.
    pub async fn crash(self) {
        self.task.abort();
        if let Err(error) = self.task.await {
            assert!(error.is_cancelled(), "a member failed: {error}");
        }
    }

    /// Makes the member leave the group, and waits until it has left.
    pub async fn leave(self) {
        self.send(MemberCommand::Leave);
        self.task.await.unwrap();
    }
}

impl MemberTask {
    fn path(&self, id: &str, suffix: &str) -> String {
        format!("/v1/groups/{}/members/{id}{suffix}", self.group)
    }

    /// Waits while the member is paused. Returns false if the member should leave.
    async fn should_continue(&mut self) -> bool {
        let mut command = self.command.clone();
        // An error means that the test is over.
        let current = command.wait_for(|command| *command != MemberCommand::Pause).await;
        current.is_ok_and(|command| *command == MemberCommand::Run)
    }

    async fn join(&mut self, delivery: &str) -> (String, Value) {
        let body = json!({
            "topics": [self.topic], "delivery": delivery, "auto_offset_reset": "earliest",
            "session_timeout_ms": SESSION_MS, "rebalance_timeout_ms": 2 * SESSION_MS,
        });
        let path = format!("/v1/groups/{}/members", self.group);
        loop {
            let response = self.nodes.request(reqwest::Method::POST, &path, Some(&body)).await;
            if let Some(response) = response {
                assert_eq!(response.status, 201, "{}", response.body);
                let id = response.body["member_id"].as_str().unwrap().to_owned();
                self.member_id.send_replace(id.clone());
                return (id, response.body);
            }
        }
    }

    async fn leave(&mut self, id: &str) {
        let path = self.path(id, "");
        while self.nodes.request(reqwest::Method::DELETE, &path, None).await.is_none() {}
    }

    async fn poll(mut self) {
        'membership: loop {
            let (id, _) = self.join("server").await;
            // Nothing was received yet.
            let mut delivery = 0;
            while self.should_continue().await {
                let path = self.path(&id, &format!("/records?wait_ms=500&delivery={delivery}"));
                let response = self.nodes.request(reqwest::Method::GET, &path, None).await;
                if !self.should_continue().await {
                    break;
                }
                let Some(JsonResponse { status, body }) = response else { continue };
                if status == 404 {
                    continue 'membership;
                }
                assert_eq!(status, 200, "{body}");
                let generation = body["generation"].as_u64().unwrap();
                for record in body["records"].as_array().unwrap() {
                    self.tracker.record_delivery(
                        &id,
                        generation,
                        record["partition"].as_u64().unwrap(),
                        record,
                    );
                }
                delivery = body["delivery"].as_u64().unwrap();
            }
            return self.leave(&id).await;
        }
    }

    async fn fetch(mut self) {
        loop {
            let (id, joined) = self.join("client").await;
            let generation = joined["generation"].as_u64().unwrap();
            if let Ok(()) = self.fetch_as(&id, generation).await {
                return self.leave(&id).await;
            }
        }
    }

    /// Fetches under one member ID until the member should leave or its membership ends.
    async fn fetch_as(&mut self, id: &str, mut generation: u64) -> Result<(), MembershipEnded> {
        // The latest generation that the member is known to have acknowledged.
        let mut epoch = generation;
        let mut positions: BTreeMap<u64, u64> = BTreeMap::new();
        while self.should_continue().await {
            let body = json!({"generation": generation});
            let path = self.path(id, "/heartbeat");
            let Some(response) =
                self.nodes.request(reqwest::Method::POST, &path, Some(&body)).await
            else {
                continue;
            };
            let assignment = check_membership(response)?;
            let is_acknowledged = assignment["generation"].as_u64() == Some(generation);
            if is_acknowledged {
                epoch = generation;
            }
            generation = assignment["generation"].as_u64().unwrap();
            let assigned: BTreeSet<u64> = partitions(&assignment["assigned"]);
            positions.retain(|partition, _| assigned.contains(partition));
            for partition in assigned {
                let from = match positions.get(&partition) {
                    Some(from) => *from,
                    // Do not start a new partition yet, because it may have been assigned in a
                    // generation after `epoch`.
                    None if !is_acknowledged => continue,
                    None => match self.start_offset(partition).await {
                        Some(start) => start,
                        None => continue,
                    },
                };
                let Some(records) = self.fetch_page(partition, from).await else { continue };
                if !self.should_continue().await {
                    return Ok(());
                }
                for record in &records {
                    self.tracker.record_delivery(id, epoch, partition, record);
                }
                let to = from + records.len() as u64;
                if to > from {
                    self.commit(id, epoch, partition, to).await?;
                }
                positions.insert(partition, to);
            }
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the group's committed offset in a partition, or 0 if it has none.
    async fn start_offset(&mut self, partition: u64) -> Option<u64> {
        let group = self.group;
        let topic = self.topic;
        let path = format!("/v1/groups/{group}/offsets?partitions={topic}:{partition}");
        let response = self.nodes.get(&path).await?;
        Some(response["offsets"][0]["offset"].as_u64().unwrap_or(0))
    }

    async fn fetch_page(&mut self, partition: u64, from: u64) -> Option<Vec<Value>> {
        let topic = self.topic;
        let path = format!(
            "/v1/topics/{topic}/partitions/{partition}/records?offset={from}&max_records=100"
        );
        let page = self.nodes.get(&path).await?;
        page["records"].as_array().cloned()
    }

    /// Commits an offset, and retries until the outcome is known.
    async fn commit(
        &mut self,
        id: &str,
        generation: u64,
        partition: u64,
        offset: u64,
    ) -> Result<(), MembershipEnded> {
        let path = format!("/v1/groups/{}/offsets", self.group);
        let row = json!({"topic": self.topic, "partition": partition, "offset": offset});
        let body = json!({"offsets": [row], "member_id": id, "generation": generation});
        loop {
            let response = self.nodes.request(reqwest::Method::PUT, &path, Some(&body)).await;
            let Some(response) = response else { continue };
            if response.status == 204 {
                self.tracker.record_commit(partition, offset);
                return Ok(());
            }
            self.tracker.record_fenced();
            return check_membership(response).map(drop);
        }
    }
}

/// Returns the body of a successful response, or `MembershipEnded` if the status indicates that the
/// membership has ended.
fn check_membership(response: JsonResponse) -> Result<Value, MembershipEnded> {
    match response.status {
        200 => Ok(response.body),
        404 | 409 => Err(MembershipEnded),
        status => panic!("{status}: {}", response.body),
    }
}

fn partitions(entries: &Value) -> BTreeSet<u64> {
    entries.as_array().unwrap().iter().map(|entry| entry["partition"].as_u64().unwrap()).collect()
}
