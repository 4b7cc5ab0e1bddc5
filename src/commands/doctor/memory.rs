//! Checks the memory limit that a node would have here, and the use of that of each broker.

use super::{CONNECT_TIMEOUT, Finding, Level};
use crate::cli::size::Size;
use client::{Call, Client};
use futures::future::join_all;
use protocol::api::ClusterView;
use server::config::MemoryLimit;
use server::process;

/// The free memory below which a node that assumes the whole machine risks being killed, in bytes.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// The use of a broker's limit, in percent, from which it is a problem. The alert has the same.
const USED_PERCENT_MAX: u64 = 90;

pub(super) fn check_machine() -> Finding {
    let limit = MemoryLimit::of_system();
    let free = process::available_memory().filter(|_| limit.source == "machine");
    let detail = free.map(|free| format!(", of which {} are free", Size(free))).unwrap_or_default();
    let finding = Finding::new("memory", format!("the limit is {limit}{detail}"));
    if limit.bytes < MemoryLimit::BYTES_MIN {
        let advice = format!("a node needs at least {} MiB", MemoryLimit::BYTES_MIN >> 20);
        finding.with_advice(Level::Problem, advice)
    } else if limit.source == "assumed" || free.is_some_and(|free| free < FREE_BYTES_MIN) {
        finding.with_advice(
            Level::Note,
            "set --memory-limit-bytes to the memory that the node may use",
        )
    } else {
        finding
    }
}

/// Reports the broker that is closest to its limit. Brokers without these metrics are left out:
/// other checks report those that are unreachable or of an earlier release.
pub(super) async fn check_brokers(client: &Client, view: &ClusterView) -> Option<Finding> {
    let queries = view.brokers.iter().map(async |broker| {
        let client = client.with_brokers(std::slice::from_ref(&broker.http), CONNECT_TIMEOUT);
        let call = Call::get("/metrics").accept("*/*");
        let response = client.call_within(&call, CONNECT_TIMEOUT).await.ok()?;
        judge(broker.id, &String::from_utf8_lossy(response.body()))
    });
    let judged = join_all(queries).await.into_iter().flatten();
    judged.max_by_key(|(percent, _)| *percent).map(|(_, finding)| finding)
}

/// Returns the use of a broker's limit in percent, with its finding.
fn judge(broker: u64, metrics: &str) -> Option<(u64, Finding)> {
    let gauge = |name: &str| -> Option<u64> {
        metrics.lines().find(|line| line.starts_with(name))?.rsplit(' ').next()?.parse().ok()
    };
    let used = gauge("ottla_node_memory_used_bytes")?;
    let limit = gauge("ottla_node_memory_limit_bytes")?;
    let percent = used.saturating_mul(100).checked_div(limit)?;
    let found = format!("broker {broker} uses {} of its {}", Size(used), Size(limit));
    let mut finding = Finding::new("memory", found);
    if percent >= USED_PERCENT_MAX {
        let advice = "raise its limit, or move replicas to other brokers; the metric ottla_memory_bytes has the parts";
        finding = finding.with_advice(Level::Problem, advice);
    }
    Some((percent, finding))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_near_its_limit_is_a_problem() {
        for (used, expected) in
            [("899", Some(Level::Ok)), ("900", Some(Level::Problem)), ("", None)]
        {
            let metrics = format!(
                "# TYPE ottla_node_memory_used_bytes gauge\nottla_node_memory_used_bytes {used}\n\
                 ottla_node_memory_limit_bytes{{source=\"cgroup\"}} 1000\n"
            );
            assert_eq!(judge(1, &metrics).map(|(_, finding)| finding.level), expected);
        }
    }
}
