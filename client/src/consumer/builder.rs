//! The builder of a consumer, with its options.

use super::rebalance::OnRebalance;
use super::{AutoOffsetReset, Consumer, Options};
use crate::Error;
use crate::Security;
use crate::bootstrap::Bootstrap;
use crate::groups::NewMember;
use protocol::Assignor;
use protocol::api::Isolation;
use std::fmt;
use std::time::Duration;

/// The default maximum number of records that one poll returns.
const RECORDS_MAX: usize = 500;
/// The default number of bytes to prefetch across all partitions.
const PREFETCH_BYTES: u64 = 32 * 1024 * 1024;
const AUTO_COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// The default timeout of a call other than a fetch, including retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A builder that configures and creates a [`Consumer`].
pub struct ConsumerBuilder {
    bootstrap: Bootstrap,
    group: Option<String>,
    join_request: NewMember,
    listener: Option<Box<dyn OnRebalance>>,
    options: Options,
    request_timeout: Duration,
    /// The isolation level, or `None` for that of the client.
    isolation: Option<Isolation>,
    /// The rack, or `None` for that of the client.
    rack: Option<String>,
}

impl ConsumerBuilder {
    pub(crate) fn new(bootstrap: Bootstrap) -> Self {
        Self {
            bootstrap,
            group: None,
            join_request: NewMember {
                client_id: "ottla-client".to_owned(),
                ..NewMember::default()
            },
            listener: None,
            options: Options {
                offset_reset: AutoOffsetReset::default(),
                records_max: RECORDS_MAX,
                prefetch_bytes: PREFETCH_BYTES,
                fetch_bytes: None,
                retry_timeout: None,
                auto_commit: Some(AUTO_COMMIT_INTERVAL),
            },
            request_timeout: REQUEST_TIMEOUT,
            isolation: None,
            rack: None,
        }
    }

    /// Sets the credentials and the trusted CA certificates. By default, connections are neither
    /// encrypted nor authenticated.
    #[must_use]
    pub fn security(mut self, security: Security) -> Self {
        self.bootstrap.security = Some(security);
        self
    }

    /// Sets the consumer group that offsets are committed to. With [`topics`](Self::topics) or
    /// [`pattern`](Self::pattern), the consumer also joins the group and reads the partitions
    /// assigned to it.
    #[must_use]
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Subscribes to these topics. The group assigns their partitions to its members.
    #[must_use]
    pub fn topics(mut self, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.join_request.topics = Some(topics.into_iter().map(Into::into).collect());
        self
    }

    /// Subscribes to every existing or future topic whose entire name matches `pattern`.
    #[must_use]
    pub fn pattern(mut self, pattern: impl Into<String>) -> Self {
        self.join_request.topic_pattern = Some(pattern.into());
        self
    }

    /// Excludes the topics that match this pattern from a [`pattern`](Self::pattern) subscription.
    #[must_use]
    pub fn exclude(mut self, pattern: impl Into<String>) -> Self {
        self.join_request.exclude_pattern = Some(pattern.into());
        self
    }

    /// Sets the partition assignor that this member votes for. The group uses the sticky assignor
    /// if no member votes.
    #[must_use]
    pub fn assignor(mut self, assignor: Assignor) -> Self {
        self.join_request.assignor = Some(assignor.name().to_owned());
        self
    }

    /// Sets an instance ID for static membership. A consumer that rejoins with the same ID within
    /// the session timeout gets its previous partitions back without a rebalance.
    #[must_use]
    pub fn instance_id(mut self, instance: impl Into<String>) -> Self {
        self.join_request.instance_id = Some(instance.into());
        self
    }

    /// Sets the client ID, which identifies the consumer in descriptions of the group.
    #[must_use]
    pub fn client_id(mut self, name: impl Into<String>) -> Self {
        self.join_request.client_id = name.into();
        self
    }

    /// Sets how long the group waits for a heartbeat before it reassigns this member's partitions.
    /// The default is 45 s.
    #[must_use]
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.join_request.session_timeout_ms = Some(milliseconds(timeout));
        self
    }

    /// Sets how long the consumer may take to release revoked partitions. The application must poll
    /// more often than this. The default is 60 s.
    #[must_use]
    pub fn rebalance_timeout(mut self, timeout: Duration) -> Self {
        self.join_request.rebalance_timeout_ms = Some(milliseconds(timeout));
        self
    }

    /// Sets a listener that is notified when partitions are assigned, revoked or lost.
    #[must_use]
    pub fn on_rebalance(mut self, listener: impl OnRebalance + 'static) -> Self {
        self.listener = Some(Box::new(listener));
        self
    }

    /// Sets where to start reading a partition that has no committed offset, like Kafka's
    /// `auto.offset.reset`. The default is the first record.
    ///
    /// This also applies when the position is beyond the end. If records were removed before they
    /// were read, one poll fails, and both `AutoOffsetReset::Earliest` and
    /// `AutoOffsetReset::Latest` then resume at the log start offset.
    #[must_use]
    pub const fn begin(mut self, begin: AutoOffsetReset) -> Self {
        self.options.offset_reset = begin;
        self
    }

    /// Commits the offsets of the records returned by earlier polls automatically, at most once per
    /// `interval`. The default is 5 s.
    #[must_use]
    pub const fn auto_commit(mut self, interval: Duration) -> Self {
        self.options.auto_commit = Some(interval);
        self
    }

    /// Disables automatic commits, so that offsets are committed only when the application commits
    /// them.
    #[must_use]
    pub const fn manual_commit(mut self) -> Self {
        self.options.auto_commit = None;
        self
    }

    /// Sets which records of transactions the consumer returns, like Kafka's `isolation.level`. The
    /// default is [`Isolation::Committed`], or the level of a shared client.
    #[must_use]
    pub const fn isolation(mut self, isolation: Isolation) -> Self {
        self.isolation = Some(isolation);
        self
    }

    /// Sets the rack that the consumer is in, like Kafka's `client.rack`. The consumer then reads
    /// each partition from an in-sync replica in that rack, or from the leader if there is none.
    #[must_use]
    pub fn rack(mut self, rack: impl Into<String>) -> Self {
        self.rack = Some(rack.into());
        self
    }

    /// Sets the maximum number of records that one poll returns. The default is 500.
    #[must_use]
    pub const fn records_max(mut self, records: usize) -> Self {
        self.options.records_max = records;
        self
    }

    /// Sets the approximate number of bytes to prefetch across all partitions, counted before
    /// decompression. The default is 32 MiB.
    #[must_use]
    pub const fn prefetch_bytes(mut self, bytes: u64) -> Self {
        self.options.prefetch_bytes = bytes;
        self
    }

    /// Sets the number of bytes to request per fetch, instead of deriving it from
    /// [`prefetch_bytes`](Self::prefetch_bytes). The consumer holds up to two responses per
    /// partition.
    #[must_use]
    pub const fn fetch_bytes(mut self, bytes: u64) -> Self {
        self.options.fetch_bytes = Some(bytes);
        self
    }

    /// Makes a partition fail with its last error once its fetches have kept failing for this long.
    /// By default, transient errors are retried indefinitely.
    #[must_use]
    pub const fn retry_timeout(mut self, timeout: Duration) -> Self {
        self.options.retry_timeout = Some(timeout);
        self
    }

    /// Sets the timeout of each call other than a fetch, including retries. The default is 30 s.
    #[must_use]
    pub const fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }

    /// Creates the consumer. If it has a subscription, it joins its group in the background.
    /// Otherwise, [assign](Consumer::assign) partitions to it.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if a setting is invalid or conflicts with another. The message
    /// names the settings.
    pub fn build(self) -> Result<Consumer, Error> {
        self.validate().map_err(|reason| Error::Invalid(reason.to_owned()))?;
        let Self {
            bootstrap,
            group,
            mut join_request,
            listener,
            options,
            request_timeout,
            isolation,
            rack,
        } = self;
        join_request.auto_offset_reset = Some(options.offset_reset.as_str().to_owned());
        let client = bootstrap.into_client(request_timeout)?;
        let client = client.with_isolation(isolation.unwrap_or(client.isolation()));
        let client = match rack {
            Some(rack) => client.with_rack(&rack),
            None => client,
        };
        Ok(Consumer::new(client, group, join_request, listener, options))
    }

    fn validate(&self) -> Result<(), &'static str> {
        let subscribes =
            self.join_request.topics.is_some() || self.join_request.topic_pattern.is_some();
        self.bootstrap.check()?;
        if self.options.fetch_bytes == Some(0) {
            return Err("fetch_bytes is 0, but must be at least 1");
        }
        if self.join_request.topics.is_some() && self.join_request.topic_pattern.is_some() {
            return Err("topics and pattern are mutually exclusive");
        }
        if self.join_request.exclude_pattern.is_some() && self.join_request.topic_pattern.is_none()
        {
            return Err("exclude requires pattern; to exclude a named topic, omit it from topics");
        }
        if subscribes && self.group.is_none() {
            return Err("topics or pattern requires a group; set a group, or assign partitions");
        }
        if self.options.records_max == 0 {
            return Err("records_max is 0, but must be at least 1");
        }
        Ok(())
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl fmt::Debug for ConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bootstrap, group, join_request, options, .. } = self;
        f.debug_struct("ConsumerBuilder")
            .field("servers", bootstrap)
            .field("group", group)
            .field("join_request", join_request)
            .field("options", options)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_builder_settings_are_named_in_the_error() {
        let builder = || Consumer::builder(["a:1"]);
        assert_eq!(builder().validate(), Ok(()));
        assert_eq!(builder().group("g").topics(["t"]).validate(), Ok(()));
        for (invalid, setting) in [
            (builder().topics(["t"]), "group"),
            (builder().group("g").topics(["t"]).pattern("t"), "pattern"),
            (builder().group("g").topics(["t"]).exclude("t"), "exclude"),
            (builder().fetch_bytes(0), "fetch_bytes"),
            (builder().records_max(0), "records_max"),
            (Consumer::builder(Vec::<String>::new()), "server"),
        ] {
            let message = invalid.validate().unwrap_err();
            assert!(message.contains(setting), "{message}");
        }
    }
}
