//! The state machine of the metadata group (group 0), which publishes each image to the rest of the
//! process.

use super::command::Command;
use super::image::Image;
use super::level::Software;
use crate::invariants::enforce;
use raft::{Machine, Position};
use std::io;
use std::sync::Arc;
use tokio::sync::watch;

/// Applies commands and publishes each new image. Readers hold an `Arc` and never wait for a
/// command to be applied.
#[derive(Debug)]
pub struct MetadataMachine {
    published: watch::Sender<Arc<Image>>,
    /// The version that this node runs.
    software: Software,
}

impl MetadataMachine {
    /// Creates a state machine with an empty image, and a receiver for the images that it
    /// publishes.
    pub fn new(software: Software) -> (Self, watch::Receiver<Arc<Image>>) {
        let (published, images) = watch::channel(Arc::new(Image::default()));
        (Self { published, software }, images)
    }

    /// Rejects metadata of an unsupported feature level, which would make this node's image diverge
    /// from the others.
    fn check_level(&self, cluster: &Software) -> io::Result<()> {
        let too_old = self.software.too_old_for(cluster);
        too_old.map_or(Ok(()), |message| Err(io::Error::new(io::ErrorKind::Unsupported, message)))
    }
}

impl Machine for MetadataMachine {
    fn apply(&mut self, _position: Position, command: &[u8]) -> io::Result<Vec<u8>> {
        let mut image = Image::clone(&self.published.borrow());
        let previous = image.revision();
        let result = image.apply_entry(command, |command| {
            let Command::Finalize { software } = command else { return Ok(()) };
            self.check_level(software)
        })?;
        if image.revision() != previous {
            self.published.send_replace(Arc::new(image));
        }
        Ok(storage::codec::encode(&result))
    }

    fn checkpoint(&self) -> Vec<u8> {
        self.published.borrow().encode()
    }

    fn restore(&mut self, state: &[u8]) -> io::Result<()> {
        let image = Image::decode(state)?;
        self.check_level(image.software())?;
        enforce(|| image.check_invariants());
        self.published.send_replace(Arc::new(image));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::FEATURE_LEVEL as LEVEL;
    use crate::metadata::command::CommandResult;
    use storage::{Index, Term};
    use uuid::Uuid;

    fn new_machine() -> (MetadataMachine, watch::Receiver<Arc<Image>>) {
        MetadataMachine::new(Software::current(LEVEL))
    }

    const POSITION: Position = Position::new(Term::ZERO, Index::ZERO);

    fn bootstrap_command(cluster: u128) -> Vec<u8> {
        storage::codec::encode(&Command::Found { cluster: Uuid::from_u128(cluster) })
    }

    #[test]
    fn an_applied_command_is_published() {
        let (mut machine, images) = new_machine();
        let result: CommandResult =
            storage::codec::decode(&machine.apply(POSITION, &bootstrap_command(7)).unwrap())
                .unwrap();
        assert_eq!(result, Ok(1));
        assert_eq!(images.borrow().cluster(), Uuid::from_u128(7));
    }

    #[test]
    fn a_command_without_effect_wakes_no_reader() {
        let (mut machine, mut images) = new_machine();
        machine.apply(POSITION, &bootstrap_command(7)).unwrap();
        images.mark_unchanged();
        machine.apply(POSITION, &bootstrap_command(8)).unwrap();
        assert!(!images.has_changed().unwrap());
    }

    #[test]
    fn a_command_of_a_later_version_stops_the_replica_and_changes_nothing() {
        let (mut machine, images) = new_machine();
        machine.apply(POSITION, b"\x01\xff").unwrap_err();
        let software = Software { version: "9.0.0".to_owned(), level: LEVEL + 1 };
        let finalize = storage::codec::encode(&Command::Finalize { software });
        let message = machine.apply(POSITION, &finalize).unwrap_err().to_string();
        assert!(message.contains("install version 9.0.0"), "{message}");
        assert_eq!(images.borrow().revision(), 0);
        let (mut newer, _) = MetadataMachine::new(Software::current(LEVEL + 1));
        newer.apply(POSITION, &finalize).unwrap();
        let message = machine.restore(&newer.checkpoint()).unwrap_err().to_string();
        assert!(message.contains("install version 9.0.0"), "{message}");
    }

    #[test]
    fn a_restored_checkpoint_is_published() {
        let (mut machine, _) = new_machine();
        machine.apply(POSITION, &bootstrap_command(7)).unwrap();
        let (mut other, images) = new_machine();
        other.restore(&machine.checkpoint()).unwrap();
        assert_eq!(images.borrow().cluster(), Uuid::from_u128(7));
    }
}
