//! `Last-Event-ID`: the position up to which a client has received a stream.
//!
//! ```text
//!   0:12                  partition 0 up to and including offset 12
//!   0:12,1:-1             also partition 1, which started empty and has delivered nothing yet
//!   orders/0:12,users/3:7 several topics, in a group stream
//! ```

use axum::http::{HeaderMap, HeaderName};
use protocol::{PartitionId, TopicName, TopicPartition};
use server_core::error::{Error, ErrorKind};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::str::FromStr;

/// The header in which an `EventSource` sends its position when it reconnects.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// A stream position: the next offset to deliver in each partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StreamPosition<P>(pub(super) BTreeMap<P, u64>);

/// A topic and partition in a multi-topic event id, such as `orders/0`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EventIdPartition(pub(super) TopicPartition);

impl<P> Default for StreamPosition<P> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<P: Ord + fmt::Display + FromStr> StreamPosition<P> {
    /// Parses the position that a request resumes from. The header takes precedence over the query,
    /// because a reconnecting client sends the header with its original URL.
    pub(super) fn from_request(
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<Option<Self>, Error> {
        last_event_id(headers, query).map(Self::parse).transpose()
    }

    fn parse(text: &str) -> Result<Self, Error> {
        let invalid = |reason: &str| {
            let message = format!("Last-Event-ID {text:?}: {reason}; expected the id of an event");
            Error::new(ErrorKind::InvalidRequest, message)
        };
        let mut offsets = BTreeMap::new();
        for pair in text.split(',') {
            let (partition, next) = pair
                .rsplit_once(':')
                .and_then(|(partition, last)| {
                    Some((partition.parse().ok()?, parse_next_offset(last)?))
                })
                .ok_or_else(|| invalid("not partition:offset"))?;
            if offsets.insert(partition, next).is_some() {
                return Err(invalid("repeats a partition"));
            }
        }
        Ok(Self(offsets))
    }

    /// Returns the text before and after the offset of `partition` in an event id. Together they
    /// form the ids of that partition's next records, with all other partitions unchanged.
    pub(super) fn id_affixes(&self, partition: &P) -> (String, String) {
        let pair = |(key, next): (&P, &u64)| format!("{key}:{}", EventIdOffset(*next));
        let before = self.0.range((Bound::Unbounded, Bound::Excluded(partition))).map(pair);
        let before: Vec<String> = before.chain([format!("{partition}:")]).collect();
        // The empty first element produces the leading comma.
        let after = self.0.range((Bound::Excluded(partition), Bound::Unbounded)).map(pair);
        let after: Vec<String> = std::iter::once(String::new()).chain(after).collect();
        (before.join(","), after.join(","))
    }
}

impl<P: fmt::Display> fmt::Display for StreamPosition<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (partition, next) in &self.0 {
            write!(f, "{separator}{partition}:{}", EventIdOffset(*next))?;
            separator = ",";
        }
        Ok(())
    }
}

impl fmt::Display for EventIdPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0.topic, self.0.partition)
    }
}

impl FromStr for EventIdPartition {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (topic, partition) = text.split_once('/').unwrap_or((text, ""));
        let partition = partition.parse().map_err(|_not_a_number| {
            Error::new(ErrorKind::InvalidRequest, format!("{text:?} is not topic/partition"))
        })?;
        Ok(Self(TopicPartition::new(TopicName::new(topic)?, PartitionId(partition))))
    }
}

/// Formats a next offset as the preceding offset, as event ids require. Offset 0 becomes -1.
struct EventIdOffset(u64);

impl fmt::Display for EventIdOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.checked_sub(1) {
            Some(last) => last.fmt(f),
            None => f.write_str("-1"),
        }
    }
}

/// Returns the event id from the header, or else from the query.
fn last_event_id<'a>(headers: &'a HeaderMap, query: Option<&'a str>) -> Option<&'a str> {
    let header = headers.get(LAST_EVENT_ID).and_then(|value| value.to_str().ok());
    header.filter(|id| !id.is_empty()).or(query).filter(|id| !id.is_empty())
}

/// Parses the last seen offset and returns the offset after it.
fn parse_next_offset(last: &str) -> Option<u64> {
    if last == "-1" {
        return Some(0);
    }
    let is_digits = !last.is_empty() && last.bytes().all(|byte| byte.is_ascii_digit());
    let last: i64 = is_digits.then(|| last.parse().ok()).flatten()?;
    u64::try_from(last).ok()?.checked_add(1).filter(|next| i64::try_from(*next).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_id_round_trips() {
        for id in ["0:12", "0:-1", "0:12,1:9,17:-1", "3:9223372036854775806"] {
            assert_eq!(StreamPosition::<u32>::parse(id).unwrap().to_string(), id);
        }
        let id = "orders/0:12,orders/1:-1,users.x-y/0:7";
        assert_eq!(StreamPosition::<EventIdPartition>::parse(id).unwrap().to_string(), id);
        let position = StreamPosition::<u32>::parse("4:0,2:7").unwrap();
        assert_eq!(position.0, BTreeMap::from([(2, 8), (4, 1)]));
    }

    #[test]
    fn a_malformed_event_id_is_rejected() {
        for id in [
            "",
            ",",
            "0",
            "0:",
            ":1",
            "0:x",
            "-1:0",
            "0:+1",
            "0:-2",
            "0:1,",
            "0:1,0:2",
            "0:9223372036854775807",
        ] {
            assert_eq!(
                StreamPosition::<u32>::parse(id).unwrap_err().kind,
                ErrorKind::InvalidRequest,
                "{id}"
            );
        }
    }

    #[test]
    fn updating_one_partition_in_an_event_id_keeps_the_others() {
        let position = StreamPosition::<u32>::parse("0:1,3:-1,5:2").unwrap();
        for (partition, expected) in
            [(0, "0:9,3:-1,5:2"), (3, "0:1,3:9,5:2"), (5, "0:1,3:-1,5:9"), (4, "0:1,3:-1,4:9,5:2")]
        {
            let (before, after) = position.id_affixes(&partition);
            assert_eq!(format!("{before}9{after}"), expected);
        }
    }

    #[test]
    fn the_last_event_id_header_overrides_the_query_parameter() {
        let mut headers = HeaderMap::new();
        assert_eq!(last_event_id(&headers, Some("0:1")), Some("0:1"));
        headers.insert(LAST_EVENT_ID, "".parse().unwrap());
        assert_eq!(last_event_id(&headers, Some("0:1")), Some("0:1"));
        headers.insert(LAST_EVENT_ID, "0:2".parse().unwrap());
        assert_eq!(last_event_id(&headers, Some("0:1")), Some("0:2"));
        assert_eq!(last_event_id(&HeaderMap::new(), Some("")), None);
    }

    proptest::proptest! {
        #[test]
        fn parsing_an_arbitrary_event_id_never_panics(id in "[0-9:,-]{0,40}") {
            let _result = StreamPosition::<u32>::parse(&id);
        }
    }
}
