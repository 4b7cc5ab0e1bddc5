//! The harness's HTTP admin client, which queries and changes the cluster over links that faults
//! never affect.

use protocol::api::{ClusterView, ComparableLogs, ComparisonPage};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use reqwest::{Client, Method, RequestBuilder, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::history::Key;
use crate::timeouts::scaled_by_load;
use ::client::Security;

/// The timeout for connecting and for read requests.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for requests that change the cluster. It is long because topics may have hundreds of
/// partitions.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one broker tries to append a record before the caller can try another broker.
const APPEND_TIMEOUT_MS: u64 = 3000;
/// How long to wait for the remaining nodes once the first node has responded.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(300);

/// The state of a partition, as reported by a broker.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct PartitionView {
    /// The partition number.
    pub partition: u32,
    /// The id of the leader, if there is one.
    pub leader: Option<u64>,
    /// The leader's term.
    pub leader_epoch: Option<u64>,
    /// The nodes that host a replica.
    pub replicas: Vec<u64>,
    /// The in-sync replicas.
    pub in_sync: Vec<u64>,
    /// The offset after the last committed record.
    pub high_watermark: Option<u64>,
}

#[derive(Deserialize)]
struct TopicView {
    partitions: Vec<PartitionView>,
}

#[derive(Deserialize)]
struct BrokersView {
    brokers: Vec<BrokerView>,
}

#[derive(Deserialize)]
struct BrokerView {
    id: u8,
    alive: bool,
}

#[derive(Deserialize)]
struct CoordinatorView {
    coordinator: u64,
}

#[derive(Deserialize)]
struct MovesView {
    moves: Vec<serde_json::Value>,
}

#[derive(Deserialize)]
struct StopView {
    safe: bool,
    in_the_way: Vec<String>,
}

#[derive(Deserialize)]
struct HealthView {
    healthy: bool,
    reasons: Vec<String>,
    broken: Vec<String>,
}

#[derive(Deserialize)]
struct TieringView {
    nodes: Vec<NodeTiering>,
}

/// A node's use of tiered storage since its start, and the tiered partitions that it leads.
#[derive(Debug, Deserialize)]
pub(crate) struct NodeTiering {
    pub(crate) node: u64,
    pub(crate) downloaded_bytes: u64,
    pub(crate) failed_requests: u64,
    pub(crate) partitions: Vec<PartitionTiering>,
}

/// The part of a partition that is in tiered storage.
#[derive(Debug, Deserialize)]
pub(crate) struct PartitionTiering {
    pub(crate) local_start_offset: u64,
    pub(crate) remote_end_offset: u64,
    pub(crate) remote_bytes: u64,
    pub(crate) objects: usize,
}

/// The harness's own HTTP client, which is never affected by network faults.
#[derive(Clone, Debug)]
pub struct Admin {
    http: Client,
    addresses: Vec<(u8, SocketAddr)>,
    scheme: &'static str,
    source: Option<IpAddr>,
}

impl Admin {
    pub(super) fn new(
        addresses: Vec<(u8, SocketAddr)>,
        source: Option<IpAddr>,
        security: &Security,
    ) -> io::Result<Self> {
        let builder = security.apply(Client::builder(), false).map_err(io::Error::other)?;
        let http = builder
            .local_address(source)
            .connect_timeout(READ_TIMEOUT)
            .no_proxy()
            .build()
            .map_err(io::Error::other)?;
        Ok(Self { http, addresses, scheme: scheme(security), source })
    }

    /// Returns a client for the same nodes that uses the credentials in `security`.
    pub(super) fn with_security(&self, security: &Security) -> io::Result<Self> {
        Self::new(self.addresses.clone(), self.source, security)
    }

    /// Sends an admin request to each node in turn until one accepts it.
    pub async fn execute(
        &self,
        method: Method,
        path: &str,
        body: &serde_json::Value,
    ) -> Result<(), String> {
        self.try_each_node(async |id| {
            let response = self.request(method.clone(), id, path).json(body).send().await;
            expect_status(response, &[StatusCode::OK, StatusCode::CREATED, StatusCode::NO_CONTENT])
                .await
        })
        .await
    }

    /// Sends a request to node `id` and returns the response status.
    pub async fn status(
        &self,
        method: Method,
        id: u8,
        path: &str,
        body: &serde_json::Value,
    ) -> Result<StatusCode, String> {
        let request = self.request(method.clone(), id, path);
        let request = if method == Method::GET { request } else { request.json(body) };
        let response = request.send().await.map_err(|error| error_chain(&error))?;
        Ok(response.status())
    }

    /// Opens a server-sent event stream of a partition's new records.
    pub async fn follow(&self, id: u8, path: &str) -> Result<reqwest::Response, String> {
        let request = self.http.get(self.url(id, path)).header("accept", "text/event-stream");
        let response = request.send().await.and_then(reqwest::Response::error_for_status);
        response.map_err(|error| error_chain(&error))
    }

    fn url(&self, id: u8, path: &str) -> String {
        let address = self.addresses.iter().find(|(other, _)| *other == id);
        address
            .map_or_else(String::new, |(_, address)| format!("{}://{address}{path}", self.scheme))
    }

    /// Builds a request to node `id`, with a timeout that scales with the machine's load.
    fn request(&self, method: Method, id: u8, path: &str) -> RequestBuilder {
        let timeout = if method == Method::GET { READ_TIMEOUT } else { WRITE_TIMEOUT };
        self.http.request(method, self.url(id, path)).timeout(scaled_by_load(timeout))
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, id: u8, path: &str) -> Result<T, String> {
        let response = self.request(Method::GET, id, path).send().await;
        let response = response.and_then(reqwest::Response::error_for_status);
        let response = response.map_err(|error| error_chain(&error))?;
        response.json().await.map_err(|error| error_chain(&error))
    }

    /// Checks whether node `id` reports the cluster as healthy. The error lists the reasons.
    pub async fn healthy(&self, id: u8) -> Result<(), String> {
        let health: HealthView = self.get(id, "/v1/cluster/health").await?;
        if health.healthy { Ok(()) } else { Err(health.reasons.join("; ")) }
    }

    /// Returns the stopped replicas that node `id` reports, each as
    /// `topic-partition on node id: why`.
    pub async fn stopped_replicas(&self, id: u8) -> Vec<String> {
        let health: Result<HealthView, String> = self.get(id, "/v1/cluster/health").await;
        health.map_or_else(|_| Vec::new(), |health| health.broken)
    }

    /// Checks whether node `id` reports that it is ready.
    pub async fn ready(&self, id: u8) -> Result<(), String> {
        let response = self.request(Method::GET, id, "/readyz").send().await;
        let response = response.map_err(|error| error_chain(&error))?;
        if response.status().is_success() {
            return Ok(());
        }
        Err(response.text().await.unwrap_or_default())
    }

    /// Returns the controller, as reported by the first node that knows it.
    pub async fn controller(&self) -> Option<u8> {
        for (id, _) in &self.addresses {
            if let Ok(ClusterView { controller: Some(leader), .. }) =
                self.get(*id, "/v1/cluster").await
            {
                return u8::try_from(leader).ok();
            }
        }
        None
    }

    /// Returns a group's coordinator, as reported by the first node that knows it.
    pub async fn coordinator(&self, group: &str) -> Option<u8> {
        let path = format!("/v1/groups/{group}");
        for (id, _) in &self.addresses {
            if let Ok(CoordinatorView { coordinator }) = self.get(*id, &path).await {
                return u8::try_from(coordinator).ok();
            }
        }
        None
    }

    /// Returns the state of tiered storage, as reported by the first node that responds.
    pub(crate) async fn tiering(&self) -> Result<Vec<NodeTiering>, String> {
        let view = self.try_each_node(async |id| self.get::<TieringView>(id, "/v1/tiering").await);
        Ok(view.await?.nodes)
    }

    /// Returns the values of counters without labels from a node's metrics. A counter that it lacks
    /// is 0.
    pub(crate) async fn counters<const N: usize>(
        &self,
        id: u8,
        names: [&'static str; N],
    ) -> Result<[u64; N], String> {
        let response = self.request(Method::GET, id, "/metrics").send().await;
        let response = response.and_then(reqwest::Response::error_for_status);
        let response = response.map_err(|error| error_chain(&error))?;
        let text = response.text().await.map_err(|error| error_chain(&error))?;
        Ok(names.map(|name| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            value.and_then(|value| value.parse().ok()).unwrap_or(0)
        }))
    }

    /// Returns a node's wall-clock time, taken from the `Date` header of its response.
    pub async fn date(&self, id: u8) -> Result<String, String> {
        let response = self.request(Method::GET, id, "/livez").send().await;
        let response = response.map_err(|error| error_chain(&error))?;
        let date = response.headers().get("date").and_then(|date| date.to_str().ok());
        date.map(str::to_owned).ok_or_else(|| "the response has no Date header".to_owned())
    }

    /// Creates a topic through the first node that accepts the request.
    pub async fn create_topic(
        &self,
        topic: &str,
        partitions: u32,
        replicas: usize,
    ) -> Result<(), String> {
        let body = json!({"partitions": partitions, "replication_factor": replicas});
        let path = format!("/v1/topics/{topic}");
        self.try_each_node(async |id| {
            let response = self.request(Method::PUT, id, &path).json(&body).send().await;
            expect_status(response, &[StatusCode::CREATED, StatusCode::OK]).await
        })
        .await
    }

    /// Increases a topic's partition count through the first node that accepts the request.
    pub async fn add_partitions(&self, topic: &str, partitions: u32) -> Result<(), String> {
        let path = format!("/v1/topics/{topic}?accept_loss=true");
        self.try_each_node(async |id| {
            let request = self.request(Method::PATCH, id, &path);
            let response = request.json(&json!({"partitions": partitions})).send().await;
            expect_status(response, &[StatusCode::OK]).await
        })
        .await
    }

    /// Starts reassigning a partition to the nodes in `replicas`.
    pub async fn move_partition(
        &self,
        topic: &str,
        partition: u32,
        replicas: &[u8],
    ) -> Result<(), String> {
        self.request_moves(&json!({"partitions": [{
            "topic": topic, "partition": partition, "replicas": replicas,
        }]}))
        .await
    }

    /// Starts moving all replicas off `node`.
    pub async fn move_away_from(&self, node: u8) -> Result<(), String> {
        self.request_moves(&json!({"away_from": [node]})).await
    }

    /// Starts changing the replication factor of every partition of a topic.
    pub async fn set_replicas(&self, topic: &str, replicas: usize) -> Result<(), String> {
        self.request_moves(&json!({"topic": topic, "replication_factor": replicas})).await
    }

    async fn request_moves(&self, body: &serde_json::Value) -> Result<(), String> {
        self.try_each_node(async |id| {
            let response = self.request(Method::POST, id, "/v1/moves").json(body).send().await;
            expect_status(response, &[StatusCode::OK]).await
        })
        .await
    }

    /// Checks whether some node reports `broker` as a live member of the cluster.
    pub async fn has_joined(&self, broker: u8) -> Result<(), String> {
        self.try_each_node(async |id| {
            let BrokersView { brokers } = self.get(id, "/v1/brokers").await?;
            let is_alive = brokers.iter().any(|view| view.id == broker && view.alive);
            if is_alive { Ok(()) } else { Err(format!("broker {broker} does not respond")) }
        })
        .await
    }

    /// Compares all replicas of all logs, and returns the first difference. Fails if a replica
    /// cannot be compared.
    pub(crate) async fn first_difference(&self) -> Result<Option<String>, String> {
        const PATH: &str = "/v1/cluster/comparison";
        let (id, _) = *self.addresses.first().ok_or("there are no nodes")?;
        let listed = self
            .request(Method::GET, id, PATH)
            .send()
            .await
            .map_err(|error| error_chain(&error))?;
        for log in listed.json::<ComparableLogs>().await.map_err(|error| error_chain(&error))?.logs
        {
            let mut from = None;
            loop {
                let request =
                    self.request(Method::POST, id, PATH).json(&json!({ "log": log, "from": from }));
                let page = async { request.send().await?.error_for_status()?.json().await };
                let page: ComparisonPage =
                    page.await.map_err(|error: reqwest::Error| error_chain(&error))?;
                if let Some(difference) = page.differences.first() {
                    return Ok(Some(format!("{log}: {difference}")));
                }
                if let Some(replica) = page.unchecked.first() {
                    return Err(format!(
                        "{log} on n{} cannot be compared: {}",
                        replica.broker, replica.reason
                    ));
                }
                from = page.next;
                if from.is_none() {
                    break;
                }
            }
        }
        Ok(None)
    }

    /// Checks whether some node reports that no replica move is in progress.
    pub async fn no_pending_moves(&self) -> Result<(), String> {
        self.try_each_node(async |id| {
            let MovesView { moves } = self.get(id, "/v1/moves").await?;
            if moves.is_empty() { Ok(()) } else { Err(format!("{} moves pending", moves.len())) }
        })
        .await
    }

    /// Checks that a dry run of balancing through node `id` finds nothing to move.
    pub(crate) async fn balanced(&self, id: u8) -> Result<(), String> {
        let request = self.request(Method::POST, id, "/v1/cluster/balance");
        let request = request.json(&json!({"dry_run": true}));
        let plan = async { request.send().await?.error_for_status()?.json().await };
        let MovesView { moves } = plan.await.map_err(|error| error_chain(&error))?;
        if moves.is_empty() { Ok(()) } else { Err(format!("balancing plans {}", json!(moves))) }
    }

    /// Checks whether `node` can be stopped without loss of availability. The error lists the
    /// blockers.
    pub async fn safe_to_stop(&self, node: u8) -> Result<(), String> {
        let path = format!("/v1/brokers/{node}/safe-to-stop");
        self.try_each_node(async |id| {
            let StopView { safe, in_the_way } = self.get(id, &path).await?;
            if safe { Ok(()) } else { Err(in_the_way.join("; ")) }
        })
        .await
    }

    /// Deletes a topic through the first node that accepts the request. Succeeds if the topic does
    /// not exist.
    pub async fn delete_topic(&self, topic: &str) -> Result<(), String> {
        let path = format!("/v1/topics/{topic}?accept_loss=true");
        let success =
            [StatusCode::OK, StatusCode::NO_CONTENT, StatusCode::ACCEPTED, StatusCode::NOT_FOUND];
        self.try_each_node(async |id| {
            expect_status(self.request(Method::DELETE, id, &path).send().await, &success).await
        })
        .await
    }

    /// Appends a record to partition 0 of a topic through the first node. The error holds the error
    /// code and message.
    pub async fn append(&self, topic: &str) -> Result<(), (Option<u64>, String)> {
        let first = self.addresses.first().ok_or_else(|| (None, "no node".to_owned()))?;
        self.append_through(first.0, topic).await
    }

    /// Appends a record to partition 0 of a topic through node `id`. The error holds the error code
    /// and message.
    pub async fn append_through(&self, id: u8, topic: &str) -> Result<(), (Option<u64>, String)> {
        let path =
            format!("/v1/topics/{topic}/partitions/0/records?timeout_ms={APPEND_TIMEOUT_MS}");
        let request = self.request(Method::POST, id, &path);
        let request = request.json(&json!({"records": [{"value": "x"}]}));
        let response = request.send().await.map_err(|error| (None, error_chain(&error)))?;
        if response.status().is_success() {
            return Ok(());
        }
        let text = response.text().await.unwrap_or_default();
        let body: Option<serde_json::Value> = serde_json::from_str(&text).ok();
        Err((body.and_then(|body| body.get("error_code")?.as_u64()), text))
    }

    async fn try_each_node<T>(
        &self,
        attempt: impl AsyncFn(u8) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut last_error = "there are no nodes".to_owned();
        for (id, _) in &self.addresses {
            match attempt(*id).await {
                Ok(value) => return Ok(value),
                Err(reason) => last_error = format!("n{id}: {reason}"),
            }
        }
        Err(last_error)
    }

    /// Returns the state of every partition of a topic.
    ///
    /// Queries all nodes concurrently. If they disagree about a leader, the report with the higher
    /// term wins.
    pub async fn partitions(&self, topic: &str, timeout: Duration) -> BTreeMap<Key, PartitionView> {
        let mut queries = JoinSet::new();
        for (id, _) in &self.addresses {
            let admin = self.clone();
            let id = *id;
            let path = format!("/v1/topics/{topic}");
            queries.spawn(async move { admin.get::<TopicView>(id, &path).await.ok() });
        }
        let mut partitions: BTreeMap<Key, PartitionView> = BTreeMap::new();
        let mut deadline = Instant::now() + scaled_by_load(timeout);
        while let Ok(Some(result)) = timeout_at(deadline, queries.join_next()).await {
            if matches!(result, Ok(Some(_))) {
                // Once one node has responded, do not wait long for a node that hangs.
                deadline = deadline.min(Instant::now() + scaled_by_load(STRAGGLER_TIMEOUT));
            }
            for view in result.ok().flatten().into_iter().flat_map(|topic| topic.partitions) {
                let key = Key(view.partition);
                let is_newer = partitions.get(&key).is_none_or(|known| {
                    (known.leader_epoch, known.leader.is_some())
                        < (view.leader_epoch, view.leader.is_some())
                });
                if is_newer {
                    partitions.insert(key, view);
                }
            }
        }
        partitions
    }
}

async fn expect_status(
    response: reqwest::Result<reqwest::Response>,
    expected: &[StatusCode],
) -> Result<(), String> {
    let response = response.map_err(|error| error_chain(&error))?;
    let status = response.status();
    if expected.contains(&status) {
        return Ok(());
    }
    Err(format!("{status}: {}", response.text().await.unwrap_or_default()))
}

/// Returns the URL scheme for `security`: `https` if it has a CA certificate, otherwise `http`.
pub(crate) fn scheme(security: &Security) -> &'static str {
    if security.authority.is_some() { "https" } else { "http" }
}

/// Formats an error with its chain of sources.
pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        text.push_str(": ");
        text.push_str(&inner.to_string());
        cause = inner.source();
    }
    text
}
