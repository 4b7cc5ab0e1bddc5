//! Memory accounting for this node: every cache and bounded queue, except those of the HTTP
//! interface.
//!
//! The operations manual describes each part and the setting that changes its limit.

use crate::{Broker, BrokerComponents};
use server_broker::Replicas;
use server_broker::data_path::DataPath;
use server_core::memory::REPLICA_BYTES;
use server_core::producers::ProducerMemoryUsage;
use storage::MemoryPart;

impl Broker {
    /// Returns the memory use of each cache and queue of this node. It is cheap enough to call on
    /// every scrape, because it visits each replica once and reads no log entries.
    pub fn memory(&self) -> Vec<MemoryPart> {
        let BrokerComponents { data, compaction, replicas_max, .. } = &*self.components;
        let DataPath { router, replicas, groups, .. } = data;
        let used = router.node().groups().len() * REPLICA_BYTES;
        let mut memory = replicas.store().memory();
        memory.extend(router.node().memory());
        memory.extend([
            MemoryPart::new("replicas", used, replicas_max.saturating_mul(REPLICA_BYTES)),
            replicas.memory(),
            router.image().memory(),
            compaction.usage(),
        ]);
        memory.extend(producer_state_memory(replicas));
        memory.extend(replicas.node_memory().parts());
        memory.extend(groups.memory());
        memory.push(self.components.data.transactions.memory());
        memory.extend(self.components.data.queues.memory());
        memory.push(self.components.data.schemas.memory());
        memory.extend(self.components.tiering.memory());
        memory
    }
}

/// Returns the memory that the local partitions use for idempotent producer state and idempotency
/// keys.
fn producer_state_memory(replicas: &Replicas) -> [MemoryPart; 2] {
    let replicated = replicas.all_replicated();
    let mut producers = 0;
    let mut keys = 0;
    for partition in replicated.values() {
        let usage = partition.producers.memory_usage();
        producers += usage.producers_bytes;
        keys += usage.keys_bytes;
    }
    let ProducerMemoryUsage { producers_bytes, keys_bytes } = ProducerMemoryUsage::MAX;
    let partitions = replicated.len();
    [
        MemoryPart::new("producers", producers, partitions * producers_bytes),
        MemoryPart::new("idempotency_keys", keys, partitions * keys_bytes),
    ]
}
