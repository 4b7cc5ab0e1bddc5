//! A request to discard, on the broker that has received it.

use super::Losses;
use super::calls::{AcceptedLoss, Discard, DiscardEntries};
use super::refusal::Refusal;
use crate::routing::{NotServed, Serve, Target, outcome_unknown};
use futures::future::BoxFuture;
use protocol::TopicPartition;
use raft::{CallError, NodeId};
use server_core::error::{Error, ErrorCause, ErrorKind};
use std::sync::Arc;
use tokio::time::Instant;

impl Losses {
    /// Accepts the loss at an offset, in the log or in the tier. Fails unless no copy is left or,
    /// with `force`, none can be read.
    pub fn discard<'a>(
        self: &'a Arc<Self>,
        at: &'a TopicPartition,
        offset: u64,
        force: bool,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<AcceptedLoss, Error>> {
        Box::pin(async move {
            let target = self.router.partition(&at.topic, at.partition)?;
            let error = |kind, reason: &str| Error::new(kind, format!("{}: {reason}", target.name));
            let mut refusal = None;
            let mut has_response = false;
            let is_heard =
                |node: &NodeId| *node == self.router.id() || !self.router.node().is_silent(*node);
            // All requests visit the replicas in one order, so concurrent ones choose the same.
            for &(ignores_silence, accepts_doubts) in
                passes(force, target.candidates.iter().all(is_heard))
            {
                let call = DiscardEntries { offset, ignores_silence, accepts_doubts };
                for &node in &target.candidates {
                    match self.discard_on(node, &target, call, deadline).await? {
                        Some(Discard::Done(loss)) => return Ok(loss),
                        Some(Discard::Refused(reason)) => {
                            refusal = Some(choose_refusal(refusal, reason));
                        }
                        Some(Discard::Intact) => has_response = true,
                        None => {}
                    }
                }
            }
            if let Some(reason) = refusal {
                let error = error(ErrorKind::IllegalState, &reason.to_string());
                return Err(match reason {
                    Refusal::Unconfirmed | Refusal::Risky(_) => {
                        error.with_cause(ErrorCause::NeedsForce)
                    }
                    Refusal::Impossible(_) => error,
                });
            }
            if self.router.image().topic(&at.topic)?.settings.is_tiered() {
                let offsets = self.tiering.discard(at, offset, force, deadline).await?;
                return Ok(AcceptedLoss { offsets: vec![offsets], notes: Vec::new() });
            }
            if has_response {
                let reason = format!("offset {offset} is not damaged, so nothing is discarded");
                return Err(error(ErrorKind::IllegalState, &reason));
            }
            Err(error(ErrorKind::BrokerUnavailable, "none of its replicas can be reached"))
        })
    }

    /// Returns `None` if the broker has not received the call.
    async fn discard_on(
        self: &Arc<Self>,
        node: NodeId,
        target: &Target,
        call: DiscardEntries,
        deadline: Instant,
    ) -> Result<Option<Discard>, Error> {
        let response = if node == self.router.id() {
            Ok(self.serve(target, call, deadline).await)
        } else if !self.router.node().is_silent(node) {
            self.router.call_broker(node, target.group, call, deadline).await
        } else {
            return Ok(None);
        };
        match response {
            Ok(Ok(discard)) => Ok(Some(discard)),
            Ok(Err(NotServed::Failed(error) | NotServed::Removed(error))) => Err(error),
            Ok(Err(NotServed::NotLeader { .. })) | Err(CallError::NotSent { .. }) => Ok(None),
            Err(error @ CallError::Unanswered { .. }) => {
                // The broker may still perform the discard, so no other replica may be asked.
                Err(outcome_unknown(target, &format!("{error}; repeat the discard")))
            }
        }
    }
}

/// Selects the error to report. [`Refusal::Unconfirmed`] has the lowest priority, because the
/// others name the risk of a forced discard.
fn choose_refusal(earlier: Option<Refusal>, later: Refusal) -> Refusal {
    earlier.filter(|_| later == Refusal::Unconfirmed).unwrap_or(later)
}

/// Returns `ignores_silence` and `accepts_doubts` for each pass over the replicas, so that a forced
/// discard loses as little as possible.
///
/// A replica that still waits for another may lack entries that the other has, so those that have
/// confirmed their loss go first. None can while a replica is silent. One replica may also know the
/// outcome of a transaction that another would have to abort.
fn passes(force: bool, are_all_heard: bool) -> &'static [(bool, bool)] {
    match (force, are_all_heard) {
        (false, _) => &[(false, false)],
        (true, false) => &[(true, false), (true, true)],
        (true, true) => &[(false, false), (false, true), (true, false), (true, true)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_replica_does_not_hide_the_reason_of_another() {
        let doubt = || Refusal::Risky("doubt".to_owned());
        let overfull = || Refusal::Impossible("overfull".to_owned());
        for (earlier, later, expected) in [
            (None, Refusal::Unconfirmed, Refusal::Unconfirmed),
            (Some(doubt()), Refusal::Unconfirmed, doubt()),
            (Some(Refusal::Unconfirmed), doubt(), doubt()),
            (Some(doubt()), overfull(), overfull()),
        ] {
            assert_eq!(choose_refusal(earlier, later), expected);
        }
    }
}
