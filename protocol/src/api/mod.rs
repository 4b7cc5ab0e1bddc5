//! The JSON response types of the HTTP API, shared by the server, the client and the CLI.

mod activity;
mod cluster;
mod comparison;
mod copy;
mod counts;
mod diagnosis;
mod failures;
mod group;
mod health;
mod impact;
mod moment;
mod moves;
mod queue;
mod quota;
mod recovery;
mod retention;
mod scheduled;
mod spans;
mod states;
mod topic;
mod transaction;
mod user;

pub use activity::{
    ActivitySample, EventView, GroupLagView, LagSample, NodeActivity, TopicActivity,
};
pub use cluster::{BrokerView, ClusterView, StopView, SurvivorView};
pub use comparison::{
    ComparableLogs, ComparisonPage, DifferenceSide, DifferingReplicas, ReplicaDifference,
    ReplicaRepair, UncheckedReplica,
};
pub use copy::{
    Claim, ClaimTarget, CompactionMark, CopyHeartbeat, CopyKind, CopyShape, CopyState, EpochStart,
    EpochsUpdate, GroupOffset, IMPORT_OFFSETS_MAX, ImportMode, Inventory, InventoryTopic,
    MirrorReport, MirrorView, ORIGIN_EPOCHS_MAX, OffsetsImport, OffsetsImported, OffsetsPage,
    OriginView, PartitionEnds, PartitionHistory, RECOVERY_EPOCH_STEP, REPORT_TOPICS_MAX,
    RefusedGroup, TokenCredential, TopicReport, UserCredentials,
};
pub use counts::{RecordCount, RecordCounts};
pub use diagnosis::{Advice, Diagnosis, ReplicaDiagnosis, Standing};
pub use failures::{FailureReport, FailureScenario, RepairOutlook};
pub use group::{
    CommittedOffset, GroupSummary, GroupView, LagProgress, LagView, MemberView, PlaceView, ResetRow,
};
pub use health::{HealthProblem, HealthProblemKind, HealthReport, HealthView, RaftGroupName};
pub use impact::{Impact, Loss, LossKind};
pub use moment::{DIVERGED_GROUPS_MAX, MirrorRound, Moment, MomentEnds, MomentTopic, RoundState};
pub use moves::{MoveView, PlannedMove};
pub use queue::{
    DeadRecord, DeadRecords, ProgressStatus, QUEUE_RECORDS_MAX, QueueConfig, QueueCounts,
    QueuePartitionView, QueueSummary, QueueTiming, QueueView, REJECT_REASON_BYTES_MAX,
    ReceiptStatus,
};
pub use quota::{InvalidLimit, QuotaLimit};
pub use recovery::{RecoveryReport, RecoveryRequest, RecoveryView};
pub use retention::{
    HeldOffsets, MirrorHoldView, MirrorHolds, MirrorSide, PartitionRetention, TopicRetention,
};
pub use scheduled::{
    JOB_KEY_BYTES_MAX, JobResult, JobStatus, JobsAtRisk, ScheduledJob, ScheduledJobs,
};
pub use spans::{
    CHAINED_TRANSACTIONS_MAX, CopyCut, TransactionHistory, TransactionSpan, TransactionSpans,
};
#[doc(hidden)]
pub use states::{BrokerStatus, GroupStatus, MirrorState};
pub use topic::{PartitionView, SettingView, TopicSummary, TopicView};
pub use transaction::{
    AppendedBatch, HeldPartition, Isolation, TransactionPage, TransactionPartition,
    TransactionReceipt, TransactionState, TransactionSummary, TransactionView,
};
pub use user::{TokenView, UserView};
