//! The topic that `ottla produce` writes to, and the flags that apply to every record.

use super::header::Header;
use cli::record::ParsedRecord;
use client::producer::NewRecord;
use protocol::partitioner::{Murmur2, Partitioner};
use protocol::{PartitionId, TopicName, canonical};

const MOVED_KEYS_NOTE: &str = "some keys went to other partitions than they came from; if the \
    topics have the same number of partitions, --keep-partitions keeps them where their producers \
    put them";

/// How the partition of a record is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Placement {
    /// By its key. Records without one that came from the same partition stay together, so that
    /// they keep their order.
    ByKey,
    /// It keeps the partition that it came from.
    Source,
    Fixed(u32),
}

pub(super) struct Destination {
    pub(super) topic: TopicName,
    pub(super) partitions: u32,
    pub(super) placement: Placement,
    /// Whether the topic sorts the fields of JSON keys.
    pub(super) sorts_keys: bool,
    pub(super) headers: Vec<Header>,
}

impl Destination {
    /// Gives a line's key its stored form, and checks its partition. Returns a note for the user,
    /// or an error that completes a sentence which starts with the line number.
    pub(super) fn prepare(
        &self,
        line: &mut ParsedRecord<'_>,
    ) -> Result<Option<&'static str>, String> {
        let json_key = line.key.as_deref().filter(|_| self.sorts_keys && line.has_json_key);
        if let Some(sorted) = json_key.and_then(canonical::sort_fields) {
            line.key = Some(sorted.into());
        }
        match (self.placement, line.partition, &line.key) {
            (Placement::Source, None, _) => {
                Err("has no partition for --keep-partitions".to_owned())
            }
            (Placement::Source, Some(source), _) if source >= self.partitions => Err(format!(
                "came from partition {source}, which topic {} does not have",
                self.topic
            )),
            (Placement::ByKey, Some(source), Some(key)) => {
                Ok((Murmur2.partition(key, self.partitions).0 != source).then_some(MOVED_KEYS_NOTE))
            }
            (Placement::ByKey | Placement::Source | Placement::Fixed(_), ..) => Ok(None),
        }
    }

    /// Returns the record to send for a prepared line. `now` is the timestamp for a line that has
    /// none.
    pub(super) fn record<'a>(&'a self, line: &'a ParsedRecord<'_>, now: i64) -> NewRecord<'a> {
        let partition = match self.placement {
            Placement::ByKey => {
                line.partition.filter(|_| line.key.is_none()).map(|it| it % self.partitions)
            }
            Placement::Source => line.partition,
            Placement::Fixed(partition) => Some(partition),
        };
        let mut headers = Vec::new();
        for (name, value) in &line.headers {
            headers.push((name.as_ref(), value.as_deref()));
        }
        for header in &self.headers {
            headers.push((header.name.as_str(), Some(header.value.as_bytes())));
        }
        NewRecord {
            topic: self.topic.as_str(),
            partition: partition.map(PartitionId),
            timestamp: Some(line.timestamp.unwrap_or(now)),
            key: line.key.as_deref(),
            value: line.value.as_deref(),
            headers,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_keeps_its_partition_on_request_and_a_moved_key_is_reported() {
        let key = Some(&b"key"[..]);
        let home = Murmur2.partition(b"key", 3).0;
        let elsewhere = (home + 1) % 3;
        for (placement, key, source, expected) in [
            (Placement::ByKey, None, Some(5), Some((Some(2), false))),
            (Placement::ByKey, None, None, Some((None, false))),
            (Placement::ByKey, key, Some(home), Some((None, false))),
            (Placement::ByKey, key, Some(elsewhere), Some((None, true))),
            (Placement::Fixed(0), key, Some(5), Some((Some(0), false))),
            (Placement::Source, key, Some(elsewhere), Some((Some(elsewhere), false))),
            (Placement::Source, key, Some(3), None),
            (Placement::Source, key, None, None),
        ] {
            let topic = TopicName::new("t").unwrap();
            let destination = Destination {
                topic,
                partitions: 3,
                placement,
                sorts_keys: true,
                headers: Vec::new(),
            };
            let mut line = ParsedRecord {
                key: key.map(Into::into),
                partition: source,
                ..ParsedRecord::default()
            };
            let note = destination.prepare(&mut line).ok();
            let partition = destination.record(&line, 0).partition.map(|id| id.0);
            assert_eq!(
                note.map(|it| (partition, it.is_some())),
                expected,
                "{placement:?} {source:?}"
            );
        }
    }
}
