//! The topic that a consumer's position in each partition belongs to. Fetches and commits name it,
//! so that they fail instead of skipping the first records of a recreated topic.

use crate::groups::{BoundCommit, Commit};
use parking_lot::Mutex;
use protocol::TopicPartition;
use std::collections::BTreeMap;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, OnceLock};
use uuid::Uuid;

/// The id from a partition's first fetch.
pub(super) type TopicId = Arc<OnceLock<Uuid>>;

/// The ids of all assigned partitions. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct TopicIds(Arc<Mutex<BTreeMap<TopicPartition, TopicId>>>);

// `Commits` is unwind safe in the public API. Each change of the map is one insertion or removal,
// so a panic cannot leave it inconsistent.
impl UnwindSafe for TopicIds {}
impl RefUnwindSafe for TopicIds {}

impl TopicIds {
    pub(super) fn of(&self, partition: &TopicPartition) -> TopicId {
        Arc::clone(self.0.lock().entry(partition.clone()).or_default())
    }

    pub(super) fn forget(&self, partition: &TopicPartition) {
        self.0.lock().remove(partition);
    }

    pub(super) fn bind(&self, offsets: Vec<Commit>) -> Vec<BoundCommit> {
        let ids = self.0.lock();
        let bind = |commit: Commit| {
            let topic_id = ids.get(&commit.at).and_then(|id| id.get().copied());
            BoundCommit { commit, topic_id }
        };
        offsets.into_iter().map(bind).collect()
    }
}
