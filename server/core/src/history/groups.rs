//! The first format of a coordinator's checkpoint.

use super::{Entry, Group, GroupName, Groups, Offsets};
use crate::maps::CollectMap;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Version 1 of the checkpoint format, which has no classic groups.
#[derive(Deserialize)]
pub(super) struct CheckpointV1 {
    entries: BTreeMap<GroupName, (Arc<Group>, Offsets)>,
}

impl From<CheckpointV1> for Groups {
    fn from(checkpoint: CheckpointV1) -> Self {
        let entry = |(name, (group, offsets))| (name, Entry { group, offsets, ..Entry::default() });
        Self { entries: checkpoint.entries.into_iter().map(entry).collect_map(), ..Self::default() }
    }
}
