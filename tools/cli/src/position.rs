//! Positions in a partition's log, in the syntax that `--offset`, `--to` and `--before` share.

use super::exit::Exit;
use super::failure::Failure;
use super::{clock, duration};
use client::ResetTo;
use client::{Client, Error};
use protocol::{PartitionId, TopicName, timestamp};
use std::ops::Range;
use std::str::FromStr;

/// The numbers that are times in milliseconds between 2001 and 2096.
const LIKELY_TIMES: Range<u64> = 1_000_000_000_000..4_000_000_000_000;

/// A position in a log, written as `earliest`, `latest`, `N`, `-N` or `@TIME`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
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
            // A date cannot be an offset, so a printed time needs no prefix.
            None if text.contains('-') => timestamp::parse(text)
                .map(Self::Since)
                .map_err(|reason| format!("{text:?}: {reason}")),
            None => number(text).map(Self::Offset),
        }
    }
}

impl Position {
    /// Replaces a time before now by the time that it means now, so that all partitions agree.
    pub fn fixed(self) -> Self {
        self.time_ms().map_or(self, Self::Since)
    }

    /// Returns the time in milliseconds since the Unix epoch, if the position is one.
    pub fn time_ms(self) -> Option<i64> {
        match self {
            Self::Since(time) => Some(time),
            Self::Ago(ms) => Some(clock::now_ms().saturating_sub(ms)),
            Self::Earliest | Self::Latest | Self::Offset(_) | Self::BeforeEnd(_) => None,
        }
    }

    /// Rejects an offset beyond `end` that looks like a pasted timestamp. As a bound of a range, it
    /// would silently select all records or none.
    pub fn check_is_no_time(self, end: u64) -> Result<(), Failure> {
        if let Self::Offset(offset) = self
            && offset > end
            && LIKELY_TIMES.contains(&offset)
        {
            let message = format!(
                "offset {offset} is beyond the end of the log; for a time, write @{offset}"
            );
            return Err(Failure::new(Exit::Usage, message));
        }
        Ok(())
    }

    /// Resolves the end of a range, within `offsets`. A record before a time can follow any number
    /// of later ones, so a time ends at the end of the log, and the reader must filter.
    pub async fn resolve_end(
        self,
        client: &Client,
        topic: &TopicName,
        partition: PartitionId,
        offsets: Range<u64>,
    ) -> Result<u64, Error> {
        let end = if self.time_ms().is_some() { Self::Latest } else { self };
        Ok(end.resolve(client, topic, partition, offsets.clone()).await?.min(offsets.end))
    }

    /// Returns whether a range that ends at this position would go on after `end`, if the readable
    /// records did.
    pub const fn reaches_beyond(self, end: u64) -> bool {
        match self {
            Self::Offset(offset) => offset > end,
            Self::Latest | Self::Since(_) | Self::Ago(_) => true,
            Self::Earliest | Self::BeforeEnd(_) => false,
        }
    }

    /// Resolves the position to an offset in a partition that has `offsets`. [`Position::Offset`]
    /// is not checked against that range.
    pub async fn resolve(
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

/// Rejects a range that ends before it starts, which is more likely a mistake than a question.
pub fn check_range(start: Position, end: Position) -> Result<(), Failure> {
    let is_reversed = match (start, end) {
        (Position::Offset(start), Position::Offset(end)) => end < start,
        _ => start.time_ms().zip(end.time_ms()).is_some_and(|(start, end)| end < start),
    };
    if is_reversed {
        return Err(Failure::new(Exit::Usage, "--until is before --offset"));
    }
    Ok(())
}

/// Parses a partition number.
pub fn parse_partition(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_not_a_number| {
        format!("{text:?} is not a partition number: partitions are numbered from 0")
    })
}

/// Parses a partition number, or -1 for any partition, as Kafka's tools do.
pub fn parse_partition_or_any(text: &str) -> Result<PartitionChoice, String> {
    match text {
        "-1" => Ok(PartitionChoice::Any),
        _ => parse_partition(text).map(PartitionChoice::One),
    }
}

/// A specific partition, or any partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionChoice {
    /// No specific partition.
    Any,
    /// One partition only.
    One(u32),
}

impl PartitionChoice {
    /// Returns the partition number, or `None` for any partition.
    pub const fn number(self) -> Option<u32> {
        match self {
            Self::Any => None,
            Self::One(partition) => Some(partition),
        }
    }
}

impl From<Position> for ResetTo {
    fn from(position: Position) -> Self {
        match position {
            Position::Earliest => Self::Earliest,
            Position::Latest => Self::Latest,
            Position::Offset(offset) => Self::Offset(offset),
            Position::BeforeEnd(records) => Self::Last(records),
            Position::Since(ms) => Self::Timestamp(ms),
            Position::Ago(ms) => Self::Timestamp(clock::now_ms().saturating_sub(ms)),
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
            ("2023-11-14T22:13:20Z", Position::Since(1_700_000_000_000)),
            ("@-1h", Position::Ago(3_600_000)),
        ] {
            assert_eq!(text.parse(), Ok(position), "{text}");
        }
        for text in ["", "-", "@", "@-", "newest", "1.5", "@yesterday", "@-1x"] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_timestamp_is_not_taken_for_an_offset_beyond_the_end() {
        let time = 1_700_000_000_000;
        for (position, end, is_accepted) in [
            (Position::Offset(time), 8, false),
            (Position::Offset(time), time, true),
            (Position::Offset(1000), 8, true),
            (Position::Offset(u64::MAX), 8, true),
            (Position::Since(time.cast_signed()), 8, true),
        ] {
            assert_eq!(position.check_is_no_time(end).is_ok(), is_accepted, "{position:?} {end}");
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
