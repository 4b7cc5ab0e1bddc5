//! The losses of this node's replicas, which the errors of their requests name.

use super::Router;
use raft::GroupId;
use server_core::error::{Error, ErrorKind};
use server_core::loss::LostPart;

impl Router {
    /// Replaces the parts of a local replica of which no copy is left.
    pub fn set_lost(&self, group: GroupId, parts: Vec<LostPart>) {
        if parts.is_empty() {
            self.lost.lock().remove(&group);
        } else {
            self.lost.lock().insert(group, parts);
        }
    }

    pub fn lost(&self, group: GroupId) -> Vec<LostPart> {
        self.lost.lock().get(&group).cloned().unwrap_or_default()
    }

    /// Adds a loss to the error of a partition that has no leader, because it is the likely cause.
    pub(super) fn with_loss(&self, group: GroupId, error: Error) -> Error {
        if error.kind != ErrorKind::NoLeader {
            return error;
        }
        let extend = |loss| Error { message: format!("{error}: {loss}"), ..error.clone() };
        self.loss_error(group, None, extend).unwrap_or(error)
    }

    /// Returns the error for the loss at an offset, or else for the first one. `to_error` receives
    /// its description.
    pub(crate) fn loss_error(
        &self,
        group: GroupId,
        offset: Option<u64>,
        to_error: impl FnOnce(String) -> Error,
    ) -> Option<Error> {
        let (part, description) = self.find_loss(group, offset)?;
        Some(part.attach_to(to_error(description)))
    }

    /// Returns the loss at an offset, or else the first one, and names the command that accepts it.
    pub fn find_loss(&self, group: GroupId, offset: Option<u64>) -> Option<(LostPart, String)> {
        let parts = self.lost(group);
        let part = match offset {
            // Entries without records precede the records at the same offset.
            Some(offset) => parts.iter().rfind(|part| part.is_at(offset)),
            None => parts.first(),
        }?;
        let image = self.image();
        let (topic, partition, ..) = image.group(group)?;
        Some((part.clone(), part.describe(topic.as_str(), partition.0)))
    }
}
