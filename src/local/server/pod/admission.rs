//! Decides whether a pod may start, and as which node.
//!
//! - A node that has ever joined never bootstraps, so lost volumes start no second cluster.
//! - A cluster begins only when all founders have found empty volumes, because the roster may have
//!   been deleted too.
//! - A pod takes a new id by itself only after the cluster has removed its previous one. If a lost
//!   volume did that too, the pod would become ready without its replicas, and a drain of the
//!   machines could then destroy one local disk after another.

use super::FOUNDERS;
use super::names::Names;
use super::roster::Roster;
use super::volume::Volume;
use serde::{Deserialize, Serialize};

/// The distance between the successive ids of a pod. The chart allows no more pods than this, so
/// two pods never choose the same id.
const ID_STEP: u64 = 100;

/// How a node finds its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Entry {
    Bootstrap,
    Join,
}

/// The permission to start.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Admission {
    pub(super) node: u64,
    pub(super) entry: Entry,
    /// The node whose files must first make room.
    pub(super) set_aside: Option<u64>,
}

/// Returns how the pod starts, or what the operator must do first.
pub(super) fn admit(names: &Names, volume: Volume, roster: &Roster) -> Result<Admission, String> {
    let departed = volume.label.filter(|label| label.is_leaving && roster.is_removed(label.node));
    let node = match volume.label {
        // A node with data keeps its id, and the cluster decides whether it is still a member.
        Some(label) if volume.has_data && departed.is_none() => label.node,
        None if volume.has_data => roster.assigned(names)?,
        Some(_) | None => id_for_empty_volume(names, roster)?,
    };
    let is_founder = node <= FOUNDERS && node == names.ordinal + 1;
    let entry = if is_founder && !roster.has_joined(node) { Entry::Bootstrap } else { Entry::Join };
    Ok(Admission { node, entry, set_aside: departed.map(|label| label.node) })
}

/// Returns the pods that must look at their volumes before this one starts.
pub(super) fn awaited_pods(
    names: &Names,
    volume: Volume,
    roster: &Roster,
    entry: Entry,
) -> Vec<String> {
    if entry == Entry::Bootstrap && !volume.has_data {
        roster.unseen_founders(names)
    } else {
        Vec::new()
    }
}

fn id_for_empty_volume(names: &Names, roster: &Roster) -> Result<u64, String> {
    let assigned = roster.assigned(names)?;
    let mut unused = names.ordinal + 1 + ID_STEP;
    while roster.is_used(unused) {
        unused += ID_STEP;
    }
    if roster.is_removed(assigned) {
        return Ok(unused);
    }
    if !roster.has_joined(assigned) {
        return Ok(assigned);
    }
    let pod = &names.pod;
    let roster = names.roster();
    Err(format!(
        "the volume of {pod} is empty, but node {assigned} has joined a cluster. A wiped or new disk \
         needs a node id that was never used. If only this volume is lost, run `kubectl patch \
         configmap {roster} --patch '{{\"data\": {{\"{pod}\": \"{unused}\"}}}}'`, and then `ottla \
         broker replace {assigned} --with {unused}`. If most are lost, keep the others and see \
         docs/operate/kubernetes.md#losing-most-volumes. To start a new cluster, uninstall this one \
         and delete the ConfigMap {roster}"
    ))
}

#[cfg(test)]
mod tests {
    use super::super::volume::Label;
    use super::Entry::{Bootstrap, Join};
    use super::*;

    const EMPTY: Volume = Volume { has_data: false, label: None };
    const UNLABELLED: Volume = Volume { has_data: true, label: None };

    fn of(node: u64) -> Volume {
        Volume { has_data: true, label: Some(Label { node, is_leaving: false }) }
    }

    fn leaving(node: u64) -> Volume {
        Volume { has_data: true, label: Some(Label { node, is_leaving: true }) }
    }

    fn decide(pod: &str, volume: Volume, roster: &str) -> Result<Admission, String> {
        let names = Names::parse(pod, &format!("10.0.0.1 {pod}.o")).unwrap();
        let entries = roster.split_whitespace().map(|it| it.split_once('=').unwrap_or((it, "c")));
        admit(&names, volume, &Roster(entries.map(|(k, v)| (k.into(), v.into())).collect()))
    }

    #[test]
    fn a_pod_starts_as_the_right_node() {
        let removed = "node-4.joined node-4.removed";
        let removed_twice = "node-4.joined node-4.removed node-104.joined node-104.removed o-3=104";
        let half_moved = Volume { has_data: false, ..leaving(4) };
        for (case, pod, volume, roster, node, entry, set_aside) in [
            ("a new cluster", "o-1", EMPTY, "", 2, Bootstrap, None),
            ("a late founder", "o-1", EMPTY, "node-1.joined node-3.joined", 2, Bootstrap, None),
            ("a restart before joining", "o-1", of(2), "o-1=2", 2, Bootstrap, None),
            ("a restart", "o-1", of(2), "o-1=2 node-2.joined", 2, Join, None),
            ("a fourth pod", "o-3", EMPTY, "", 4, Join, None),
            ("an upgrade", "o-1", UNLABELLED, "bootstrapped o-1=102", 102, Join, None),
            ("a replacement", "o-1", EMPTY, "node-2.joined o-1=102", 102, Join, None),
            ("a volume that returns", "o-1", of(2), "node-2.joined o-1=102", 2, Join, None),
            ("a deleted roster", "o-1", of(102), "", 102, Join, None),
            ("a typo", "o-1", of(2), "node-2.joined o-1=x", 2, Join, None),
            ("a new volume after a removal", "o-3", EMPTY, removed, 104, Join, None),
            ("a scale-up", "o-3", leaving(4), removed, 104, Join, Some(4)),
            ("an interrupted scale-up", "o-3", half_moved, removed, 104, Join, Some(4)),
            ("another scale-up", "o-3", leaving(104), removed_twice, 204, Join, Some(104)),
            ("an unfinished scale-down", "o-3", leaving(4), "node-4.joined", 4, Join, None),
            ("a node that was declared lost", "o-3", of(4), removed, 4, Join, None),
        ] {
            let expected = Admission { node, entry, set_aside };
            assert_eq!(decide(pod, volume, roster), Ok(expected), "{case}");
        }
    }

    #[test]
    fn without_a_roster_only_three_empty_volumes_begin_a_cluster() {
        for (last, expected) in [(EMPTY, Some(Bootstrap)), (of(3), None), (UNLABELLED, None)] {
            let mut roster = Roster::default();
            let mut start = |pod: &str, volume: Volume| {
                let names = Names::parse(pod, &format!("10.0.0.1 {pod}.o")).unwrap();
                let Admission { node, entry, .. } = admit(&names, volume, &roster).ok()?;
                let awaited = awaited_pods(&names, volume, &roster, entry);
                roster.0.extend(roster.claim(&names, node, volume.has_data).0);
                awaited.is_empty().then_some(entry)
            };
            assert_eq!([start("o-0", EMPTY), start("o-1", EMPTY), start("o-0", EMPTY)], [None; 3]);
            assert!(start("o-2", last).is_some());
            assert_eq!([start("o-0", EMPTY), start("o-1", EMPTY)], [expected; 2]);
        }
    }

    #[test]
    fn a_member_without_its_data_does_not_start() {
        let wiped = Volume { has_data: false, ..of(2) };
        for (volume, roster, advice) in [
            (EMPTY, "node-2.joined", "replace 2 --with 102"),
            (EMPTY, "bootstrapped", "replace 2 --with 102"),
            (wiped, "node-2.joined o-0=102", "replace 2 --with 202"),
            (EMPTY, "node-102.joined o-1=102", "replace 102 --with 202"),
            (EMPTY, "o-1=0", "is not a node id"),
        ] {
            let reason = decide("o-1", volume, roster).unwrap_err();
            assert!(reason.contains(advice), "{roster}: {reason}");
        }
    }
}
