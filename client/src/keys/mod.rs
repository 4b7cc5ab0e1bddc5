//! Reads and writes the records of one key.
//!
//! Invariant: every attempt of a write has the same body and idempotency key. The retry of a
//! conditional write that succeeded therefore gets the first response, and not a mismatch.

mod follow;

pub use follow::Follow;

use crate::call::random_key;
use crate::consumer::Record;
use crate::json_record::{JsonRecord, NewJsonRecord};
use crate::keyed_retry::with_outcome_of_attempt;
use crate::producer::NewRecord;
use crate::{Call, CallResponse, Client, Condition, Error, Version};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use protocol::path::segment;
use protocol::{ErrorKind, PartitionId, TopicName};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A handle to a key of a topic, created by [`Client::key`].
#[derive(Debug, Clone)]
pub struct Key {
    client: Client,
    topic: TopicName,
    bytes: Bytes,
    partition: Option<PartitionId>,
}

/// The newest record of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyRecord {
    /// The record, which is not a tombstone.
    pub record: Record,
    /// The version to pass in [`Condition::Version`].
    pub version: Version,
}

/// The order of a key's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryOrder {
    /// The order of the log.
    OldestFirst,
    /// The reverse order.
    NewestFirst,
}

/// A page of a key's history.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryPage {
    /// The records, including tombstones.
    pub records: Vec<Record>,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<String>,
    /// The key's current version, or `None` if it has no record. After reading oldest first, make a
    /// write conditional on the version of the last page.
    pub version: Option<Version>,
    /// Whether the topic certainly still has all records of the key. Retention, a trim, compaction
    /// or a discard may have removed some otherwise.
    pub is_complete: bool,
}

/// The result of a write to a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Written {
    /// The key's new version.
    pub version: Version,
    /// The partition of the key.
    pub partition: PartitionId,
    /// The offset of the last record that was written.
    pub offset: u64,
}

/// The reason why a write to a key failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyWriteError {
    /// The condition did not hold, so nothing was written.
    Mismatch {
        /// The version of the key's newest record, or `None` if it has no record.
        current: Option<Version>,
        /// The broker's response.
        refusal: Error,
    },
    /// Any other failure. [`Error::outcome`] covers all attempts.
    Failed(Error),
}

impl Client {
    /// Returns a handle to a key, without sending a request.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let data = tempfile::tempdir()?;
    /// # let server = server::Server::start_alone(data.path()).await?;
    /// # let address = server.http_address().to_string();
    /// # let client = client::Client::new(&[address], std::time::Duration::from_secs(30));
    /// # let users = client::TopicName::new("users")?;
    /// # client.create(&users, &client::NewTopic::default()).await?;
    /// use client::{Condition, KeyWriteError};
    ///
    /// let ada = client.key(&users, "ada");
    /// let first = ada.put("London", Condition::Absent).await?;
    /// ada.put("Paris", Condition::Version(first.version.clone())).await?;
    /// let stale = ada.put("Rome", Condition::Version(first.version)).await;
    /// assert!(matches!(stale, Err(KeyWriteError::Mismatch { .. })));
    /// assert_eq!(ada.get().await?.ok_or("no value")?.record.text(), "Paris");
    /// # server.shutdown().await?;
    /// # Ok(()) }
    /// ```
    pub fn key(&self, topic: &TopicName, key: impl AsRef<[u8]>) -> Key {
        let bytes = Bytes::copy_from_slice(key.as_ref());
        Key { client: self.clone(), topic: topic.clone(), bytes, partition: None }
    }
}

impl Key {
    /// Restricts all requests to one partition. This is cheaper, and necessary for a key that has
    /// records in several partitions.
    #[must_use]
    pub fn in_partition(mut self, partition: PartitionId) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Returns the key's newest committed record, or `None` if it has no record or was deleted. The
    /// read is linearizable.
    pub async fn get(&self) -> Result<Option<KeyRecord>, Error> {
        let response = match self.client.call(&self.call(Method::GET, "")).await {
            Err(error) if error.code() == Some(ErrorKind::UnknownKey.row().code) => {
                return Ok(None);
            }
            response => response?,
        };
        let record = response.json::<JsonRecord>()?.into_record(self.topic.clone())?;
        Ok(Some(KeyRecord { record, version: response.version()? }))
    }

    /// Returns a page of the key's committed records. `from` is `None` for the first page, and then
    /// the [`HistoryPage::next`] of a page in the same order.
    ///
    /// `records_max` is at most 10,000. A page also ends at about 1 MiB.
    pub async fn history(
        &self,
        order: HistoryOrder,
        from: Option<&str>,
        records_max: u32,
    ) -> Result<HistoryPage, Error> {
        #[derive(Deserialize)]
        struct Page {
            records: Vec<JsonRecord>,
            next: Option<String>,
            version: Option<String>,
            complete: bool,
        }
        let order = match order {
            HistoryOrder::OldestFirst => "oldest",
            HistoryOrder::NewestFirst => "newest",
        };
        let from = from.map_or_default(|cursor| format!("&from={}", segment(cursor)));
        let query = format!("order={order}&max_records={records_max}{from}");
        let call = self.call(Method::GET, "/records").with_query(&query);
        let page: Page = self.client.call(&call).await?.json()?;
        let records = page.records.into_iter().map(|it| it.into_record(self.topic.clone()));
        let version = page.version.as_deref().map(str::parse::<Version>).transpose();
        Ok(HistoryPage {
            records: records.collect::<Result<_, Error>>()?,
            next: page.next,
            version: version.map_err(|error| Error::Unreadable(error.to_string()))?,
            is_complete: page.complete,
        })
    }

    /// Appends a record with this value, if the condition holds. Like all writes to a key, it
    /// retries transient errors until the client's timeout expires, and takes effect at most once.
    pub async fn put(
        &self,
        value: impl AsRef<[u8]>,
        condition: Condition,
    ) -> Result<Written, KeyWriteError> {
        let value = Bytes::copy_from_slice(value.as_ref());
        let call = self.call(Method::PUT, "").body("application/octet-stream", value);
        self.write(call, condition).await
    }

    /// Appends a tombstone, if the condition holds.
    pub async fn delete(&self, condition: Condition) -> Result<Written, KeyWriteError> {
        self.write(self.call(Method::DELETE, ""), condition).await
    }

    /// Returns a record of this key without a value, for [`Key::append`] or a transaction.
    pub fn record(&self) -> NewRecord<'_> {
        NewRecord {
            key: Some(&*self.bytes),
            partition: self.partition,
            ..NewRecord::to(self.topic.as_str())
        }
    }

    /// Appends all of the records or none, if the condition holds. Build them with [`Key::record`].
    pub async fn append(
        &self,
        records: &[NewRecord<'_>],
        condition: Condition,
    ) -> Result<Written, KeyWriteError> {
        #[derive(Serialize)]
        struct Body {
            records: Vec<NewJsonRecord>,
        }
        let own = self.record();
        let is_own = |record: &NewRecord<'_>| {
            record.topic == own.topic && record.key == own.key && record.partition == own.partition
        };
        if records.is_empty() || !records.iter().all(is_own) {
            let reason = "an append needs one or more records with the topic, key and partition \
                          of its handle";
            return Err(Error::Invalid(reason.to_owned()).into());
        }
        let records = records.iter().map(|it| NewJsonRecord::new(it).without_destination());
        let body = Body { records: records.collect() };
        let call = self.call(Method::POST, "/records").json(&body);
        self.write(call, condition).await
    }

    /// Returns the key's history, and then its new records as they are committed.
    pub fn follow(&self) -> Follow {
        self.follow_as("key")
    }

    /// Follows all keys that begin with this one, as [`Key::follow`] does for one key.
    pub fn follow_prefix(&self) -> Follow {
        self.follow_as("key_prefix")
    }

    fn follow_as(&self, parameter: &str) -> Follow {
        let offsets = self.partition.map_or_default(|it| format!("&offsets={it}"));
        let key = self.encoded();
        let query = format!("{parameter}={}&key_encoding=base64{offsets}", segment(&key));
        Follow::new(self.client.clone(), self.topic.clone(), query)
    }

    /// Returns the key in base64url, which no proxy rewrites as it might `/`, `%` or `..`.
    fn encoded(&self) -> String {
        if self.bytes.is_empty() { "=".to_owned() } else { URL_SAFE_NO_PAD.encode(&self.bytes) }
    }

    fn call(&self, method: Method, suffix: &str) -> Call {
        let partition = self.partition.map_or_default(|it| format!("&partition={it}"));
        let path = format!("/v1/topics/{}/keys/{}{suffix}", self.topic, self.encoded());
        Call::new(method, format!("{path}?key_encoding=base64{partition}"))
    }

    async fn write(&self, call: Call, condition: Condition) -> Result<Written, KeyWriteError> {
        let call = call.only_if(condition).keyed(random_key()).forward_timeout();
        let mut is_in_doubt = false;
        let response = self.client.send_keyed(&call, true, &mut is_in_doubt).await?;
        if response.status().is_success() {
            return Ok(Written::from_response(&response)?);
        }
        let refusal = response.to_error(self.client.bootstrap_servers(), &call);
        if !refusal.is_version_mismatch() {
            return Err(refusal.into());
        }
        let refusal = with_outcome_of_attempt(refusal);
        Err(KeyWriteError::Mismatch { current: response.version().ok(), refusal })
    }
}

impl Written {
    fn from_response(response: &CallResponse) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Body {
            offsets: Vec<Position>,
        }
        #[derive(Deserialize)]
        struct Position {
            partition: u32,
            offset: u64,
        }
        let Some(Position { partition, offset }) = response.json::<Body>()?.offsets.pop() else {
            return Err(Error::Unreadable("the result of a write has no offsets".to_owned()));
        };
        Ok(Self { version: response.version()?, partition: PartitionId(partition), offset })
    }
}

impl From<Error> for KeyWriteError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl fmt::Display for KeyWriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Mismatch { refusal: error, .. } | Self::Failed(error)) = self;
        fmt::Display::fmt(error, f)
    }
}

impl std::error::Error for KeyWriteError {}
