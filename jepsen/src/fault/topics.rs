//! Creates, expands and deletes topics while the workload runs.
//!
//! Measured effect: topics created, partitions added and topics deleted.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::{Effect, FaultInjection, InjectionError};

/// The initial partition count of each topic.
const PARTITIONS: u32 = 2;
const PARTITIONS_ADDED: u32 = 2;
/// The pause between admin requests.
const PAUSE: Duration = Duration::from_millis(300);

pub(super) async fn churn(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    fault.record_start(&[], &[]);
    let started = Instant::now();
    let mut effect = Effect::default();
    let mut number = 0;
    while started.elapsed() < fault.hold || number == 0 {
        let topic = format!("churn-{}-{number}", fault.id);
        number += 1;
        let admin = &fault.cluster().admin;
        let replicas = fault.cluster().nodes.len().min(3);
        // Concurrent faults may make requests fail, so count only those that succeed.
        effect.add(
            "topics_created",
            u64::from(admin.create_topic(&topic, PARTITIONS, replicas).await.is_ok()),
        );
        sleep(PAUSE).await;
        let added = admin.add_partitions(&topic, PARTITIONS + PARTITIONS_ADDED).await.is_ok();
        effect.add("partitions_added", if added { u64::from(PARTITIONS_ADDED) } else { 0 });
        sleep(PAUSE).await;
        effect.add("topics_deleted", u64::from(admin.delete_topic(&topic).await.is_ok()));
        sleep(PAUSE).await;
    }
    Ok(effect)
}
