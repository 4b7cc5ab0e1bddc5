//! The error codes that Kafka clients retry, for each API, and tests that temporary conditions map
//! to them.
//!
//! A client *retries* a code if it sends the request again, possibly after it has looked up the
//! leader or the coordinator again, and the application sees no failure. The table lists only codes
//! that describe a temporary condition. It was compiled from the response handlers of the Java
//! client, librdkafka and franz-go; `jepsen clients` checks it with the real clients.

use super::api::versions::SUPPORTED_APIS;
use super::errors::{self, TransactionApi};
use protocol::kafka::{ErrorCode, find_api};
use server_broker::{ClassicError, NotServed};
use server_core::coordinator::classic::ClassicRejection;
use server_core::error::{Error, ErrorKind};

const UNKNOWN_TOPIC: ErrorCode = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
const NO_LEADER: ErrorCode = ErrorCode::LEADER_NOT_AVAILABLE;
const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;
const TIMED_OUT: ErrorCode = ErrorCode::REQUEST_TIMED_OUT;
const NO_BROKER: ErrorCode = ErrorCode::BROKER_NOT_AVAILABLE;
const LOADING: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
const NO_COORDINATOR: ErrorCode = ErrorCode::COORDINATOR_NOT_AVAILABLE;
const NOT_COORDINATOR: ErrorCode = ErrorCode::NOT_COORDINATOR;
const NOT_ENOUGH_REPLICAS: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;
const STORAGE: ErrorCode = ErrorCode::KAFKA_STORAGE_ERROR;
const FENCED_EPOCH: ErrorCode = ErrorCode::FENCED_LEADER_EPOCH;
const UNKNOWN_EPOCH: ErrorCode = ErrorCode::UNKNOWN_LEADER_EPOCH;
const THROTTLED: ErrorCode = ErrorCode::THROTTLING_QUOTA_EXCEEDED;

/// A request version that knows every code.
const NEWEST: i16 = i16::MAX;

/// The codes whose Java exception extends `RetriableException`. `BROKER_NOT_AVAILABLE` is not among
/// them.
#[rustfmt::skip]
const JAVA_RETRIABLE: &[ErrorCode] = &[
    UNKNOWN_TOPIC, NO_LEADER, NOT_LEADER, TIMED_OUT, LOADING, NO_COORDINATOR, NOT_COORDINATOR, NOT_ENOUGH_REPLICAS, STORAGE,
    FENCED_EPOCH, UNKNOWN_EPOCH, THROTTLED,
];
/// The codes for which librdkafka's default action is a retry or a metadata refresh.
#[rustfmt::skip]
const LIBRDKAFKA_DEFAULT: &[ErrorCode] = &[
    NO_LEADER, NOT_LEADER, TIMED_OUT, NO_BROKER, LOADING, NO_COORDINATOR, NOT_COORDINATOR, NOT_ENOUGH_REPLICAS, STORAGE,
];
/// The codes for which franz-go's `kerr.IsRetriable` is true.
#[rustfmt::skip]
const FRANZ_RETRIABLE: &[ErrorCode] = &[
    UNKNOWN_TOPIC, NO_LEADER, NOT_LEADER, TIMED_OUT, NO_BROKER, LOADING, NO_COORDINATOR, NOT_COORDINATOR, NOT_ENOUGH_REPLICAS,
    STORAGE, FENCED_EPOCH, UNKNOWN_EPOCH, THROTTLED,
];
/// The codes that mean that the coordinator has moved or is not ready.
const COORDINATOR_CHANGE: &[ErrorCode] = &[LOADING, NO_COORDINATOR, NOT_COORDINATOR];

/// The function of [`errors`] that an API's handler uses.
#[derive(Debug, Clone, Copy)]
enum ErrorCodeMapper {
    Produce,
    Partition,
    ShareFetch,
    AutoCreation,
    /// The request goes to a group's coordinator, and the response can say that this node is not
    /// the coordinator.
    Group,
    /// Any node serves the request, so `NOT_COORDINATOR` does not occur.
    Coordinator,
    TransactionalProduce,
    /// The request goes to a transaction coordinator.
    Transaction(TransactionApi),
    TransactionalOffsets,
    TransactionList,
}

/// APIs that the clients handle alike. `None` means that the client never retries these APIs by
/// error code, whatever the broker returns, or does not send them.
struct ApiRetryRow {
    apis: &'static [&'static str],
    mapping: ErrorCodeMapper,
    java: Option<&'static [ErrorCode]>,
    librdkafka: Option<&'static [ErrorCode]>,
    franz_go: Option<&'static [ErrorCode]>,
}

#[rustfmt::skip]
const TABLE: &[ApiRetryRow] = &[
    ApiRetryRow {
        apis: &["Produce"],
        mapping: ErrorCodeMapper::Produce,
        java: Some(JAVA_RETRIABLE),
        librdkafka: Some(LIBRDKAFKA_DEFAULT),
        franz_go: Some(FRANZ_RETRIABLE),
    },
    ApiRetryRow {
        apis: &["Fetch"],
        mapping: ErrorCodeMapper::Partition,
        // Any other code makes `poll` throw `IllegalStateException`.
        java: Some(&[UNKNOWN_TOPIC, NOT_LEADER, STORAGE, FENCED_EPOCH, UNKNOWN_EPOCH]),
        librdkafka: Some(&[UNKNOWN_TOPIC, NO_LEADER, NOT_LEADER, NO_BROKER, STORAGE, FENCED_EPOCH, UNKNOWN_EPOCH]),
        franz_go: Some(FRANZ_RETRIABLE),
    },
    ApiRetryRow {
        apis: &["ListOffsets", "OffsetForLeaderEpoch"],
        mapping: ErrorCodeMapper::Partition,
        java: Some(JAVA_RETRIABLE),
        librdkafka: Some(&[NO_LEADER, NOT_LEADER, TIMED_OUT, NO_BROKER, STORAGE, FENCED_EPOCH, UNKNOWN_EPOCH]),
        franz_go: Some(FRANZ_RETRIABLE),
    },
    ApiRetryRow {
        apis: &["DeleteRecords", "DescribeProducers", "DescribeTopicPartitions"],
        mapping: ErrorCodeMapper::Partition,
        java: Some(JAVA_RETRIABLE),
        librdkafka: None,
        franz_go: Some(FRANZ_RETRIABLE),
    },
    ApiRetryRow {
        apis: &["Metadata"],
        mapping: ErrorCodeMapper::AutoCreation,
        java: Some(&[UNKNOWN_TOPIC, NO_LEADER, NOT_LEADER, STORAGE]),
        librdkafka: Some(&[NO_LEADER, NOT_LEADER, TIMED_OUT, NO_BROKER, STORAGE]),
        franz_go: Some(FRANZ_RETRIABLE),
    },
    ApiRetryRow {
        apis: &["InitProducerId"],
        mapping: ErrorCodeMapper::Coordinator,
        java: Some(JAVA_RETRIABLE),
        librdkafka: Some(LIBRDKAFKA_DEFAULT),
        franz_go: Some(FRANZ_RETRIABLE),
    },
    ApiRetryRow {
        apis: &["FindCoordinator"],
        mapping: ErrorCodeMapper::Coordinator,
        // The consumer retries more codes than the admin client, which retries these.
        java: Some(&[LOADING, NO_COORDINATOR]),
        librdkafka: Some(&[TIMED_OUT, LOADING, NO_COORDINATOR]),
        franz_go: Some(FRANZ_RETRIABLE),
    },
    ApiRetryRow {
        apis: &["JoinGroup", "ConsumerGroupHeartbeat", "ShareGroupHeartbeat", "LeaveGroup"],
        mapping: ErrorCodeMapper::Group,
        java: Some(COORDINATOR_CHANGE),
        librdkafka: Some(LIBRDKAFKA_DEFAULT),
        franz_go: Some(COORDINATOR_CHANGE),
    },
    ApiRetryRow {
        apis: &["SyncGroup", "Heartbeat"],
        mapping: ErrorCodeMapper::Group,
        // Even `COORDINATOR_LOAD_IN_PROGRESS` is fatal here.
        java: Some(&[NO_COORDINATOR, NOT_COORDINATOR]),
        librdkafka: Some(LIBRDKAFKA_DEFAULT),
        franz_go: Some(COORDINATOR_CHANGE),
    },
    ApiRetryRow {
        apis: &["OffsetCommit"],
        mapping: ErrorCodeMapper::Group,
        java: Some(&[UNKNOWN_TOPIC, TIMED_OUT, LOADING, NO_COORDINATOR, NOT_COORDINATOR]),
        librdkafka: Some(&[UNKNOWN_TOPIC, TIMED_OUT, LOADING, NO_COORDINATOR, NOT_COORDINATOR]),
        franz_go: Some(COORDINATOR_CHANGE),
    },
    ApiRetryRow {
        apis: &["OffsetFetch"],
        mapping: ErrorCodeMapper::Group,
        java: Some(JAVA_RETRIABLE),
        librdkafka: Some(LIBRDKAFKA_DEFAULT),
        franz_go: Some(COORDINATOR_CHANGE),
    },
    ApiRetryRow {
        apis: &["DescribeGroups", "ConsumerGroupDescribe", "DeleteGroups", "OffsetDelete"],
        mapping: ErrorCodeMapper::Group,
        java: Some(COORDINATOR_CHANGE),
        librdkafka: None,
        franz_go: Some(COORDINATOR_CHANGE),
    },
    ApiRetryRow {
        apis: &["ShareFetch"],
        mapping: ErrorCodeMapper::ShareFetch,
        java: Some(&[UNKNOWN_TOPIC, NOT_LEADER, STORAGE, FENCED_EPOCH, UNKNOWN_EPOCH]),
        librdkafka: Some(&[UNKNOWN_TOPIC, NOT_LEADER, STORAGE, FENCED_EPOCH, UNKNOWN_EPOCH]),
        franz_go: Some(FRANZ_RETRIABLE),
    },
    ApiRetryRow {
        // After a leader change, clients report the acknowledgement as failed and receive its
        // records again.
        apis: &["ShareAcknowledge"],
        mapping: ErrorCodeMapper::Produce,
        java: Some(JAVA_RETRIABLE),
        librdkafka: None,
        franz_go: Some(FRANZ_RETRIABLE),
    },
    ApiRetryRow {
        apis: &["ShareGroupDescribe", "DescribeShareGroupOffsets", "AlterShareGroupOffsets", "DeleteShareGroupOffsets"],
        mapping: ErrorCodeMapper::Group,
        java: Some(COORDINATOR_CHANGE),
        librdkafka: None,
        franz_go: Some(COORDINATOR_CHANGE),
    },
    ApiRetryRow {
        apis: &["ListGroups"],
        mapping: ErrorCodeMapper::Coordinator,
        java: Some(&[LOADING, NO_COORDINATOR]),
        librdkafka: None,
        franz_go: None,
    },
    ApiRetryRow {
        apis: &["AddPartitionsToTxn", "AddOffsetsToTxn", "EndTxn"],
        mapping: ErrorCodeMapper::Transaction(TransactionApi::AddOrEnd),
        // These are also the only codes that sarama retries in all transactional APIs.
        java: Some(COORDINATOR_CHANGE),
        librdkafka: Some(COORDINATOR_CHANGE),
        franz_go: Some(COORDINATOR_CHANGE),
    },
    ApiRetryRow {
        apis: &["TxnOffsetCommit"],
        mapping: ErrorCodeMapper::TransactionalOffsets,
        java: Some(COORDINATOR_CHANGE),
        librdkafka: Some(COORDINATOR_CHANGE),
        franz_go: Some(COORDINATOR_CHANGE),
    },
    ApiRetryRow {
        apis: &["DescribeTransactions"],
        mapping: ErrorCodeMapper::Transaction(TransactionApi::Describe),
        java: Some(COORDINATOR_CHANGE),
        librdkafka: None,
        franz_go: Some(COORDINATOR_CHANGE),
    },
    ApiRetryRow {
        apis: &["ListTransactions"],
        mapping: ErrorCodeMapper::TransactionList,
        java: Some(&[LOADING]),
        librdkafka: None,
        franz_go: None,
    },
];

/// The APIs of [`TABLE`] that use another mapping when the request has a transactional id.
#[rustfmt::skip]
const WITH_TRANSACTIONAL_ID: &[ApiRetryRow] = &[
    ApiRetryRow {
        apis: &["Produce"],
        mapping: ErrorCodeMapper::TransactionalProduce,
        java: Some(JAVA_RETRIABLE),
        librdkafka: Some(LIBRDKAFKA_DEFAULT),
        franz_go: Some(FRANZ_RETRIABLE),
    },
    ApiRetryRow {
        apis: &["InitProducerId"],
        mapping: ErrorCodeMapper::Transaction(TransactionApi::Init),
        java: Some(COORDINATOR_CHANGE),
        librdkafka: Some(COORDINATOR_CHANGE),
        franz_go: Some(COORDINATOR_CHANGE),
    },
];

/// Admin APIs that wait for the controller until the request's timeout. They then return
/// `REQUEST_TIMED_OUT`, as Kafka does. Clients pass it to the caller as a retriable error of that
/// one call and stay usable.
#[rustfmt::skip]
const CONTROLLER_APIS: &[&str] = &[
    "CreateTopics", "DeleteTopics", "CreatePartitions", "DescribeConfigs", "AlterConfigs", "IncrementalAlterConfigs",
    "CreateAcls", "DeleteAcls", "AlterUserScramCredentials", "AlterClientQuotas", "ElectLeaders",
    "AlterPartitionReassignments", "UnregisterBroker",
];

/// APIs that a node serves from its own state, so that a stalled cluster cannot make them fail.
#[rustfmt::skip]
const LOCAL_APIS: &[&str] = &[
    "ApiVersions", "SaslHandshake", "SaslAuthenticate", "DescribeCluster", "DescribeLogDirs", "DescribeQuorum", "DescribeAcls",
    "DescribeUserScramCredentials", "DescribeClientQuotas", "ListPartitionReassignments",
    "AlterReplicaLogDirs", "ListConfigResources",
];

fn temporary_errors() -> impl Iterator<Item = Error> {
    let kinds = ErrorKind::ALL.iter().copied().filter(|kind| errors::is_temporary(*kind));
    kinds.map(|kind| Error::new(kind, "temporary"))
}

/// Returns each temporary condition with the code that `mapping` gives it.
fn temporary_codes(mapping: ErrorCodeMapper) -> Vec<(String, ErrorCode)> {
    // A replica that has stopped is replaced or repaired, so clients have to keep trying.
    let stopped = Error::new(ErrorKind::PartitionBroken, "stopped");
    let stopped = (!matches!(mapping, ErrorCodeMapper::AutoCreation)).then_some(stopped);
    let code = |error: Error| match mapping {
        ErrorCodeMapper::Produce => errors::of_produce(&error.into()),
        ErrorCodeMapper::Partition => errors::of_not_served(&error.into()),
        ErrorCodeMapper::ShareFetch => errors::of_share_fetch(&error.into()),
        ErrorCodeMapper::AutoCreation => errors::of_auto_creation(&error),
        ErrorCodeMapper::Group => errors::of_group(&ClassicError::Failed(error)),
        ErrorCodeMapper::Coordinator => errors::of_coordinator(&error),
        ErrorCodeMapper::TransactionalProduce => {
            errors::of_transactional_produce(&error.into(), NEWEST)
        }
        ErrorCodeMapper::Transaction(api) => errors::of_transaction(&error.into(), api, NEWEST),
        ErrorCodeMapper::TransactionalOffsets => {
            errors::of_transactional_offsets(&ClassicError::Failed(error), NEWEST)
        }
        ErrorCodeMapper::TransactionList => errors::of_transaction_list(&error.into()),
    };
    let not_leader = NotServed::NotLeader { leader: None, address: None };
    let leader_change = match mapping {
        ErrorCodeMapper::Produce => Some(errors::of_produce(&not_leader)),
        ErrorCodeMapper::Partition => Some(errors::of_not_served(&not_leader)),
        ErrorCodeMapper::ShareFetch => Some(errors::of_share_fetch(&not_leader)),
        ErrorCodeMapper::Group => Some(errors::of_group(&ClassicError::NotCoordinator)),
        ErrorCodeMapper::TransactionalProduce => {
            Some(errors::of_transactional_produce(&not_leader, NEWEST))
        }
        ErrorCodeMapper::Transaction(api) => Some(errors::of_transaction(&not_leader, api, NEWEST)),
        ErrorCodeMapper::TransactionalOffsets => {
            Some(errors::of_transactional_offsets(&ClassicError::NotCoordinator, NEWEST))
        }
        ErrorCodeMapper::TransactionList => Some(errors::of_transaction_list(&not_leader)),
        ErrorCodeMapper::AutoCreation | ErrorCodeMapper::Coordinator => None,
    };
    let errors = temporary_errors().chain(stopped);
    let codes = errors.map(|error| (format!("{:?}", error.kind), code(error)));
    codes.chain(leader_change.map(|code| ("a leader change".to_owned(), code))).collect()
}

#[test]
fn every_served_api_is_classified_once() {
    let retried = TABLE.iter().flat_map(|row| row.apis);
    let mut listed: Vec<&str> = retried.chain(CONTROLLER_APIS).chain(LOCAL_APIS).copied().collect();
    let mut served: Vec<&str> =
        SUPPORTED_APIS.iter().map(|key| find_api(*key).unwrap().name).collect();
    listed.sort_unstable();
    served.sort_unstable();
    assert_eq!(listed, served);
}

#[test]
fn all_three_clients_retry_every_temporary_condition() {
    for row in TABLE.iter().chain(WITH_TRANSACTIONAL_ID) {
        let clients =
            [("Java", row.java), ("librdkafka", row.librdkafka), ("franz-go", row.franz_go)];
        for (condition, code) in temporary_codes(row.mapping) {
            for (client, retried) in clients {
                assert!(
                    retried.is_none_or(|retried| retried.contains(&code)),
                    "{:?}: {condition} maps to {:?}, which {client} does not retry",
                    row.apis,
                    code.name(),
                );
            }
        }
    }
}

#[test]
fn a_temporary_failure_of_the_controller_is_a_timeout() {
    for error in temporary_errors() {
        assert_eq!(errors::of_controller(&error), TIMED_OUT, "{:?}", error.kind);
    }
}

#[test]
fn a_write_with_an_unknown_outcome_is_not_reported_as_rejected() {
    // librdkafka and franz-go treat `NOT_LEADER_OR_FOLLOWER` as proof that the batch was not
    // appended.
    let unknown = Error::new(ErrorKind::OutcomeUnknown, "the deadline passed");
    assert_eq!(errors::of_produce(&unknown.into()), TIMED_OUT);
}

#[test]
fn a_lost_assignment_aborts_a_transaction_and_does_not_stop_its_producer() {
    let not_owner = ClassicError::Failed(Error::new(ErrorKind::NotOwner, "reassigned"));
    for error in [ClassicError::StaleEpoch, ClassicRejection::Rebalancing.into(), not_owner] {
        assert_eq!(errors::of_transactional_offsets(&error, 3), ErrorCode::ILLEGAL_GENERATION);
    }
}
