//! The names that earlier releases used, kept so that programs written against them still compile.
//!
//! Each submodule holds the aliases of one public module, which re-exports them.

use crate::{Call, CallResponse, Client, Error, NoResponseCause, OffsetRange, Security};
use protocol::api::HealthView;
use protocol::api::PlannedMove;
use protocol::{PartitionId, TopicName};
use std::time::Duration;

pub(crate) mod root {
    pub use crate::{
        AppendRequest as AppendAt, AppendResponse as AppendDone, CallResponse as Answer,
        FetchRequest as FetchAt, MemberAssignment as Share, NoResponse as NoAnswer,
        NoResponseCause as Obstacle, OffsetRange as Ends, QuotaEntry as OwnedQuota,
        UserUpdate as UserWanted,
    };
}

pub(crate) mod consumer {
    pub use crate::consumer::{AutoOffsetReset as Begin, StartPosition as Place};
}

#[doc(hidden)]
impl Client {
    #[deprecated(note = "renamed to `with_brokers`")]
    pub fn to(&self, brokers: &[String], timeout: Duration) -> Self {
        self.with_brokers(brokers, timeout)
    }

    #[deprecated(note = "renamed to `add_brokers`")]
    pub fn learn(&self, addresses: impl IntoIterator<Item = String>) {
        self.add_brokers(addresses);
    }

    #[deprecated(note = "renamed to `cancel_moves`")]
    pub async fn call_off_moves(
        &self,
        partition: Option<(&TopicName, PartitionId)>,
    ) -> Result<Vec<PlannedMove>, Error> {
        self.cancel_moves(partition).await
    }

    #[deprecated(note = "renamed to `offset_range`")]
    pub async fn ends(
        &self,
        topic: &TopicName,
        partition_id: PartitionId,
    ) -> Result<OffsetRange, Error> {
        self.offset_range(topic, partition_id).await
    }

    #[deprecated(note = "renamed to `create_token`")]
    pub async fn make_token(
        &self,
        user: &str,
        name: &str,
        seconds: Option<u64>,
    ) -> Result<String, Error> {
        self.create_token(user, name, seconds).await
    }
}

#[doc(hidden)]
impl Call {
    #[deprecated(note = "renamed to `with_idempotency_key`")]
    pub fn once(self) -> Self {
        self.with_idempotency_key()
    }

    #[deprecated(note = "renamed to `prefer_broker`")]
    pub fn ask_first(self, broker: Option<String>) -> Self {
        self.prefer_broker(broker)
    }
}

#[doc(hidden)]
impl CallResponse {
    #[deprecated(note = "renamed to `header_u64`")]
    pub fn number(&self, name: &'static str) -> Result<u64, Error> {
        self.header_u64(name)
    }
}

#[doc(hidden)]
impl Error {
    #[deprecated(note = "renamed to `is_retriable`")]
    pub fn worth_repeating(&self) -> bool {
        self.is_retriable()
    }

    #[deprecated(note = "renamed to `is_transient`")]
    pub fn is_passing(&self) -> bool {
        self.is_transient()
    }

    #[deprecated(note = "renamed to `may_have_succeeded`")]
    pub fn may_have_worked(&self) -> bool {
        self.may_have_succeeded()
    }

    #[deprecated(note = "renamed to `no_response_cause`")]
    pub fn obstacle(&self) -> Option<NoResponseCause> {
        self.no_response_cause()
    }
}

#[doc(hidden)]
impl Security {
    #[deprecated(note = "renamed to `parse_credentials`")]
    pub fn user_of(line: &str) -> Option<(String, String)> {
        Self::parse_credentials(line)
    }
}

impl Client {
    /// Returns the result of [`Client::health_report`] with the problems as text.
    pub async fn health(&self) -> Result<HealthView, Error> {
        self.health_report().await.map(HealthView::from)
    }
}
