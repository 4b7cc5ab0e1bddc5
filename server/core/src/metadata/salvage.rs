//! Rebuilds as much of an image as is safe from a metadata log that has lost commands.
//!
//! Raft groups and queues are numbered by the commands before them. After a lost command those
//! numbers are unknown, and a guess could give a topic the logs of another. Commands that assign or
//! use numbers are therefore dropped from there on. The others are still applied, because an old
//! retention time would delete records, and an old ACL would restore a revoked right.

use super::command::Command;
use super::image::{CHOICE_VERSION, HOLD_VERSION, Image, SingleReplicaChoice};
use std::io;

/// Applies an entry that follows a lost command, or returns a description of the dropped change.
pub fn apply_after_loss(image: &mut Image, entry: &[u8]) -> io::Result<Option<String>> {
    if storage::codec::version_of(entry) == CHOICE_VERSION {
        let SingleReplicaChoice { topics, command } = storage::codec::decode(entry)?;
        image.apply_choice(SingleReplicaChoice { topics, command: None }).ok();
        let Some(command) = command else { return Ok(None) };
        return apply_after_loss(image, &storage::codec::encode(&command));
    }
    // A hold names its topic by id, so it needs no lost number.
    if storage::codec::version_of(entry) == HOLD_VERSION {
        image.apply_entry(entry, |_| Ok(()))?.ok();
        return Ok(None);
    }
    // The ownership of the tier location is restored by `ottla recover tier`, and a coordinator
    // that was recreated shows as a missing log.
    if storage::codec::version_of(entry) != 1 {
        return Ok(None);
    }
    let command = storage::codec::decode(entry)?;
    Ok(match command {
        Command::CreateTopic { name, placement, .. }
        | Command::CreateCopy { name, placement, .. } => {
            Some(format!("topic {name} (partitions: {})", placement.len()))
        }
        Command::AddPartitions { name, placement, .. } => {
            Some(format!("the growth of topic {name} (partitions: {})", placement.len()))
        }
        Command::CreateCoordinators { placement, .. } => Some(format!(
            "all consumer groups and transactional ids (coordinators: {})",
            placement.len()
        )),
        Command::SetQueue { queue, .. } => {
            Some(format!("the creation or a change of queue {}", queue.name))
        }
        Command::MoveReplicas { .. } => Some("a move of replicas".to_owned()),
        Command::Recover { lost, survivors } => {
            image.apply(Command::Recover { lost, survivors: Vec::new() }).ok();
            (!survivors.is_empty()).then(|| "a recovery of partitions".to_owned())
        }
        Command::Found { .. }
        | Command::Register(_)
        | Command::AlterTopic { .. }
        | Command::DeleteTopic { .. }
        | Command::ReserveProducerIds
        | Command::NoteSoftware { .. }
        | Command::Finalize { .. }
        | Command::NoteListeners { .. }
        | Command::FinishMove { .. }
        | Command::SetBrokerState { .. }
        | Command::RemoveBroker { .. }
        | Command::SetUser { .. }
        | Command::ChangeRules { .. }
        | Command::SetQuota { .. }
        | Command::SetToken { .. }
        | Command::SetClusterSettings { .. }
        | Command::DeleteUser { .. }
        | Command::ChangeOrigin(_)
        | Command::DeleteQueue { .. } => {
            // A command about something that was dropped fails, and has no effect.
            image.apply(command).ok();
            None
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::fixtures::{create_coordinators, create_topic, create_user};

    #[test]
    fn no_group_is_numbered_after_a_lost_command() {
        let image = Image::with_brokers(3);
        for (command, is_kept) in [
            (create_topic(&image, 1, &[1]), false),
            (create_coordinators(&image, 2), false),
            (create_user("ann"), true),
        ] {
            let mut after = image.clone();
            let dropped = apply_after_loss(&mut after, &storage::codec::encode(&command)).unwrap();
            assert_eq!((after != image, dropped.is_none()), (is_kept, is_kept), "{command:?}");
        }
    }
}
