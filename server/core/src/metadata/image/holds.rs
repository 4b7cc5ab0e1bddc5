//! The holds of mirrors, and the running time by which all holds expire.
//!
//! Invariants:
//! - The state exists only from [`HOLDS_LEVEL`] on.
//! - A hold belongs to an existing topic, which has 1 to `MIRROR_HOLDS_MAX` of them.

use super::Image;
use crate::error::{Error, ErrorKind};
use crate::invariants::{CheckResult, ensure};
use crate::metadata::apply_limits::{IMAGE_BYTES_MAX, NUMBER_BYTES_MAX, UUID_BYTES_MAX};
use crate::metadata::command::{CommandResult, Refusal};
use crate::removal::{Beat, IDLE_MS_MAX, RunningTime};
use protocol::api::{MirrorHolds, MirrorSide};
use protocol::levels::HOLDS_LEVEL;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The codec version that marks a [`HoldChange`] in the log.
pub(in crate::metadata) const HOLD_VERSION: u8 = 6;
/// The maximum number of mirrors that hold one topic. Changing it needs a feature level.
const MIRROR_HOLDS_MAX: usize = 16;

/// The position of one mirror in a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorHold {
    /// The role of this cluster.
    pub side: MirrorSide,
    /// The id of the other cluster.
    pub cluster: Uuid,
    /// The first needed offset of each partition. Later partitions are held from their start.
    pub offsets: Vec<u64>,
    pub renewed_ms: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredHolds {
    running_time: RunningTime,
    /// The holds by the id of their topic.
    mirrors: BTreeMap<Uuid, Vec<MirrorHold>>,
}

/// A change to the holds. Logs store the variants by number, so add new ones at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldChange {
    /// Advances the running time, and forgets the holds that have expired by it.
    Beat(Beat),
    /// Creates or moves the holds of one mirror, all or none.
    Renew { holds: MirrorHolds, at_ms: i64 },
    /// Deletes the holds that name another cluster.
    Release { topics: Vec<Uuid>, cluster: Uuid },
}

impl HoldChange {
    /// Encodes the change as an entry of the metadata log.
    pub fn encode(&self) -> Vec<u8> {
        storage::codec::encode_versioned(HOLD_VERSION, self)
    }
}

impl StoredHolds {
    fn bytes_max(&self) -> usize {
        let holds = self.mirrors.values().flatten();
        let bytes =
            |it: &MirrorHold| 2 * UUID_BYTES_MAX + (4 + it.offsets.len()) * NUMBER_BYTES_MAX;
        self.running_time.numbers() * NUMBER_BYTES_MAX + holds.map(bytes).sum::<usize>()
    }
}

impl Image {
    /// Returns the clock by which holds expire.
    pub fn running_time(&self) -> &RunningTime {
        &self.holds.running_time
    }

    /// Returns the holds of mirrors on the topic with this id.
    pub fn mirror_holds(&self, topic: Uuid) -> &[MirrorHold] {
        self.holds.mirrors.get(&topic).map_or_default(Vec::as_slice)
    }

    /// Returns whether the cluster has holds that can expire, and therefore needs beats.
    pub fn needs_beats(&self) -> bool {
        let has_holders = !self.coordinators.is_empty() || !self.holds.mirrors.is_empty();
        has_holders && self.has_level(HOLDS_LEVEL)
    }

    pub(super) fn change_holds(&mut self, change: HoldChange) -> CommandResult {
        self.require_level(HOLDS_LEVEL, "a hold").map_err(Refusal::Rejected)?;
        let mut changed = StoredHolds::clone(&self.holds);
        match change {
            HoldChange::Beat(beat) => {
                changed.running_time.apply(beat);
                let oldest_ms = changed.running_time.before(IDLE_MS_MAX, beat.at_ms);
                for holds in changed.mirrors.values_mut() {
                    holds.retain(|hold| hold.renewed_ms >= oldest_ms);
                }
            }
            HoldChange::Renew { holds, at_ms } => {
                self.renew(&mut changed, holds, at_ms).map_err(Refusal::Rejected)?;
            }
            HoldChange::Release { topics, cluster } => {
                for topic in topics {
                    changed.mirrors.entry(topic).or_default().retain(|it| it.cluster != cluster);
                }
            }
        }
        changed.mirrors.retain(|_, holds| !holds.is_empty());
        if changed != *self.holds {
            self.holds = Arc::new(changed);
            self.revision += 1;
        }
        Ok(self.revision)
    }

    fn renew(&self, changed: &mut StoredHolds, new: MirrorHolds, at_ms: i64) -> Result<(), Error> {
        let MirrorHolds { side, cluster_id: cluster, topics } = new;
        let refuse = |message: String| Err(Error::new(ErrorKind::PolicyViolation, message));
        for held in topics {
            let id = held.topic_id;
            let unknown = || Error::new(ErrorKind::UnknownTopic, format!("no topic {id}"));
            let (name, topic) = self.topic_of(id).ok_or_else(unknown)?;
            if held.offsets.len() > topic.partitions.len() {
                let message =
                    format!("topic {name} has only {} partitions", topic.partitions.len());
                return Err(Error::new(ErrorKind::UnknownPartition, message));
            }
            let holds = changed.mirrors.entry(id).or_default();
            holds.retain(|hold| (hold.side, hold.cluster) != (side, cluster));
            if holds.len() == MIRROR_HOLDS_MAX {
                return refuse(format!(
                    "{MIRROR_HOLDS_MAX} mirrors hold topic {name}; release one"
                ));
            }
            holds.push(MirrorHold { side, cluster, offsets: held.offsets, renewed_ms: at_ms });
        }
        let growth = changed.bytes_max().saturating_sub(self.holds.bytes_max());
        if growth > 0 && self.encoded_bytes_max() + growth > IMAGE_BYTES_MAX {
            return refuse(format!("the cluster metadata would exceed {IMAGE_BYTES_MAX} bytes"));
        }
        Ok(())
    }

    pub(super) fn remove_holds(&mut self, topic: Uuid) {
        if self.holds.mirrors.contains_key(&topic) {
            Arc::make_mut(&mut self.holds).mirrors.remove(&topic);
        }
    }

    pub(in crate::metadata) fn holds_bytes_max(&self) -> usize {
        self.holds.bytes_max()
    }

    pub(super) fn check_holds(&self) -> CheckResult {
        let is_empty = *self.holds == StoredHolds::default();
        ensure!(is_empty || self.has_level(HOLDS_LEVEL), "holds are stored too early");
        for (topic, holds) in &self.holds.mirrors {
            ensure!(self.topic_of(*topic).is_some(), "the deleted topic {topic} is held");
            let count = holds.len();
            ensure!((1..=MIRROR_HOLDS_MAX).contains(&count), "topic {topic} has {count} holds");
        }
        self.holds.running_time.check_invariants()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::fixtures::{create_topic, topic, topic_id};
    use crate::metadata::{Command, Registration, Software};
    use protocol::api::HeldOffsets;

    fn with_topic() -> (Image, Uuid) {
        let mut image = Image::default();
        let (http, peer) = ("h:1".to_owned(), "h:2".to_owned());
        let broker =
            Registration { id: raft::NodeId(1), disk: Uuid::nil(), http, peer, rack: None };
        image.apply(Command::Register(broker)).unwrap();
        image.apply(Command::Finalize { software: Software::current(HOLDS_LEVEL) }).unwrap();
        image.apply(create_topic(&image, 1, &[1])).unwrap();
        (image, topic_id(1))
    }

    fn apply(image: &mut Image, change: &HoldChange) -> CommandResult {
        let result = image.apply_entry(&change.encode(), |_| Ok(())).unwrap();
        image.check_invariants().unwrap();
        assert_eq!(Image::decode(&image.encode()).unwrap(), *image);
        assert!(image.encode().len() <= image.encoded_bytes_max());
        result
    }

    fn renewal(topic_id: Uuid, cluster: usize, offsets: &[u64]) -> HoldChange {
        let topics = vec![HeldOffsets { topic_id, offsets: offsets.to_vec() }];
        let cluster_id = Uuid::from_u128(cluster.try_into().unwrap());
        let holds = MirrorHolds { side: MirrorSide::Source, cluster_id, topics };
        HoldChange::Renew { holds, at_ms: 0 }
    }

    #[test]
    fn a_hold_ends_with_a_release_its_topic_or_thirty_running_days() {
        let beat = |since_ms, at_ms| HoldChange::Beat(Beat { since_ms, at_ms });
        let (mut held, id) = with_topic();
        apply(&mut held, &renewal(id, 1, &[5])).unwrap();
        apply(&mut held, &beat(0, 0)).unwrap();
        let release =
            |id_of| HoldChange::Release { topics: vec![id], cluster: Uuid::from_u128(id_of) };
        for (change, remaining) in [
            (renewal(id, 1, &[7]), 1),
            (release(2), 1),
            (release(1), 0),
            (beat(0, IDLE_MS_MAX), 1),
            (beat(0, IDLE_MS_MAX + 1), 0),
            (beat(2 * IDLE_MS_MAX, 2 * IDLE_MS_MAX), 1),
        ] {
            let mut image = held.clone();
            apply(&mut image, &change).unwrap();
            assert_eq!(image.mirror_holds(id).len(), remaining, "{change:?}");
        }
        held.apply(Command::DeleteTopic { name: topic(1), id }).unwrap();
        assert_eq!(held.mirror_holds(id), []);
    }

    #[test]
    fn an_invalid_renewal_changes_nothing() {
        let (mut image, id) = with_topic();
        for cluster in 0..MIRROR_HOLDS_MAX {
            apply(&mut image, &renewal(id, cluster, &[5])).unwrap();
        }
        let full = image.clone();
        for change in
            [renewal(Uuid::max(), 0, &[1]), renewal(id, 0, &[1, 1]), renewal(id, 99, &[1])]
        {
            apply(&mut image, &change).unwrap_err();
            assert_eq!(image, full);
        }
    }
}
