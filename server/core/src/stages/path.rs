//! The critical path of a request: the chain of waits from its end back to its start. Parts that
//! ran in parallel with that chain, such as writes to other partitions that finished earlier, did
//! not add to the latency.

use super::{Stage, StageInterval};
use std::time::Duration;

/// The time that one part contributes to a request's critical path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CriticalPathShare {
    /// The part that the request waited for.
    pub part: StageInterval,
    /// The time on the critical path, which excludes time attributed to other parts.
    pub duration: Duration,
}

/// Returns the parts on the critical path, latest first. An enclosing stage, such as forwarding or
/// sending the response, is attributed only the time that the parts inside it do not cover.
pub fn critical_path(parts: &[StageInterval], total: Duration) -> Vec<CriticalPathShare> {
    let mut path: Vec<CriticalPathShare> = Vec::new();
    let mut end = total;
    while end > Duration::ZERO {
        let candidates = parts.iter().filter(|part| !part.stage.is_enclosing() && part.began < end);
        let last_group = path.last().and_then(|share| share.part.group);
        // If several parts end at the same time, prefer the one of the same partition as the part
        // that follows.
        let next = candidates
            .max_by_key(|part| (part.ended().min(end), part.group == last_group, part.took));
        let ended = next.map_or(Duration::ZERO, |part| part.ended().min(end));
        fill_gap(parts, ended, end, &mut path);
        let Some(part) = next else { break };
        path.push(CriticalPathShare { part: *part, duration: ended.saturating_sub(part.began) });
        end = part.began;
    }
    path
}

/// Attributes a gap in the path to the stages that enclose it, innermost first. Each outer stage
/// gets the remainder.
fn fill_gap(
    parts: &[StageInterval],
    started: Duration,
    ended: Duration,
    path: &mut Vec<CriticalPathShare>,
) {
    let within = |part: &StageInterval| {
        let duration = part.ended().min(ended).saturating_sub(part.began.max(started));
        CriticalPathShare { part: *part, duration }
    };
    let mut filled = Duration::ZERO;
    for stage in [Stage::Serve, Stage::Forward, Stage::Answer] {
        let enclosing = parts.iter().filter(|part| part.stage == stage).map(within);
        let Some(longest) = enclosing.max_by_key(|share| share.duration) else { continue };
        let duration = longest.duration.saturating_sub(filled);
        if !duration.is_zero() {
            path.push(CriticalPathShare { duration, ..longest });
            filled += duration;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Stage::{Apply, Body, Forward, Log, Replicate, Serve, Turn, Wait};
    use storage::GroupId;

    fn part(stage: Stage, group: u64, started: u64, ended: u64) -> StageInterval {
        let took = Duration::from_millis(ended - started);
        let started = Duration::from_millis(started);
        let group = Some(GroupId::new(group));
        StageInterval { stage, group, node: None, peer: None, span: None, began: started, took }
    }

    fn path(parts: &[StageInterval], total: u64) -> Vec<(Stage, u128)> {
        let path = critical_path(parts, Duration::from_millis(total));
        path.iter().map(|share| (share.part.stage, share.duration.as_millis())).collect()
    }

    #[test]
    fn sequential_stages_are_all_on_the_critical_path() {
        let parts = [part(Body, 1, 0, 5), part(Log, 1, 6, 20), part(Replicate, 1, 20, 90)];
        assert_eq!(path(&parts, 100), [(Replicate, 70), (Log, 14), (Body, 5)]);
        assert_eq!(path(&[], 100), []);
    }

    #[test]
    fn the_critical_path_follows_the_last_partition_to_finish() {
        let parts = [
            part(Log, 1, 0, 80),
            part(Apply, 1, 80, 81),
            part(Log, 2, 0, 10),
            part(Replicate, 2, 10, 95),
        ];
        assert_eq!(path(&parts, 95), [(Replicate, 85), (Log, 10)]);
    }

    #[test]
    fn forwarding_time_excludes_time_spent_on_the_remote_node() {
        let parts = [
            part(Forward, 1, 0, 100),
            part(Turn, 1, 30, 40),
            part(Log, 1, 40, 80),
            part(Wait, 1, 200, 300),
        ];
        assert_eq!(path(&parts, 100), [(Forward, 20), (Log, 40), (Turn, 10), (Forward, 30)]);
        let served = [&parts[..], &[part(Serve, 1, 20, 85)]].concat();
        let expected =
            [(Serve, 5), (Forward, 15), (Log, 40), (Turn, 10), (Serve, 10), (Forward, 20)];
        assert_eq!(path(&served, 100), expected);
    }
}
