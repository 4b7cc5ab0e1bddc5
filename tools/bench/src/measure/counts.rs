//! Reads counters from the brokers' metrics.

use crate::wire::target::Target;
use client::Call;

/// The number of times that logs were flushed to disk.
pub(crate) const FLUSHES: &str = "storage_flushes_total";
/// The number of frames that brokers sent to each other.
pub(crate) const FRAMES: &str = "transport_frames_sent_total";
/// The size limit of the tail cache.
pub(crate) const TAIL_CACHE_LIMIT: &str = "memory_limit_bytes{part=\"tail_cache\"}";

/// Returns the sum of each series over all brokers, or `None` if a broker does not report one.
pub(crate) async fn counters<const N: usize>(
    target: &Target,
    names: [&str; N],
) -> Option<[u64; N]> {
    let mut sums = [0; N];
    for broker in &target.http.brokers {
        let call = Call::get("/metrics").accept("text/plain, */*");
        let response =
            target.client.at_broker(broker, target.client.timeout()).call(&call).await.ok()?;
        let text = String::from_utf8_lossy(response.body()).into_owned();
        for (sum, name) in sums.iter_mut().zip(names) {
            *sum += counter(&text, name)?;
        }
    }
    Some(sums)
}

/// Returns the value of the series whose name and labels end with `name`.
fn counter(metrics: &str, name: &str) -> Option<u64> {
    let mut lines = metrics.lines().filter_map(|line| line.split_once(' '));
    let (_, value) = lines.find(|(series, _)| series.ends_with(name))?;
    value.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_found_among_the_metrics() {
        let metrics = "# HELP ottla_storage_flushes Times\nottla_storage_flushes_total 42\nx 1\n";
        assert_eq!(counter(metrics, FLUSHES), Some(42));
        assert_eq!(counter("x 1\n", FLUSHES), None);
    }
}
