//! What health and the log say about a replica that is still damaged after an attempt to heal it.

use super::verdict::{Awaited, Verdict};
use raft::{GroupId, NodeId};
use server_core::metadata::{Image, METADATA_GROUP};
use std::ops::Range;
use storage::damage::Damage;

/// Describes the damage and its remedy. The replica can read the offsets below `uploaded_end` from
/// the tier.
pub(super) fn explain(
    image: &Image,
    group: GroupId,
    verdict: &Verdict,
    uploaded_end: u64,
) -> String {
    let damage = match verdict {
        Verdict::Intact => return "the log is intact".to_owned(),
        Verdict::Waiting { damage, awaited } => return explain_wait(damage, awaited),
        Verdict::Lost(damage) => damage,
    };
    let holes = damage.holes.iter().map(|it| it.offsets.start.get()..it.offsets.end.get());
    let offset = first_lost(holes, uploaded_end).or(damage.tail.map(|it| it.offset.get()));
    if offset.is_none() && !damage.holes.is_empty() {
        return format!(
            "{damage}, but the tier has them; reads use it, and the damage ends when they are evicted"
        );
    }
    let remedy = match image.group(group).zip(offset) {
        Some(((topic, partition, ..), offset)) => {
            format!(
                "accept the loss with `ottla topic discard {topic} -p {partition} --offset {offset}`"
            )
        }
        None if group == METADATA_GROUP => "see `ottla recover metadata`".to_owned(),
        None => "see `ottla recover plan`".to_owned(),
    };
    format!("{damage}, and no other replica has them; {remedy}")
}

fn explain_wait(damage: &Damage, awaited: &Awaited) -> String {
    match awaited {
        Awaited::Purge => format!(
            "{damage}, and the other replicas have purged them; this replica purges them too or is \
             replaced, or see `ottla recover plan` if there is no leader"
        ),
        Awaited::Replicas(silent) if damage.tail.is_some() => {
            let wait = describe_wait(damage, silent);
            format!("{wait}; if every node runs and this lasts, see `ottla recover plan`")
        }
        Awaited::Replicas(silent) => describe_wait(damage, silent),
        Awaited::Metadata => {
            format!("{damage}, and the controller has not confirmed which nodes may have them")
        }
        Awaited::Tier => format!("{damage}, and the tier may have them, but cannot be read"),
    }
}

/// Returns the first offset of the first hole that the tier cannot stand in for. A hole without
/// offsets had commands or a pack, which are never uploaded.
fn first_lost(mut holes: impl Iterator<Item = Range<u64>>, uploaded_end: u64) -> Option<u64> {
    holes.find(|offsets| offsets.is_empty() || offsets.end > uploaded_end).map(|hole| hole.start)
}

pub(super) fn describe_wait(damage: &Damage, silent: &[NodeId]) -> String {
    let nodes: Vec<String> = silent.iter().map(NodeId::to_string).collect();
    format!("{damage}, and node {} may have them", nodes.join(" or "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hole_that_the_tier_lacks_is_lost() {
        let cases = [
            ("nothing is uploaded", [4..6, 10..12], 0, Some(4)),
            ("the first is partly uploaded", [4..6, 10..12], 5, Some(4)),
            ("only the first is uploaded", [4..6, 10..12], 6, Some(10)),
            ("both are uploaded", [4..6, 10..12], 12, None),
            ("one has no offsets", [4..6, 10..10], 12, Some(10)),
        ];
        for (case, holes, uploaded_end, expected) in cases {
            assert_eq!(first_lost(holes.into_iter(), uploaded_end), expected, "{case}");
        }
    }
}
