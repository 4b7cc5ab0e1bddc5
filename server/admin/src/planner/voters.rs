//! Chooses the voters of the metadata group.

use super::racks;
use raft::NodeId;
use server_core::metadata::Image;
use std::collections::{BTreeMap, BTreeSet};
use storage::planted;

/// The maximum number of voters in the metadata group, which tolerates two failures.
pub(crate) const VOTERS_MAX: usize = 5;

/// Returns the desired number of metadata voters for `brokers` brokers: an odd number, at most
/// five.
pub(crate) fn desired_voter_count(brokers: usize) -> usize {
    let capped = brokers.min(VOTERS_MAX);
    if capped.is_multiple_of(2) { capped.saturating_sub(1) } else { capped }
}

/// A broker's suitability as a metadata voter, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum VoterSuitability {
    /// The broker is a voter already.
    Voter,
    /// The broker is a voter, but temporarily unavailable.
    UnavailableVoter,
    /// The broker is an in-sync learner.
    InSyncLearner,
    /// The broker is a voter, but is being decommissioned or has been down for a long time.
    LostVoter,
    /// The broker is a lagging learner. Waiting for it is preferred to reducing the number of
    /// voters.
    LaggingLearner,
}

/// Chooses the metadata voters: an odd number, at most five. A voter keeps its vote unless it is
/// lost and a replacement is available. A temporarily unavailable voter still counts, and a lost
/// voter is better than none. New voters come from the racks that have the fewest.
pub(crate) fn choose_voters(
    mut brokers: Vec<(VoterSuitability, NodeId, Option<&str>)>,
    current_voters: usize,
) -> BTreeSet<NodeId> {
    let eligible = brokers
        .iter()
        .filter(|(suitability, ..)| *suitability != VoterSuitability::LaggingLearner)
        .count();
    let mut chosen = BTreeSet::new();
    let mut racks: BTreeMap<&str, usize> = BTreeMap::new();
    for _ in 0..desired_voter_count(eligible.max(current_voters).min(brokers.len())) {
        let voters_in_rack =
            |rack: Option<&str>| rack.map_or(0, |rack| racks.get(rack).copied().unwrap_or(0));
        let next = brokers
            .iter()
            .min_by_key(|(suitability, node, rack)| (*suitability, voters_in_rack(*rack), *node));
        let Some((_, next, rack)) = next.copied() else { break };
        brokers.retain(|(_, node, _)| *node != next);
        chosen.insert(next);
        if let Some(rack) = rack {
            *racks.entry(rack).or_default() += 1;
        }
    }
    chosen
}

/// Returns a voter and the learner that should replace it for a wider spread over racks. The
/// `controller` keeps its vote, which avoids an election.
pub(crate) fn widening_swap(
    image: &Image,
    voters: &[NodeId],
    learners: &[NodeId],
    controller: NodeId,
) -> Option<(NodeId, NodeId)> {
    if planted!(SpreadNotRestored) {
        return None;
    }
    voters.iter().copied().filter(|voter| *voter != controller).find_map(|from| {
        let to = learners.iter().find(|to| racks::widens(image, voters, from, **to))?;
        Some((from, *to))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the voters chosen from current voters, unavailable voters, learners and lost voters.
    fn voters(current: &[u64], unavailable: &[u64], learners: &[u64], lost: &[u64]) -> Vec<u64> {
        let kinds = [
            VoterSuitability::Voter,
            VoterSuitability::UnavailableVoter,
            VoterSuitability::InSyncLearner,
            VoterSuitability::LostVoter,
        ];
        let all = kinds.into_iter().zip([current, unavailable, learners, lost]);
        let brokers = all.flat_map(|(suitability, ids)| {
            ids.iter().map(move |id| (suitability, NodeId(*id), None))
        });
        choose_voters(brokers.collect(), 0).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn voters_are_an_odd_number_up_to_five_and_the_lost_are_replaced() {
        for (chosen, expected) in [
            (voters(&[1], &[], &[], &[]), &[1][..]),
            (voters(&[1], &[], &[2], &[]), &[1]),
            (voters(&[1], &[], &[3, 2], &[]), &[1, 2, 3]),
            (voters(&[1, 2, 3], &[], &[4], &[]), &[1, 2, 3]),
            (voters(&[1, 2, 3], &[], &[4, 5, 6], &[]), &[1, 2, 3, 4, 5]),
            (voters(&[1, 2], &[3], &[4], &[]), &[1, 2, 3]),
            (voters(&[1, 2], &[], &[4], &[3]), &[1, 2, 4]),
            (voters(&[1, 2], &[], &[], &[3]), &[1, 2, 3]),
            (voters(&[1, 2, 3], &[], &[], &[4, 5]), &[1, 2, 3, 4, 5]),
            (voters(&[1, 2, 3], &[], &[6], &[4, 5]), &[1, 2, 3, 4, 6]),
        ] {
            assert_eq!(chosen, expected);
        }
    }

    #[test]
    fn new_voters_come_from_racks_that_have_the_fewest() {
        let racks = [Some("a"), Some("a"), Some("b"), Some("b"), Some("c"), None];
        let learners =
            (1..).zip(racks).map(|(id, rack)| (VoterSuitability::InSyncLearner, NodeId(id), rack));
        let mut brokers: Vec<(VoterSuitability, NodeId, Option<&str>)> = learners.collect();
        let chosen = |brokers: &[(VoterSuitability, NodeId, Option<&str>)]| -> Vec<u64> {
            choose_voters(brokers.to_vec(), 0).into_iter().map(|node| node.0).collect()
        };
        assert_eq!(chosen(&brokers), [1, 2, 3, 5, 6]);
        assert_eq!(chosen(brokers.get(..4).unwrap()), [1, 2, 3]);
        // A current voter keeps its vote regardless of its rack.
        for voter in brokers.iter_mut().take(2) {
            voter.0 = VoterSuitability::Voter;
        }
        assert_eq!(chosen(brokers.get(..4).unwrap()), [1, 2, 3]);
        assert_eq!(chosen(&brokers), [1, 2, 3, 5, 6]);
    }

    #[test]
    fn lagging_broker_maintains_but_does_not_raise_the_voter_count() {
        let chosen = |suitability: &[VoterSuitability], current_voters| {
            let brokers = suitability
                .iter()
                .zip(1..)
                .map(|(suitability, id)| (*suitability, NodeId(id), None));
            choose_voters(brokers.collect(), current_voters).len()
        };
        assert_eq!(
            chosen(
                &[
                    VoterSuitability::Voter,
                    VoterSuitability::Voter,
                    VoterSuitability::LaggingLearner
                ],
                3
            ),
            3
        );
        assert_eq!(
            chosen(
                &[
                    VoterSuitability::Voter,
                    VoterSuitability::InSyncLearner,
                    VoterSuitability::LaggingLearner
                ],
                1
            ),
            1
        );
    }
}
