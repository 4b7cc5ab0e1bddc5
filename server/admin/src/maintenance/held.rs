//! The records that a hold keeps, and their description for users.

use protocol::TopicName;
use protocol::api::MirrorSide;
use serde::{Deserialize, Serialize};
use server_broker::disks::format_size;
use server_broker::text::pluralize;
use server_core::security::ResourceKind;
use uuid::Uuid;

/// The reason why records are kept. It is sent between brokers: add variants at the end.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Holder {
    Queue(String),
    Group(String),
    /// The queue whose dead letters have no reader.
    DeadLetters(String),
    /// The settings or the readers could not be determined.
    Unknown,
    IdleGroup {
        name: String,
        days_left: u32,
    },
    Mirror {
        /// The role of this cluster.
        side: MirrorSide,
        cluster: Uuid,
        /// `None` unless the mirror is idle.
        days_left: Option<u32>,
    },
}

/// Decides whether the caller may see the name of a resource.
type Sees<'a> = &'a (dyn Fn(ResourceKind, &str) -> bool + Sync);

/// The records of a topic that retention or compaction would have removed without a holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldTopic {
    pub(super) topic: TopicName,
    pub(super) holder: Holder,
    /// Their size on one replica.
    pub(super) bytes: u64,
    /// Whether the topic is compacted, according to the node that reports to the user.
    #[serde(skip)]
    pub(super) is_compacted: bool,
}

impl HeldTopic {
    pub(super) fn new(topic: TopicName, holder: Holder, bytes: u64) -> Self {
        Self { topic, holder, bytes, is_compacted: false }
    }

    /// Returns the health warning, if the caller `sees` the topic.
    pub fn warning(&self, sees: Sees<'_>) -> Option<String> {
        let Self { topic, holder, bytes, is_compacted } = self;
        if !sees(ResourceKind::Topic, topic.as_str()) {
            return None;
        }
        let (size, name) = (format_size(*bytes), holder.name(sees));
        let (reason, remedy) = match holder {
            Holder::Queue(_) => (
                format!(
                    "{name} has unfinished jobs in it, or more dead and scheduled ones than it can park"
                ),
                "finish, redrive or discard them, delete the queue",
            ),
            Holder::Group(_) | Holder::IdleGroup { .. } => {
                (format!("{name} has not read it"), "let it catch up, delete it")
            }
            Holder::Mirror { side: MirrorSide::Source, .. } => {
                (format!("{name} has not copied it"), "run it, use `ottla topic release`")
            }
            // The source warns of its own holds, and a copy always lags it by a part of a segment.
            Holder::Mirror { side: MirrorSide::Target, .. } => return None,
            Holder::DeadLetters(_) => (format!("nobody reads {name}"), "trim the topic"),
            Holder::Unknown => {
                return Some(format!(
                    "topic {topic} keeps {size} beyond its retention, because its settings or its \
                     readers are unknown; restore the controller and the group coordinators"
                ));
            }
        };
        if *is_compacted && matches!(holder, Holder::Queue(_)) {
            return Some(format!(
                "topic {topic} keeps {size} without cleaning it up, because {reason}; {remedy}, or \
                 set max.compaction.lag.ms"
            ));
        }
        let expiry = holder.days_left().map_or_default(|days| {
            let days = pluralize(days.try_into().unwrap_or(usize::MAX), "day", "days");
            format!(", and loses it if it stays idle for {days}")
        });
        Some(format!(
            "topic {topic} keeps {size} beyond the default retention, because {reason}{expiry}; \
             {remedy}, or set retention.ms"
        ))
    }
}

impl Holder {
    pub(super) fn name(&self, sees: Sees<'_>) -> String {
        let named = |kind: &str, name: &str| {
            if sees(ResourceKind::Group, name) {
                format!("{kind} {name}")
            } else {
                format!("a {kind}")
            }
        };
        match self {
            Self::Queue(name) => named("queue", name),
            Self::Group(name) | Self::IdleGroup { name, .. } => named("group", name),
            Self::DeadLetters(name) => format!("the dead letters of {}", named("queue", name)),
            Self::Mirror { side: MirrorSide::Source, cluster, .. } => {
                format!("the mirror into cluster {cluster}")
            }
            Self::Mirror { side: MirrorSide::Target, cluster, .. } => {
                format!("the source cluster {cluster}")
            }
            Self::Unknown => "unknown readers".to_owned(),
        }
    }

    pub(super) fn days_left(&self) -> Option<u32> {
        match self {
            Self::IdleGroup { days_left, .. } => Some(*days_left),
            Self::Mirror { days_left, .. } => *days_left,
            Self::Queue(_) | Self::Group(_) | Self::DeadLetters(_) | Self::Unknown => None,
        }
    }
}
