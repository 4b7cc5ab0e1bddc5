//! What this node's memory is taken by: each cache and each bounded queue, but for those of the HTTP interface.
//!
//! The table in `docs/operate.md` says what each part is, and which setting changes its limit.

use super::{Broker, Parts, Replicas};
use crate::producers::Remembered;
use storage::MemoryPart;

/// What a replica takes at rest: its Raft core with its queues, its tasks, and what its log knows of itself.
/// Measured with `ottla bench idle`, from 500 to 3000 partitions.
const REPLICA_BYTES: usize = 192 << 10;

impl Broker {
    /// The memory that the caches and queues of this node take, part by part. Cheap enough for each scrape: it
    /// looks once at each replica, and at no entry.
    pub fn memory(&self) -> Vec<MemoryPart> {
        let Parts { router, replicas, groups, compaction, replicas_max, .. } = &*self.parts;
        let (taken, most) = (router.node().groups().len(), *replicas_max);
        let mut memory = replicas.store().memory();
        memory.extend(router.node().memory());
        memory.extend([
            MemoryPart::new("replicas", taken * REPLICA_BYTES, most * REPLICA_BYTES),
            replicas.memory(),
            router.image().memory(),
            compaction.part(),
        ]);
        memory.extend(remembered(replicas));
        memory.extend(groups.memory());
        memory
    }
}

/// The memory of idempotent producers and of keys that the partitions here remember.
fn remembered(replicas: &Replicas) -> [MemoryPart; 2] {
    let replicated = replicas.all_replicated();
    let (mut producers, mut keys) = (0, 0);
    for kept in replicated.values() {
        let remembered = kept.producers.remembered();
        producers += remembered.producers_bytes;
        keys += remembered.keys_bytes;
    }
    let Remembered { producers_bytes, keys_bytes } = Remembered::MAX;
    let partitions = replicated.len();
    [
        MemoryPart::new("producers", producers, partitions * producers_bytes),
        MemoryPart::new("idempotency_keys", keys, partitions * keys_bytes),
    ]
}
