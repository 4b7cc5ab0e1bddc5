//! Atomic writes: records for several topics and the offsets of a group, committed in one request.
//!
//! Invariant: every attempt of a transaction has the same body and idempotency key, so at most one
//! of them commits.

use crate::call::random_key;
use crate::groups::BoundCommit;
use crate::producer::NewRecord;
use crate::{Backoff, Call, Client, Commit, Committer, Consumer, Error};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use protocol::api::TransactionReceipt;
use protocol::{ErrorKind, TopicPartition, WriteOutcome};
use reqwest::Method;
use serde::Serialize;
use tokio::time::{Instant, sleep};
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
    records: Vec<JsonRecord>,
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
    records: &'a [JsonRecord],
    #[serde(flatten)]
    offsets: Option<&'a GroupOffsets>,
}

#[derive(Debug, Serialize)]
struct JsonRecord {
    topic: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<i64>,
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<JsonHeader>,
}

#[derive(Debug, Serialize)]
struct JsonHeader {
    name: String,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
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

/// Returns bytes as a JSON string, with the name of its encoding unless it is plain text.
fn encode(bytes: Option<&[u8]>) -> (Option<String>, Option<&'static str>) {
    let Some(bytes) = bytes else { return (None, None) };
    // JSON escapes most control characters as six bytes each.
    let is_compact = |text: &&str| !text.bytes().any(|it| it < b' ' && !it.is_ascii_whitespace());
    match std::str::from_utf8(bytes).ok().filter(is_compact) {
        Some(text) => (Some(text.to_owned()), None),
        None => (Some(BASE64.encode(bytes)), Some("base64")),
    }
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
        let (key, key_encoding) = encode(record.key);
        let (value, value_encoding) = encode(record.value);
        let headers = record.headers.iter().map(|&(name, value)| {
            let (value, encoding) = encode(value);
            JsonHeader { name: name.to_owned(), value, encoding }
        });
        self.records.push(JsonRecord {
            topic: record.topic.to_owned(),
            partition: record.partition.map(|partition| partition.0),
            timestamp: record.timestamp,
            key,
            key_encoding,
            value,
            value_encoding,
            headers: headers.collect(),
        });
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
        self.offsets = Some(offsets).filter(|it| !it.offsets.is_empty());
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
    pub async fn commit(&mut self) -> Result<TransactionReceipt, Error> {
        let Some(call) = &self.call else {
            return Ok(TransactionReceipt::new(false, Some(Vec::new())));
        };
        // An attempt gets half of the time, so that a hung broker leaves time to try another.
        let timeout = self.client.timeout();
        let start = Instant::now();
        let mut backoff = Backoff::default();
        loop {
            let was_in_doubt = std::mem::replace(&mut self.is_in_doubt, true);
            let deadline =
                Instant::now() + timeout.saturating_sub(start.elapsed()).min(timeout / 2);
            let error = match self.client.send(call, deadline).await {
                Ok(response) => return response.json(),
                Err(error) if self.owns_key => with_outcome_of_attempt(error),
                Err(error) => error,
            };
            self.is_in_doubt = was_in_doubt || error.outcome() == WriteOutcome::Unknown;
            let delay = backoff.next(error.retry_after());
            if !error.is_transient() || start.elapsed() + delay + timeout / 10 >= timeout {
                return Err(if was_in_doubt { with_unknown_outcome(error) } else { error });
            }
            sleep(delay).await;
        }
    }
}

/// Narrows the outcome to this attempt. The broker also allows for attempts that it cannot see.
fn with_outcome_of_attempt(mut refusal: Error) -> Error {
    if let Error::Refused { error, .. } = &mut refusal
        && error.outcome.is_some()
        && let Some(kind) = ErrorKind::ALL.iter().find(|kind| kind.row().code == error.error_code)
    {
        error.outcome = Some(kind.row().outcome);
    }
    refusal
}

/// Converts the error of a retry, which does not show what became of the earlier attempts.
fn with_unknown_outcome(error: Error) -> Error {
    match error {
        Error::NotSent(reason) | Error::Unreachable { why: reason, .. } => Error::Lost(reason),
        Error::Refused { status, mut error, retry_after } => {
            error.outcome = Some(WriteOutcome::Unknown);
            Error::Refused { status, error, retry_after }
        }
        Error::Lost(_) | Error::Unreadable(_) | Error::Invalid(_) | Error::Closed => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
