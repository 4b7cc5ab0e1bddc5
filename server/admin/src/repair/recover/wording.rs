//! Puts the reasons of a choice into words, with the commands that an operator can run next.

use super::choice::{Case, Dropped, Extent, Obstacle, Replica, Warning};
use raft::NodeId;

pub(super) fn describe_obstacle(case: &Case, obstacle: &Obstacle) -> String {
    // A coordinator's name begins with `coordinator`, so `--` turns it into the flag.
    let flag = if case.is_coordinator { "--" } else { "--partition " };
    let command = format!("ottla recover apply --cluster ID {flag}{} --from", case.name);
    let accept = |risk: String, source: &NodeId, drops_entries: bool| {
        let consent = if drops_entries { " --reuse-offsets" } else { "" };
        format!("{risk}; to accept that, run `{command} {source}{consent}`")
    };
    let empty = |remedy: &str, source: &NodeId| {
        format!("{remedy}; to empty it, run `{command} {source} --recreate-coordinators`")
    };
    let reason = match obstacle {
        Obstacle::Unverified { source, drops_entries } => {
            return accept(describe_warning(*source, &Warning::Unverified), source, *drops_entries);
        }
        Obstacle::WouldDrop { source, first } => {
            return accept(describe_dropped(first), source, true);
        }
        Obstacle::NoLeaderYet => {
            format!("it has no leader yet; if that lasts, run `{command} BROKER`")
        }
        Obstacle::Shortage => {
            "a replica lacks disk space or file descriptors; provide them first".to_owned()
        }
        Obstacle::MayHeal { other, source } => format!(
            "broker {other} may have entries that are damaged on broker {source}; let them heal, \
             which needs a repair-after-ms above 0"
        ),
        Obstacle::DamageIsPurged(other) => format!(
            "broker {other} has later records, and is damaged only in entries that the partition has \
             removed; keep those records with the discard that `ottla cluster diagnose {}` names",
            case.name
        ),
        Obstacle::OtherIsIntact(other) => format!("the replica on broker {other} is intact"),
        Obstacle::StillServes { source } => {
            empty("it still serves its groups, so save their offsets", source)
        }
        Obstacle::MayBeIntact { source } => {
            empty("its state may be intact, so correct the fault and restart", source)
        }
        Obstacle::NoneIntact => {
            "no replica is intact; accept a loss with `ottla topic discard`".to_owned()
        }
        Obstacle::HasLeader => "it still has a leader, so its damaged replicas can heal".to_owned(),
    };
    let fault = |it: &Replica| Some(format!(" (broker {}: {})", it.node, it.found.fault.as_ref()?));
    std::iter::once(reason).chain(case.replicas.iter().filter_map(fault)).collect()
}

pub(super) fn describe_warning(source: NodeId, warning: &Warning) -> String {
    let replica = format!("the replica on broker {source}");
    match warning {
        Warning::Unverified => format!(
            "{replica} was not checked for damage, which needs a longer timeout or a newer version"
        ),
        Warning::Differs => {
            format!("{replica} is known to differ from others, so it may lack records")
        }
        Warning::StaysDamaged { fault } => {
            format!("{replica} stays damaged until `ottla topic discard`: {fault}")
        }
    }
}

pub(super) fn describe_dropped(Dropped { node, extent, is_distrusted }: &Dropped) -> String {
    let subject = match extent {
        Extent::Offsets(offsets) => format!("offsets {} to {}", offsets.start, offsets.end - 1),
        Extent::NewerEntries => "the newer entries".to_owned(),
        Extent::AnyOffsetsFrom(first) => format!("any offsets from {first} on"),
        Extent::AnyNewerEntries => "any newer entries".to_owned(),
    };
    let remark = if *is_distrusted { ", which is known to differ" } else { "" };
    format!("{subject} are lost with the replica on broker {node}{remark}")
}
