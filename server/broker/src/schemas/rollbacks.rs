//! Finds the events after which records or clients may have schema ids that the registry lacks.
//!
//! The first new id after such a *rollback* skips ahead. Its record names the rollback in a header,
//! so the skip happens once. Rollbacks are derived from the cluster's state, and so also cover a
//! restore that was interrupted or that an older command ran.

use protocol::api::RECOVERY_EPOCH_STEP;
use server_core::metadata::Image;
use server_core::registry::topic_name;
use std::collections::BTreeSet;

/// The maximum number of rollbacks that one record names. The others cause another skip.
const NAMED_MAX: usize = 100;

/// What a node knows about rollbacks besides the metadata.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Evidence {
    pub(super) metadata_term: u64,
    /// Counts a takeover of the tier location before it happens, because clients do not wait.
    pub takeovers_due: u64,
    /// The number of offsets of `_schemas` that have no record.
    pub(super) lost_offsets: u64,
}

/// Returns the names of the rollbacks that are not `handled`. Records store these names.
pub(super) fn pending(
    image: &Image,
    evidence: Evidence,
    handled: &BTreeSet<String>,
) -> Vec<String> {
    let Ok(registry) = image.topic(&topic_name()) else { return Vec::new() };
    let counts = [
        ("metadata", evidence.metadata_term / (2 * RECOVERY_EPOCH_STEP)),
        ("tier", image.tier_location().takeovers().max(evidence.takeovers_due)),
        ("gaps", evidence.lost_offsets),
        ("deleted", u64::from(image.has_deleted_registry())),
    ];
    let counted = counts.iter().filter(|(_, count)| *count > 0);
    let counted = counted.map(|(kind, count)| format!("{kind}-{count}"));
    let sources: BTreeSet<_> = image.origins().iter().map(|(_, it)| it.source_cluster).collect();
    let copies = sources.iter().map(|cluster| format!("copy-{cluster}"));
    // Append the topic's id, so that the headers that a copy inherits from its source do not mark
    // the copy's rollbacks as handled.
    let names = counted.chain(copies).map(|name| format!("{name}@{}", registry.id));
    names.filter(|name| !handled.contains(name)).take(NAMED_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::NodeId;
    use server_core::metadata::Command;
    use std::collections::BTreeMap;
    use uuid::Uuid;

    fn image(registry: Uuid) -> Image {
        let mut image = Image::with_brokers(1);
        let create = Command::CreateTopic {
            name: topic_name(),
            id: registry,
            placed_at: image.revision(),
            placement: vec![vec![NodeId(1)]],
            settings: BTreeMap::new(),
        };
        image.apply(create).unwrap();
        image
    }

    #[test]
    fn each_rollback_is_pending_once_in_each_registry() {
        let (id, none) = (Uuid::from_u128(1), Evidence::default());
        let mut handled = BTreeSet::new();
        assert!(pending(&image(id), Evidence { metadata_term: 9, ..none }, &handled).is_empty());
        for (evidence, name) in [
            (Evidence { metadata_term: 2 * RECOVERY_EPOCH_STEP + 9, ..none }, "metadata-1"),
            (Evidence { takeovers_due: 1, ..none }, "tier-1"),
            (Evidence { lost_offsets: 1, ..none }, "gaps-1"),
            (Evidence { lost_offsets: 3, ..none }, "gaps-3"),
        ] {
            let names = pending(&image(id), evidence, &handled);
            assert_eq!(names, [format!("{name}@{id}")]);
            handled.extend(names);
            assert!(pending(&image(id), evidence, &handled).is_empty());
            assert_eq!(pending(&image(Uuid::from_u128(2)), evidence, &handled).len(), 1);
        }
    }
}
