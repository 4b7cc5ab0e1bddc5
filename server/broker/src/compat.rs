//! The methods of earlier releases that have been renamed, or that return a view of another type.

use crate::{
    Access, AppendResult, AuditOutcome, BLOCKING_AGE_MS, ClassicError, Cluster, ConsumerGroups,
    CurrentGroup, FetchFrom, Fetched, Identity, LedPartition, LocalAppendResult, LocalPartition,
    LocalProduce, LocalRead, LogEnds, Meter, Monitor, NotServed, OffsetReset, ReadLimits, Replicas,
};
use protocol::api::HealthView;
use protocol::{PartitionId, TopicName, TopicPartition};
use raft::NodeId;
use server_core::coordinator::GroupName;
use server_core::error::Error;
use server_core::metadata::AccessTable;
use server_core::partition::EpochEnd;
use server_core::security::{Permissions, Rule, Token, UserName};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

#[doc(hidden)]
impl Identity {
    #[deprecated(note = "renamed to `is_valid`")]
    pub fn counts(&self, table: &AccessTable) -> bool {
        self.is_valid(table)
    }

    #[deprecated(note = "renamed to `expires_in`")]
    pub fn ends_in(&self, table: &AccessTable) -> Option<Duration> {
        self.expires_in(table)
    }
}

#[doc(hidden)]
impl Access {
    #[deprecated(note = "renamed to `audit`")]
    pub fn note(
        &self,
        client: (&UserName, IpAddr),
        interface: &'static str,
        action: String,
        outcome: AuditOutcome,
    ) {
        self.audit(client, interface, action, outcome);
    }

    #[deprecated(note = "renamed to `check_caught_up`")]
    pub fn check_current(&self) -> Result<(), Error> {
        self.check_caught_up()
    }

    #[deprecated(note = "renamed to `permissions`")]
    pub fn rights(&self, user: &UserName, host: IpAddr) -> Arc<Permissions> {
        self.permissions(user, host)
    }

    #[deprecated(note = "renamed to `authenticate_token`")]
    pub async fn bearer(&self, token: &str, host: IpAddr) -> Result<Identity, Error> {
        self.authenticate_token(token, host).await
    }

    #[deprecated(note = "renamed to `check_throttle`")]
    pub fn check_patience(&self, host: IpAddr) -> Result<(), Error> {
        self.check_throttle(host)
    }

    #[deprecated(note = "renamed to `record_failure`")]
    pub fn note_failure(&self, host: IpAddr) {
        self.record_failure(host);
    }

    #[deprecated(note = "renamed to `create_token`")]
    pub async fn make_token(&self, token: Token, deadline: Instant) -> Result<String, Error> {
        self.create_token(token, deadline).await
    }

    #[deprecated(note = "renamed to `alter_acls`")]
    pub async fn change_rules(
        &self,
        add: Vec<Rule>,
        remove: Vec<Rule>,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.alter_acls(add, remove, deadline).await
    }
}

#[doc(hidden)]
impl Meter {
    #[deprecated(note = "renamed to `quota_name`")]
    pub fn limit(&self) -> &'static str {
        self.quota_name()
    }

    #[deprecated(note = "renamed to `charge`")]
    pub fn take(&self, amount: usize) {
        self.charge(amount);
    }

    #[deprecated(note = "renamed to `try_charge`")]
    pub fn claim(&self, amount: usize) -> Result<(), Duration> {
        self.try_charge(amount)
    }

    #[deprecated(note = "renamed to `refund`")]
    pub fn put_back(&self, amount: usize) {
        self.refund(amount);
    }

    #[deprecated(note = "renamed to `throttle_time`")]
    pub fn owed(&self) -> Duration {
        self.throttle_time()
    }
}

impl Cluster {
    /// Does nothing, because peers always have to authenticate.
    #[deprecated(note = "has no effect: peers always authenticate")]
    pub fn require_proof(&self) {}
}

#[doc(hidden)]
impl Cluster {
    #[deprecated(note = "renamed to `all_peers_authenticated`")]
    pub fn peers_have_proved(&self) -> bool {
        self.all_peers_authenticated()
    }

    #[deprecated(note = "renamed to `stale_metadata_error`")]
    pub fn not_known_yet(&self, error: &Error) -> Option<Error> {
        self.stale_metadata_error(error)
    }

    #[deprecated(note = "renamed to `await_rejection`")]
    pub async fn refused(&self) -> String {
        self.await_rejection().await
    }

    #[deprecated(note = "renamed to `is_responsive`")]
    pub fn answers(&self, broker: NodeId) -> bool {
        self.is_responsive(broker)
    }

    #[deprecated(note = "renamed to `led_partitions`")]
    pub async fn led_here(&self) -> Vec<LedPartition> {
        self.led_partitions().await
    }
}

#[doc(hidden)]
impl ConsumerGroups {
    #[deprecated(note = "renamed to `find_coordinator`")]
    pub async fn coordinator_now(&self, name: &GroupName) -> Result<Option<NodeId>, Error> {
        self.find_coordinator(name).await
    }

    #[deprecated(note = "renamed to `coordinated_groups`")]
    pub fn coordinated_here(&self) -> Vec<GroupName> {
        self.coordinated_groups()
    }

    #[deprecated(note = "renamed to `current_group`")]
    pub async fn group_now(&self, name: &GroupName) -> Result<CurrentGroup, ClassicError> {
        self.current_group(name).await
    }

    #[deprecated(note = "renamed to `find_offset`")]
    pub async fn find(&self, tp: &TopicPartition, from: FetchFrom) -> Result<u64, Error> {
        self.find_offset(tp, from).await
    }
}

#[doc(hidden)]
impl OffsetReset {
    #[deprecated(note = "renamed to `from_name`")]
    pub fn named(name: &str) -> Result<Self, Error> {
        Self::from_name(name)
    }
}

#[doc(hidden)]
impl AppendResult {
    #[deprecated(note = "renamed to `common_error`")]
    pub fn failed(&self) -> Option<&Error> {
        self.common_error()
    }

    #[deprecated(note = "renamed to `has_failures`")]
    pub fn is_mixed(&self) -> bool {
        self.has_failures()
    }
}

#[doc(hidden)]
impl Replicas {
    #[deprecated(note = "renamed to `resolve_partition`")]
    pub fn partition_here(
        &self,
        name: &TopicName,
        partition: PartitionId,
    ) -> Result<LocalPartition, Error> {
        self.resolve_partition(name, partition)
    }

    #[deprecated(note = "renamed to `produce_local`")]
    pub async fn produce_here(
        &self,
        partition: &LocalPartition,
        produce: LocalProduce,
    ) -> Result<LocalAppendResult, NotServed> {
        self.produce_local(partition, produce).await
    }

    #[deprecated(note = "renamed to `fetch_local`")]
    pub async fn fetch_here(
        &self,
        reads: &[LocalRead],
        limits: ReadLimits,
    ) -> Result<Vec<Result<Fetched, NotServed>>, Error> {
        self.fetch_local(reads, limits).await
    }

    #[deprecated(note = "renamed to `local_log_ends`")]
    pub async fn ends_here(&self, partition: &LocalPartition) -> Result<LogEnds, NotServed> {
        self.local_log_ends(partition).await
    }

    #[deprecated(note = "renamed to `find_by_timestamp`")]
    pub async fn find_here(
        &self,
        partition: &LocalPartition,
        timestamp: i64,
    ) -> Result<Fetched, NotServed> {
        self.find_by_timestamp(partition, timestamp).await
    }

    #[deprecated(note = "renamed to `local_max_timestamp`")]
    pub async fn latest_time_here(
        &self,
        partition: &LocalPartition,
    ) -> Result<Option<i64>, NotServed> {
        self.local_max_timestamp(partition).await
    }

    #[deprecated(note = "renamed to `local_epoch_end`")]
    pub async fn epoch_end_here(
        &self,
        partition: &LocalPartition,
        epoch: u64,
    ) -> Result<Option<EpochEnd>, NotServed> {
        self.local_epoch_end(partition, epoch).await
    }

    #[deprecated(note = "renamed to `local_producers`")]
    pub fn producers_here(
        &self,
        partition: &LocalPartition,
    ) -> Vec<server_core::producers::ProducerSummary> {
        self.local_producers(partition)
    }

    #[deprecated(note = "renamed to `local_log_bytes`")]
    pub fn bytes_here(&self, partition: &LocalPartition) -> Option<u64> {
        self.local_log_bytes(partition)
    }

    #[deprecated(note = "renamed to `record_shared_fetch`")]
    pub fn count_further_reader(&self, topic: Uuid, fetched: &Fetched) {
        self.record_shared_fetch(topic, fetched);
    }
}

impl Cluster {
    /// Returns the health of the cluster. Queries every broker.
    pub async fn health(&self) -> HealthView {
        self.health_report(BLOCKING_AGE_MS).await.into()
    }
}

impl Monitor {
    /// Returns a cluster health report that is at most ten seconds old, if this node is the
    /// controller or knows of none.
    pub fn health(&self) -> Option<HealthView> {
        self.health_report().map(HealthView::from)
    }
}
