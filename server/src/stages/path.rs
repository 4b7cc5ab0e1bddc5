//! What a request waited for last, and before that, back to its beginning: its critical path. Parts that went on beside those,
//! such as the writes to other partitions that were done earlier, did not make it longer.

use super::{Part, Stage};
use std::time::Duration;

/// How long a request waited for a stage on its critical path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share {
    /// The part, without what lies beside the path.
    pub(crate) part: Part,
    /// Whether it is all of a part or what others have left of it.
    pub(crate) took: Duration,
}

/// The parts that a request waited for one after the other, the last first. While another node was asked, or the answer was
/// given, other parts may have gone on: only what those leave counts as that.
pub(crate) fn critical_path(parts: &[Part], total: Duration) -> Vec<Share> {
    let mut path: Vec<Share> = Vec::new();
    let mut end = total;
    while end > Duration::ZERO {
        let known = parts.iter().filter(|part| !part.stage.is_around() && part.began < end);
        let last = path.last().and_then(|share| share.part.group);
        // Where several go on to the same moment, the one of the same partition led to what came after it.
        let next = known.max_by_key(|part| (part.ended().min(end), part.group == last, part.took));
        let ended = next.map_or(Duration::ZERO, |part| part.ended().min(end));
        fill_gap(parts, ended, end, &mut path);
        let Some(part) = next else { break };
        path.push(Share { part: *part, took: ended.saturating_sub(part.began) });
        end = part.began;
    }
    path
}

/// Adds what lay around a gap of the path, the inner before the outer: of that the rest is left.
fn fill_gap(parts: &[Part], began: Duration, ended: Duration, path: &mut Vec<Share>) {
    let within = |part: &Part| {
        let took = part.ended().min(ended).saturating_sub(part.began.max(began));
        Share { part: *part, took }
    };
    let mut filled = Duration::ZERO;
    for stage in [Stage::Serve, Stage::Forward, Stage::Answer] {
        let around = parts.iter().filter(|part| part.stage == stage).map(within);
        let Some(longest) = around.max_by_key(|share| share.took) else { continue };
        let took = longest.took.saturating_sub(filled);
        if !took.is_zero() {
            path.push(Share { took, ..longest });
            filled += took;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Stage::{Apply, Body, Forward, Log, Replicate, Serve, Turn, Wait};
    use storage::GroupId;

    fn part(stage: Stage, group: u64, (began, ended): (u64, u64)) -> Part {
        let (began, took) = (Duration::from_millis(began), Duration::from_millis(ended - began));
        let group = Some(GroupId::new(group));
        Part { stage, group, node: None, peer: None, span: None, began, took }
    }

    fn path(parts: &[Part], total: u64) -> Vec<(Stage, u128)> {
        let path = critical_path(parts, Duration::from_millis(total));
        path.iter().map(|share| (share.part.stage, share.took.as_millis())).collect()
    }

    #[test]
    fn parts_one_after_the_other_are_all_of_it() {
        let parts = [part(Body, 1, (0, 5)), part(Log, 1, (6, 20)), part(Replicate, 1, (20, 90))];
        assert_eq!(path(&parts, 100), [(Replicate, 70), (Log, 14), (Body, 5)]);
        assert_eq!(path(&[], 100), []);
    }

    #[test]
    fn of_partitions_at_the_same_time_the_last_counts() {
        let parts = [
            part(Log, 1, (0, 80)),
            part(Apply, 1, (80, 81)),
            part(Log, 2, (0, 10)),
            part(Replicate, 2, (10, 95)),
        ];
        assert_eq!(path(&parts, 95), [(Replicate, 85), (Log, 10)]);
    }

    #[test]
    fn the_way_to_another_node_is_what_that_node_did_not_use() {
        let parts = [
            part(Forward, 1, (0, 100)),
            part(Turn, 1, (30, 40)),
            part(Log, 1, (40, 80)),
            part(Wait, 1, (200, 300)),
        ];
        assert_eq!(path(&parts, 100), [(Forward, 20), (Log, 40), (Turn, 10), (Forward, 30)]);
        let served = [&parts[..], &[part(Serve, 1, (20, 85))]].concat();
        let expected =
            [(Serve, 5), (Forward, 15), (Log, 40), (Turn, 10), (Serve, 10), (Forward, 20)];
        assert_eq!(path(&served, 100), expected);
    }
}
