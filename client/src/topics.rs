//! Calls for the cluster, its topics and their records, with their request and response types.

use super::call::server_timeout;
use super::{Call, CallKind, Client, Error, Isolation};
use bytes::Bytes;
use protocol::api::{BrokerView, ClusterView, HealthReport, SettingView, TopicSummary, TopicView};
use protocol::timestamp::to_text;
use protocol::{PartitionId, TopicName};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// The media type of record batches in their stored format, for both requests and responses.
const RECORD_BATCH: &str = "application/vnd.kafka.recordbatch.v2";

/// The timeout of a lookup that only adds detail to an error.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(2);

/// A topic to create.
#[derive(Debug, Clone, Default, Serialize)]
pub struct NewTopic {
    /// The number of partitions, or `None` for the cluster's default.
    pub partitions: Option<u32>,
    /// The number of replicas per partition, or `None` for the cluster's default.
    pub replication_factor: Option<u32>,
    /// The topic settings that override the defaults.
    pub config: BTreeMap<String, String>,
}

/// A response that lists settings.
#[derive(Deserialize)]
struct SettingsResponse {
    config: Vec<SettingView>,
}

/// The target and options of an append request.
#[derive(Debug, Clone)]
pub struct AppendRequest<'a> {
    /// The topic to append to.
    pub topic: &'a TopicName,
    /// The partition to append to.
    pub partition: PartitionId,
    /// The acknowledgement level that the broker waits for.
    pub acks: Acks,
    /// The `host:port` of the partition's leader, if known.
    pub leader: Option<String>,
    /// The expected offset of the partition's last record, or -1 if no record may precede the
    /// batch. On a mismatch, the append is [rejected](protocol::ErrorKind::EndMoved), so a retry
    /// never creates duplicates.
    pub after: Option<i64>,
}

/// The source and options of a fetch request.
#[derive(Debug, Clone)]
pub struct FetchRequest<'a> {
    /// The topic to read from.
    pub topic: &'a TopicName,
    /// The partition to read from.
    pub partition: PartitionId,
    /// The offset of the first record to read.
    pub offset: u64,
    /// The response size in bytes at which the broker stops adding batches.
    pub bytes_max: u64,
    /// How long the broker may wait for a record.
    pub wait: Duration,
    /// The `host:port` of the partition's leader, if known.
    pub leader: Option<String>,
}

/// The result of a fetch request.
#[derive(Debug, Clone)]
pub struct Fetched {
    /// Complete record batches, concatenated. The first may start before the requested offset.
    pub batches: Bytes,
    /// The first offset that can still be read.
    pub log_start: u64,
    /// The offset to fetch next.
    pub next: u64,
    /// The `host:port` of the partition's leader, if the response includes it.
    pub leader: Option<String>,
}

/// The log start offset and high watermark of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetRange {
    /// The first offset that can be read.
    #[serde(rename = "log_start_offset")]
    pub log_start: u64,
    /// The offset after the last committed record.
    pub high_watermark: u64,
}

/// The offsets that bound the reads of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogOffsets {
    /// The first offset that can be read.
    pub log_start: u64,
    /// The first offset of the oldest open transaction, or the high watermark if none is open.
    pub last_stable_offset: u64,
    /// The offset after the last replicated record.
    pub high_watermark: u64,
}

impl LogOffsets {
    /// Returns the offsets that a reader with this isolation level can read now.
    pub const fn readable(self, isolation: Isolation) -> Range<u64> {
        match isolation {
            Isolation::Committed => self.log_start..self.last_stable_offset,
            Isolation::Uncommitted => self.log_start..self.high_watermark,
        }
    }
}

/// The acknowledgement level, which determines when the broker responds to a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acks {
    /// Respond once a majority of the replicas has the records.
    #[default]
    Quorum,
    /// Respond once the leader has the records. They can be lost if the leader fails soon
    /// afterwards.
    Leader,
    /// Respond immediately. The records can be lost without any error.
    None,
}

impl Acks {
    /// Returns the value of the `acks` query parameter.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Leader => "leader",
            Self::None => "none",
        }
    }
}

/// The result of a successful append request.
#[derive(Debug, Clone)]
pub struct AppendResponse {
    /// The offset of the batch's first record. It is not reported with [`Acks::None`].
    pub base_offset: Option<u64>,
    /// The `host:port` of the partition's leader, if the response includes it.
    pub leader: Option<String>,
}

fn partition_path(topic: &TopicName, partition: PartitionId, suffix: &str) -> String {
    format!("/v1/topics/{topic}/partitions/{partition}{suffix}")
}

impl Client {
    /// Returns a description of the cluster, as seen by the responding broker.
    pub async fn cluster(&self) -> Result<ClusterView, Error> {
        self.call(&Call::get("/v1/cluster")).await?.json()
    }

    /// The same as [`Client::health_report`].
    pub async fn health(&self) -> Result<HealthReport, Error> {
        self.health_report().await
    }

    /// Returns the cluster's health report. An unhealthy cluster is not an error.
    pub async fn health_report(&self) -> Result<HealthReport, Error> {
        self.call(&Call::get("/v1/cluster/health")).await?.json()
    }

    /// Finalizes an upgrade by raising the cluster's feature level to the highest that all brokers
    /// support.
    pub async fn finalize(&self) -> Result<ClusterView, Error> {
        self.call(&Call::new(Method::POST, "/v1/cluster/finalize").forward_timeout()).await?.json()
    }

    /// Lists all brokers and adds their addresses to the client, so that it can fail over to any of
    /// them. It uses an address only if the same cluster answers there.
    pub async fn discover(&self) -> Result<Vec<BrokerView>, Error> {
        #[derive(Deserialize)]
        struct BrokersResponse {
            brokers: Vec<BrokerView>,
        }
        let BrokersResponse { brokers } = self.call(&Call::get("/v1/brokers")).await?.json()?;
        self.add_brokers(brokers.iter().map(|broker| broker.http.clone()));
        Ok(brokers)
    }

    /// Allocates a producer ID and epoch for idempotent appends.
    pub async fn new_producer(&self) -> Result<(i64, i16), Error> {
        #[derive(Deserialize)]
        struct ProducerIdResponse {
            producer_id: i64,
            epoch: i16,
        }
        let call = Call::new(Method::POST, "/v1/producers").repeatable();
        let ProducerIdResponse { producer_id, epoch } = self.call(&call).await?.json()?;
        Ok((producer_id, epoch))
    }

    /// Lists all topics.
    pub async fn topics(&self) -> Result<Vec<TopicSummary>, Error> {
        #[derive(Deserialize)]
        struct TopicsResponse {
            topics: Vec<TopicSummary>,
        }
        let TopicsResponse { topics } = self.call(&Call::get("/v1/topics")).await?.json()?;
        Ok(topics)
    }

    /// Returns the full description of a topic.
    pub async fn describe(&self, topic: &TopicName) -> Result<TopicView, Error> {
        self.call(&Call::get(format!("/v1/topics/{topic}"))).await?.json()
    }

    /// Creates a topic and returns its summary. The flag is `true` if the topic did not exist yet.
    pub async fn create(
        &self,
        topic: &TopicName,
        new_topic: &NewTopic,
    ) -> Result<(bool, TopicSummary), Error> {
        let call =
            Call::new(Method::PUT, format!("/v1/topics/{topic}")).json(new_topic).forward_timeout();
        let kind = CallKind::CreateTopic { replication_factor: new_topic.replication_factor };
        let response = self.call(&call.with_kind(kind)).await?;
        Ok((response.is_created(), response.json()?))
    }

    /// Deletes a topic.
    pub async fn delete(&self, topic: &TopicName) -> Result<(), Error> {
        let call = Call::new(Method::DELETE, format!("/v1/topics/{topic}")).forward_timeout();
        self.call_guarded(call).await.map(drop)
    }

    /// Changes a topic's settings. `Some` sets a value, and `None` restores the default.
    pub async fn alter(
        &self,
        topic: &TopicName,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<Vec<SettingView>, Error> {
        let target = format!("/v1/topics/{topic}/config");
        let response = self
            .call_guarded(Call::new(Method::PATCH, target).json(changes).forward_timeout())
            .await?;
        response.json().map(|SettingsResponse { config }| config)
    }

    /// Returns the cluster-wide settings that can be changed at run time.
    pub async fn cluster_config(&self) -> Result<Vec<SettingView>, Error> {
        let response = self.call(&Call::get("/v1/cluster/config")).await?;
        response.json().map(|SettingsResponse { config }| config)
    }

    /// Changes cluster-wide settings at run time. `Some` sets a value, and `None` restores the
    /// default.
    pub async fn set_cluster_config(
        &self,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<Vec<SettingView>, Error> {
        let call = Call::new(Method::PATCH, "/v1/cluster/config").json(changes).repeatable();
        let response = self.call_guarded(call.forward_timeout()).await?;
        response.json().map(|SettingsResponse { config }| config)
    }

    /// Increases a topic's partition count to `partitions`.
    pub async fn grow(&self, topic: &TopicName, partitions: u32) -> Result<TopicSummary, Error> {
        let change = serde_json::json!({ "partitions": partitions });
        let call = Call::new(Method::PATCH, format!("/v1/topics/{topic}")).json(&change);
        self.call_guarded(call.forward_timeout()).await?.json()
    }

    /// Advances a partition's log start offset to `before`, which removes the earlier records.
    pub async fn trim(
        &self,
        topic: &TopicName,
        partition_id: PartitionId,
        before: u64,
    ) -> Result<OffsetRange, Error> {
        let change = serde_json::json!({ "offset": before });
        let call =
            Call::new(Method::POST, partition_path(topic, partition_id, "/trim")).json(&change);
        self.call_guarded(call.forward_timeout()).await?.json()
    }

    /// Appends batches that [`Client::fetch`] returned from another log, preserving their offsets.
    /// Batches that the partition already has are skipped. Returns the partition's new log start
    /// offset and high watermark.
    pub async fn copy(
        &self,
        topic: &TopicName,
        partition_id: PartitionId,
        batches: Bytes,
    ) -> Result<OffsetRange, Error> {
        let call = Call::new(Method::POST, partition_path(topic, partition_id, "/copy"));
        self.call(&call.body(RECORD_BATCH, batches).repeatable()).await?.json()
    }

    /// Returns a partition's log start offset and high watermark. The read is linearizable, so it
    /// reflects all earlier acknowledged writes.
    ///
    /// While a transaction is open, committed reads end earlier; see
    /// [`log_offsets`](Self::log_offsets).
    pub async fn offset_range(
        &self,
        topic: &TopicName,
        partition_id: PartitionId,
    ) -> Result<OffsetRange, Error> {
        let LogOffsets { log_start, high_watermark, .. } =
            self.log_offsets(topic, partition_id).await?;
        Ok(OffsetRange { log_start, high_watermark })
    }

    /// Returns a partition's log start offset, last stable offset and high watermark. The read is
    /// linearizable.
    pub async fn log_offsets(
        &self,
        topic: &TopicName,
        partition_id: PartitionId,
    ) -> Result<LogOffsets, Error> {
        let target = partition_path(topic, partition_id, "?read=linearizable");
        let response = match self.call(&Call::new(Method::HEAD, target)).await {
            Ok(response) => response,
            Err(error) => return Err(self.with_reason(error, topic, partition_id).await),
        };
        let high_watermark = response.header_u64("high-watermark")?;
        Ok(LogOffsets {
            log_start: response.header_u64("log-start-offset")?,
            // A broker that omits the header has no transactions.
            last_stable_offset: response.header_u64("last-stable-offset").unwrap_or(high_watermark),
            high_watermark,
        })
    }

    /// Adds a cause to the error of a `log_offsets` call, whose HEAD response has no body to
    /// explain it. The usual cause is that the partition has no leader.
    async fn with_reason(
        &self,
        mut error: Error,
        topic: &TopicName,
        partition: PartitionId,
    ) -> Error {
        if matches!(error, Error::Refused { status: 500, .. }) {
            let call = Call::get(partition_path(topic, partition, "/records?offset=0&max_bytes=1"));
            return match self.send(&call, Instant::now() + DIAGNOSIS_TIMEOUT).await {
                Err(explained @ Error::Refused { status: 500, .. }) => explained,
                _ => error,
            };
        }
        if !error.is_transient() {
            return error;
        }
        let call = Call::get(format!("/v1/topics/{topic}"));
        let response = self.send(&call, Instant::now() + DIAGNOSIS_TIMEOUT).await;
        let view = response.and_then(|response| response.json::<TopicView>());
        let has_leader = view.map_or(true, |view| {
            view.partitions.iter().any(|it| it.partition == partition.0 && it.leader.is_some())
        });
        if has_leader {
            return error;
        }
        let reason =
            format!("{topic}-{partition} has no leader that can reach a majority of its replicas");
        if let Error::Refused { error, .. } = &mut error {
            error.message = reason;
        } else if let Error::Unreachable { why: no_response, .. } | Error::Lost(no_response) =
            &mut error
        {
            no_response.before = Some(reason);
        }
        error
    }

    /// Returns the offset of the first record at or after `timestamp` (milliseconds since the Unix
    /// epoch), or the end of the partition if there is none.
    pub async fn offset_at(
        &self,
        topic: &TopicName,
        partition_id: PartitionId,
        timestamp: i64,
    ) -> Result<u64, Error> {
        self.first_offset_from(topic, partition_id, &format!("@{}", to_text(timestamp))).await
    }

    /// Returns the offset of the first record that a read from `position` returns, or else the end
    /// of the log.
    pub(crate) async fn first_offset_from(
        &self,
        topic: &TopicName,
        partition_id: PartitionId,
        position: &str,
    ) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct Page {
            records: Vec<RecordOffset>,
        }
        #[derive(Deserialize)]
        struct RecordOffset {
            offset: u64,
        }
        let isolation = self.isolation_parameter();
        let query =
            format!("/records?offset={position}&max_records=1&max_bytes=1&wait_ms=0{isolation}");
        let response = self.call(&Call::get(partition_path(topic, partition_id, &query))).await?;
        let page: Page = response.json()?;
        match page.records.first() {
            Some(record) => Ok(record.offset),
            None => response.header_u64("next-offset"),
        }
    }

    /// Appends one batch, without retrying.
    pub async fn append(
        &self,
        request: AppendRequest<'_>,
        batch: Bytes,
        deadline: Instant,
    ) -> Result<AppendResponse, Error> {
        #[derive(Deserialize)]
        struct AppendBody {
            offsets: Vec<FirstRecord>,
        }
        #[derive(Deserialize)]
        struct FirstRecord {
            offset: Option<u64>,
        }
        // The broker times out slightly before the client, so that the client receives the broker's
        // error.
        let remaining = deadline.saturating_duration_since(Instant::now());
        let timeout = server_timeout(remaining).as_millis();
        let query = format!("/records?acks={}&timeout_ms={timeout}", request.acks.as_str());
        let call =
            Call::new(Method::POST, partition_path(request.topic, request.partition, &query))
                .body(RECORD_BATCH, batch)
                .only_if_last(request.after)
                .prefer_broker(request.leader);
        let response = self.send(&call, deadline).await?;
        let AppendBody { offsets } = response.json()?;
        let base_offset = offsets.first().and_then(|first| first.offset);
        Ok(AppendResponse { base_offset, leader: response.leader() })
    }

    /// Fetches batches from one partition. Fails over to other brokers, but does not retry error
    /// responses.
    pub async fn fetch(
        &self,
        request: FetchRequest<'_>,
        deadline: Instant,
    ) -> Result<Fetched, Error> {
        Ok(self.fetch_nearest(request, None, deadline).await?.0)
    }

    /// Fetches as [`Client::fetch`] does, from the topic with this id if it is known. Also returns
    /// the response, for its headers.
    pub(crate) async fn fetch_nearest(
        &self,
        request: FetchRequest<'_>,
        topic_id: Option<uuid::Uuid>,
        deadline: Instant,
    ) -> Result<(Fetched, crate::CallResponse), Error> {
        let topic_id = topic_id.map_or_default(|id| format!("&topic_id={id}"));
        let offset = request.offset;
        let bytes_max = request.bytes_max;
        let wait = request.wait.as_millis();
        let isolation = self.isolation_parameter();
        let query = format!(
            "/records?offset={offset}&max_bytes={bytes_max}&wait_ms={wait}{isolation}{topic_id}"
        );
        let kind = if request.wait.is_zero() { CallKind::Request } else { CallKind::LongPoll };
        let call = |query: &str| {
            Call::get(partition_path(request.topic, request.partition, query))
                .with_kind(kind)
                .accept(RECORD_BATCH)
                .prefer_broker(request.leader.clone())
        };
        let rack =
            self.rack.as_deref().map(|rack| format!("&rack={}", protocol::path::segment(rack)));
        let response =
            self.send(&call(&format!("{query}{}", rack.unwrap_or_default())), deadline).await?;
        let fetched = Fetched {
            log_start: response.header_u64("log-start-offset")?,
            next: response.header_u64("next-offset")?,
            leader: response.leader(),
            batches: response.body().clone(),
        };
        Ok((fetched, response))
    }
}
