//! Quorums, rack spread and balance, computed from the replica lists and not by the planner.

use std::collections::{BTreeMap, BTreeSet};

use protocol::api::{MoveView, TopicView};
use serde::Deserialize;

use super::filler;
use crate::cluster::{Cluster, ZONES, zone_of};
use crate::history::Key;

/// A part of the error of [`Placement::check_spread`].
pub(crate) const NARROW_SPREAD: &str = "are not in every rack";
/// How far a broker's replica count may be from the mean. The balancer tolerates 10 %, and also
/// weighs sizes and coordinators.
const IMBALANCE_PERCENT_MAX: usize = 25;

#[derive(Deserialize)]
struct Moves {
    moves: Vec<MoveView>,
}

/// The replicas of the workload's topic and of the filler, and all moves.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Placement {
    /// The brokers of each partition, by topic and number.
    partitions: BTreeMap<(String, u32), Vec<u64>>,
    /// The brokers before and after each move, by the name of its group.
    moves: BTreeMap<String, [Vec<u64>; 2]>,
}

fn has_majority(brokers: &[u64], down: &[u8]) -> bool {
    let lost = down.iter().filter(|id| brokers.contains(&u64::from(**id))).count();
    2 * lost < brokers.len()
}

impl Placement {
    pub(super) async fn read(cluster: &Cluster, node: u8) -> Result<Self, String> {
        let mut partitions = BTreeMap::new();
        for topic in [cluster.product.topic.as_str(), filler::TOPIC] {
            let view: TopicView = cluster.admin.get(node, &format!("/v1/topics/{topic}")).await?;
            let views = view.partitions.into_iter();
            partitions.extend(views.map(|it| ((topic.to_owned(), it.partition), it.replicas)));
        }
        let Moves { moves } = cluster.admin.get(node, "/v1/moves").await?;
        let moves =
            moves.into_iter().map(|moving| (moving.name, [moving.from, moving.to])).collect();
        Ok(Self { partitions, moves })
    }

    /// Returns the partitions of `topic` that have a quorum. A moving one may be in joint
    /// consensus, where it needs a majority of both its old and its new replicas.
    pub(super) fn writable(&self, topic: &str, down: &[u8]) -> Vec<Key> {
        let partitions = self.partitions.iter().filter(|((name, _), _)| name == topic);
        let writable = partitions.filter(|((_, number), replicas)| {
            match self.moves.get(&format!("{topic}-{number}")) {
                Some(sides) => sides.iter().all(|side| has_majority(side, down)),
                None => has_majority(replicas, down),
            }
        });
        writable.map(|((_, number), _)| Key(*number)).collect()
    }

    /// Returns whether any move has the quorums to finish.
    pub(super) fn is_moving(&self, down: &[u8]) -> bool {
        self.moves.values().any(|sides| sides.iter().all(|side| has_majority(side, down)))
    }

    pub(super) fn describe_moves(&self) -> String {
        let moves =
            self.moves.iter().map(|(name, [from, to])| format!("{name} {from:?} to {to:?}"));
        moves.collect::<Vec<_>>().join(", ")
    }

    pub(super) fn replicas_on(&self, broker: u8) -> usize {
        self.partitions.values().filter(|replicas| replicas.contains(&broker.into())).count()
    }

    /// Describes the partitions that have no replica in some rack.
    pub(super) fn narrow(&self) -> Vec<String> {
        let narrow = self.partitions.iter().filter(|(_, replicas)| {
            replicas.iter().copied().map(zone_of).collect::<BTreeSet<_>>().len() < ZONES.into()
        });
        narrow.map(|((topic, number), on)| format!("{topic}-{number} on {on:?}")).collect()
    }

    pub(super) fn check_spread(&self) -> Result<(), String> {
        match self.narrow().as_slice() {
            [] => Ok(()),
            narrow => Err(format!("partitions {NARROW_SPREAD}: {}", narrow.join(", "))),
        }
    }

    pub(super) fn check_balance(&self, brokers: u8) -> Result<(), String> {
        let counts: Vec<usize> = (1..=brokers).map(|id| self.replicas_on(id)).collect();
        let total: usize = counts.iter().sum();
        let is_near_mean = |count: &usize| {
            (count * counts.len()).abs_diff(total) * 100 <= total * IMBALANCE_PERCENT_MAX
        };
        if counts.iter().all(is_near_mean) {
            return Ok(());
        }
        Err(format!("the brokers are not balanced: they have {counts:?} replicas"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placement(replicas: &[[u64; 3]]) -> Placement {
        let partitions = (0..).zip(replicas).map(|(n, on)| (("t".to_owned(), n), on.to_vec()));
        Placement { partitions: partitions.collect(), ..Placement::default() }
    }

    #[test]
    fn a_moving_partition_needs_both_majorities() {
        let mut placement = placement(&[[1, 2, 3], [1, 2, 3]]);
        placement.moves.insert("t-1".to_owned(), [vec![1, 2, 3], vec![2, 3, 4]]);
        for (down, writable) in
            [([1, 4], vec![Key(0), Key(1)]), ([2, 4], vec![Key(0)]), ([1, 2], vec![])]
        {
            assert_eq!(placement.writable("t", &down), writable, "{down:?}");
            assert_eq!(placement.is_moving(&down), writable.contains(&Key(1)), "{down:?}");
        }
    }

    #[test]
    fn spread_and_balance_are_judged_separately() {
        for (replicas, is_spread, is_balanced) in [
            ([[1, 2, 3], [4, 5, 6]], true, true),
            ([[1, 2, 3], [1, 5, 6]], true, false),
            ([[1, 2, 4], [3, 5, 6]], false, true),
        ] {
            assert_eq!(placement(&replicas).check_spread().is_ok(), is_spread, "{replicas:?}");
            assert_eq!(placement(&replicas).check_balance(6).is_ok(), is_balanced, "{replicas:?}");
        }
    }
}
