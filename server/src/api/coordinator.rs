//! Consumer groups.

pub use server_core::coordinator::{
    Advance, Applied, ApplyResult, Catalog, ClassicGroup, ClassicMember, ClassicState, Command,
    CommitRule, Committed, Committer, CoordinatorMachine, Delivery, Denied, Due, Group, GroupName,
    GroupState, Groups, GroupsReader, HeartbeatOutcome, InstanceId, Leadership, Member,
    MemberAssignment, MemberId, MemberReader, MemberSpec, Moment, OffsetCommit, Offsets, Orphan,
    Partitions, PendingCommit, PollStart, Rebalancer, Received, RetentionPolicy, SessionClock,
    Sessions, Starts, Subscription, Target, TopicPattern, TopicShape, Topics, TransactionsReader,
    Unsettled, Visibility,
};

/// The results of applying commands.
pub mod applied {
    pub use server_core::coordinator::applied::{Applied, ApplyResult};
}

/// Partition assignors.
pub mod assignor {
    pub use server_core::coordinator::assignor::{
        Assignment, AssignorInput, assign, elect_assignor,
    };
}

/// Classic groups.
pub mod classic {
    pub use server_core::coordinator::classic::{
        CONSUMER, ClassicGroup, ClassicMember, ClassicRejection, ClassicState, JoinOutcome,
        JoinRequest, JoinResponse, LeaveRequest, Protocols, Rebalancer, SyncOutcome, SyncRequest,
        SyncResponse, ToStore,
    };
}

/// The clock on which sessions and rebalance timeouts run.
pub mod clock {
    pub use server_core::coordinator::clock::{CONFIRM_INTERVAL, Moment, SessionClock};
}

/// The commands replicated in a coordinator's Raft log.
pub mod command {
    pub use server_core::coordinator::command::{Command, Orphan};
}

/// Tracks the records delivered to a member with `delivery=server`, for which the server fetches.
pub mod deliveries {
    pub use server_core::coordinator::deliveries::{
        Advance, Deliveries, Denied, PollStart, Received, Unsettled,
    };
}

/// The membership of one group.
pub mod group {
    pub use server_core::coordinator::group::{
        AssignmentBasis, Group, GroupState, HeartbeatOutcome,
    };
}

/// The state of all groups of one coordinator.
pub mod groups {
    pub use server_core::coordinator::groups::{Groups, MEMORY_BYTES_MAX};
}

/// The unreplicated state of a coordinator's leader.
pub mod leadership {
    pub use server_core::coordinator::leadership::{Leadership, MemberReader, Moment};
}

/// The limits of a coordinator.
pub mod limits {
    pub use server_core::coordinator::limits::{
        COMMIT_BYTES_MAX, GROUPS_MAX, JOINING_BYTES_MAX, MEMBERS_MAX, METADATA_BYTES_MAX,
        OFFSETS_MAX, PATTERN_BYTES_MAX, REBALANCE_TIMEOUT_MS, REBALANCE_TIMEOUT_MS_MAX,
        SESSION_TIMEOUT_MS, SETTINGS_BYTES_MAX, SHARE_MEMBERS_BYTES_MAX, STATE_BYTES_MAX,
        SUBSCRIBED_MAX, SUBSCRIPTION_BYTES_MAX, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN,
    };
}

/// The state machine of a coordinator's Raft group, and the handle through which other tasks read
/// its state.
pub mod machine {
    pub use server_core::coordinator::machine::{
        CoordinatorMachine, GroupsReader, TransactionsReader,
    };
}

/// A member of a group.
pub mod member {
    pub use server_core::coordinator::member::{Delivery, Member, MemberAssignment, MemberSpec};
}

/// Group names, member ids and instance ids, validated on construction.
pub mod name {
    pub use server_core::coordinator::name::{GroupName, InstanceId, MemberId, NAME_BYTES_MAX};
}

/// The committed offsets of a group.
pub mod offsets {
    pub use server_core::coordinator::offsets::{
        CommitRule, Committed, Committer, OffsetCommit, Offsets, check,
    };
}

/// Sets of partitions and their encoding, which groups them by topic so that each name appears
/// once.
pub mod partitions {
    pub use server_core::coordinator::partitions::Partitions;
}

/// Offsets that transactions have committed, and that take effect only if their transaction
/// commits.
pub mod pending {
    pub use server_core::coordinator::pending::PendingCommit;
}

/// Decides whether a group needs a new target assignment, and computes it.
pub mod planner {
    pub use server_core::coordinator::planner::due;
}

/// Expiry of committed offsets and of unused groups, as Kafka's `offsets.retention.minutes` defines
/// it.
pub mod retention {
    pub use server_core::coordinator::retention::RetentionPolicy;
}

/// Tracks member sessions on the coordinator's leader.
pub mod sessions {
    pub use server_core::coordinator::sessions::{Due, Sessions};
}

/// The start offsets of a group that starts at `latest`.
pub mod starts {
    pub use server_core::coordinator::starts::{Starts, due, due_within};
}

/// Subscriptions.
pub mod subscription {
    pub use server_core::coordinator::subscription::{Subscription, TopicPattern};
}

/// The target assignment of a group.
pub mod target {
    pub use server_core::coordinator::target::{Target, TargetPartitions, TopicShape, Topics};
}

/// The transactions of one coordinator.
pub mod transactions {
    pub use server_core::coordinator::transactions::{
        AbortCause, Action, BeginRequest, CommitRequest, Ending, Lease, MEMORY_BYTES_MAX,
        PARTICIPANTS_MAX, Producer, REQUEST_KEYS_MAX, REQUESTS_MAX, Reply, RequestKey, Transaction,
        TransactionCommand, TransactionResult, Transactions,
    };
}

/// Restricts a member's pattern to the topics that its user may describe.
pub mod visibility {
    pub use server_core::coordinator::visibility::{Catalog, Visibility};
}
