//! Positions in a partition's log, in the syntax that `--offset`, `--to` and `--before` share.

use super::{clock, duration};
use client::{Client, Error};
use protocol::{PartitionId, TopicName, timestamp};
use std::ops::Range;
use std::str::FromStr;

/// A position in a log, written as `earliest`, `latest`, `N`, `-N` or `@TIME`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    /// The log start offset.
    Earliest,
    /// The high watermark, after the last record.
    Latest,
    /// An absolute offset.
    Offset(u64),
    /// This many records before the end.
    BeforeEnd(u64),
    /// The first record with a timestamp at or after this one, in milliseconds since the Unix
    /// epoch.
    Since(i64),
    /// The first record with a timestamp at most this many milliseconds in the past.
    Ago(i64),
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "{text:?} is not a position: expected earliest, latest, N, -N, @DATE, @TIME (RFC 3339), \
                 @MS or @-DURATION (such as @-1h)"
            )
        };
        let number = |digits: &str| digits.parse::<u64>().map_err(|_not_a_number| invalid());
        match text {
            "earliest" | "beginning" | "start" | "oldest" => return Ok(Self::Earliest),
            "latest" | "end" => return Ok(Self::Latest),
            _ => {}
        }
        if let Some(distance) = text.strip_prefix("@-") {
            let distance = duration::parse(distance).map_err(|_not_a_duration| invalid())?;
            return i64::try_from(distance.as_millis())
                .map(Self::Ago)
                .map_err(|_too_long| invalid());
        }
        // `s@` is kcat's prefix for a start time.
        if let Some(time) = text.strip_prefix('@').or(text.strip_prefix("s@")) {
            return timestamp::parse(time)
                .map(Self::Since)
                .map_err(|reason| format!("{text:?}: {reason}"));
        }
        match text.strip_prefix('-') {
            Some(distance) => number(distance).map(Self::BeforeEnd),
            None => number(text).map(Self::Offset),
        }
    }
}

impl Position {
    /// Resolves the position to an offset in a partition that has `offsets`. [`Position::Offset`]
    /// is not checked against that range.
    pub(crate) async fn resolve(
        self,
        client: &Client,
        topic: &TopicName,
        partition: PartitionId,
        offsets: Range<u64>,
    ) -> Result<u64, Error> {
        let since = match self {
            Self::Earliest => return Ok(offsets.start),
            Self::Latest => return Ok(offsets.end),
            Self::Offset(offset) => return Ok(offset),
            Self::BeforeEnd(count) => {
                let offset = client.offset_of_last(topic, partition, count).await?;
                return Ok(offset.min(offsets.end).max(offsets.start));
            }
            Self::Since(time) => time,
            Self::Ago(ms) => clock::now_ms().saturating_sub(ms),
        };
        client.offset_at(topic, partition, since).await
    }
}

/// Parses a partition number.
pub(crate) fn parse_partition(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_not_a_number| {
        format!("{text:?} is not a partition number: partitions are numbered from 0")
    })
}

/// Parses a partition number, or -1 for any partition, as Kafka's tools do.
pub(crate) fn parse_partition_or_any(text: &str) -> Result<PartitionChoice, String> {
    match text {
        "-1" => Ok(PartitionChoice::Any),
        _ => parse_partition(text).map(PartitionChoice::One),
    }
}

/// A specific partition, or any partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartitionChoice {
    /// No specific partition.
    Any,
    /// One partition only.
    One(u32),
}

impl PartitionChoice {
    /// Returns the partition number, or `None` for any partition.
    pub(crate) const fn number(self) -> Option<u32> {
        match self {
            Self::Any => None,
            Self::One(partition) => Some(partition),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_position_syntax_is_parsed() {
        for (text, position) in [
            ("earliest", Position::Earliest),
            ("start", Position::Earliest),
            ("latest", Position::Latest),
            ("end", Position::Latest),
            ("42", Position::Offset(42)),
            ("-42", Position::BeforeEnd(42)),
            ("@1700000000123", Position::Since(1_700_000_000_123)),
            ("@2023-11-14T22:13:20Z", Position::Since(1_700_000_000_000)),
            ("@2020-01-01", Position::Since(1_577_836_800_000)),
            ("@-1h", Position::Ago(3_600_000)),
        ] {
            assert_eq!(text.parse(), Ok(position), "{text}");
        }
        for text in ["", "-", "@", "@-", "newest", "1.5", "@yesterday", "@-1x"] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }

    #[test]
    fn partitions_count_from_0() {
        assert_eq!(parse_partition("7"), Ok(7));
        assert_eq!(parse_partition_or_any("-1"), Ok(PartitionChoice::Any));
        for invalid in ["-1", "-2", "x", "4294967296"] {
            assert!(parse_partition(invalid).unwrap_err().contains("numbered from 0"), "{invalid}");
        }
        assert!(parse_partition_or_any("-2").is_err());
    }
}
