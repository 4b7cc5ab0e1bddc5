//! Round-robin over the partitions of a topic: each request's records without a key go to the next one.

use crate::metadata::Image;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use uuid::Uuid;

/// How many turns each topic has had, by topic id.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<BTreeMap<Uuid, u32>>);

impl Turns {
    /// Counts the next turn of a topic. Deleted topics are forgotten once there are as many as topics.
    pub(super) fn next(&self, topic: Uuid, image: &Image) -> u32 {
        let mut turns = self.0.lock();
        if turns.len() > 2 * image.topic_count() {
            let ids: Vec<Uuid> = image.topics().map(|(_, topic)| topic.id).collect();
            turns.retain(|id, _| ids.contains(id));
        }
        let turn = turns.entry(topic).or_default();
        let now = *turn;
        *turn = turn.wrapping_add(1);
        now
    }
}
