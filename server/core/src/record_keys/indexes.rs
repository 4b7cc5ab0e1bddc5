//! The replicas of a node that keep an index.

use crate::memory::IndexBudget;
use parking_lot::Mutex;
use raft::GroupId;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The minimum interval at which a leader notifies its followers that an index is in use.
const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_mins(1);

/// The indexes of a node.
pub struct KeyIndexes {
    root: PathBuf,
    pub(crate) budget: Arc<IndexBudget>,
    uses: Mutex<BTreeMap<GroupId, Use>>,
    /// Notified when a replica gets an index.
    pub started: Notify,
}

struct Use {
    at: Instant,
    announced_at: Option<Instant>,
    is_announced: bool,
}

impl KeyIndexes {
    /// Finds the indexes in a data directory. A start counts as a use of each.
    pub fn open(data: &Path, budget: Arc<IndexBudget>) -> io::Result<Self> {
        let root = data.join("keys");
        let indexes = Self { root, budget, uses: Mutex::default(), started: Notify::new() };
        if indexes.root.is_dir() {
            for entry in indexes.root.read_dir()? {
                let group = entry?.file_name().to_str().and_then(|name| name.parse().ok());
                group.map(GroupId::new).into_iter().for_each(|group| indexes.keep(group));
            }
        }
        Ok(indexes)
    }

    /// Records that the index of a replica is needed, although this node has not used it.
    pub fn keep(&self, group: GroupId) {
        self.touch(group, true);
    }

    /// Records a lookup.
    pub(crate) fn record_use(&self, group: GroupId) {
        self.touch(group, false);
    }

    fn touch(&self, group: GroupId, is_announced: bool) {
        let at = Instant::now();
        let mut all = self.uses.lock();
        let used = all.entry(group).or_insert_with(|| {
            self.started.notify_one();
            Use { at, announced_at: None, is_announced }
        });
        used.at = at;
        used.is_announced &= is_announced;
    }

    /// Returns each replica that has an index, with the time since it was last needed.
    pub fn idle_times(&self) -> Vec<(GroupId, Duration)> {
        self.uses.lock().iter().map(|(group, used)| (*group, used.at.elapsed())).collect()
    }

    /// Returns whether the next notification to the followers is due.
    pub fn take_announcement(&self, group: GroupId) -> bool {
        let mut all = self.uses.lock();
        let is_due = |used: &&mut Use| {
            !used.is_announced
                && used.announced_at.is_none_or(|at| at.elapsed() >= ANNOUNCEMENT_INTERVAL)
        };
        let Some(used) = all.get_mut(&group).filter(is_due) else { return false };
        (used.announced_at, used.is_announced) = (Some(Instant::now()), true);
        true
    }

    /// Returns whether the replica has an index, or is about to get one.
    pub fn has(&self, group: GroupId) -> bool {
        self.uses.lock().contains_key(&group)
    }

    /// Stops maintaining the index of a replica.
    pub fn forget(&self, group: GroupId) {
        self.uses.lock().remove(&group);
    }

    /// Removes the files of a replica's index. It blocks.
    pub fn remove_files(&self, group: GroupId) -> io::Result<()> {
        match std::fs::remove_dir_all(self.dir(group)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub(crate) fn dir(&self, group: GroupId) -> PathBuf {
        self.root.join(group.get().to_string())
    }
}
