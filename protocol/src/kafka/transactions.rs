//! The APIs of transactions (KIP-98, KIP-447, KIP-664, KIP-890). `InitProducerId` is with the
//! record APIs.

use super::message::apis;

apis! {
    /// Adds partitions to a producer's transaction. From version 4, a request covers several
    /// transactions.
    add_partitions_to_txn = 24 AddPartitionsToTxn 0..=5, flexible 3 => {
        Request {
            4.. => transactions: Vec<Transaction>,
            0..=3 => transactional_id: String,
            0..=3 => producer_id: i64,
            0..=3 => producer_epoch: i16,
            0..=3 => topics: Vec<Topic>,
        }
        Transaction {
            4.. => transactional_id: String,
            4.. => producer_id: i64,
            4.. => producer_epoch: i16,
            4.. => verify_only: bool,
            4.. => topics: Vec<Topic>,
        }
        Topic {
            _ => name: String,
            _ => partitions: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            4.. => error_code: i16,
            4.. => results_by_transaction: Vec<TransactionResult>,
            0..=3 => results_by_topic: Vec<TopicResult>,
        }
        TransactionResult {
            4.. => transactional_id: String,
            4.. => topic_results: Vec<TopicResult>,
        }
        TopicResult {
            _ => name: String,
            _ => results_by_partition: Vec<PartitionResult>,
        }
        PartitionResult {
            _ => partition_index: i32,
            _ => partition_error_code: i16,
        }
    }

    /// Adds the offsets of a consumer group to a producer's transaction.
    add_offsets_to_txn = 25 AddOffsetsToTxn 0..=4, flexible 3 => {
        Request {
            _ => transactional_id: String,
            _ => producer_id: i64,
            _ => producer_epoch: i16,
            _ => group_id: String,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
        }
    }

    /// Commits or aborts a producer's transaction. From version 5, the response has the producer's
    /// next epoch.
    end_txn = 26 EndTxn 0..=5, flexible 3 => {
        Request {
            _ => transactional_id: String,
            _ => producer_id: i64,
            _ => producer_epoch: i16,
            _ => committed: bool,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            5.. => producer_id: i64 = -1,
            5.. => producer_epoch: i16 = -1,
        }
    }

    /// Stores offsets of a consumer group that take effect when the transaction commits.
    txn_offset_commit = 28 TxnOffsetCommit 0..=5, flexible 3 => {
        Request {
            _ => transactional_id: String,
            _ => group_id: String,
            _ => producer_id: i64,
            _ => producer_epoch: i16,
            3.. => generation_id: i32 = -1,
            3.. => member_id: String,
            3.. => group_instance_id: Option<String>,
            _ => topics: Vec<Topic>,
        }
        Topic {
            _ => name: String,
            _ => partitions: Vec<Partition>,
        }
        Partition {
            _ => partition_index: i32,
            _ => committed_offset: i64,
            2.. => committed_leader_epoch: i32 = -1,
            _ => committed_metadata: Option<String>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => topics: Vec<TopicResponse>,
        }
        TopicResponse {
            _ => name: String,
            _ => partitions: Vec<PartitionResponse>,
        }
        PartitionResponse {
            _ => partition_index: i32,
            _ => error_code: i16,
        }
    }

    /// Describes the producers and current transactions of transactional ids.
    describe_transactions = 65 DescribeTransactions 0..=0, flexible 0 => {
        Request {
            _ => transactional_ids: Vec<String>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => transaction_states: Vec<TransactionState>,
        }
        TransactionState {
            _ => error_code: i16,
            _ => transactional_id: String,
            _ => transaction_state: String,
            _ => transaction_timeout_ms: i32,
            _ => transaction_start_time_ms: i64,
            _ => producer_id: i64,
            _ => producer_epoch: i16,
            _ => topics: Vec<TopicData>,
        }
        TopicData {
            _ => topic: String,
            _ => partitions: Vec<i32>,
        }
    }

    /// Lists the transactional ids that a broker coordinates.
    list_transactions = 66 ListTransactions 0..=2, flexible 0 => {
        Request {
            _ => state_filters: Vec<String>,
            _ => producer_id_filters: Vec<i64>,
            1.. => duration_filter: i64 = -1,
            2.. => transactional_id_pattern: Option<String>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => unknown_state_filters: Vec<String>,
            _ => transaction_states: Vec<TransactionState>,
        }
        TransactionState {
            _ => transactional_id: String,
            _ => producer_id: i64,
            _ => transaction_state: String,
        }
    }
}
