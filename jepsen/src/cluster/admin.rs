//! What an administrator sees and orders over HTTP, on links that no fault touches.

use protocol::api::ClusterView;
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
use crate::patience::stretched;
use ::client::Security;

/// How long a question may take.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long an order may take: topics may have hundreds of partitions.
const ORDER_PATIENCE: Duration = Duration::from_secs(30);
/// How long a broker tries to append one record: then another one may be asked.
const APPEND_TIMEOUT_MS: u64 = 3000;
/// How much longer than the first node the others may take to tell what they see.
const OTHERS_PATIENCE: Duration = Duration::from_millis(300);

/// A partition as a broker tells it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct PartitionView {
    /// The number of the partition.
    pub partition: u32,
    /// Its leader, if it has one.
    pub leader: Option<u64>,
    /// The leader's term.
    pub leader_epoch: Option<u64>,
    /// The nodes that have the partition.
    pub replicas: Vec<u64>,
    /// Those in sync.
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

/// The client of the harness itself, which no fault reaches.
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
            .connect_timeout(PATIENCE)
            .no_proxy()
            .build()
            .map_err(io::Error::other)?;
        Ok(Self { http, addresses, scheme: scheme(security), source })
    }

    /// The same links, with another login.
    pub(super) fn with(&self, security: &Security) -> io::Result<Self> {
        Self::new(self.addresses.clone(), self.source, security)
    }

    /// Orders something, through any node that does it.
    pub async fn order(
        &self,
        method: Method,
        path: &str,
        body: &serde_json::Value,
    ) -> Result<(), String> {
        self.by_any(async |id| {
            let answer = self.ask(method.clone(), id, path).json(body).send().await;
            accepted(answer, &[StatusCode::OK, StatusCode::CREATED, StatusCode::NO_CONTENT]).await
        })
        .await
    }

    /// What a node answers to a request.
    pub async fn status(
        &self,
        method: Method,
        id: u8,
        path: &str,
        body: &serde_json::Value,
    ) -> Result<StatusCode, String> {
        let asked = self.ask(method.clone(), id, path);
        let asked = if method == Method::GET { asked } else { asked.json(body) };
        let answer = asked.send().await.map_err(|error| words(&error))?;
        Ok(answer.status())
    }

    /// The records of a partition as they come, from now on.
    pub async fn follow(&self, id: u8, path: &str) -> Result<reqwest::Response, String> {
        let asked = self.http.get(self.url(id, path)).header("accept", "text/event-stream");
        let answer = asked.send().await.and_then(reqwest::Response::error_for_status);
        answer.map_err(|error| words(&error))
    }

    fn url(&self, id: u8, path: &str) -> String {
        let address = self.addresses.iter().find(|(other, _)| *other == id);
        address
            .map_or_else(String::new, |(_, address)| format!("{}://{address}{path}", self.scheme))
    }

    /// A question or an order to a node; its deadline allows for a busy machine.
    fn ask(&self, method: Method, id: u8, path: &str) -> RequestBuilder {
        let patience = if method == Method::GET { PATIENCE } else { ORDER_PATIENCE };
        self.http.request(method, self.url(id, path)).timeout(stretched(patience))
    }

    async fn get<T: DeserializeOwned>(&self, id: u8, path: &str) -> Result<T, String> {
        let answer = self.ask(Method::GET, id, path).send().await;
        let answer = answer.and_then(reqwest::Response::error_for_status);
        let answer = answer.map_err(|error| words(&error))?;
        answer.json().await.map_err(|error| words(&error))
    }

    /// Whether a node finds the cluster healthy; why not.
    pub async fn healthy(&self, id: u8) -> Result<(), String> {
        let health: HealthView = self.get(id, "/v1/cluster/health").await?;
        if health.healthy { Ok(()) } else { Err(health.reasons.join("; ")) }
    }

    /// Replicas that stopped, as a node tells them: `topic-partition on node id: why`.
    pub async fn broken(&self, id: u8) -> Vec<String> {
        let health: Result<HealthView, String> = self.get(id, "/v1/cluster/health").await;
        health.map_or_else(|_| Vec::new(), |health| health.broken)
    }

    /// Whether a node says that it can serve.
    pub async fn ready(&self, id: u8) -> Result<(), String> {
        let answer = self.ask(Method::GET, id, "/readyz").send().await;
        let answer = answer.map_err(|error| words(&error))?;
        if answer.status().is_success() {
            return Ok(());
        }
        Err(answer.text().await.unwrap_or_default())
    }

    /// Who leads the metadata, as the first node that knows tells it.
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

    /// Who coordinates a group, as the first node that knows tells it.
    pub async fn coordinator(&self, group: &str) -> Option<u8> {
        let path = format!("/v1/groups/{group}");
        for (id, _) in &self.addresses {
            if let Ok(CoordinatorView { coordinator }) = self.get(*id, &path).await {
                return u8::try_from(coordinator).ok();
            }
        }
        None
    }

    /// The clock of a node, as its answers tell it.
    pub async fn date(&self, id: u8) -> Result<String, String> {
        let answer = self.ask(Method::GET, id, "/livez").send().await;
        let answer = answer.map_err(|error| words(&error))?;
        let date = answer.headers().get("date").and_then(|date| date.to_str().ok());
        date.map(str::to_owned).ok_or_else(|| "its answer has no date".to_owned())
    }

    /// Makes a topic, through any node that does it.
    pub async fn create_topic(
        &self,
        topic: &str,
        partitions: u32,
        replicas: usize,
    ) -> Result<(), String> {
        let body = json!({"partitions": partitions, "replication_factor": replicas});
        let path = format!("/v1/topics/{topic}");
        self.by_any(async |id| {
            let answer = self.ask(Method::PUT, id, &path).json(&body).send().await;
            accepted(answer, &[StatusCode::CREATED, StatusCode::OK]).await
        })
        .await
    }

    /// Gives a topic more partitions, through any node that does it.
    pub async fn add_partitions(&self, topic: &str, partitions: u32) -> Result<(), String> {
        let path = format!("/v1/topics/{topic}");
        self.by_any(async |id| {
            let order = self.ask(Method::PATCH, id, &path);
            let answer = order.json(&json!({"partitions": partitions})).send().await;
            accepted(answer, &[StatusCode::OK]).await
        })
        .await
    }

    /// Has a partition's replicas move to these nodes, through any node that does it.
    pub async fn move_partition(
        &self,
        topic: &str,
        partition: u32,
        replicas: &[u8],
    ) -> Result<(), String> {
        self.order_moves(&json!({"partitions": [{
            "topic": topic, "partition": partition, "replicas": replicas,
        }]}))
        .await
    }

    /// Has all replicas of a node go to others, through any node that does it.
    pub async fn move_away_from(&self, node: u8) -> Result<(), String> {
        self.order_moves(&json!({"away_from": [node]})).await
    }

    /// Has each partition of a topic get so many replicas, through any node that does it.
    pub async fn set_replicas(&self, topic: &str, replicas: usize) -> Result<(), String> {
        self.order_moves(&json!({"topic": topic, "replication_factor": replicas})).await
    }

    async fn order_moves(&self, body: &serde_json::Value) -> Result<(), String> {
        self.by_any(async |id| {
            let answer = self.ask(Method::POST, id, "/v1/moves").json(body).send().await;
            accepted(answer, &[StatusCode::OK]).await
        })
        .await
    }

    /// Whether a broker belongs to the cluster and answers, as any other node tells it.
    pub async fn has_joined(&self, broker: u8) -> Result<(), String> {
        self.by_any(async |id| {
            let BrokersView { brokers } = self.get(id, "/v1/brokers").await?;
            let is_there = brokers.iter().any(|view| view.id == broker && view.alive);
            if is_there { Ok(()) } else { Err(format!("broker {broker} does not answer")) }
        })
        .await
    }

    /// Whether no replica is moving, as any node tells it.
    pub async fn nothing_moves(&self) -> Result<(), String> {
        self.by_any(async |id| {
            let MovesView { moves } = self.get(id, "/v1/moves").await?;
            if moves.is_empty() { Ok(()) } else { Err(format!("{} groups move", moves.len())) }
        })
        .await
    }

    /// Whether a node can be stopped while everything goes on; else what is in the way.
    pub async fn safe_to_stop(&self, node: u8) -> Result<(), String> {
        let path = format!("/v1/brokers/{node}/safe-to-stop");
        self.by_any(async |id| {
            let StopView { safe, in_the_way } = self.get(id, &path).await?;
            if safe { Ok(()) } else { Err(in_the_way.join("; ")) }
        })
        .await
    }

    /// Deletes a topic, through any node that does it; one that is gone already is as good.
    pub async fn delete_topic(&self, topic: &str) -> Result<(), String> {
        let path = format!("/v1/topics/{topic}");
        let done =
            [StatusCode::OK, StatusCode::NO_CONTENT, StatusCode::ACCEPTED, StatusCode::NOT_FOUND];
        self.by_any(async |id| {
            accepted(self.ask(Method::DELETE, id, &path).send().await, &done).await
        })
        .await
    }

    /// Appends a record to partition 0 of a topic, through the first node; else the code of the error and its words.
    pub async fn append(&self, topic: &str) -> Result<(), (Option<u64>, String)> {
        let first = self.addresses.first().ok_or_else(|| (None, "no node".to_owned()))?;
        self.append_through(first.0, topic).await
    }

    /// The same through another node.
    pub async fn append_through(&self, id: u8, topic: &str) -> Result<(), (Option<u64>, String)> {
        let path =
            format!("/v1/topics/{topic}/partitions/0/records?timeout_ms={APPEND_TIMEOUT_MS}");
        let record = self.ask(Method::POST, id, &path);
        let record = record.json(&json!({"records": [{"value": "x"}]}));
        let answer = record.send().await.map_err(|error| (None, words(&error)))?;
        if answer.status().is_success() {
            return Ok(());
        }
        let text = answer.text().await.unwrap_or_default();
        let body: Option<serde_json::Value> = serde_json::from_str(&text).ok();
        Err((body.and_then(|body| body.get("error_code")?.as_u64()), text))
    }

    async fn by_any(&self, ask: impl AsyncFn(u8) -> Result<(), String>) -> Result<(), String> {
        let mut last = "there are no nodes".to_owned();
        for (id, _) in &self.addresses {
            match ask(*id).await {
                Ok(()) => return Ok(()),
                Err(why) => last = format!("n{id}: {why}"),
            }
        }
        Err(last)
    }

    /// Every partition of a topic. All nodes are asked at once; of two that name a leader, the one of the
    /// newer term is believed.
    pub async fn partitions(
        &self,
        topic: &str,
        patience: Duration,
    ) -> BTreeMap<Key, PartitionView> {
        let mut asked = JoinSet::new();
        for (id, _) in &self.addresses {
            let (admin, id, path) = (self.clone(), *id, format!("/v1/topics/{topic}"));
            asked.spawn(async move { admin.get::<TopicView>(id, &path).await.ok() });
        }
        let mut partitions: BTreeMap<Key, PartitionView> = BTreeMap::new();
        let mut deadline = Instant::now() + stretched(patience);
        while let Ok(Some(told)) = timeout_at(deadline, asked.join_next()).await {
            if matches!(told, Ok(Some(_))) {
                // One that hangs is not waited for.
                deadline = deadline.min(Instant::now() + stretched(OTHERS_PATIENCE));
            }
            for view in told.ok().flatten().into_iter().flat_map(|topic| topic.partitions) {
                let key = Key(view.partition);
                let newer = partitions.get(&key).is_none_or(|known| {
                    (known.leader_epoch, known.leader.is_some())
                        < (view.leader_epoch, view.leader.is_some())
                });
                if newer {
                    partitions.insert(key, view);
                }
            }
        }
        partitions
    }
}

async fn accepted(
    answer: reqwest::Result<reqwest::Response>,
    good: &[StatusCode],
) -> Result<(), String> {
    let answer = answer.map_err(|error| words(&error))?;
    let status = answer.status();
    if good.contains(&status) {
        return Ok(());
    }
    Err(format!("{status}: {}", answer.text().await.unwrap_or_default()))
}

/// How a cluster is reached that is known by this.
pub(crate) fn scheme(security: &Security) -> &'static str {
    if security.authority.is_some() { "https" } else { "http" }
}

/// An error with its causes.
pub(crate) fn words(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        text.push_str(": ");
        text.push_str(&inner.to_string());
        cause = inner.source();
    }
    text
}
