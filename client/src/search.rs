//! Searches a topic on the brokers, which return only the matching records.
//!
//! A search covers a fixed range of offsets in each partition, and may take many requests. Each
//! request continues from the offsets that the previous one reached, so every match is returned
//! once even if a response is cut off.

use super::consumer::Record;
use super::json_record::JsonRecord;
use super::line_stream::{LINE_BYTES_MAX, Lines, stream_error};
use super::{Backoff, Call, Client, Error, NoResponse};
use futures::StreamExt as _;
use protocol::path::segment;
use protocol::{PartitionId, TopicName, timestamp};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use tokio::time::{sleep, timeout};
use tokio_util::codec::LinesCodecError;

/// The maximum number of partitions in one request, which bounds the length of its URL.
const REQUEST_PARTITIONS_MAX: usize = 100;
/// The number of matches after which a broker ends a response.
const REQUEST_MATCHES_MAX: u64 = 10_000;

/// The conditions of a search. A record matches if it meets all conditions that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SearchFilter {
    /// Text that the key or the value must contain. The comparison is case-sensitive, except after
    /// [`Search::ignore_case`].
    pub contains: Option<String>,
    /// The exact key.
    pub key: Option<String>,
    /// A header as `name=value`, or only a name to match any value.
    pub header: Option<String>,
    /// A field of a JSON value, as a JSON pointer (RFC 6901) and the expected value:
    /// `/customer/id=17`.
    pub json: Option<String>,
    /// Whether the conditions apply to the decoded JSON of records that name a schema in the
    /// brokers' schema registry. Matches are still returned with their original bytes, and
    /// [`Search::key_schema`] and [`Search::value_schema`] have their JSON.
    pub decode: bool,
}

/// A result of [`Search::next`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SearchEvent {
    /// A record that matches the filter.
    Match(Record),
    /// The broker has scanned another page of records.
    Progress {
        /// The number of offsets that remain to be scanned.
        remaining: u64,
    },
}

/// A running search, created by [`Client::search`]. Dropping it stops the scan.
pub struct Search {
    client: Client,
    topic: TopicName,
    filter: SearchFilter,
    ignores_case: bool,
    since_ms: Option<i64>,
    until_ms: Option<i64>,
    /// The offsets that remain to be scanned. The start of a range passes its end if the broker
    /// scans further.
    ranges: BTreeMap<PartitionId, Range<u64>>,
    response: Option<SearchResponse>,
    undecoded_records: u64,
    last_match: Decodings,
}

/// The `key_schema` and `value_schema` of a record line.
#[derive(Default)]
struct Decodings {
    key: Option<Box<RawValue>>,
    value: Option<Box<RawValue>>,
}

/// A response that is being read.
struct SearchResponse {
    broker: String,
    /// The partitions of the request.
    partitions: Vec<PartitionId>,
    /// The count in the last progress line.
    undecoded_records: u64,
    lines: Lines,
}

impl Client {
    /// Starts a search of the given offsets in partitions of a topic. The first request is sent by
    /// [`Search::next`].
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let data = tempfile::tempdir()?;
    /// # let server = server::Server::start_alone(data.path()).await?;
    /// # let address = server.http_address().to_string();
    /// # let client = client::Client::new(&[address.clone()], std::time::Duration::from_secs(10));
    /// # let orders = client::TopicName::new("orders")?;
    /// # client.create(&orders, &client::NewTopic::default()).await?;
    /// # let producer = client::Producer::builder([address]).build()?;
    /// # producer.send("orders", "ada", "green tea").await?;
    /// # producer.close().await?;
    /// use client::{PartitionId, SearchEvent, SearchFilter};
    ///
    /// let log = client.log_offsets(&orders, PartitionId(0)).await?;
    /// let filter = SearchFilter { contains: Some("tea".to_owned()), ..SearchFilter::default() };
    /// let offsets = [(PartitionId(0), log.readable(client.isolation()))];
    /// let mut search = client.search(&orders, filter, offsets);
    /// let mut values = Vec::new();
    /// while let Some(event) = search.next().await? {
    ///     if let SearchEvent::Match(record) = event {
    ///         values.push(record.text().into_owned());
    ///     }
    /// }
    /// assert_eq!(values, ["green tea"]);
    /// # server.shutdown().await?;
    /// # Ok(()) }
    /// ```
    pub fn search(
        &self,
        topic: &TopicName,
        filter: SearchFilter,
        offsets: impl IntoIterator<Item = (PartitionId, Range<u64>)>,
    ) -> Search {
        let ranges = offsets.into_iter().collect();
        Search {
            client: self.clone(),
            topic: topic.clone(),
            filter,
            ignores_case: false,
            since_ms: None,
            until_ms: None,
            ranges,
            response: None,
            undecoded_records: 0,
            last_match: Decodings::default(),
        }
    }
}

impl Search {
    /// Ignores case in the text, the key, and the values of the header and the JSON field.
    #[must_use]
    pub fn ignore_case(mut self) -> Self {
        self.ignores_case = true;
        self.response = None;
        self
    }

    /// Matches only records whose timestamp is at least `since_ms` and less than `until_ms`. Both
    /// are in milliseconds since the Unix epoch.
    #[must_use]
    pub fn between(mut self, since_ms: Option<i64>, until_ms: Option<i64>) -> Self {
        self.since_ms = since_ms;
        self.until_ms = until_ms;
        self.response = None;
        self
    }

    /// Returns the partitions that have offsets left to scan.
    pub fn unfinished(&self) -> Vec<PartitionId> {
        let unfinished = self.ranges.iter().filter(|(_, range)| !range.is_empty());
        unfinished.map(|(partition, _)| *partition).collect()
    }

    /// Gives up the rest of a partition, so that one without a leader does not stop the others.
    pub fn skip(&mut self, partition: PartitionId) {
        self.ranges.remove(&partition);
        self.response = None;
    }

    /// Returns the next match or progress report, or `None` when all offsets have been scanned. The
    /// matches of a partition are in offset order.
    ///
    /// # Errors
    /// Fails if a broker rejects the search, or if it makes no progress within the client's
    /// timeout. Calling this method again resumes the search.
    pub async fn next(&mut self) -> Result<Option<SearchEvent>, Error> {
        let limit = self.client.timeout();
        let mut last_error = None;
        let attempts = async {
            let mut backoff = Backoff::default();
            loop {
                match self.attempt().await {
                    Err(error) if error.is_transient() => {
                        let delay = backoff.next(error.retry_after());
                        last_error = Some(error);
                        sleep(delay).await;
                    }
                    result => return result,
                }
            }
        };
        let result = timeout(limit, attempts).await;
        result.unwrap_or_else(|_elapsed| {
            let topic = &self.topic;
            let reason = format!(
                "the search of topic {topic} made no progress for {limit:?}; a partition may have no leader"
            );
            Err(last_error.unwrap_or(Error::Lost(NoResponse::timed_out(reason))))
        })
    }

    /// Returns the number of scanned records that name a schema but could not be decoded. See
    /// [`SearchFilter::decode`].
    pub fn undecoded_records(&self) -> u64 {
        self.undecoded_records
    }

    /// Returns the HTTP API's `key_schema` of the last match, with its decoded key or the reason
    /// why it has none. See [`SearchFilter::decode`].
    pub fn key_schema(&self) -> Option<&RawValue> {
        self.last_match.key.as_deref()
    }

    /// Returns the `value_schema` of the last match, as [`Search::key_schema`] does for its key.
    pub fn value_schema(&self) -> Option<&RawValue> {
        self.last_match.value.as_deref()
    }

    /// Returns the next event from one broker. After a failure that is specific to it, another
    /// broker is preferred.
    async fn attempt(&mut self) -> Result<Option<SearchEvent>, Error> {
        let client = self.client.clone();
        let brokers = self.client.broker_order(None);
        let current = self.response.as_ref().map(|response| &response.broker);
        let Some(broker) = current.or(brokers.first()).cloned() else {
            return Err(Error::Invalid("no broker address was given".to_owned()));
        };
        let result = tokio::select! {
            result = self.read_event(&broker) => result,
            () = client.wait_until_hung(&broker), if brokers.len() > 1 => {
                Err(Error::Lost(NoResponse::timed_out(format!("{broker} does not respond"))))
            }
        };
        if result.as_ref().is_err_and(Error::is_broker_specific) {
            client.demote(&broker);
        }
        result
    }

    /// Reads lines up to the next event, and sends a new request whenever a response has ended.
    async fn read_event(&mut self, broker: &str) -> Result<Option<SearchEvent>, Error> {
        loop {
            // An error drops the response, so that the next call sends a new request.
            let mut response = match self.response.take() {
                Some(response) => response,
                None if self.ranges.values().all(Range::is_empty) => return Ok(None),
                None => self.request(broker).await?,
            };
            match response.next_line().await? {
                Line::Record(line, decodings) => {
                    self.response = Some(response);
                    if let Some(record) = self.accept(line)? {
                        self.last_match = decodings;
                        return Ok(Some(SearchEvent::Match(record)));
                    }
                }
                Line::Progress(progress) => {
                    self.undecoded_records +=
                        progress.undecoded_records.saturating_sub(response.undecoded_records);
                    response.undecoded_records = progress.undecoded_records;
                    if self.advance(&progress, &response.partitions)? {
                        self.response = Some(response);
                    }
                    let ranges = self.ranges.values();
                    let left = ranges.map(|range| range.end.saturating_sub(range.start));
                    let remaining = left.fold(0, u64::saturating_add);
                    return Ok(Some(SearchEvent::Progress { remaining }));
                }
            }
        }
    }

    /// Requests a scan of the first partitions that are not finished.
    async fn request(&mut self, broker: &str) -> Result<SearchResponse, Error> {
        let unfinished = self.ranges.iter().filter(|(_, range)| !range.is_empty());
        let (partitions, offsets): (Vec<PartitionId>, Vec<String>) = unfinished
            .take(REQUEST_PARTITIONS_MAX)
            .map(|(partition, range)| (*partition, format!("{partition}:{}", range.start)))
            .unzip();
        let SearchFilter { contains, key, header, json, decode } = &self.filter;
        let [since, until] = [self.since_ms, self.until_ms].map(|ms| ms.map(timestamp::to_text));
        let conditions = [
            ("contains", contains),
            ("key", key),
            ("header", header),
            ("json", json),
            ("since", &since),
            ("until", &until),
        ];
        let query: Vec<String> = conditions
            .into_iter()
            .filter_map(|(name, value)| Some(format!("{name}={}", segment(value.as_ref()?))))
            .chain(decode.then(|| "decode=schema".to_owned()))
            .chain(self.ignores_case.then(|| "ignore_case=true".to_owned()))
            .chain([format!("max_found={REQUEST_MATCHES_MAX}&offsets={}", offsets.join(","))])
            .collect();
        let isolation = self.client.isolation_parameter();
        let target = format!("/v1/topics/{}/search?{}{isolation}", self.topic, query.join("&"));
        let call = Call::get(target).accept("application/x-ndjson");
        let lines = self.client.open_lines(broker, &call).await?;
        Ok(SearchResponse { broker: broker.to_owned(), partitions, undecoded_records: 0, lines })
    }

    /// Advances past a matching record and returns it, unless it is outside the remaining range of
    /// its partition.
    fn accept(&mut self, line: JsonRecord) -> Result<Option<Record>, Error> {
        let partition = PartitionId(line.partition);
        let Some(range) = self.ranges.get_mut(&partition).filter(|it| it.contains(&line.offset))
        else {
            return Ok(None);
        };
        let record = line.into_record(self.topic.clone())?;
        range.start = record.offset + 1;
        Ok(Some(record))
    }

    /// Applies a progress line of a request for `partitions`. Returns whether the rest of the
    /// response is useful.
    fn advance(
        &mut self,
        progress: &ProgressLine,
        partitions: &[PartitionId],
    ) -> Result<bool, Error> {
        // The broker scans up to the end of the log, which may be far beyond the end of a range.
        let mut is_past_range = false;
        for pair in progress.offsets.split(',') {
            let parsed = pair.split_once(':').and_then(|(partition, next)| {
                Some((PartitionId(partition.parse().ok()?), next.parse::<u64>().ok()?))
            });
            let (partition, next) = parsed.ok_or_else(|| {
                Error::Unreadable(format!("search position {pair:?} is not PARTITION:OFFSET"))
            })?;
            if let Some(range) = self.ranges.get_mut(&partition) {
                is_past_range |= range.is_empty() && next > range.start;
                range.start = range.start.max(next);
            }
        }
        if progress.end == Some(End::All) {
            self.ranges.retain(|partition, _| !partitions.contains(partition));
        }
        let is_unfinished = |partition| self.ranges.get(partition).is_some_and(|it| !it.is_empty());
        Ok(progress.end.is_none() && !is_past_range && partitions.iter().any(is_unfinished))
    }
}

impl fmt::Debug for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, filter, ranges, .. } = self;
        f.debug_struct("Search")
            .field("topic", topic)
            .field("filter", filter)
            .field("ranges", ranges)
            .finish_non_exhaustive()
    }
}

impl SearchResponse {
    /// Returns the next line that is not a heartbeat. A complete response ends with a progress line
    /// or an error.
    async fn next_line(&mut self) -> Result<Line, Error> {
        loop {
            match self.lines.next().await {
                Some(Ok(line)) if line.is_empty() => {}
                Some(Ok(line)) => return Line::parse(&line),
                Some(Err(LinesCodecError::MaxLineLengthExceeded)) => {
                    let reason =
                        format!("a matching record exceeds {LINE_BYTES_MAX} bytes as JSON");
                    return Err(Error::Unreadable(reason));
                }
                Some(Err(LinesCodecError::Io(_))) | None => {
                    let reason = format!("{}: the search response was cut off", self.broker);
                    return Err(Error::Lost(reason.into()));
                }
            }
        }
    }
}

/// A line of a response.
enum Line {
    Record(JsonRecord, Decodings),
    Progress(ProgressLine),
}

impl Line {
    /// Parses a line. An error line becomes the error that it describes.
    fn parse(line: &str) -> Result<Self, Error> {
        /// The fields that identify the kind of a line, and those that only a search adds to a
        /// record.
        #[derive(Deserialize)]
        struct Kind {
            error_code: Option<u32>,
            offset: Option<u64>,
            key_schema: Option<Box<RawValue>>,
            value_schema: Option<Box<RawValue>>,
        }
        fn json<T: DeserializeOwned>(line: &str) -> Result<T, Error> {
            serde_json::from_str(line)
                .map_err(|error| Error::Unreadable(format!("search response: {error}")))
        }
        match json(line)? {
            Kind { error_code: Some(_), .. } => Err(stream_error(json(line)?)),
            Kind { offset: Some(_), key_schema: key, value_schema: value, .. } => {
                Ok(Self::Record(json(line)?, Decodings { key, value }))
            }
            Kind { .. } => json(line).map(Self::Progress),
        }
    }
}

#[derive(Deserialize)]
struct ProgressLine {
    /// The next offset of each partition, as `partition:offset,…`.
    offsets: String,
    #[serde(default)]
    undecoded_records: u64,
    /// Why the response ends; present only in its last line.
    end: Option<End>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum End {
    /// All requested offsets were searched.
    All,
    /// The search has reached a limit of the request.
    #[serde(other)]
    Limit,
}
