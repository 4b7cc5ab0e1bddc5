//! Decides which positions in a client's last event id a group stream resumes from.
//!
//! A position acknowledges the records before it. It does not if its topic was recreated, or if
//! the partition's offset was [reset](server_core::coordinator::resets) after the event.

use crate::auth::RequestPrincipal;
use crate::native::event_id::EventId;
use crate::records::{Incarnation, recreated};
use crate::state::HttpState;
use protocol::{PartitionId, TopicName, TopicPartition};
use server_core::coordinator::resets::ResetMark;
use server_core::error::{Error, ErrorKind};
use server_core::security::ResourceKind;
use std::collections::BTreeMap;

/// The next offset to deliver in each partition.
pub(super) type Positions = BTreeMap<TopicPartition, u64>;
/// The topics that positions belong to.
pub(super) type Topics = BTreeMap<TopicName, Incarnation>;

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

/// Returns the id of an event whose positions follow `reset`.
pub(super) fn event_id<'a>(
    positions: impl IntoIterator<Item = (&'a TopicPartition, &'a u64)>,
    topics: &Topics,
    reset: Option<ResetMark>,
) -> EventId {
    let mut id = EventId::default();
    for (at, next) in positions {
        let position = id.topics.entry(at.topic.to_string()).or_default();
        position.tag = topics.get(&at.topic).map(|topic| topic.tag());
        position.next.insert(at.partition.0, *next);
        id.reset = id.reset.or(position.tag.and(reset));
    }
    id
}
