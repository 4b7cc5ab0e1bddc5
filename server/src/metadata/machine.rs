//! The state machine of the metadata group (group 0), which publishes each image to the rest of the process.

use super::command::{Answer, Command};
use super::image::Image;
use super::level::Software;
use raft::{Machine, Position};
use std::io;
use std::sync::Arc;
use tokio::sync::watch;

/// Applies commands and publishes each new image. Readers hold an `Arc` and never wait for a command to be applied.
#[derive(Debug)]
pub struct MetadataMachine {
    published: watch::Sender<Arc<Image>>,
    /// The version that this node runs.
    software: Software,
}

impl MetadataMachine {
    /// Creates a state machine with an empty image, and a receiver for the images that it publishes.
    pub fn new(software: Software) -> (Self, watch::Receiver<Arc<Image>>) {
        let (published, images) = watch::channel(Arc::new(Image::default()));
        (Self { published, software }, images)
    }

    /// Rejects metadata of an unsupported feature level, which would make this node's image diverge from the others.
    fn check_level(&self, cluster: &Software) -> io::Result<()> {
        let too_old = self.software.too_old_for(cluster);
        too_old.map_or(Ok(()), |why| Err(io::Error::new(io::ErrorKind::Unsupported, why)))
    }

    fn fold(&self, command: Command) -> Answer {
        let mut image = Image::clone(&self.published.borrow());
        let before = image.revision();
        let answer = image.apply(command);
        if image.revision() != before {
            self.published.send_replace(Arc::new(image));
        }
        answer
    }
}

impl Machine for MetadataMachine {
    fn apply(&mut self, _at: Position, command: &[u8]) -> io::Result<Vec<u8>> {
        let command = storage::codec::decode(command)?;
        if let Command::Finalize { software } = &command {
            self.check_level(software)?;
        }
        Ok(storage::codec::encode(&self.fold(command)))
    }

    fn checkpoint(&self) -> Vec<u8> {
        self.published.borrow().encode()
    }

    fn restore(&mut self, state: &[u8]) -> io::Result<()> {
        let image = Image::decode(state)?;
        self.check_level(image.software())?;
        self.published.send_replace(Arc::new(image));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::FEATURE_LEVEL as LEVEL;
    use storage::{Index, Term};
    use uuid::Uuid;

    fn new_machine() -> (MetadataMachine, watch::Receiver<Arc<Image>>) {
        MetadataMachine::new(Software::here(LEVEL))
    }

    const AT: Position = Position::new(Term::ZERO, Index::ZERO);

    fn found(cluster: u128) -> Vec<u8> {
        storage::codec::encode(&Command::Found { cluster: Uuid::from_u128(cluster) })
    }

    #[test]
    fn an_applied_command_is_published() {
        let (mut machine, images) = new_machine();
        let answer: Answer =
            storage::codec::decode(&machine.apply(AT, &found(7)).unwrap()).unwrap();
        assert_eq!(answer, Ok(1));
        assert_eq!(images.borrow().cluster(), Uuid::from_u128(7));
    }

    #[test]
    fn a_command_without_effect_wakes_no_reader() {
        let (mut machine, mut images) = new_machine();
        machine.apply(AT, &found(7)).unwrap();
        images.mark_unchanged();
        machine.apply(AT, &found(8)).unwrap();
        assert!(!images.has_changed().unwrap());
    }

    #[test]
    fn a_command_of_a_later_version_stops_the_replica_and_changes_nothing() {
        let (mut machine, images) = new_machine();
        machine.apply(AT, b"\x01\xff").unwrap_err();
        let software = Software { version: "9.0.0".to_owned(), level: LEVEL + 1 };
        let finalize = storage::codec::encode(&Command::Finalize { software });
        let why = machine.apply(AT, &finalize).unwrap_err().to_string();
        assert!(why.contains("install version 9.0.0"), "{why}");
        assert_eq!(images.borrow().revision(), 0);
        let (mut later, _) = MetadataMachine::new(Software::here(LEVEL + 1));
        later.apply(AT, &finalize).unwrap();
        let why = machine.restore(&later.checkpoint()).unwrap_err().to_string();
        assert!(why.contains("install version 9.0.0"), "{why}");
    }

    #[test]
    fn a_restored_checkpoint_is_published() {
        let (mut machine, _) = new_machine();
        machine.apply(AT, &found(7)).unwrap();
        let (mut other, images) = new_machine();
        other.restore(&machine.checkpoint()).unwrap();
        assert_eq!(images.borrow().cluster(), Uuid::from_u128(7));
    }
}
