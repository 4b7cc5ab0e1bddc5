//! The topics, groups and queues of an Ottla source that the user may not describe. A mirror of the
//! whole cluster is incomplete without them. The source reports only their numbers.

use super::source::{LossKind, Source, SourceView};
use crate::error::{Error, ErrorKind};
use crate::text::pluralize;
use crate::transfer::offsets::Offsets;

/// The numbers of hidden resources.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Hidden {
    pub(super) topics: u64,
    /// The groups with offsets in visible topics.
    pub(super) groups: u64,
    pub(super) queues: u64,
}

impl Hidden {
    pub(super) fn of(view: &SourceView, committed: &Offsets) -> Self {
        Self { groups: committed.hidden_groups, ..Self::in_view(view) }
    }

    pub(super) fn in_view(view: &SourceView) -> Self {
        Self { topics: view.hidden_topics, groups: 0, queues: view.hidden_queues }
    }

    /// Fails if anything is hidden whose loss the user has not accepted. A move from Kafka has its
    /// own [account](super::losses).
    pub(super) fn check(self, source: &Source) -> Result<(), Error> {
        let mut counts = vec![
            (self.topics, "topic", LossKind::Records),
            (self.groups, "consumer group", LossKind::Offsets),
            (self.queues, "queue", LossKind::Offsets),
        ];
        counts.retain(|(count, _, kind)| *count > 0 && !source.accepted.contains(kind));
        if counts.is_empty() || source.kafka().is_some() {
            return Ok(());
        }
        let resources: Vec<_> =
            counts.iter().map(|(count, noun, _)| pluralize(*count, noun)).collect();
        let mut kinds: Vec<_> = counts.iter().map(|(.., kind)| kind.name()).collect();
        kinds.dedup();
        // The status of a mirror shows no hints, so the message has the remedies.
        let message = format!(
            "the copy lacks {} that this user may not describe in the source; grant the permission, \
             select topics with --topics, or pass --accept-loss {}",
            resources.join(" and "),
            kinds.join(",")
        );
        Err(Error::new(ErrorKind::Conflict, message))
    }
}
