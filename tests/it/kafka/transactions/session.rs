//! Requests that find their leader or coordinator by retrying, and reads that filter as Kafka's
//! consumers do.

use crate::harness::eventually;
pub use crate::kafka::filtering::batches;
use crate::kafka::filtering::delivered_batches;
use crate::kafka::{Connection, FETCH, fetch_request};
use protocol::kafka::fetch::PartitionData;
use protocol::kafka::{self as api, ErrorCode, Request};

/// The values of `isolation_level`.
pub const UNCOMMITTED: i8 = 0;
pub const COMMITTED: i8 = 1;

/// The codes after which a request is sent again, to the next node.
const RETRIED: [ErrorCode; 6] = [
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_ENOUGH_REPLICAS,
];

/// One connection to each of some nodes.
pub struct Session {
    connections: Vec<Connection>,
}

impl Session {
    pub async fn connect(addresses: &[String]) -> Self {
        let mut connections = Vec::new();
        for address in addresses {
            connections.push(Connection::connect(address).await);
        }
        Self { connections }
    }

    /// Sends a request until `code` finds no retriable error in the response. Returns the code and
    /// the response.
    pub async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> (ErrorCode, R::Response) {
        eventually(R::NAME, async || {
            let response = self.connections[0].call(version, request).await;
            let code = ErrorCode(code(&response));
            if RETRIED.contains(&code) {
                self.connections.rotate_left(1);
                return None;
            }
            Some((code, response))
        })
        .await
    }

    /// Returns the id of the node that coordinates a transactional id.
    pub async fn coordinator(&mut self, id: &str) -> i32 {
        let request =
            api::find_coordinator::Request { key: id.into(), key_type: 1, ..Default::default() };
        let (code, response) = self.call(2, &request, |response| response.error_code).await;
        assert_eq!(code, ErrorCode::NONE);
        response.node_id
    }

    pub async fn describe(&mut self, id: &str) -> api::describe_transactions::TransactionState {
        let request = api::describe_transactions::Request { transactional_ids: vec![id.into()] };
        let (_, mut response) =
            self.call(0, &request, |response| response.transaction_states[0].error_code).await;
        response.transaction_states.remove(0)
    }

    pub async fn wait_for_state(&mut self, id: &str, state: &str) {
        eventually(state, async || {
            (self.describe(id).await.transaction_state == state).then_some(())
        })
        .await;
    }

    pub async fn fetch(
        &mut self,
        topic: &str,
        offset: i64,
        isolation: i8,
        bytes_max: i32,
    ) -> PartitionData {
        let mut request = fetch_request(offset, 0);
        request.isolation_level = isolation;
        request.topics[0].topic = topic.into();
        request.topics[0].partitions[0].partition_max_bytes = bytes_max;
        // A fetch that waits for no bytes still waits for a download from the tier.
        request.min_bytes = 0;
        request.max_wait_ms = 60_000;
        let (code, mut response) = self
            .call(FETCH, &request, |response| response.responses[0].partitions[0].error_code)
            .await;
        assert_eq!(code, ErrorCode::NONE);
        response.responses.remove(0).partitions.remove(0)
    }

    /// Reads from `offset` to the end for `isolation`, in fetches of at most `bytes_max` bytes or
    /// one batch.
    pub async fn read_from(
        &mut self,
        topic: &str,
        mut offset: i64,
        isolation: i8,
        bytes_max: i32,
    ) -> Vec<String> {
        let mut values = Vec::new();
        loop {
            let data = self.fetch(topic, offset, isolation, bytes_max).await;
            assert_eq!(data.aborted_transactions.is_some(), isolation == COMMITTED);
            let end =
                if isolation == COMMITTED { data.last_stable_offset } else { data.high_watermark };
            let Some(last) = batches(&data).pop() else {
                assert!(offset >= end, "nothing at offset {offset}, before {end}");
                return values;
            };
            offset = last.next_offset();
            assert!(offset <= end, "a fetch returned offsets up to {offset}, past {end}");
            values.extend(delivered(&data));
        }
    }

    pub async fn read(&mut self, topic: &str, isolation: i8) -> Vec<String> {
        self.read_from(topic, 0, isolation, 1 << 20).await
    }

    /// Waits until no transaction is open in the topic, and returns its committed values.
    pub async fn read_settled(&mut self, topic: &str) -> Vec<String> {
        eventually("the last stable offset reaches the high watermark", async || {
            let data = self.fetch(topic, 0, COMMITTED, 1).await;
            (data.last_stable_offset == data.high_watermark).then_some(())
        })
        .await;
        self.read(topic, COMMITTED).await
    }

    pub async fn list_offset(&mut self, topic: &str, timestamp: i64, isolation: i8) -> i64 {
        use api::list_offsets::{Partition, Request, Topic};
        let partitions = vec![Partition { timestamp, ..Default::default() }];
        let request = Request {
            replica_id: -1,
            isolation_level: isolation,
            topics: vec![Topic { name: topic.into(), partitions }],
            ..Default::default()
        };
        let (code, response) =
            self.call(7, &request, |response| response.topics[0].partitions[0].error_code).await;
        assert_eq!(code, ErrorCode::NONE);
        response.topics[0].partitions[0].offset
    }

    /// Returns the error code and the offset of a group for partition 0 of `t`.
    pub async fn group_offset(&mut self, group: &str, require_stable: bool) -> (ErrorCode, i64) {
        let topic =
            api::offset_fetch::RequestTopic { name: "t".into(), partition_indexes: vec![0] };
        let request = api::offset_fetch::Request {
            group_id: group.into(),
            topics: Some(vec![topic]),
            require_stable,
            ..Default::default()
        };
        let (code, response) = self.call(7, &request, |response| response.error_code).await;
        assert_eq!(code, ErrorCode::NONE);
        let partition = &response.topics[0].partitions[0];
        (ErrorCode(partition.error_code), partition.committed_offset)
    }

    /// Waits until no transaction has an offset of the group for partition 0 of `t`, and returns
    /// the committed one.
    pub async fn stable_group_offset(&mut self, group: &str) -> i64 {
        eventually("the offset is stable", async || {
            let (code, offset) = self.group_offset(group, true).await;
            (code == ErrorCode::NONE).then_some(offset)
        })
        .await
    }
}

/// Returns the values of a response that a consumer delivers.
pub fn delivered(data: &PartitionData) -> Vec<String> {
    let records =
        delivered_batches(data).into_iter().flat_map(|batch| batch.records(1 << 20).unwrap());
    let values = records.filter_map(|record| record.value);
    values.map(|value| String::from_utf8(value.to_vec()).unwrap()).collect()
}
