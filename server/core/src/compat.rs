//! The methods and types of earlier releases that have been renamed or replaced.

pub mod partition;

use crate::compaction::{Compactions, LatestKeys};
use crate::config::{Config, HostName, KafkaListener, LiveConfig, SettingsFile};
use crate::coordinator::deliveries::Deliveries;
use crate::coordinator::{
    Due, Group, GroupName, Groups, GroupsReader, HeartbeatOutcome, Leadership, MemberId,
    Partitions, Rebalancer, Received, Sessions, Subscription, Unsettled,
};
use crate::error::{Error, ExpectedProducerState};
use crate::metadata::{Image, Placement, Software};
use crate::partition::CompactionDecisions;
use crate::producers::{
    ProducerChange, ProducerCheckpoint, ProducerMemoryUsage, ProducerStateManager, ProducerSummary,
    Table,
};
use crate::security::certificate::{CertificateAuthority, IssuedCertificate};
use crate::security::folder::ClusterFolder;
use crate::security::quota::{Bucket, Rate};
use crate::security::{Mechanism, Rule, Tls, Token, TokenHash, Verifier};
use clap::Command;
use protocol::TopicName;
use raft::Membership;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage::GroupId;

use uuid::Uuid;

#[doc(hidden)]
impl LatestKeys {
    #[deprecated(note = "renamed to `insert`")]
    pub fn note(&mut self, key: &[u8], offset: u64) {
        self.insert(key, offset);
    }

    #[deprecated(note = "renamed to `is_superseded`")]
    pub fn supersede(&self, key: &[u8], offset: u64) -> bool {
        self.is_superseded(key, offset)
    }
}

#[doc(hidden)]
impl SettingsFile {
    #[deprecated(note = "renamed to `apply_defaults`")]
    pub fn below(self, command: Command) -> Command {
        self.apply_defaults(command)
    }
}

#[doc(hidden)]
impl KafkaListener {
    #[deprecated(note = "renamed to `is_enabled`")]
    pub fn listens(&self) -> bool {
        self.is_enabled()
    }
}

impl LiveConfig {
    /// Creates the configuration of a node that has not loaded any cluster-wide settings yet.
    pub fn new(local: Config) -> Self {
        Self::for_node(local.into())
    }

    /// Returns the effective configuration, in which cluster-wide values override local ones.
    pub fn now(&self) -> Arc<Config> {
        Arc::clone(&self.released().borrow())
    }

    /// Returns a receiver for the effective configuration and its updates.
    pub fn changes(&self) -> tokio::sync::watch::Receiver<Arc<Config>> {
        self.released().subscribe()
    }

    /// Updates the node's local values of the dynamic settings from `next`.
    pub fn set_local(&self, next: &Config) {
        self.reload(&next.clone().into());
    }
}

#[doc(hidden)]
impl LiveConfig {
    #[deprecated(note = "renamed to `set_local`")]
    pub fn set_own(&self, next: &Config) {
        self.set_local(next);
    }
}

#[doc(hidden)]
impl HostName {
    #[deprecated(note = "renamed to `matches`")]
    pub fn covers(&self, name: &str) -> bool {
        self.matches(name)
    }
}

#[doc(hidden)]
impl Rebalancer {
    #[deprecated(note = "renamed to `is_idle`")]
    pub fn is_at_rest(&self) -> bool {
        self.is_idle()
    }

    #[deprecated(note = "renamed to `next_deadline`")]
    pub fn next(&self) -> Option<Instant> {
        self.next_deadline()
    }
}

#[doc(hidden)]
impl Deliveries {
    #[deprecated(note = "renamed to `settle_on_leave`")]
    pub fn part(&mut self, received: Received) -> Result<(), Unsettled> {
        self.settle_on_leave(received)
    }

    #[deprecated(note = "renamed to `retain_owned`")]
    pub fn keep(&mut self, owned: &Partitions) {
        self.retain_owned(owned);
    }

    #[deprecated(note = "renamed to `update_topic_ids`")]
    pub fn renew(&mut self, topics: BTreeMap<TopicName, Uuid>) {
        self.update_topic_ids(topics);
    }
}

#[doc(hidden)]
impl Group {
    #[deprecated(note = "renamed to `heartbeat`")]
    pub fn beat(&self, id: &MemberId, generation: Option<u32>) -> Result<HeartbeatOutcome, Error> {
        self.heartbeat(id, generation)
    }
}

#[doc(hidden)]
impl Leadership {
    #[deprecated(note = "renamed to `enter_term`")]
    pub fn enter(&mut self, term: u64) {
        self.enter_term(term);
    }

    #[deprecated(note = "renamed to `renew_session`")]
    pub fn hear(&mut self, group: &GroupName, member: &MemberId, now: Instant) {
        self.renew_session(group, member, now);
    }
}

#[doc(hidden)]
impl GroupsReader {
    #[deprecated(note = "renamed to `with_groups`")]
    pub fn look<T>(&self, f: impl FnOnce(&Groups) -> T) -> T {
        self.with_groups(f)
    }

    #[cfg(feature = "sabotage")]
    #[deprecated(note = "renamed to `apply_unreplicated`")]
    pub fn fold_alone(
        &self,
        command: crate::coordinator::Command,
    ) -> crate::coordinator::ApplyResult {
        self.apply_unreplicated(command)
    }
}

#[doc(hidden)]
impl Sessions {
    #[deprecated(note = "renamed to `renew`")]
    pub fn heard(&mut self, group: &GroupName, member: &MemberId, now: Instant) {
        self.renew(group, member, now);
    }
}

#[doc(hidden)]
impl Due {
    #[deprecated(note = "renamed to `schedule_check`")]
    pub fn look_at(&mut self, time: Instant) {
        self.schedule_check(time);
    }
}

#[doc(hidden)]
impl Subscription {
    #[deprecated(note = "renamed to `empty`")]
    pub const fn nothing() -> Self {
        Self::empty()
    }
}

#[doc(hidden)]
impl Error {
    #[deprecated(note = "renamed to `with_expected`")]
    pub fn with_due(self, expected: ExpectedProducerState) -> Self {
        self.with_expected(expected)
    }
}

#[doc(hidden)]
impl Image {
    #[deprecated(note = "renamed to `placement`")]
    pub fn placed(&self, group: GroupId) -> Option<&Placement> {
        self.placement(group)
    }

    #[deprecated(note = "renamed to `under_replicated`")]
    pub fn short_of_a_replica(&self) -> impl Iterator<Item = &Placement> {
        self.under_replicated()
    }

    #[deprecated(note = "renamed to `target_members`")]
    pub fn wanted_members(&self, group: GroupId) -> Option<Membership> {
        self.target_members(group)
    }
}

#[doc(hidden)]
impl Software {
    #[deprecated(note = "renamed to `current`")]
    pub fn here(level: u32) -> Self {
        Self::current(level)
    }
}

#[doc(hidden)]
impl CompactionDecisions {
    #[deprecated(note = "renamed to `snapshot`")]
    pub fn now(&self) -> Compactions {
        self.snapshot()
    }
}

#[doc(hidden)]
impl ProducerChange {
    #[deprecated(note = "renamed to `changed`")]
    pub async fn heard(&mut self) {
        self.changed().await;
    }
}

#[doc(hidden)]
impl ProducerStateManager {
    #[deprecated(note = "renamed to `memory_usage`")]
    pub fn remembered(&self) -> ProducerMemoryUsage {
        self.memory_usage()
    }

    #[deprecated(note = "renamed to `producers`")]
    pub fn known(&self) -> Vec<ProducerSummary> {
        self.producers()
    }

    #[deprecated(note = "renamed to `checkpoint`")]
    pub fn stored(&self) -> ProducerCheckpoint {
        self.checkpoint()
    }
}

#[doc(hidden)]
impl Table {
    #[deprecated(note = "renamed to `checkpoint`")]
    pub fn stored(&self) -> ProducerCheckpoint {
        self.checkpoint()
    }

    #[deprecated(note = "renamed to `from_checkpoint`")]
    pub fn restored(checkpoint: ProducerCheckpoint) -> io::Result<Self> {
        Self::from_checkpoint(checkpoint)
    }
}

#[doc(hidden)]
impl CertificateAuthority {
    #[deprecated(note = "renamed to `generate`")]
    pub fn make(cluster: Uuid) -> Result<(Self, IssuedCertificate), rcgen::Error> {
        Self::generate(cluster)
    }
}

#[doc(hidden)]
impl ClusterFolder {
    #[deprecated(note = "renamed to `create`")]
    pub fn make(path: &Path, cluster: Uuid) -> io::Result<Self> {
        Self::create(path, cluster)
    }
}

#[doc(hidden)]
impl Bucket {
    #[deprecated(note = "renamed to `refund`")]
    pub fn put_back(&mut self, amount: usize, rate: Rate, now: Instant) {
        self.refund(amount, rate, now);
    }

    #[deprecated(note = "renamed to `throttle_time`")]
    pub fn owed(&mut self, rate: Rate, now: Instant) -> Duration {
        self.throttle_time(rate, now)
    }
}

#[doc(hidden)]
impl Rule {
    #[deprecated(note = "renamed to `matches_principal`")]
    pub fn is_about(&self, principals: &[impl AsRef<str>]) -> bool {
        self.matches_principal(principals)
    }
}

#[doc(hidden)]
impl Verifier {
    #[deprecated(note = "renamed to `decoy`")]
    pub fn of_nobody(mechanism: Mechanism, secret: &[u8], name: &str) -> Self {
        Self::decoy(mechanism, secret, name)
    }

    #[deprecated(note = "renamed to `verify`")]
    pub fn is_of(&self, mechanism: Mechanism, password: &str) -> bool {
        self.verify(mechanism, password)
    }
}

#[doc(hidden)]
impl Tls {
    #[deprecated(note = "renamed to `allows_plaintext`")]
    pub fn takes_plain(&self) -> bool {
        self.allows_plaintext()
    }
}

#[doc(hidden)]
impl Token {
    #[deprecated(note = "renamed to `is_valid_at`")]
    pub fn counts(&self, now: i64) -> bool {
        self.is_valid_at(now)
    }
}

#[doc(hidden)]
impl TokenHash {
    #[deprecated(note = "renamed to `generate`")]
    pub fn make() -> (String, Self) {
        Self::generate()
    }
}
