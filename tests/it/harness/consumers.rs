//! HTTP consumer group members that record every delivery, and a per-group history that checks these invariants:
//!
//! - a partition has one reader in each generation;
//! - a record is delivered only after all earlier records of its partition were delivered to the group;
//! - a committed offset covers only delivered records and never decreases.

use super::Cluster;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The request timeout, which bounds the wait for a paused node.
pub const PATIENCE: Duration = Duration::from_secs(5);
/// The interval between retries, and between heartbeats of a member that fetches records itself.
const PACE: Duration = Duration::from_millis(100);
const SESSION_MS: u64 = 2500;

/// An HTTP client that fails over between the nodes in round-robin order.
#[derive(Clone)]
pub struct Nodes {
    http: reqwest::Client,
    addresses: Vec<String>,
    turn: usize,
}

/// The status and JSON body of a response.
pub struct Told {
    pub status: u16,
    pub body: Value,
}

impl Nodes {
    pub fn of(cluster: &Cluster, turn: usize) -> Self {
        client::prepare_tls();
        let http = reqwest::Client::builder().timeout(PATIENCE).build().unwrap();
        let addresses = cluster.nodes.iter().map(|node| node.http.clone()).collect();
        Self { http, addresses, turn }
    }

    /// Sends a request to the current node. If it does not respond, or responds with 429 or 5xx, returns `None` and
    /// switches to the next node.
    pub async fn ask(
        &mut self,
        method: reqwest::Method,
        path: &str,
        body: Option<&Value>,
    ) -> Option<Told> {
        let address = &self.addresses[self.turn % self.addresses.len()];
        let mut request = self.http.request(method, format!("http://{address}{path}"));
        if let Some(body) = body {
            request = request.json(body);
        }
        let told = async {
            let answer = request.send().await.ok()?;
            let status = answer.status().as_u16();
            let text = answer.text().await.ok()?;
            Some(Told { status, body: serde_json::from_str(&text).unwrap_or(Value::Null) })
        };
        let told = told.await.filter(|told| told.status < 500 && told.status != 429);
        if told.is_none() {
            self.turn += 1;
            sleep(PACE).await;
        }
        told
    }

    pub async fn get(&mut self, path: &str) -> Option<Value> {
        let told = self.ask(reqwest::Method::GET, path, None).await?;
        (told.status == 200).then_some(told.body)
    }
}

/// The history of a group's deliveries and commits.
#[derive(Default)]
pub struct Book {
    rows: Mutex<Rows>,
}

#[derive(Default)]
struct Rows {
    /// The delivered values of each partition, in offset order and without gaps.
    given: BTreeMap<u64, Vec<String>>,
    /// The member that read each (partition, generation).
    readers: BTreeMap<(u64, u64), String>,
    /// The number of redelivered records.
    repeated: usize,
    /// The highest acknowledged commit of each partition.
    committed: BTreeMap<u64, u64>,
    fenced: usize,
}

impl Book {
    /// Records a delivery to a member, and checks the delivery invariants.
    fn note(&self, member: &str, generation: u64, partition: u64, record: &Value) {
        let (offset, value) =
            (record["offset"].as_u64().unwrap(), record["value"].as_str().unwrap());
        let mut rows = self.rows.lock().unwrap();
        let reader = rows.readers.entry((partition, generation)).or_insert_with(|| member.into());
        assert_eq!(
            reader, member,
            "partition {partition} has one reader in generation {generation}"
        );
        let given = rows.given.entry(partition).or_default();
        let offset = usize::try_from(offset).unwrap();
        assert!(
            offset <= given.len(),
            "{member} received offset {offset} of partition {partition} before any member received offset {}",
            given.len()
        );
        match given.get(offset) {
            Some(known) => {
                assert_eq!(known, value, "offset {offset} of partition {partition}");
                rows.repeated += 1;
            }
            None => given.push(value.to_owned()),
        }
    }

    fn note_committed(&self, partition: u64, offset: u64) {
        let mut rows = self.rows.lock().unwrap();
        let committed = rows.committed.entry(partition).or_default();
        *committed = (*committed).max(offset);
    }

    fn note_fenced(&self) {
        self.rows.lock().unwrap().fenced += 1;
    }

    /// Returns the number of commits that were rejected because the member was fenced.
    pub fn fenced(&self) -> usize {
        self.rows.lock().unwrap().fenced
    }

    /// Returns the number of distinct records delivered.
    pub fn given(&self) -> usize {
        self.rows.lock().unwrap().given.values().map(Vec::len).sum()
    }

    /// Returns the number of redeliveries.
    pub fn repeated(&self) -> usize {
        self.rows.lock().unwrap().repeated
    }

    /// Returns the delivered values of a partition.
    pub fn values(&self, partition: u64) -> Vec<String> {
        self.rows.lock().unwrap().given.get(&partition).cloned().unwrap_or_default()
    }
}

/// A task that polls a group's committed offsets through all nodes. It checks that an offset never decreases, is never
/// below an acknowledged commit, and never exceeds the delivered records.
pub struct Watcher {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Watcher {
    pub fn start(cluster: &Cluster, group: &'static str, book: Arc<Book>) -> Self {
        let (stop, stopped) = watch::channel(false);
        let mut nodes = Nodes::of(cluster, 0);
        let task = tokio::spawn(async move {
            let mut last: BTreeMap<u64, u64> = BTreeMap::new();
            while !*stopped.borrow() {
                let told = book.rows.lock().unwrap().committed.clone();
                let read = nodes.get(&format!("/v1/groups/{group}/offsets")).await;
                nodes.turn += 1;
                let Some(read) = read else { continue };
                let mut now = BTreeMap::new();
                for row in read["offsets"].as_array().unwrap() {
                    if let Some(offset) = row["offset"].as_u64() {
                        now.insert(row["partition"].as_u64().unwrap(), offset);
                    }
                }
                for (partition, before) in last.iter().chain(&told) {
                    let offset = now.get(partition);
                    assert!(
                        offset >= Some(before),
                        "{group}: partition {partition} went back from {before} to {offset:?}"
                    );
                }
                for (partition, offset) in &now {
                    let given = book.values(*partition).len() as u64;
                    assert!(
                        *offset <= given,
                        "{group}: offset {offset} of partition {partition} is committed, but only {given} records were delivered"
                    );
                }
                last = now;
                sleep(PACE).await;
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
pub enum Wish {
    Run,
    /// Pause at the current step, like a process that received SIGSTOP.
    Pause,
    /// Leave the group gracefully.
    Leave,
}

/// A group member that runs as a background task.
pub struct Member {
    wish: watch::Sender<Wish>,
    /// The member ID assigned by the coordinator; empty until the member has joined.
    pub id: watch::Receiver<String>,
    task: JoinHandle<()>,
}

/// The state of a member's task.
struct Life {
    nodes: Nodes,
    group: &'static str,
    topic: &'static str,
    book: Arc<Book>,
    wish: watch::Receiver<Wish>,
    name: watch::Sender<String>,
}

/// An error indicating that the membership has ended and the member must rejoin.
struct Over;

impl Member {
    /// Starts a member that fetches records itself, commits each page, and sends heartbeats.
    pub fn fetching(
        cluster: &Cluster,
        group: &'static str,
        topic: &'static str,
        book: &Arc<Book>,
    ) -> Self {
        Self::start(cluster, group, topic, book, Life::fetch)
    }

    /// Starts a member that polls, and whose offsets the server commits.
    pub fn polling(
        cluster: &Cluster,
        group: &'static str,
        topic: &'static str,
        book: &Arc<Book>,
    ) -> Self {
        Self::start(cluster, group, topic, book, Life::poll)
    }

    fn start<F: Future<Output = ()> + Send + 'static>(
        cluster: &Cluster,
        group: &'static str,
        topic: &'static str,
        book: &Arc<Book>,
        course: impl FnOnce(Life) -> F,
    ) -> Self {
        let (wish, wished) = watch::channel(Wish::Run);
        let (name, id) = watch::channel(String::new());
        let turn = group.len();
        let nodes = Nodes::of(cluster, turn);
        let life = Life { nodes, group, topic, book: Arc::clone(book), wish: wished, name };
        Self { wish, id, task: tokio::spawn(course(life)) }
    }

    pub fn wish(&self, wish: Wish) {
        self.wish.send_replace(wish);
    }

    /// Aborts the member without leaving the group, like `kill -9`.
    pub async fn crash(self) {
        self.task.abort();
        if let Err(ended) = self.task.await {
            assert!(ended.is_cancelled(), "a member failed: {ended}");
        }
    }

    /// Makes the member leave the group, and waits until it has left.
    pub async fn leave(self) {
        self.wish(Wish::Leave);
        self.task.await.unwrap();
    }
}

impl Life {
    fn path(&self, id: &str, rest: &str) -> String {
        format!("/v1/groups/{}/members/{id}{rest}", self.group)
    }

    /// Waits while the member is paused. Returns false if the member should leave.
    async fn goes_on(&mut self) -> bool {
        let mut wish = self.wish.clone();
        // An error means that the test is over.
        let wished = wish.wait_for(|wish| *wish != Wish::Pause).await;
        wished.is_ok_and(|wish| *wish == Wish::Run)
    }

    async fn join(&mut self, delivery: &str) -> (String, Value) {
        let body = json!({
            "topics": [self.topic], "delivery": delivery, "auto_offset_reset": "earliest",
            "session_timeout_ms": SESSION_MS, "rebalance_timeout_ms": 2 * SESSION_MS,
        });
        let path = format!("/v1/groups/{}/members", self.group);
        loop {
            let told = self.nodes.ask(reqwest::Method::POST, &path, Some(&body)).await;
            if let Some(told) = told {
                assert_eq!(told.status, 201, "{}", told.body);
                let id = told.body["member_id"].as_str().unwrap().to_owned();
                self.name.send_replace(id.clone());
                return (id, told.body);
            }
        }
    }

    async fn leave(&mut self, id: &str) {
        let path = self.path(id, "");
        while self.nodes.ask(reqwest::Method::DELETE, &path, None).await.is_none() {}
    }

    async fn poll(mut self) {
        'membership: loop {
            let (id, _) = self.join("server").await;
            // Nothing was received yet.
            let mut delivery = 0;
            while self.goes_on().await {
                let path = self.path(&id, &format!("/records?wait_ms=500&delivery={delivery}"));
                let told = self.nodes.ask(reqwest::Method::GET, &path, None).await;
                if !self.goes_on().await {
                    break;
                }
                let Some(Told { status, body }) = told else { continue };
                if status == 404 {
                    continue 'membership;
                }
                assert_eq!(status, 200, "{body}");
                let generation = body["generation"].as_u64().unwrap();
                for record in body["records"].as_array().unwrap() {
                    self.book.note(&id, generation, record["partition"].as_u64().unwrap(), record);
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
    async fn fetch_as(&mut self, id: &str, mut generation: u64) -> Result<(), Over> {
        // The latest generation that the member is known to have acknowledged.
        let mut epoch = generation;
        let mut next: BTreeMap<u64, u64> = BTreeMap::new();
        while self.goes_on().await {
            let body = json!({"generation": generation});
            let path = self.path(id, "/heartbeat");
            let Some(told) = self.nodes.ask(reqwest::Method::POST, &path, Some(&body)).await else {
                continue;
            };
            let share = checked(told)?;
            if share["generation"].as_u64() == Some(generation) {
                epoch = generation;
            }
            generation = share["generation"].as_u64().unwrap();
            let assigned: BTreeSet<u64> = partitions(&share["assigned"]);
            next.retain(|partition, _| assigned.contains(partition));
            for partition in assigned {
                let from = match next.get(&partition) {
                    Some(from) => *from,
                    None => match self.begin(partition).await {
                        Some(begin) => begin,
                        None => continue,
                    },
                };
                let Some(records) = self.page(partition, from).await else { continue };
                if !self.goes_on().await {
                    return Ok(());
                }
                for record in &records {
                    self.book.note(id, epoch, partition, record);
                }
                let to = from + records.len() as u64;
                if to > from {
                    self.commit(id, epoch, partition, to).await?;
                }
                next.insert(partition, to);
            }
            sleep(PACE).await;
        }
        Ok(())
    }

    /// Returns the group's committed offset in a partition, or 0 if it has none.
    async fn begin(&mut self, partition: u64) -> Option<u64> {
        let (group, topic) = (self.group, self.topic);
        let path = format!("/v1/groups/{group}/offsets?partitions={topic}:{partition}");
        let read = self.nodes.get(&path).await?;
        Some(read["offsets"][0]["offset"].as_u64().unwrap_or(0))
    }

    async fn page(&mut self, partition: u64, from: u64) -> Option<Vec<Value>> {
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
    ) -> Result<(), Over> {
        let path = format!("/v1/groups/{}/offsets", self.group);
        let row = json!({"topic": self.topic, "partition": partition, "offset": offset});
        let body = json!({"offsets": [row], "member_id": id, "generation": generation});
        loop {
            let told = self.nodes.ask(reqwest::Method::PUT, &path, Some(&body)).await;
            let Some(told) = told else { continue };
            if told.status == 204 {
                self.book.note_committed(partition, offset);
                return Ok(());
            }
            self.book.note_fenced();
            return checked(told).map(drop);
        }
    }
}

/// Returns the body of a successful response, or `Over` if the status indicates that the membership has ended.
fn checked(told: Told) -> Result<Value, Over> {
    match told.status {
        200 => Ok(told.body),
        404 | 409 => Err(Over),
        status => panic!("{status}: {}", told.body),
    }
}

fn partitions(places: &Value) -> BTreeSet<u64> {
    places.as_array().unwrap().iter().map(|place| place["partition"].as_u64().unwrap()).collect()
}
