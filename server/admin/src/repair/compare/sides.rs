//! Groups the replicas of a log by their replies.

use raft::{Difference, Member, Side, Subject};
use server_core::partition::Digest;
use std::collections::BTreeSet;

/// A replica and its digest, or `None` if it has a gap.
pub(super) type Reply = (Member, Option<Digest>);

/// Returns the difference between the replies, if they have one. A complete majority of all
/// voters outvotes the others. Without one, the side with the most records does.
pub(super) fn difference(
    subject: Subject,
    replies: &[Reply],
    voters: &BTreeSet<Member>,
) -> Option<Difference> {
    let mut groups: Vec<(Option<Digest>, BTreeSet<Member>)> = Vec::new();
    for (member, digest) in replies {
        match groups.iter_mut().find(|(known, _)| known == digest) {
            Some((_, members)) => members.extend([*member]),
            None => groups.push((*digest, BTreeSet::from([*member]))),
        }
    }
    if groups.len() < 2 {
        return None;
    }
    groups.sort_by_key(|(_, members)| members.first().copied());
    let majority = groups.iter().find(|(_, members)| is_majority(members, voters));
    let winner = majority.and_then(|(digest, _)| *digest).or_else(|| {
        let digests = groups.iter().filter_map(|(digest, _)| *digest);
        let fullest = digests.clone().max_by_key(|it| it.records)?;
        (digests.filter(|it| it.records == fullest.records).count() == 1).then_some(fullest)
    });
    let side = |(digest, members): (Option<Digest>, _)| Side {
        members,
        records: digest.map_or(0, |digest| digest.records),
        is_incomplete: digest.is_none(),
        is_outvoted: winner.is_some() && digest != winner,
    };
    Some(Difference { subject, sides: groups.into_iter().map(side).collect() })
}

pub(super) fn is_majority<'a>(
    members: impl IntoIterator<Item = &'a Member>,
    voters: &BTreeSet<Member>,
) -> bool {
    members.into_iter().filter(|member| voters.contains(member)).count() > voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::NodeId;

    #[test]
    fn a_complete_majority_or_else_the_fullest_side_outvotes() {
        let member = |node| Member::initial(NodeId(node));
        // A letter is the digest of one node, and `-` is a gap. A capital has more records.
        for (digests, voters, sides, outvoted) in [
            ("aaa", 3, 0, &[][..]),
            ("---", 3, 0, &[]),
            ("aab", 3, 2, &[3]),
            ("-aa", 3, 2, &[1]),
            ("--a", 3, 2, &[1, 2]),
            ("aaB", 3, 2, &[3]),
            ("aB", 3, 2, &[1]),
            ("ab", 3, 2, &[]),
            ("abc", 3, 3, &[]),
            ("aab", 5, 2, &[]),
            ("abaca", 5, 3, &[2, 4]),
            ("aabbb", 3, 2, &[3, 4, 5]),
        ] {
            let digest = |letter: u8| {
                (letter != b'-').then(|| Digest {
                    hash: letter.into(),
                    records: letter.is_ascii_uppercase().into(),
                    bytes: 0,
                })
            };
            let replies: Vec<Reply> = (1..).map(member).zip(digests.bytes().map(digest)).collect();
            let found = difference(Subject::State, &replies, &(1..=voters).map(member).collect());
            let found = found.map_or_default(|it| it.sides);
            assert_eq!(found.len(), sides, "{digests}");
            let losers = found.iter().filter(|it| it.is_outvoted).flat_map(|it| &it.members);
            assert_eq!(losers.map(|it| it.node.0).collect::<Vec<_>>(), outvoted, "{digests}");
        }
    }
}
