//! The Kafka requests that the tests of this folder share.

use crate::harness::embedded::eventually;
use crate::kafka::{Connection, FETCH, PRODUCE, fetch_request, produce_request};
use bytes::Bytes;
use protocol::batch::{Record, RecordBatch};
use protocol::kafka::create_topics::{CreatableTopic, CreatableTopicConfig, CreatableTopicResult};
use protocol::kafka::{self as api, ErrorCode};

/// Describes a topic with one partition and the default replication factor.
pub fn creatable_topic(name: &str, settings: &[(&str, &str)]) -> CreatableTopic {
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    };
    CreatableTopic {
        name: name.to_owned(),
        num_partitions: 1,
        replication_factor: -1,
        configs: settings.iter().map(config).collect(),
        ..Default::default()
    }
}

pub fn record_at(key: Option<&str>, value: Option<&str>, timestamp: i64) -> Record {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    Record { timestamp, key: key.map(bytes), value: value.map(bytes), headers: Vec::new() }
}

impl Connection {
    pub(super) async fn create_topic(&mut self, topic: CreatableTopic) -> CreatableTopicResult {
        let request = api::create_topics::Request { topics: vec![topic], ..Default::default() };
        self.call(7, &request).await.topics.remove(0)
    }

    /// Produces to partition 0 of `t`.
    pub(super) async fn produce_batch(
        &mut self,
        batch: Bytes,
    ) -> api::produce::PartitionProduceResponse {
        let mut request = produce_request("t", &["replaced"]);
        request.timeout_ms = 120_000;
        request.topic_data[0].partition_data[0].records = Some(batch);
        eventually("the node leads the partition", async || {
            let response = self.call(PRODUCE, &request).await.responses.remove(0);
            let response = response.partition_responses.into_iter().next()?;
            (response.error_code != ErrorCode::NOT_LEADER_OR_FOLLOWER.0).then_some(response)
        })
        .await
    }

    /// Fetches from partition 0 of `t`, or returns `None` if the response has an error.
    pub(super) async fn fetch_batches(&mut self, offset: i64) -> Option<Vec<RecordBatch>> {
        let response = self.call(FETCH, &fetch_request(offset, 0)).await;
        let partition = &response.responses[0].partitions[0];
        let batches = RecordBatch::split_stored(partition.records.chunks.concat().into()).unwrap();
        (partition.error_code == 0).then_some(batches)
    }

    /// Returns the metadata of the partitions of a topic.
    pub async fn partitions(&mut self, topic: &str) -> Vec<api::metadata::ResponsePartition> {
        let topic =
            api::metadata::RequestTopic { name: Some(topic.to_owned()), ..Default::default() };
        let request = api::metadata::Request { topics: Some(vec![topic]), ..Default::default() };
        self.call(12, &request).await.topics.remove(0).partitions
    }

    /// Returns the value of one setting of a resource.
    pub async fn setting(&mut self, kind: i8, resource: &str, name: &str) -> Option<String> {
        let mut request = api::describe_configs::Request::default();
        request.resources.resize_with(1, Default::default);
        request.resources[0].resource_type = kind;
        resource.clone_into(&mut request.resources[0].resource_name);
        let result = self.call(4, &request).await.results.remove(0);
        assert_eq!(result.error_code, 0, "{:?}", result.error_message);
        result.configs.into_iter().find(|config| config.name == name)?.value
    }
}
