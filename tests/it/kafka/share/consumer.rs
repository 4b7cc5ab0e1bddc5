//! A share consumer on one connection.

use crate::harness::embedded::{Cluster, eventually};
use crate::kafka::Connection;
use protocol::TopicName;
use protocol::batch::RecordBatch;
use protocol::kafka::share_fetch::{AcknowledgementBatch, Partition, Topic};
use protocol::kafka::{self as api, ErrorCode, share_fetch, share_group_heartbeat};
use uuid::Uuid;

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;
/// The config resource type of a group.
pub const GROUP: i8 = 32;

/// Acknowledgement batches for partition 0: the first offset, the last offset and the types.
pub type Acks<'a> = &'a [(i64, i64, &'a [i8])];

pub struct ShareConsumer {
    pub connection: Connection,
    pub group: String,
    pub member: String,
    /// The session epoch of the next request.
    pub epoch: i32,
    pub topic_id: Uuid,
    pub partitions: usize,
}

impl ShareConsumer {
    pub async fn connect(cluster: &Cluster, node: usize, member: &str) -> Self {
        let name = TopicName::new("t").unwrap();
        let topic = eventually("the node knows the topic", async || {
            cluster.broker(node).cluster().lookup(&name).ok()
        })
        .await;
        Self {
            connection: Connection::to_node(cluster, node).await,
            group: "q".into(),
            member: member.into(),
            epoch: 0,
            topic_id: topic.id,
            partitions: topic.partitions.len(),
        }
    }

    /// Sends a heartbeat. Returns `None` if the node cannot coordinate the group now.
    pub async fn try_heartbeat(
        &mut self,
        member_epoch: i32,
        topics: Option<&[&str]>,
    ) -> Option<share_group_heartbeat::Response> {
        let request = share_group_heartbeat::Request {
            group_id: self.group.clone(),
            member_id: self.member.clone(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: topics.map(|it| it.iter().copied().map(String::from).collect()),
        };
        let response = self.connection.call(1, &request).await;
        let retried = [ErrorCode::NOT_COORDINATOR, ErrorCode::COORDINATOR_NOT_AVAILABLE];
        (!retried.contains(&ErrorCode(response.error_code))).then_some(response)
    }

    pub async fn heartbeat(
        &mut self,
        epoch: i32,
        topics: Option<&[&str]>,
    ) -> share_group_heartbeat::Response {
        eventually("the coordinator responds", async || self.try_heartbeat(epoch, topics).await)
            .await
    }

    /// Returns the next fetch of the session. It names all partitions and does not wait.
    pub fn request(&mut self, max_records: i32, acks: Acks<'_>) -> share_fetch::Request {
        let partition = |partition_index| Partition { partition_index, ..Default::default() };
        let mut partitions: Vec<_> = (0..).take(self.partitions).map(partition).collect();
        for &(first_offset, last_offset, types) in acks {
            let batch =
                AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types.into() };
            partitions[0].acknowledgement_batches.push(batch);
        }
        self.epoch += 1;
        share_fetch::Request {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.epoch - 1,
            max_records,
            is_renew_ack: acks.iter().any(|(.., types)| types.contains(&RENEW)),
            topics: vec![Topic { topic_id: self.topic_id, partitions }],
            ..Default::default()
        }
    }

    pub async fn fetch(&mut self, max_records: i32, acks: Acks<'_>) -> share_fetch::Response {
        let request = self.request(max_records, acks);
        self.connection.call(2, &request).await
    }

    /// Fetches once, and returns the [`deliveries`].
    pub async fn take(&mut self, max_records: i32) -> String {
        deliveries(&self.fetch(max_records, &[]).await)
    }

    /// Fetches until records arrive, and returns the [`deliveries`].
    pub async fn wait_for_records(&mut self) -> String {
        eventually("records arrive", async || {
            Some(self.take(10).await).filter(|records| !records.is_empty())
        })
        .await
    }

    /// Sends `ShareAcknowledge`, and returns the error of the request or else of partition 0.
    pub async fn acknowledge(&mut self, acks: Acks<'_>) -> ErrorCode {
        let share_fetch::Request {
            group_id,
            member_id,
            share_session_epoch,
            is_renew_ack,
            topics,
            ..
        } = self.request(0, acks);
        let request = api::share_acknowledge::Request {
            group_id,
            member_id,
            share_session_epoch,
            is_renew_ack,
            topics,
        };
        let response = self.connection.call(2, &request).await;
        let partition = response.responses.first().map(|topic| topic.partitions[0].error_code);
        ErrorCode(partition.unwrap_or(response.error_code))
    }

    /// Changes a setting of the group.
    pub async fn set(&mut self, name: &str, value: &str) -> ErrorCode {
        use api::incremental_alter_configs::{AlterConfigsResource, AlterableConfig, Request};
        let config =
            AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) };
        let resource = AlterConfigsResource {
            resource_type: GROUP,
            resource_name: self.group.clone(),
            configs: vec![config],
        };
        let request = Request { resources: vec![resource], validate_only: false };
        ErrorCode(self.connection.call(1, &request).await.responses[0].error_code)
    }

    pub async fn describe(&mut self) -> api::share_group_describe::DescribedGroup {
        let request = api::share_group_describe::Request {
            group_ids: vec![self.group.clone()],
            ..Default::default()
        };
        self.connection.call(1, &request).await.groups.remove(0)
    }

    /// Returns the start offset and the lag of each partition of the group.
    pub async fn offsets(&mut self) -> Vec<(i64, i64)> {
        use api::describe_share_group_offsets::{Request, RequestGroup};
        let groups = vec![RequestGroup { group_id: self.group.clone(), topics: None }];
        let group = self.connection.call(1, &Request { groups }).await.groups.remove(0);
        assert_eq!(group.error_code, 0, "{group:?}");
        group
            .topics
            .iter()
            .flat_map(|it| &it.partitions)
            .map(|partition| (partition.start_offset, partition.lag))
            .collect()
    }
}

/// Returns each value with its delivery count, such as `a1 b2`. The batches must hold exactly the
/// acquired records.
pub fn deliveries(response: &share_fetch::Response) -> String {
    assert_eq!(response.error_code, 0, "{response:?}");
    let mut deliveries = Vec::new();
    for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
        let mut acquired = data.acquired_records.iter().flat_map(|range| {
            (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count))
        });
        for batch in RecordBatch::split_stored(data.records.chunks.concat().into()).unwrap() {
            for (offset, record) in (batch.base_offset()..).zip(batch.records(1 << 20).unwrap()) {
                let (expected, count) = acquired.next().unwrap();
                assert_eq!(offset, expected);
                deliveries.push(format!("{}{count}", record.value.unwrap().escape_ascii()));
            }
        }
        assert_eq!(acquired.next(), None);
    }
    deliveries.join(" ")
}
