//! The table of all errors that a client can receive. Each row has the HTTP status, the error code
//! (that of REST Proxy v2, if it defines one), the Kafka error name, whether the error is
//! retriable, and the outcome of a write.

use crate::batch::BatchError;
use serde::{Deserialize, Serialize};

/// The outcome of a write that failed with an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum WriteOutcome {
    /// The write is definitely not in the log and never will be.
    NotAppended,
    /// The write may have been committed, or may still be committed later.
    Unknown,
}

/// The cause of an error whose kind has several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCause {
    /// The location of tiered storage, or an object in it, cannot be read.
    TieredStorage,
    /// The request would succeed if it were forced.
    NeedsForce,
    /// The port accepts only HTTPS. The client infers this from [`PLAINTEXT_REJECTION`].
    TlsRequired,
    /// The response is not in a broker's error format, so it may come from another server.
    NoErrorBody,
    /// The change would destroy unfinished work that the request has not accepted, or differs from
    /// the dry run that it confirms.
    LossNotAccepted,
    /// A cause of a later release.
    #[serde(other)]
    Unknown,
}

/// The whole body of the response to a plaintext request on a port that accepts only HTTPS.
pub const PLAINTEXT_REJECTION: &str = "this port requires HTTPS\n";

/// The client-visible properties of an error kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErrorProperties {
    /// The HTTP status of the error.
    pub status: u16,
    /// The `error_code` in the response body. A code above 999 starts with the HTTP status.
    pub code: u32,
    /// The name of the corresponding Kafka error.
    pub kafka: &'static str,
    /// Whether the same request can succeed later.
    pub retriable: bool,
    /// The outcome of a write that fails with this error.
    pub outcome: WriteOutcome,
}

macro_rules! rows {
    ($($(#[doc = $doc:literal])* $kind:ident = $status:literal $code:literal $kafka:ident $retriable:ident $outcome:ident;)*) => {
        /// The kind of an error. [`ErrorKind::row`] returns its client-visible properties.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum ErrorKind { $($(#[doc = $doc])* $kind,)* }

        impl ErrorKind {
            /// All error kinds, in table order.
            pub const ALL: &'static [Self] = &[$(Self::$kind,)*];

            /// Returns the meaning of this error kind, as the error code reference states it.
            pub const fn description(self) -> &'static str {
                match self {
                    $(Self::$kind => concat!($($doc),*).trim_ascii_start(),)*
                }
            }

            /// Returns the client-visible properties of this error kind.
            pub const fn row(self) -> ErrorProperties {
                match self {
                    $(Self::$kind => ErrorProperties {
                        status: $status,
                        code: $code,
                        kafka: stringify!($kafka),
                        retriable: rows!(@ $retriable),
                        outcome: WriteOutcome::$outcome,
                    },)*
                }
            }
        }
    };
    (@ final) => { false };
    (@ retriable) => { true };
}

impl From<&BatchError> for ErrorKind {
    fn from(error: &BatchError) -> Self {
        match error {
            BatchError::TooLarge(_) => Self::InflatedTooLarge,
            BatchError::Short { .. }
            | BatchError::Trailing(_)
            | BatchError::Magic(_)
            | BatchError::Crc { .. }
            | BatchError::Codec(_)
            | BatchError::Invalid(_)
            | BatchError::Record { .. } => Self::CorruptBatch,
        }
    }
}

rows! {
    /// A request parameter or header is invalid.
    InvalidRequest     = 400 40001 INVALID_REQUEST final NotAppended;
    /// The partition count, replication factor or configuration is out of range.
    InvalidSettings    = 400 40002 INVALID_CONFIG final NotAppended;
    /// The body is not the expected JSON. The message includes the line and column.
    MalformedJson      = 400 40003 INVALID_REQUEST final NotAppended;
    /// A record batch is corrupt or malformed.
    CorruptBatch       = 400 40004 CORRUPT_MESSAGE final NotAppended;
    /// The topic name is invalid.
    InvalidTopic       = 400 40005 INVALID_TOPIC_EXCEPTION final NotAppended;
    /// The group name, member id or instance id is invalid.
    InvalidGroup       = 400 40006 INVALID_GROUP_ID final NotAppended;
    /// The idempotent producer was fenced by a higher epoch, which the response includes.
    ProducerFenced     = 403 40347 INVALID_PRODUCER_EPOCH final NotAppended;
    /// A web page from another origin sent a request that would modify state.
    ForeignOrigin      = 403 40302 INVALID_REQUEST final NotAppended;
    /// The route does not exist.
    NotFound           = 404 404   NONE final NotAppended;
    /// The topic does not exist.
    UnknownTopic       = 404 40401 UNKNOWN_TOPIC_OR_PARTITION final NotAppended;
    /// The partition does not exist in the topic.
    UnknownPartition   = 404 40402 UNKNOWN_TOPIC_OR_PARTITION final NotAppended;
    /// The member is not, or is no longer, in the group.
    UnknownMember      = 404 40403 UNKNOWN_MEMBER_ID final NotAppended;
    /// The consumer group does not exist.
    UnknownGroup       = 404 40405 GROUP_ID_NOT_FOUND final NotAppended;
    /// The broker does not exist.
    UnknownBroker      = 404 40406 BROKER_NOT_AVAILABLE final NotAppended;
    /// The cluster id is unknown.
    UnknownCluster     = 404 40407 INVALID_REQUEST final NotAppended;
    /// The setting does not exist.
    UnknownSetting     = 404 40408 INVALID_CONFIG final NotAppended;
    /// The route does not support the HTTP method.
    MethodNotAllowed   = 405 405   INVALID_REQUEST final NotAppended;
    /// The server cannot produce any of the media types that the client accepts.
    NotAcceptable      = 406 40601 INVALID_REQUEST final NotAppended;
    /// The request did not arrive in time.
    SlowRequest        = 408 40802 REQUEST_TIMED_OUT retriable NotAppended;
    /// The group already has a member with this id.
    MemberExists       = 409 40902 INVALID_REQUEST final NotAppended;
    /// The consumer instance is in the wrong state: it would be both subscribed and manually
    /// assigned, or is neither.
    IllegalState       = 409 40903 INVALID_REQUEST final NotAppended;
    /// The topic already exists with different settings.
    TopicExists        = 409 40904 TOPIC_ALREADY_EXISTS final NotAppended;
    /// The member's generation does not match the one that the coordinator has recorded for it.
    StaleGeneration    = 409 40905 ILLEGAL_GENERATION final NotAppended;
    /// The static member was fenced by another process with the same instance id.
    FencedInstance     = 409 40906 FENCED_INSTANCE_ID final NotAppended;
    /// The partition is not assigned to the member that commits the offset.
    NotOwner           = 409 40907 STALE_MEMBER_EPOCH final NotAppended;
    /// The group still has members.
    GroupNotEmpty      = 409 40908 NON_EMPTY_GROUP final NotAppended;
    /// The topic's cleanup policy does not allow the operation, or the change would destroy
    /// unfinished work that the request has not accepted.
    PolicyViolation    = 409 40909 POLICY_VIOLATION final NotAppended;
    /// The batch is neither the idempotent producer's next batch nor a retry of a recent one. The
    /// response includes the expected sequence number.
    OutOfOrderSequence = 409 40945 OUT_OF_ORDER_SEQUENCE_NUMBER final NotAppended;
    /// A conditional append failed because the log end offset is not the expected one.
    EndMoved           = 412 41201 INVALID_REQUEST final NotAppended;
    /// The body is larger than the limit.
    BodyTooLarge       = 413 41301 MESSAGE_TOO_LARGE final NotAppended;
    /// A record or batch is larger than the topic allows.
    RecordTooLarge     = 413 41302 MESSAGE_TOO_LARGE final NotAppended;
    /// The decompressed body is larger than the limit.
    InflatedTooLarge   = 413 41303 MESSAGE_TOO_LARGE final NotAppended;
    /// The route does not support the content type or content encoding.
    UnsupportedType    = 415 41501 INVALID_REQUEST final NotAppended;
    /// The offset is outside the valid range, which the message and the response headers specify.
    OffsetOutOfRange   = 416 41601 OFFSET_OUT_OF_RANGE final NotAppended;
    /// The host or the cluster specified in the request is not this node's.
    WrongHost          = 421 42101 INVALID_REQUEST final NotAppended;
    /// A value is not valid in its declared format, such as base64 or JSON.
    NotConvertible     = 422 42203 INVALID_RECORD final NotAppended;
    /// An option of a consumer instance is invalid.
    InvalidConsumer    = 422 42204 INVALID_CONFIG final NotAppended;
    /// The topic rejects the record, for example because it lacks the key that a compacted topic
    /// needs, or has an invalid delivery time or an unknown schema id.
    InvalidRecord      = 422 42206 INVALID_RECORD final NotAppended;
    /// The `Idempotency-Key` was already used for a different request.
    KeyReused          = 422 42209 INVALID_REQUEST final NotAppended;
    /// Too many requests or bytes are pending.
    Busy               = 429 42901 THROTTLING_QUOTA_EXCEEDED retriable NotAppended;
    /// A group or its coordinator has reached a capacity limit, which the message specifies.
    GroupFull          = 429 42902 GROUP_MAX_SIZE_REACHED retriable NotAppended;
    /// The request headers exceed the limit.
    HeadersTooLarge    = 431 43101 INVALID_REQUEST final NotAppended;
    /// An internal error occurred, which indicates a bug in Ottla.
    Internal           = 500 50001 UNKNOWN_SERVER_ERROR final Unknown;
    /// The partition has no leader right now.
    NoLeader           = 503 50301 LEADER_NOT_AVAILABLE retriable NotAppended;
    /// A broker required for the request is unreachable.
    BrokerUnavailable  = 503 50302 BROKER_NOT_AVAILABLE retriable NotAppended;
    /// This node is shutting down.
    ShuttingDown       = 503 50303 BROKER_NOT_AVAILABLE retriable NotAppended;
    /// The partition's only replica has stopped, or cannot read the requested data, because its
    /// disk failed or its log is corrupt.
    PartitionBroken    = 500 50004 KAFKA_STORAGE_ERROR final NotAppended;
    /// The node is waiting for something, such as a controller, its metadata or an index of keys.
    NotReady           = 503 50305 COORDINATOR_NOT_AVAILABLE retriable NotAppended;
    /// The partition has fewer in-sync replicas than the topic requires.
    NotEnoughReplicas  = 503 50306 NOT_ENOUGH_REPLICAS retriable NotAppended;
    /// The operation may or may not have been applied, because leadership was lost or the request
    /// timed out.
    OutcomeUnknown     = 504 50401 REQUEST_TIMED_OUT retriable Unknown;
    /// A read could not be confirmed or served before its deadline.
    ReadTimedOut       = 504 50402 REQUEST_TIMED_OUT retriable NotAppended;
    /// The disk is full on the partition's leader or on a majority of its replicas, or the topic
    /// is filling disks that are low. Operations that free space still work.
    DiskFull           = 507 50701 KAFKA_STORAGE_ERROR retriable NotAppended;
    /// A record's timestamp differs from the current time by more than the topic allows.
    InvalidTimestamp   = 400 40007 INVALID_TIMESTAMP final NotAppended;
    /// The replication factor is not 1, 3 or 5, or exceeds the number of brokers.
    InvalidReplicationFactor = 400 40008 INVALID_REPLICATION_FACTOR final NotAppended;
    /// The request has missing or invalid credentials.
    Unauthenticated    = 401 40101 SASL_AUTHENTICATION_FAILED final NotAppended;
    /// The principal does not have permission for the operation.
    NotAllowed         = 403 40301 TOPIC_AUTHORIZATION_FAILED final NotAppended;
    /// The transactional id does not exist or has expired, or it belongs to another producer id.
    UnknownTransaction = 404 40409 INVALID_PRODUCER_ID_MAPPING final NotAppended;
    /// The state of the transaction does not allow the operation, such as an abort after a commit.
    InvalidTransactionState = 409 40948 INVALID_TXN_STATE final NotAppended;
    /// The transaction timeout is zero or exceeds `transaction-timeout-max-ms`.
    InvalidTransactionTimeout = 400 40009 INVALID_TRANSACTION_TIMEOUT final NotAppended;
    /// The transaction was aborted before it could commit. None of its records or offsets take
    /// effect.
    TransactionAborted = 503 50307 TRANSACTION_ABORTABLE retriable NotAppended;
    /// An earlier transaction of the same producer is still ending.
    ConcurrentTransactions = 503 50308 CONCURRENT_TRANSACTIONS retriable NotAppended;
    /// An open transaction has committed offsets for the partition, so the group's position is not
    /// known yet.
    UnstableOffsets    = 503 50309 UNSTABLE_OFFSET_COMMIT retriable NotAppended;
    /// The queue does not exist.
    UnknownQueue       = 404 40410 GROUP_ID_NOT_FOUND final NotAppended;
    /// A receipt is malformed or belongs to another queue.
    InvalidReceipt     = 400 40010 INVALID_REQUEST final NotAppended;
    /// The name belongs to a consumer group where a queue is needed, or the reverse.
    WrongGroupType     = 409 40910 GROUP_ID_NOT_FOUND final NotAppended;
    /// A poll or a commit does not say which delivery the member has processed.
    Unconfirmed        = 400 40011 INVALID_REQUEST final NotAppended;
    /// Some records of the request were appended, and others failed. `offsets` has the result of
    /// each, and `retriable` is true if that of every failure is.
    PartlyAppended     = 500 50005 UNKNOWN_SERVER_ERROR final Unknown;
    /// The key has no record, or its newest record is a tombstone.
    UnknownKey         = 404 40411 NONE final NotAppended;
    /// The key has records in several partitions, so none of them is known to be the newest.
    SplitKey           = 409 40911 INVALID_REQUEST final NotAppended;
    /// The condition on a key does not hold. The response includes the key's current version.
    VersionMismatch    = 412 41202 INVALID_REQUEST final NotAppended;
    /// A record of the key belongs to a transaction that is still open.
    UndecidedKey       = 503 50310 CONCURRENT_TRANSACTIONS retriable NotAppended;
    /// A lock that was to be extended has ended. `results` has the result of each receipt.
    LockLost           = 409 40912 INVALID_RECORD_STATE final NotAppended;
    /// The request uses a transfer coding other than `chunked`.
    UnknownCoding      = 501 50101 INVALID_REQUEST final NotAppended;
}

/// The error for an invalid value, such as a topic name that contains a space.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidValue {
    /// The error kind that is returned to the client.
    pub kind: ErrorKind,
    /// A message that specifies the value and the rule that it violates.
    pub message: String,
}

impl InvalidValue {
    /// Creates an error of the given kind.
    pub(crate) fn new(kind: ErrorKind, message: String) -> Self {
        Self { kind, message }
    }
}
