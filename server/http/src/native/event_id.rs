//! `Last-Event-ID`: the position up to which a client has received a stream.
//!
//! ```text
//!   0:12                        partition 0 up to and including offset 12
//!   0:12,1:-1                   also partition 1, which has delivered nothing yet
//!   orders/0:12,users/3:7       several topics, in a group stream
//!   orders/0:12,1:9@67777b55    two partitions of the topic with this tag
//!   3:12@67777b55.0BAEC         the event's own partition, and many others in packed form
//!   …,~g4vX                     the group's latest reset before the event
//! ```
//!
//! Every event repeats all positions, so that any node can resume after it. The packed form
//! therefore stores the differences between neighbouring partitions, usually in one or two
//! characters. The first three forms are accepted, but no longer sent.

use crate::records::Tag;
use axum::http::{HeaderMap, HeaderName};
use server_core::coordinator::resets::ResetMark;
use server_core::error::{Error, ErrorKind};
use std::collections::BTreeMap;
use std::fmt;

/// The header in which an `EventSource` sends its position when it reconnects.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// The number of a topic's partitions up to which none is packed.
const PLAIN_PARTITIONS_MAX: usize = 4;
/// The digits of packed numbers, lowest digit first. The second half means that another follows.
const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// The maximum length of a packed number, which holds 70 bits.
const DIGITS_MAX: usize = 14;
/// Stands for the offset that differs between the events of one page.
const PLACEHOLDER: char = '#';

/// The content of an event id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct EventId {
    /// The position in each topic. In a stream of a single topic, the name is empty.
    pub(super) topics: BTreeMap<String, TopicPosition>,
    /// In a group stream, the latest reset that the positions follow.
    pub(super) reset: Option<ResetMark>,
}

/// The position of a stream in one topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TopicPosition {
    pub(super) tag: Option<Tag>,
    /// The next offset to deliver in each partition.
    pub(super) next: BTreeMap<u32, u64>,
}

impl EventId {
    /// Parses the position that a request resumes from. The header takes precedence over the query,
    /// because a reconnecting client sends the header with its original URL.
    pub(super) fn from_request(
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<Option<Self>, Error> {
        last_event_id(headers, query).map(Self::parse).transpose()
    }

    fn parse(text: &str) -> Result<Self, Error> {
        Self::parse_items(text).filter(|id| !id.topics.is_empty()).ok_or_else(|| {
            let message = format!("Last-Event-ID {text:?}: expected the id of an event");
            Error::new(ErrorKind::InvalidRequest, message)
        })
    }

    fn parse_items(text: &str) -> Option<Self> {
        let mut id = Self::default();
        let mut topic = "";
        for mut item in text.split(',') {
            if let Some(mark) = item.strip_prefix('~') {
                id.reset = Some(ResetMark(take_number(&mut mark.bytes())?.try_into().ok()?));
                continue;
            }
            (topic, item) = item.split_once('/').unwrap_or((topic, item));
            id.topics.entry(topic.to_owned()).or_default().add_item(item)?;
        }
        Some(id)
    }

    /// Returns the position of a stream of one topic.
    pub(super) fn into_single_topic(mut self) -> Result<TopicPosition, Error> {
        self.topics.remove("").filter(|_| self.topics.is_empty()).ok_or_else(|| {
            Error::new(ErrorKind::InvalidRequest, "Last-Event-ID belongs to the stream of a group")
        })
    }

    /// Returns the text before and after the offset of one of the id's partitions. Together they
    /// form the ids of that partition's next records, with all other partitions unchanged.
    pub(super) fn affixes(&self, topic: &str, partition: u32) -> (String, String) {
        let text = self.render(Some((topic, partition)));
        let (before, after) = text.split_once(PLACEHOLDER).expect("the id has the partition");
        (before.to_owned(), after.to_owned())
    }

    fn render(&self, open: Option<(&str, u32)>) -> String {
        let mut items = Vec::new();
        for (name, position) in &self.topics {
            let open = open.filter(|(topic, _)| topic == name).map(|(_, partition)| partition);
            let prefix = if name.is_empty() { String::new() } else { format!("{name}/") };
            items.push(position.render(&prefix, open));
        }
        if let Some(ResetMark(mark)) = self.reset {
            let mut item = "~".to_owned();
            push_number(&mut item, mark.into());
            items.push(item);
        }
        items.join(",")
    }
}

impl From<TopicPosition> for EventId {
    fn from(position: TopicPosition) -> Self {
        Self { topics: [(String::new(), position)].into(), reset: None }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(None))
    }
}

impl TopicPosition {
    fn render(&self, prefix: &str, open: Option<u32>) -> String {
        let is_plain = self.tag.is_none() || self.next.len() <= PLAIN_PARTITIONS_MAX;
        let mut pairs = Vec::new();
        let mut others = Vec::new();
        for (&partition, &next) in &self.next {
            if open == Some(partition) {
                pairs.push(format!("{partition}:{PLACEHOLDER}"));
            } else if is_plain {
                pairs.push(format!("{partition}:{}", i128::from(next) - 1));
            } else {
                others.push((partition, next));
            }
        }
        match self.tag {
            None => format!("{prefix}{}", pairs.join(&format!(",{prefix}"))),
            Some(tag) if is_plain => format!("{prefix}{}@{tag}", pairs.join(",")),
            Some(tag) => format!("{prefix}{}@{tag}.{}", pairs.join(","), pack(&others)),
        }
    }

    /// Adds `partition:offset`, `@tag` or `@tag.packed`, or the first followed by one of the
    /// others.
    fn add_item(&mut self, item: &str) -> Option<()> {
        let Some((pair, rest)) = item.split_once('@') else { return self.add_pair(item) };
        if !pair.is_empty() {
            self.add_pair(pair)?;
        }
        let (tag, packed) = rest.split_once('.').unwrap_or((rest, ""));
        if self.tag.replace(Tag::parse(tag)?).is_some() {
            return None;
        }
        unpack(packed)?.into_iter().try_for_each(|(partition, next)| self.add(partition, next))
    }

    fn add_pair(&mut self, pair: &str) -> Option<()> {
        let (partition, last) = pair.split_once(':')?;
        self.add(partition.parse().ok()?, parse_next_offset(last)?)
    }

    fn add(&mut self, partition: u32, next: u64) -> Option<()> {
        self.next.insert(partition, next).is_none().then_some(())
    }
}

/// Writes a number for each partition: four times the distance from the previous offset, plus 2 if
/// this one is lower, plus 1 if the number of skipped partitions follows.
fn pack(positions: &[(u32, u64)]) -> String {
    let mut text = String::new();
    let (mut last_partition, mut last_offset) = (-1, 0);
    for &(partition, offset) in positions {
        let skipped = i128::from(partition) - last_partition - 1;
        let step = i128::from(offset) - last_offset;
        push_number(&mut text, 4 * step.abs() + 2 * i128::from(step < 0) + i128::from(skipped > 0));
        if skipped > 0 {
            push_number(&mut text, skipped);
        }
        (last_partition, last_offset) = (partition.into(), offset.into());
    }
    text
}

fn unpack(text: &str) -> Option<Vec<(u32, u64)>> {
    let mut digits = text.bytes().peekable();
    let mut positions = Vec::new();
    let (mut partition, mut offset) = (-1, 0);
    while digits.peek().is_some() {
        let number = take_number(&mut digits)?;
        offset += if number & 2 == 0 { number / 4 } else { -(number / 4) };
        partition += 1 + if number & 1 == 0 { 0 } else { take_number(&mut digits)? };
        let next = u64::try_from(i64::try_from(offset).ok()?).ok()?;
        positions.push((u32::try_from(partition).ok()?, next));
    }
    Some(positions)
}

fn push_number(text: &mut String, mut number: i128) {
    loop {
        let index = number % 32 + if number < 32 { 0 } else { 32 };
        let digit = usize::try_from(index).ok().and_then(|index| DIGITS.get(index));
        text.push(char::from(*digit.expect("the number is not negative")));
        number /= 32;
        if number == 0 {
            return;
        }
    }
}

fn take_number(digits: &mut impl Iterator<Item = u8>) -> Option<i128> {
    let mut number = 0;
    for (place, digit) in digits.take(DIGITS_MAX).enumerate() {
        let index = i128::try_from(DIGITS.iter().position(|it| *it == digit)?).ok()?;
        number += (index % 32) << (5 * place);
        if index < 32 {
            return Some(number);
        }
    }
    None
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
        for id in [
            "0:12",
            "0:-1",
            "0:12,1:9,17:-1",
            "3:9223372036854775806",
            "orders/0:12,orders/1:-1,users.x-y/0:7",
            "orders/0:12,1:-1@0000002a,users.x-y/@0000002b.0BAEGBF,~g4vX",
        ] {
            assert_eq!(EventId::parse(id).unwrap().to_string(), id);
        }
        let next = |id| EventId::parse(id).unwrap().into_single_topic().unwrap().next;
        assert_eq!(next("4:0,2:7"), BTreeMap::from([(2, 8), (4, 1)]));
        assert_eq!(next("@0000002a.0BEGBF"), BTreeMap::from([(0, 13), (1, 14), (2, 13), (8, 13)]));
    }

    #[test]
    fn updating_one_partition_in_an_event_id_keeps_the_others() {
        let id = EventId::parse("0:1,3:-1,5:2").unwrap();
        for (partition, expected) in [(0, "0:9,3:-1,5:2"), (3, "0:1,3:9,5:2"), (5, "0:1,3:-1,5:9")]
        {
            let (before, after) = id.affixes("", partition);
            assert_eq!(format!("{before}9{after}"), expected);
        }
    }

    proptest::proptest! {
        #[test]
        fn a_packed_id_keeps_every_position(
            next in proptest::collection::btree_map(0..4000_u32, 0..1_u64 << 63, 0..20),
            own in 0..4000_u32,
        ) {
            let mut position = TopicPosition { tag: Tag::parse("0000002a"), next };
            position.next.insert(own, 10);
            let id = EventId::from(position);
            let (before, after) = id.affixes("", own);
            assert_eq!(EventId::parse(&format!("{before}9{after}")).unwrap(), id);
        }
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
            "0:1@",
            "0:1@0000002a.A",
            "@0000002a.g",
            "@0000002a.G",
            "0:1@0000002a,1:1@0000002b",
            "~A",
            "0:9223372036854775807",
        ] {
            assert_eq!(EventId::parse(id).unwrap_err().kind, ErrorKind::InvalidRequest, "{id}");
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
        fn parsing_an_arbitrary_event_id_never_panics(id in "(@0000002a[.])?[0-9a-zA-D_:,@/~-]{0,40}") {
            let _result = EventId::parse(&id);
        }
    }
}
