//! Recovery of the metadata from the store of a stopped node. A request that is not safe fails with
//! `InvalidInput`.

use super::metadata_log::{Contents, Replacement, record_recovery};
use crate::planner::placements;
use protocol::api::RECOVERY_EPOCH_STEP;
use protocol::levels::{FEATURE_LEVEL, FLOOR_LEVEL};
use raft::{GroupId, Member, NodeId, Position, Term};
use serde::Serialize;
use serde_json::json;
use server_broker::standing::Halt;
use server_core::metadata::fork::{FORKS_MAX, Fork};
use server_core::metadata::salvage::apply_after_loss;
use server_core::metadata::{Command, Identity, Image, METADATA_GROUP, Software, identity};
use std::collections::BTreeSet;
use std::io;
use storage::Store;
use uuid::Uuid;

/// The metadata on one node, and the effects of continuing from it.
#[derive(Debug, Clone, Serialize)]
pub struct MetadataReport {
    /// The node that owns the store.
    pub node: u64,
    /// The id of its cluster.
    pub cluster: Uuid,
    /// The voters before the recovery. Empty if the log is damaged.
    pub voters: Vec<u64>,
    /// The term of the last entry that no lost command precedes.
    pub last_term: u64,
    /// The index of that entry.
    pub last_index: u64,
    /// The number of topics that are kept.
    pub topics: usize,
    /// The partitions and coordinators that have replicas only on the lost brokers.
    pub nothing_left: Vec<String>,
    /// The damage in the log, if it has any.
    pub damage: Option<String>,
    /// The changes that are lost through the damage, in order.
    pub lost_changes: Vec<String>,
    /// The groups whose logs stay on this disk although the metadata does not place them there.
    pub unknown_logs: Vec<u64>,
    /// The partitions and coordinators whose logs a lost change has removed from this disk.
    pub missing_logs: Vec<String>,
    /// The node from which an earlier recovery continued, if this one supersedes it.
    pub supersedes: Option<u64>,
    /// The feature level to which the recovery raises the cluster, if it is below it.
    pub raises_level_to: Option<u32>,
    /// Whether the node was made the only voter.
    pub recovered: bool,
    /// The number of the recovery, once it is applied.
    pub recovery: Option<u64>,
}

/// A planned recovery of the metadata.
pub struct MetadataRecovery {
    report: MetadataReport,
    lost: Vec<u64>,
    image: Image,
    fork: Fork,
    term: Term,
}

impl MetadataRecovery {
    /// Plans a recovery that removes the `lost` brokers. The `damaged` ones stay in the cluster,
    /// but their metadata logs are of no use.
    pub fn read(store: &Store, lost: &[NodeId], damaged: &[NodeId]) -> io::Result<Self> {
        let Identity { node, cluster, .. } = read_identity(store)?;
        if lost.contains(&node) {
            return refuse(format!(
                "this is the data directory of broker {node}, so that broker cannot be listed in --lost"
            ));
        }
        let Contents { mut image, last, after_loss, damage, term, voters } = Contents::read(store)?;
        if last.is_none() && damage.is_none() {
            return refuse(format!("broker {node} has no metadata; recover from another broker"));
        }
        if image.forks().len() >= FORKS_MAX {
            return refuse(format!("the metadata has reached the limit of {FORKS_MAX} recoveries"));
        }
        let rival = divergence(store)?;
        let fork = image.fork(node, last, store.clock().now_ms(), rival.map_or(0, |it| it.number));
        let mut lost_changes = Vec::new();
        if let Some(commands) = &after_loss {
            lost_changes.push("the unknown changes in the damaged entries".to_owned());
            for command in commands {
                lost_changes.extend(apply_after_loss(&mut image, command)?);
            }
            // Register the known peers again, because a lost registration would let any disk claim
            // that broker's id.
            for peer in identity::peers(store.state())? {
                if image.broker(peer.id).is_none() {
                    image.apply(Command::Register(peer)).ok();
                }
            }
        }
        if let Some(reason) = Software::current(FEATURE_LEVEL).too_old_for(image.software()) {
            return refuse(reason);
        }
        let voters: Vec<NodeId> = voters.iter().map(|member| member.node).collect();
        let remains = |broker: &NodeId| !lost.contains(broker) && !damaged.contains(broker);
        if damage.is_some() {
            check_no_other_copy(
                image.brokers().map(|it| it.id).filter(|id| *id != node && remains(id)),
            )?;
        } else if rival.is_none() {
            check_no_quorum(&voters, remains)?;
        }
        // Raise the feature level, because an earlier release would mistake the logs of skipped
        // groups for those of deleted topics.
        let raises_level_to = image.is_below_floor().then_some(FLOOR_LEVEL);
        for command in [
            Command::Finalize { software: Software::floor() },
            Command::Found { cluster },
            Command::Recover { lost: lost.to_vec(), survivors: Vec::new() },
        ] {
            image.apply(command).map_err(|refusal| io::Error::other(format!("{refusal:?}")))?;
        }
        let on_disk: BTreeSet<GroupId> = store.groups()?.into_iter().collect();
        let only_on_lost = placements(&image)
            .filter(|placement| placement.replicas.iter().all(|it| lost.contains(it)));
        let missing = placements(&image).filter(|placement| {
            after_loss.is_some() && placement.is_on(node) && !on_disk.contains(&placement.group)
        });
        let report = MetadataReport {
            node: node.0,
            cluster,
            voters: voters.iter().map(|node| node.0).collect(),
            last_term: last.map_or(0, |last| last.term.get()),
            last_index: last.map_or(0, |last| last.index.get()),
            topics: image.topic_count(),
            nothing_left: only_on_lost.map(|it| image.name_of(it.group)).collect(),
            damage,
            lost_changes,
            unknown_logs: abandoned_logs(store, &image, node)?
                .iter()
                .map(|group| group.get())
                .collect(),
            missing_logs: missing.map(|it| image.name_of(it.group)).collect(),
            supersedes: rival.map(|it| it.survivor.0),
            raises_level_to,
            recovered: false,
            recovery: None,
        };
        Ok(Self { report, lost: lost.iter().map(|node| node.0).collect(), image, fork, term })
    }

    /// Returns the description of the plan.
    pub fn report(&self) -> &MetadataReport {
        &self.report
    }

    /// Makes the node the only voter, with the recovered metadata.
    pub fn apply(self, store: &Store) -> io::Result<MetadataReport> {
        let Self { mut report, lost, image, fork, term } = self;
        report.recovery = Some(fork.number);
        record_recovery(store.dir(), &lost, &json!(report))?;
        // Derive the term from the fork number too, because damage may have erased the term of an
        // earlier recovery, and two survivors with equal logs must not lead in the same term.
        let term =
            Term::new(term.get() + 2 * RECOVERY_EPOCH_STEP + fork.number % RECOVERY_EPOCH_STEP);
        let at = Position::new(term, fork.first_index());
        Replacement { voter: Member::initial(fork.survivor), at }.install(store, &image)?;
        report.recovered = true;
        Ok(report)
    }
}

/// Checks that the node may drop its metadata in favor of the recovery with this number. That
/// recovery has ended the node's vote, so no quorum depends on the entries that it forgets.
pub fn check_rejoin(store: &Store, number: u64) -> io::Result<()> {
    let node = read_identity(store)?.node;
    let contents = Contents::read(store)?;
    let is_known = match divergence(store)? {
        Some(fork) => fork.number == number,
        None if contents.damage.is_none() => {
            return refuse(format!(
                "the metadata of broker {node} is neither damaged nor known to have diverged: start the broker"
            ));
        }
        None if identity::peers(store.state())?.is_empty() => {
            return refuse(format!(
                "broker {node} has the only copy of the metadata: omit --rejoin"
            ));
        }
        None => Fork::can_follow(contents.image.forks(), number),
    };
    if !is_known {
        return refuse(format!(
            "{number} is not the number of a recovery that broker {node} has missed"
        ));
    }
    Ok(())
}

/// Removes the node's metadata log, so that it copies the recovered one. All other logs stay.
pub fn rejoin_metadata(store: &Store, number: u64) -> io::Result<()> {
    check_rejoin(store, number)?;
    // Record the names of the logs, because the recovered metadata may not have them.
    let image = Contents::read(store)?.image;
    let logs = store
        .groups()?
        .into_iter()
        .map(|group| json!({ "group": group, "log": image.name_of(group) }));
    record_recovery(
        store.dir(),
        &[],
        &json!({ "rejoined": number, "logs": logs.collect::<Vec<_>>() }),
    )?;
    // Clear the initial members, because one with an empty log would bootstrap the group again.
    Identity { founders: Vec::new(), ..read_identity(store)? }.write(store.state())?;
    store.remove(METADATA_GROUP)?;
    // The halt is cleared last, so that a crash cannot leave the diverged log without it.
    Halt::clear(store.state())
}

/// Returns the groups whose logs the node keeps only because a recovery has lost their metadata.
pub fn unknown_logs(store: &Store) -> io::Result<Vec<GroupId>> {
    let contents = Contents::read(store)?;
    if let Some(damage) = contents.damage {
        return refuse(format!("recover the metadata first: {damage}"));
    }
    abandoned_logs(store, &contents.image, read_identity(store)?.node)
}

fn abandoned_logs(store: &Store, image: &Image, node: NodeId) -> io::Result<Vec<GroupId>> {
    let arrivals = identity::arrivals(store.state())?;
    let mut groups = store.groups()?;
    groups.retain(|group| {
        image.is_abandoned(*group, arrivals.get(group).map_or(0, |it| it.revision))
            && image.placement(*group).is_none_or(|placement| !placement.is_on(node))
    });
    Ok(groups)
}

fn check_no_quorum(voters: &[NodeId], remains: impl Fn(&NodeId) -> bool) -> io::Result<()> {
    let survivors: Vec<String> =
        voters.iter().filter(|it| remains(it)).map(NodeId::to_string).collect();
    if survivors.len() <= voters.len() / 2 {
        return Ok(());
    }
    refuse(format!(
        "brokers {} still form a quorum: start them, and nothing is lost; --lost lists those that \
         are gone, and --damaged those that withhold their votes",
        survivors.join(",")
    ))
}

fn check_no_other_copy(mut others: impl Iterator<Item = NodeId>) -> io::Result<()> {
    let Some(other) = others.next() else { return Ok(()) };
    refuse(format!(
        "this metadata log is damaged, and broker {other} may have its entries: start both brokers, \
         and the log heals. List that broker in --lost if its disk is gone, or in --damaged if it \
         lacks the entries too"
    ))
}

fn divergence(store: &Store) -> io::Result<Option<Fork>> {
    Ok(match Halt::read(store.state())? {
        Some(Halt::Diverged(fork)) => Some(fork),
        Some(Halt::RejectedBy(_)) | None => None,
    })
}

fn read_identity(store: &Store) -> io::Result<Identity> {
    match Identity::read(store.state())? {
        Some(identity) if identity.cluster.is_nil() => refuse(
            "this directory has never joined a cluster; recover from another broker".to_owned(),
        ),
        Some(identity) => Ok(identity),
        None => refuse("no node has initialized this directory".to_owned()),
    }
}

fn refuse<T>(message: String) -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::InvalidInput, message))
}
