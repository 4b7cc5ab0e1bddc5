//! The replica limit of a broker. Each replica keeps a file open, so the process's file descriptor
//! limit bounds their number.
//!
//! ```text
//!   descriptors of the process │ 1/2 logs │ 1/4 HTTP connections │ the rest: peers, segments being read, state
//! ```
//!
//! Each broker reports its limit in response to liveness checks. Until a broker has responded, the
//! controller assumes its own limit for it. A broker whose real limit is lower opens as many
//! replicas as it can, and the rest once descriptors become available.

use raft::NodeId;
use rustix::process::{Resource, getrlimit};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Command, Image, NewPlacement};
use std::collections::BTreeMap;

/// The divisor that gives the share of file descriptors reserved for logs.
const LOGS_DIVISOR: usize = 2;
/// The divisor that gives the share of file descriptors reserved for HTTP connections.
const CONNECTIONS_DIVISOR: usize = 4;

/// Returns this process's limit on open files.
pub fn descriptor_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// Returns the maximum number of HTTP connections.
pub fn connections_max() -> usize {
    (descriptor_limit() / CONNECTIONS_DIVISOR).max(1)
}

/// Returns the number of replicas that this process can open.
pub(crate) fn open_replicas_max() -> usize {
    replicas_for(descriptor_limit())
}

/// Returns the number of replicas that a limit on open files allows.
pub(crate) fn replicas_for(descriptors: usize) -> usize {
    descriptors / LOGS_DIVISOR
}

/// Rejects a command that would give a broker more replicas than it can open.
pub(crate) fn check(
    image: &Image,
    command: &Command,
    descriptors_of: impl Fn(NodeId) -> usize,
) -> Result<(), Error> {
    let mut added: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in new_replicas(image, command) {
        *added.entry(node).or_default() += 1;
    }
    for (node, added) in added {
        let descriptors = descriptors_of(node);
        let replicas_max = replicas_for(descriptors);
        let hosted = image.replica_count(node);
        if hosted + added > replicas_max {
            let message = format!(
                "broker {node} holds {hosted} replicas and would get {added} more; its limit of {descriptors} open files \
                (ulimit -n) allows at most {replicas_max}"
            );
            return Err(Error::new(ErrorKind::InvalidSettings, message));
        }
    }
    Ok(())
}

/// Returns the broker of each replica that a command creates. New coordinators are not counted:
/// they are few, consumer groups cannot work without them, and their files fit into the last
/// quarter of the descriptors.
fn new_replicas(image: &Image, command: &Command) -> Vec<NodeId> {
    match command {
        Command::CreateTopic { placement, .. }
        | Command::CreateCopy { placement, .. }
        | Command::AddPartitions { placement, .. } => placement.concat(),
        Command::MoveReplicas { moves, .. } => {
            let joining = |target: &NewPlacement| {
                let current = image.placement(target.group);
                let is_new = |node: &NodeId| current.is_none_or(|current| !current.is_on(*node));
                target.replicas.iter().copied().filter(is_new).collect::<Vec<NodeId>>()
            };
            moves.iter().flat_map(joining).collect()
        }
        Command::Found { .. }
        | Command::CreateCoordinators { .. }
        | Command::Register(_)
        | Command::AlterTopic { .. }
        | Command::DeleteTopic { .. }
        | Command::ReserveProducerIds
        | Command::SetUser { .. }
        | Command::DeleteUser { .. }
        | Command::ChangeOrigin(_)
        | Command::SetQueue { .. }
        | Command::DeleteQueue { .. }
        | Command::ChangeRules { .. }
        | Command::SetToken { .. }
        | Command::SetQuota { .. }
        | Command::NoteSoftware { .. }
        | Command::Finalize { .. }
        | Command::NoteListeners { .. }
        | Command::FinishMove { .. }
        | Command::SetBrokerState { .. }
        | Command::RemoveBroker { .. }
        | Command::Recover { .. }
        | Command::SetClusterSettings { .. } => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::TopicName;
    use uuid::Uuid;

    fn create(name: &str, partitions: usize) -> Command {
        Command::CreateTopic {
            name: TopicName::new(name).unwrap(),
            id: Uuid::from_u128(u128::try_from(name.len()).unwrap()),
            placed_at: 0,
            placement: vec![vec![NodeId(1)]; partitions],
            settings: BTreeMap::new(),
        }
    }

    #[test]
    fn replicas_over_the_open_file_limit_are_rejected_with_the_limit() {
        let image = Image::default();
        assert_eq!(check(&image, &create("t", 10), |_| 20), Ok(()));
        let error = check(&image, &create("t", 11), |_| 20).unwrap_err();
        assert_eq!(error.kind, ErrorKind::InvalidSettings);
        for expected in ["broker 1", "11 more", "20 open files", "at most 10"] {
            assert!(error.message.contains(expected), "{error}");
        }
    }
}
