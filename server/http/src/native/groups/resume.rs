//! Decides which positions in a client's last event id a group stream resumes from.
//!
//! A position acknowledges the records before it. It does not if its topic was recreated, or if
//! someone has committed or reset the partition's offset since the event was sent.

use crate::auth::RequestPrincipal;
use crate::native::event_id::EventId;
use crate::records::{Incarnation, recreated};
use crate::state::HttpState;
use protocol::{PartitionId, TopicName, TopicPartition};
use server_core::coordinator::GroupName;
use server_core::error::{Error, ErrorKind};
use server_core::security::ResourceKind;
use std::collections::BTreeMap;

/// The next offset to deliver in each partition.
pub(super) type Positions = BTreeMap<TopicPartition, u64>;
/// The topics that positions belong to.
pub(super) type Topics = BTreeMap<TopicName, Incarnation>;

/// Returns the metadata of a commit that a stream makes by itself.
pub(super) fn commit_metadata(offset: u64, opened_ms: i64) -> String {
    format!("{}{opened_ms}", metadata_prefix(offset))
}

/// The metadata names its offset, because a tool that rewinds a group may keep the metadata.
fn metadata_prefix(offset: u64) -> String {
    format!("offset {offset} of a stream opened at ")
}

/// Returns whether a commit overrules an event. A stream's own commits trail its events, so they
/// count from the time when it was opened.
fn overrules(offset: u64, committed_ms: Option<i64>, metadata: &str, sent_ms: i64) -> bool {
    let opened_ms = metadata.strip_prefix(&metadata_prefix(offset)).and_then(|ms| ms.parse().ok());
    opened_ms.or(committed_ms).is_some_and(|decided_ms| decided_ms > sent_ms)
}

/// Returns the positions of `id` in topics that still exist. A recreated topic is an error, unless
/// the stream `resets` to the first record.
pub(super) fn current_positions(
    state: &HttpState,
    principal: &RequestPrincipal,
    id: &EventId,
    resets: bool,
) -> Result<(Positions, Topics), Error> {
    let (mut positions, mut topics) = (Positions::new(), Topics::new());
    for (name, position) in &id.topics {
        let name = TopicName::new(name).map_err(|_invalid| {
            Error::new(
                ErrorKind::InvalidRequest,
                "Last-Event-ID: expected the id of a group's event",
            )
        })?;
        let topic = Incarnation::of(state, &name).ok();
        match topic.filter(|_| principal.sees(ResourceKind::Topic, name.as_str())) {
            Some(topic) if topic.accepts(position.tag) => {
                for (partition, next) in &position.next {
                    positions
                        .insert(TopicPartition::new(name.clone(), PartitionId(*partition)), *next);
                }
                topics.insert(name, topic);
            }
            Some(_) if !resets => return Err(recreated(&name)),
            Some(_) | None => {}
        }
    }
    Ok((positions, topics))
}

/// Removes the positions that a commit has overruled since `sent_ms`. The stream must be a member
/// already, which prevents further resets.
pub(super) async fn drop_overruled(
    state: &HttpState,
    group: &GroupName,
    positions: &mut Positions,
    sent_ms: i64,
) -> Result<(), Error> {
    let partitions: Vec<_> = positions.keys().cloned().collect();
    let rows =
        state.broker.groups().offsets_with_stability(group, Some(partitions.clone())).await?;
    for (at, (row, _)) in partitions.iter().zip(rows) {
        if let Some(offset) = row.offset
            && overrules(offset, row.committed_at_ms, &row.metadata, sent_ms)
        {
            positions.remove(at);
        }
    }
    Ok(())
}

/// Returns the id of an event that is sent at `sent_ms`.
pub(super) fn event_id<'a>(
    positions: impl IntoIterator<Item = (&'a TopicPartition, &'a u64)>,
    topics: &Topics,
    sent_ms: i64,
) -> EventId {
    let mut id = EventId::default();
    for (at, next) in positions {
        let position = id.topics.entry(at.topic.to_string()).or_default();
        position.tag = topics.get(&at.topic).and_then(|topic| topic.tag());
        position.next.insert(at.partition.0, *next);
        id.sent_ms = id.sent_ms.or(position.tag.map(|_| sent_ms));
    }
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_commit_overrules_an_event_unless_its_stream_made_it() {
        for (committed_ms, metadata, expected) in [
            (None, "", false),
            (Some(90), "", false),
            (Some(110), "", true),
            (Some(110), "offset 7 of a stream opened at 90", false),
            (Some(110), "offset 7 of a stream opened at 105", true),
            (Some(110), "offset 9 of a stream opened at 90", true),
        ] {
            assert_eq!(overrules(7, committed_ms, metadata, 100), expected, "{metadata}");
        }
    }
}
