//! The origins of topics that are copies: which log each one copies, and who may write to it.
//!
//! ```text
//!              claim                 release
//!   no origin ───────▶ Claimed ◀───────────────▶ Released
//!                         │          claim           │
//!                         │ another writer, once     │ another writer
//!                         ▼ the session has expired  │
//!                      Written ◀─────────────────────┘
//! ```
//!
//! A promotion ends every state, and a new claim is possible in every state.

use super::apply_limits::{NUMBER_BYTES_MAX, ORIGIN_BYTES_MAX};
use crate::error::{Error, ErrorKind};
use protocol::api::{CopyKind, CopyState, EpochStart, OriginView};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The leader epochs of a source, by partition.
pub type Epochs = BTreeMap<u32, Vec<EpochStart>>;

/// The source of a copy, and the session that claimed it last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The command that claimed the topic.
    pub kind: CopyKind,
    /// Who may write to the topic.
    pub state: CopyState,
    /// The session of that command.
    pub session: Uuid,
    /// The time without a heartbeat after which the session has expired.
    pub session_timeout_ms: u32,
    /// The id of the source cluster.
    pub source_cluster: Uuid,
    /// The id of the source topic.
    pub source_topic: Uuid,
    /// The source's leader epochs around the end of each partition.
    pub epochs: Epochs,
}

/// A change of origins. Topics are identified by id. Logs store the variants by number, so add new
/// ones at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OriginChange {
    /// Replaces a topic's origin, unless its session or its state changed since the proposer
    /// checked them.
    Claim {
        /// The topic to claim.
        topic: Uuid,
        /// The session and the state that the proposer saw.
        expected: Option<(Uuid, CopyState)>,
        /// The new origin.
        origin: Origin,
    },
    /// Replaces the epochs of some partitions.
    RecordEpochs {
        /// The claimed topic.
        topic: Uuid,
        /// The session that must hold the claim.
        session: Uuid,
        /// The new epochs.
        epochs: Epochs,
    },
    /// Ends all claims of a session.
    Release {
        /// The session that ends.
        session: Uuid,
    },
    /// Admits other writers to a topic whose session was released or has expired.
    AdmitWriters {
        /// The topic to open.
        topic: Uuid,
        /// The session that the proposer found to have ended.
        session: Uuid,
    },
    /// Admits other writers permanently: a mirror does not claim these topics again.
    Promote {
        /// The topics to open.
        topics: Vec<Uuid>,
    },
}

/// The origins of all copies, by topic id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origins(BTreeMap<Uuid, Arc<Origin>>);

impl Origin {
    /// Returns whether the controller must admit a writer before it appends.
    pub fn is_guarded(&self) -> bool {
        matches!(self.state, CopyState::Claimed | CopyState::Released)
    }

    /// Returns whether `session` holds the claim.
    pub fn is_claimed_by(&self, session: Uuid) -> bool {
        self.state == CopyState::Claimed && self.session == session
    }

    /// Returns the origin without its session, which authorizes heartbeats and must stay private.
    pub fn view(&self) -> OriginView {
        OriginView {
            kind: self.kind,
            state: self.state,
            source_cluster_id: self.source_cluster,
            source_topic_id: self.source_topic,
            epochs: self.epochs.clone(),
        }
    }

    pub(super) fn bytes_max(&self) -> usize {
        ORIGIN_BYTES_MAX + epochs_bytes_max(&self.epochs)
    }
}

fn epochs_bytes_max(epochs: &Epochs) -> usize {
    epochs.values().map(|starts| 2 * (1 + starts.len()) * NUMBER_BYTES_MAX).sum()
}

impl OriginChange {
    /// Returns by how many bytes the change can grow the metadata.
    pub(super) fn growth(&self) -> usize {
        match self {
            Self::Claim { origin, .. } => origin.bytes_max(),
            Self::RecordEpochs { epochs, .. } => epochs_bytes_max(epochs),
            Self::Release { .. } | Self::AdmitWriters { .. } | Self::Promote { .. } => 0,
        }
    }
}

impl Origins {
    /// Returns the origin of the topic with this id.
    pub fn get(&self, topic: Uuid) -> Option<&Origin> {
        self.0.get(&topic).map(Arc::as_ref)
    }

    /// Returns every origin with the id of its topic.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, &Origin)> {
        self.0.iter().map(|(topic, origin)| (*topic, origin.as_ref()))
    }

    /// Returns whether no topic is a copy.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.0.values().map(|origin| origin.bytes_max()).sum()
    }

    pub(super) fn insert(&mut self, topic: Uuid, origin: Origin) {
        self.0.insert(topic, Arc::new(origin));
    }

    pub(super) fn remove(&mut self, topic: Uuid) {
        self.0.remove(&topic);
    }

    /// Applies a change and returns whether anything changed. `exists` returns whether a topic id
    /// is in use.
    pub(super) fn apply(
        &mut self,
        change: OriginChange,
        exists: impl Fn(Uuid) -> bool,
    ) -> Result<bool, Error> {
        let conflict = |message: &str| Err(Error::new(ErrorKind::IllegalState, message));
        match change {
            OriginChange::Claim { topic, .. } if !exists(topic) => {
                Err(Error::new(ErrorKind::UnknownTopic, "the topic was deleted"))
            }
            OriginChange::Claim { topic, expected, origin } => match self.get(topic) {
                Some(current) if *current == origin => Ok(false),
                current if current.map(|it| (it.session, it.state)) != expected => {
                    conflict("another writer or mirror reached the topic first")
                }
                _ => {
                    self.insert(topic, origin);
                    Ok(true)
                }
            },
            OriginChange::RecordEpochs { topic, session, epochs } => {
                let origin = self.0.get_mut(&topic).filter(|origin| origin.is_claimed_by(session));
                let Some(origin) = origin else {
                    return conflict("this session no longer holds the claim on the topic");
                };
                Arc::make_mut(origin).epochs.extend(epochs);
                Ok(true)
            }
            OriginChange::Release { session } => {
                let claimed = self.0.values_mut().filter(|origin| origin.is_claimed_by(session));
                Ok(claimed.map(|it| Arc::make_mut(it).state = CopyState::Released).count() > 0)
            }
            OriginChange::AdmitWriters { topic, session } => {
                match self.get(topic).filter(|origin| origin.is_guarded()) {
                    Some(origin) if origin.session != session => {
                        Err(Error::new(ErrorKind::NotReady, "the topic was claimed again"))
                    }
                    Some(_) => Ok(self.admit_writers(topic, CopyState::Written)),
                    None => Ok(false),
                }
            }
            OriginChange::Promote { topics } => {
                let promoted =
                    topics.into_iter().filter(|id| self.admit_writers(*id, CopyState::Promoted));
                Ok(promoted.count() > 0)
            }
        }
    }

    /// Puts a topic into a state that admits all writers. Its epochs no longer describe its end, so
    /// they are dropped.
    fn admit_writers(&mut self, topic: Uuid, state: CopyState) -> bool {
        let Some(origin) = self.0.get_mut(&topic).filter(|origin| origin.state != state) else {
            return false;
        };
        let origin = Arc::make_mut(origin);
        origin.state = state;
        origin.epochs.clear();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Command, Image};
    use protocol::TopicName;
    use raft::NodeId;

    const TOPIC: Uuid = Uuid::from_u128(7);

    fn origin(session: u128) -> Origin {
        Origin {
            kind: CopyKind::Mirror,
            state: CopyState::Claimed,
            session: Uuid::from_u128(session),
            session_timeout_ms: 200,
            source_cluster: Uuid::from_u128(2),
            source_topic: Uuid::from_u128(3),
            epochs: Epochs::from([(0, vec![EpochStart { epoch: 4, start_offset: 5 }])]),
        }
    }

    fn image_with_copy() -> Image {
        let mut image = Image::with_brokers(1);
        let create = Command::CreateCopy {
            name: TopicName::new("t").unwrap(),
            id: TOPIC,
            placed_at: image.revision(),
            placement: vec![vec![NodeId(1)]],
            settings: BTreeMap::new(),
            origin: origin(1),
        };
        image.apply(create).unwrap();
        image
    }

    fn apply(image: &mut Image, change: OriginChange) -> Option<CopyState> {
        image.apply(Command::ChangeOrigin(change)).ok()?;
        Some(image.origins().get(TOPIC).unwrap().state)
    }

    #[test]
    fn a_stale_decision_does_not_affect_a_topic_claimed_by_a_new_session() {
        let mut image = image_with_copy();
        let first = Uuid::from_u128(1);
        let expected = Some((first, CopyState::Claimed));
        let claim =
            |session| OriginChange::Claim { topic: TOPIC, expected, origin: origin(session) };
        assert_eq!(apply(&mut image, claim(2)), Some(CopyState::Claimed));
        assert_eq!(apply(&mut image, claim(2)), Some(CopyState::Claimed), "a retry succeeds");
        assert_eq!(apply(&mut image, claim(3)), None);
        let admit = |session| OriginChange::AdmitWriters { topic: TOPIC, session };
        assert_eq!(apply(&mut image, admit(first)), None);
        let release = OriginChange::Release { session: first };
        assert_eq!(apply(&mut image, release), Some(CopyState::Claimed));

        let second = Uuid::from_u128(2);
        assert_eq!(apply(&mut image, admit(second)), Some(CopyState::Written));
        let epochs = Epochs::new();
        let record = OriginChange::RecordEpochs { topic: TOPIC, session: second, epochs };
        assert_eq!(apply(&mut image, record), None);
        let promote = OriginChange::Promote { topics: vec![TOPIC] };
        assert_eq!(apply(&mut image, promote), Some(CopyState::Promoted));
        assert_eq!(apply(&mut image, admit(second)), Some(CopyState::Promoted));
    }

    #[test]
    fn an_origin_is_checkpointed_and_deleted_with_its_topic() {
        let mut image = image_with_copy();
        assert_eq!(Image::decode(&image.encode()).unwrap(), image);
        assert!(image.encode().len() <= image.encoded_bytes_max());
        let name = TopicName::new("t").unwrap();
        image.apply(Command::DeleteTopic { name, id: TOPIC }).unwrap();
        assert!(image.origins().is_empty());
        assert_eq!(storage::codec::version_of(&image.encode()), 7, "a format of feature level 1");
    }

    #[test]
    fn the_encoding_of_a_claim_does_not_change() {
        let uuid = |last: u8| [&[16][..], &[0; 15], &[last]].concat();
        let claim = OriginChange::Claim { topic: TOPIC, expected: None, origin: origin(1) };
        let golden = [
            vec![1, 23, 0],
            uuid(7),
            vec![0, 0, 0],
            uuid(1),
            vec![200],
            uuid(2),
            uuid(3),
            vec![1, 0, 1, 4, 5],
        ];
        assert_eq!(storage::codec::encode(&Command::ChangeOrigin(claim)), golden.concat());
    }
}
