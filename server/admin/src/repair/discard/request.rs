//! A request to discard, on the broker that has received it.

use super::calls::{AcceptedLoss, Discard, DiscardEntries, Refusal};
use super::rules::{Pass, passes};
use crate::repair::Repairs;
use crate::repair::advice::list;
use protocol::TopicPartition;
use raft::{CallError, NodeId};
use server_broker::routing::{NotServed, outcome_unknown};
use server_core::error::{Error, ErrorCause, ErrorKind};
use server_core::tasks::boxed;
use tokio::time::Instant;

impl Repairs {
    /// Accepts the loss at an offset, in the log or in the tier. Fails unless no copy is left or,
    /// with `force`, none can be read.
    #[boxed]
    pub async fn discard(
        &self,
        at: &TopicPartition,
        offset: u64,
        force: bool,
        deadline: Instant,
    ) -> Result<AcceptedLoss, Error> {
        let target = self.router.partition(&at.topic, at.partition)?;
        let error = |kind, reason: &str| Error::new(kind, format!("{}: {reason}", target.name));
        let is_heard =
            |node: &NodeId| *node == self.router.id() || !self.router.node().is_silent(*node);
        let mut absent = target.candidates.clone();
        let mut refusal = None;
        let mut accepted: Option<AcceptedLoss> = None;
        // All requests visit the replicas in the same order, so that concurrent requests choose the
        // same replica.
        for &Pass { ignores_silence, accepts_doubts } in passes(force, absent.iter().all(is_heard))
        {
            let call = DiscardEntries { offset, ignores_silence, accepts_doubts };
            for node in target.candidates.iter().copied().filter(is_heard) {
                match self.call_node(node, target.group, call, deadline).await {
                    Ok(Ok(Discard::Done(mut loss))) => {
                        loss.notes.splice(..0, accepted.take().into_iter().flat_map(|it| it.notes));
                        if !loss.offsets.is_empty() {
                            return Ok(loss);
                        }
                        // Try the other replicas too. Discarding entries without records does not
                        // advance the offset, so a replica with a longer log may have lost more
                        // there.
                        accepted = Some(loss);
                    }
                    // Any other refusal names the risk of a forced discard, so it has priority.
                    Ok(Ok(Discard::Refused(Refusal::Unconfirmed))) if refusal.is_some() => {}
                    Ok(Ok(Discard::Refused(reason))) => refusal = Some(reason),
                    Ok(Ok(Discard::Intact)) => {}
                    Ok(Err(NotServed::Failed(error) | NotServed::Removed(error))) => {
                        return Err(error);
                    }
                    Ok(Err(NotServed::NotLeader { .. })) | Err(CallError::NotSent { .. }) => {
                        continue;
                    }
                    // The broker may still perform the discard, so no other replica may be asked.
                    Err(error @ CallError::Unanswered { .. }) => {
                        return Err(outcome_unknown(
                            &target,
                            &format!("{error}; repeat the discard"),
                        ));
                    }
                }
                absent.retain(|it| *it != node);
            }
            if let Some(loss) = accepted {
                return Ok(loss);
            }
        }
        match refusal {
            Some(Refusal::Impossible(reason)) => Err(error(ErrorKind::IllegalState, &reason)),
            Some(reason) => {
                let cause = format!("broker {} does not respond, so ", list(&absent, " and "));
                let cause =
                    if reason == Refusal::Unconfirmed && !absent.is_empty() { &cause } else { "" };
                let error = error(ErrorKind::IllegalState, &format!("{cause}{reason}"));
                Err(error.with_cause(ErrorCause::NeedsForce))
            }
            None if self.router.image().topic(&at.topic)?.settings.is_tiered() => {
                let offsets = self.tiering.discard(at, offset, force, deadline).await?;
                Ok(AcceptedLoss { offsets: vec![offsets], notes: Vec::new() })
            }
            None if absent == target.candidates => {
                Err(error(ErrorKind::BrokerUnavailable, "none of its replicas can be reached"))
            }
            None => {
                let reason = format!("offset {offset} is not damaged, so nothing is discarded");
                Err(error(ErrorKind::IllegalState, &reason))
            }
        }
    }
}
