//! Micro-operations: the individual sends and polls within an operation, in Jepsen's JSON format.
//!
//! | JSON | meaning |
//! |---|---|
//! | `["send", 3, 1007]` | append value 1007 to key 3; the offset is unknown |
//! | `["send", 3, [41, 1007]]`, `["send", 3, [null, 1007, 99]]` | a send with an optional offset and an optional CRC-32C |
//! | `["poll"]` | read the next records |
//! | `["poll", {"3": [[41, 1007], [42, 1008, 99]]}]` | the records returned for each key, in the order received |

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::{SerializeSeq, SerializeTuple};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An integer that identifies a topic partition. The header maps it to the topic and partition
/// number.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Key(pub u32);

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One record that was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentRecord {
    /// The offset that the broker reported, if any.
    pub offset: Option<u64>,
    /// The record's value, which is unique within its partition.
    pub value: u64,
    /// CRC-32C of its bytes, if the client keeps it.
    pub crc: Option<u32>,
}

/// One record that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRecord {
    /// The offset of the record.
    pub offset: u64,
    /// The value of the record.
    pub value: u64,
    /// CRC-32C of its bytes, if the client keeps it.
    pub crc: Option<u32>,
}

/// The result of a poll: the records of each partition, in the order received.
pub type Polled = BTreeMap<Key, Vec<ReadRecord>>;

/// A record that was read but failed validation, because it is corrupted or was written for another
/// partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvalidRecord {
    /// The partition it was read from.
    pub key: Key,
    /// The offset of the record.
    pub offset: u64,
    /// The reason why validation failed.
    pub why: String,
}

/// One send or one poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Micro {
    /// Append one record to a key.
    Send(Key, SentRecord),
    /// Read the next records. The result is `None` until the poll completes.
    Poll(Option<Polled>),
}

impl Serialize for ReadRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut tuple = serializer.serialize_tuple(if self.crc.is_some() { 3 } else { 2 })?;
        tuple.serialize_element(&self.offset)?;
        tuple.serialize_element(&self.value)?;
        if let Some(crc) = self.crc {
            tuple.serialize_element(&crc)?;
        }
        tuple.end()
    }
}

struct ReadRecordVisitor;

impl<'de> Visitor<'de> for ReadRecordVisitor {
    type Value = ReadRecord;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[offset, value] or [offset, value, crc]")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<ReadRecord, A::Error> {
        let offset = seq.next_element()?.ok_or_else(|| A::Error::invalid_length(0, &self))?;
        let value = seq.next_element()?.ok_or_else(|| A::Error::invalid_length(1, &self))?;
        let crc = seq.next_element()?;
        Ok(ReadRecord { offset, value, crc })
    }
}

impl<'de> Deserialize<'de> for ReadRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ReadRecord, D::Error> {
        deserializer.deserialize_seq(ReadRecordVisitor)
    }
}

impl Serialize for SentRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.offset.is_none() && self.crc.is_none() {
            return serializer.serialize_u64(self.value);
        }
        let mut tuple = serializer.serialize_tuple(if self.crc.is_some() { 3 } else { 2 })?;
        tuple.serialize_element(&self.offset)?;
        tuple.serialize_element(&self.value)?;
        if let Some(crc) = self.crc {
            tuple.serialize_element(&crc)?;
        }
        tuple.end()
    }
}

struct SentRecordVisitor;

impl<'de> Visitor<'de> for SentRecordVisitor {
    type Value = SentRecord;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("value, [offset, value] or [offset, value, crc]")
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<SentRecord, E> {
        Ok(SentRecord { offset: None, value, crc: None })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<SentRecord, A::Error> {
        let offset = seq.next_element()?.ok_or_else(|| A::Error::invalid_length(0, &self))?;
        let value = seq.next_element()?.ok_or_else(|| A::Error::invalid_length(1, &self))?;
        let crc = seq.next_element()?;
        Ok(SentRecord { offset, value, crc })
    }
}

impl<'de> Deserialize<'de> for SentRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SentRecord, D::Error> {
        deserializer.deserialize_any(SentRecordVisitor)
    }
}

impl Serialize for Micro {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Micro::Send(key, sent) => ("send", key, sent).serialize(serializer),
            Micro::Poll(None) => ("poll",).serialize(serializer),
            Micro::Poll(Some(polled)) => {
                let mut seq = serializer.serialize_seq(Some(2))?;
                seq.serialize_element("poll")?;
                seq.serialize_element(polled)?;
                seq.end()
            }
        }
    }
}

struct MicroVisitor;

impl<'de> Visitor<'de> for MicroVisitor {
    type Value = Micro;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"["send", key, value], ["poll"] or ["poll", {key: records}]"#)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Micro, A::Error> {
        let tag: &str = seq.next_element()?.ok_or_else(|| A::Error::invalid_length(0, &self))?;
        match tag {
            "send" => {
                let key = seq.next_element()?.ok_or_else(|| A::Error::invalid_length(1, &self))?;
                let sent = seq.next_element()?.ok_or_else(|| A::Error::invalid_length(2, &self))?;
                Ok(Micro::Send(key, sent))
            }
            "poll" => Ok(Micro::Poll(seq.next_element()?)),
            other => Err(A::Error::unknown_variant(other, &["send", "poll"])),
        }
    }
}

impl<'de> Deserialize<'de> for Micro {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Micro, D::Error> {
        deserializer.deserialize_seq(MicroVisitor)
    }
}
