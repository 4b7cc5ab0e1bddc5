//! Atomic writes: records for several topics and the offsets of a group, committed in one request.
//!
//! Invariant: every attempt of a transaction has the same body and idempotency key, so at most one
//! of them commits.

use crate::call::random_key;
use crate::groups::BoundCommit;
use crate::json_record::NewJsonRecord;
use crate::producer::NewRecord;
use crate::{Call, Client, Commit, Committer, Condition, Consumer, Error};
use protocol::TopicPartition;
use protocol::api::TransactionReceipt;
use reqwest::Method;
use serde::Serialize;
use uuid::Uuid;

/// Collects the records and offsets of a [`Transaction`]. Nothing is sent until the transaction is
/// committed.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let data = tempfile::tempdir()?;
/// # let server = server::Server::start_alone(data.path()).await?;
/// # let address = server.http_address().to_string();
/// # let client = client::Client::new(&[address], std::time::Duration::from_secs(30));
/// # for name in ["orders", "payments"] {
/// #     client.create(&client::TopicName::new(name)?, &client::NewTopic::default()).await?;
/// # }
/// use client::producer::NewRecord;
///
/// let mut transaction = client.transaction();
/// transaction.push(&NewRecord::to("orders").key("ada").value("tea"));
/// transaction.push(&NewRecord::to("payments").key("ada").value("3.50"));
/// let receipt = transaction.build()?.commit().await?;
/// assert_eq!(receipt.batches.map(|batches| batches.len()), Some(2));
/// # server.shutdown().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct TransactionBuilder {
    client: Client,
    records: Vec<NewJsonRecord>,
    offsets: Option<GroupOffsets>,
    key: Option<String>,
}

/// Records and offsets that take effect together or not at all.
#[derive(Debug)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Transaction {
    client: Client,
    /// The request, or `None` if the transaction is empty.
    call: Option<Call>,
    /// Whether an earlier attempt may have committed the transaction.
    is_in_doubt: bool,
    /// Whether the key is random, so that this value has made all attempts.
    owns_key: bool,
}

#[derive(Serialize)]
struct TransactionRequest<'a> {
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    records: &'a [NewJsonRecord],
    #[serde(flatten)]
    offsets: Option<&'a GroupOffsets>,
}

#[derive(Debug, Serialize)]
struct GroupOffsets {
    group: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    member_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    generation: Option<u32>,
    offsets: Vec<JsonOffset>,
}

#[derive(Debug, Serialize)]
struct JsonOffset {
    #[serde(flatten)]
    at: TopicPartition,
    offset: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    metadata: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic_id: Option<Uuid>,
}

impl Client {
    /// Returns a builder for a transaction.
    pub fn transaction(&self) -> TransactionBuilder {
        TransactionBuilder { client: self.clone(), records: Vec::new(), offsets: None, key: None }
    }
}

impl TransactionBuilder {
    /// Adds a record. The records of a partition are appended in the order in which they were
    /// added.
    pub fn push(&mut self, record: &NewRecord<'_>) -> &mut Self {
        self.push_if(record, Condition::Always)
    }

    /// Adds a record, and commits the transaction only if the condition holds for the record's key
    /// before the transaction. Otherwise the commit fails with [`Error::is_version_mismatch`].
    ///
    /// A transaction has at most 100 conditions.
    pub fn push_if(&mut self, record: &NewRecord<'_>, condition: Condition) -> &mut Self {
        self.records.push(NewJsonRecord::new(record).only_if(condition));
        self
    }

    /// Commits the current positions of a consumer with the transaction, replacing any offsets that
    /// were set before.
    ///
    /// The transaction fails if the group has taken a partition away from the consumer. Commit the
    /// output of each poll before the next poll, because a poll can release partitions. After a
    /// failure, call [`Consumer::seek_to_committed`] to process the records again.
    ///
    /// # Errors
    /// Fails if the consumer has no group, or if it commits automatically.
    pub fn offsets_of(&mut self, consumer: &Consumer) -> Result<&mut Self, Error> {
        let (group, committer, offsets) = consumer.transaction_offsets()?;
        Ok(self.bound_offsets(group, committer.as_ref(), offsets))
    }

    /// Commits offsets of a group with the transaction, replacing any that were set before. The
    /// group checks the member and its generation as in [`Client::commit`].
    pub fn offsets(
        &mut self,
        group: &str,
        committer: Option<&Committer>,
        offsets: impl IntoIterator<Item = Commit>,
    ) -> &mut Self {
        self.bound_offsets(group, committer, offsets.into_iter().map(BoundCommit::from).collect())
    }

    fn bound_offsets(
        &mut self,
        group: &str,
        committer: Option<&Committer>,
        offsets: Vec<BoundCommit>,
    ) -> &mut Self {
        let to_json = |BoundCommit { commit: Commit { at, offset, metadata }, topic_id }| {
            JsonOffset { at, offset, metadata, topic_id }
        };
        let offsets = GroupOffsets {
            group: group.to_owned(),
            member_id: committer.map(|committer| committer.member.clone()),
            generation: committer.and_then(|committer| committer.generation),
            offsets: offsets.into_iter().map(to_json).collect(),
        };
        self.offsets = Some(offsets).filter(|group_offsets| !group_offsets.offsets.is_empty());
        self
    }

    /// Sets the idempotency key, which is random by default. A key that is derived from the input,
    /// such as an order number, also deduplicates the transaction if the application restarts and
    /// builds it again.
    pub fn idempotency_key(&mut self, key: impl Into<String>) -> &mut Self {
        self.key = Some(key.into());
        self
    }

    /// Creates the transaction.
    ///
    /// # Errors
    /// Fails if the idempotency key is empty or has characters other than visible ASCII.
    pub fn build(self) -> Result<Transaction, Error> {
        let owns_key = self.key.is_none();
        let key = self.key.unwrap_or_else(random_key);
        if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
            let reason =
                format!("idempotency key {key:?} must be one or more visible ASCII characters");
            return Err(Error::Invalid(reason));
        }
        let request = TransactionRequest { records: &self.records, offsets: self.offsets.as_ref() };
        let call = (!request.records.is_empty() || request.offsets.is_some()).then(|| {
            Call::new(Method::POST, "/v1/transactions").json(&request).keyed(key).forward_timeout()
        });
        Ok(Transaction { client: self.client, call, is_in_doubt: false, owns_key })
    }
}

impl Transaction {
    /// Commits the transaction, and retries transient errors until the client's timeout expires. An
    /// empty transaction succeeds without a request.
    ///
    /// It is safe to call this method again after an error or a cancellation, for as long as the
    /// cluster remembers the idempotency key.
    ///
    /// # Errors
    /// If [`Error::outcome`] is [`WriteOutcome::NotAppended`], nothing took effect. Otherwise the
    /// transaction may have been committed. While the error [is transient](Error::is_transient),
    /// call this method again instead of building a new transaction.
    ///
    /// [`WriteOutcome::NotAppended`]: protocol::WriteOutcome::NotAppended
    pub async fn commit(&mut self) -> Result<TransactionReceipt, Error> {
        let Some(call) = &self.call else {
            return Ok(TransactionReceipt::new(false, Some(Vec::new())));
        };
        self.client.send_keyed(call, self.owns_key, &mut self.is_in_doubt).await?.json()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::WriteOutcome;
    use std::time::Duration;

    #[tokio::test]
    async fn a_failed_retry_does_not_settle_an_earlier_attempt() {
        let mut builder = Client::new(&[], Duration::ZERO).transaction();
        builder.push(&NewRecord::to("t").value("v"));
        let mut transaction = builder.build().unwrap();
        assert_eq!(transaction.commit().await.unwrap_err().outcome(), WriteOutcome::NotAppended);
        transaction.is_in_doubt = true;
        for _ in 0..2 {
            assert!(transaction.commit().await.unwrap_err().may_have_succeeded());
        }
    }
}
