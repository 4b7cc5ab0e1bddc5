//! Checks the memory limit that a node would have here, and the use of that of each broker.

use super::{Finding, Level};
use cli::size::Size;
use client::{Call, Client};
use protocol::api::ClusterView;
use server_core::fan_out::join_all;
use server_core::memory::LimitSource;
use server_core::memory::MemoryLimit;
use server_core::process;

/// The free memory below which a node that assumes the whole machine risks being killed, in bytes.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// The use of a broker's limit, in percent, from which it is a problem. The alert has the same.
const USED_PERCENT_MAX: u64 = 90;

pub(super) fn check_machine() -> Finding {
    let limit = MemoryLimit::of_system();
    let free = process::available_memory().filter(|_| limit.source == LimitSource::Machine);
    let detail = free.map_or_default(|free| format!(", of which {} are free", Size(free)));
    let finding = Finding::new("memory", format!("the limit is {limit}{detail}"));
    if limit.bytes < MemoryLimit::BYTES_MIN {
        let advice = format!("a node needs at least {} MiB", MemoryLimit::BYTES_MIN >> 20);
        finding.with_advice(Level::Problem, advice)
    } else if limit.source == LimitSource::Assumed || free.is_some_and(|free| free < FREE_BYTES_MIN)
    {
        finding.with_advice(
            Level::Note,
            "set --memory-limit-bytes to the memory that the node may use",
        )
    } else {
        finding
    }
}

/// Reports the live broker that is closest to its limit, and each one that could not be checked.
pub(super) async fn check_brokers(client: &Client, view: &ClusterView) -> Vec<Finding> {
    let queries = view.brokers.iter().filter(|broker| broker.alive).map(async |broker| {
        let call = Call::get("/metrics").accept("*/*");
        (broker.id, client.at_broker(&broker.http, client.timeout()).call(&call).await)
    });
    let mut judged = Vec::new();
    let mut findings = Vec::new();
    for (broker, response) in join_all(queries).await {
        let (level, reason, advice) = match response {
            Ok(response) => {
                if let Some(usage) = judge(broker, &String::from_utf8_lossy(response.body())) {
                    judged.push(usage);
                    continue;
                }
                let advice = "a broker reports its memory only on Linux and macOS";
                (Level::Note, "its metrics do not include its memory".to_owned(), advice)
            }
            Err(error) => {
                let advice = "this user must be able to read /metrics at the advertised address";
                (Level::Unknown, error.to_string(), advice)
            }
        };
        let found = format!("not checked for broker {broker}: {reason}");
        findings.push(Finding::new("memory", found).with_advice(level, advice));
    }
    let fullest = judged.into_iter().max_by_key(|(percent, _)| *percent);
    fullest.map(|(_, finding)| finding).into_iter().chain(findings).collect()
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
