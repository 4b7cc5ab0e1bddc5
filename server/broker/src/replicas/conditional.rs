//! Appends a batch only if conditions on keys hold.
//!
//! The conditions wrap the call that would append the batch anyway, so idempotency keys and
//! transactions work as without them.

use super::key_queries::{key_wait_deadline, undecided_key};
use super::{AppendBatch, Replicas};
use crate::routing::{Call, Lateness, Message, NotServed, RetrySafety, Serve, Target};
use bytes::Bytes;
use protocol::batch::RecordBatch;
use server_core::error::{Error, ErrorKind};
use server_core::partition::{Freshness, KeyCheck, KeyRefusal};
use server_core::record_keys::{Expected, KeyCondition, KeyVersion, quote_key};
use std::io;
use std::sync::Arc;
use tokio::time::Instant;

/// A call that appends one batch, and can have conditions.
pub(crate) trait Appending: Call {
    const CONDITIONAL_KIND: u8;

    /// Returns the batch, and the place of its conditions on the leader.
    fn parts(&mut self) -> (&RecordBatch, &mut Option<Arc<KeyCheck>>);
}

/// Runs the wrapped call if all conditions hold.
#[derive(Debug, Clone)]
pub struct Conditional<C> {
    pub call: C,
    pub(crate) conditions: Vec<KeyCondition>,
}

impl Appending for AppendBatch {
    const CONDITIONAL_KIND: u8 = 126;

    fn parts(&mut self) -> (&RecordBatch, &mut Option<Arc<KeyCheck>>) {
        (&self.batch, &mut self.check)
    }
}

impl<C: Appending> Call for Conditional<C> {
    type Reply = C::Reply;
    const KIND: u8 = C::CONDITIONAL_KIND;

    fn retry_safety(&self) -> RetrySafety {
        self.call.retry_safety()
    }

    fn lateness(&self) -> Lateness<Self::Reply> {
        self.call.lateness()
    }

    fn rules_out_earlier_attempts(&self, error: &Error) -> bool {
        self.call.rules_out_earlier_attempts(error)
    }
}

impl<C: Message> Message for Conditional<C> {
    type Control = (C::Control, Vec<KeyCondition>);

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        let (control, batches) = self.call.into_parts();
        ((control, self.conditions), batches)
    }

    fn from_parts((control, conditions): Self::Control, batches: Bytes) -> io::Result<Self> {
        Ok(Self { call: C::from_parts(control, batches)?, conditions })
    }
}

impl<C: Appending> Serve<Conditional<C>> for Replicas
where
    Self: Serve<C>,
{
    fn serve(
        &self,
        target: &Target,
        call: Conditional<C>,
        deadline: Instant,
    ) -> impl Future<Output = Result<C::Reply, NotServed>> + Send {
        Box::pin(async move { self.append_if(self, target, call, deadline).await })
    }
}

impl Replicas {
    /// Serves a conditional call with the component that serves its inner one.
    pub(crate) async fn append_if<C: Appending>(
        &self,
        server: &impl Serve<C>,
        target: &Target,
        Conditional { call, conditions }: Conditional<C>,
        deadline: Instant,
    ) -> Result<C::Reply, NotServed> {
        let (partition, topic) = self.partition(target)?;
        let number = self.router.image().group(target.group).map(|(_, number, ..)| number.0);
        let place = (topic.id, number.ok_or_else(NotServed::no_leader)?);
        let keys = self.keys_of(partition);
        let term = keys.leader_term().map_err(|error| self.router.read_error(target, error))?;
        let until = key_wait_deadline(deadline);
        loop {
            let mut attempt = call.clone();
            let (batch, slot) = attempt.parts();
            let preparing =
                keys.clone().prepare_check(place, &conditions, batch.producer_id(), until);
            let check = Box::pin(preparing).await.map_err(|error| self.key_error(target, error))?;
            Box::pin(self.confirm_new_keys(target, &conditions, deadline)).await?;
            let check = Arc::clone(slot.insert(Arc::new(check)));
            let result = Box::pin(server.serve(target, attempt, deadline)).await;
            let Some(refusal) = check.take_refusal() else { return result };
            drop(check);
            match refusal {
                KeyRefusal::Undecided(_) if Instant::now() < until => {}
                KeyRefusal::Undecided(key) => return Err(undecided_key(&target.name, &key).into()),
                KeyRefusal::Failed(error) => return Err(self.key_error(target, error)),
                KeyRefusal::Mismatch { key, current } => {
                    // Confirm the leadership before reporting a mismatch, because a deposed leader
                    // may lack the record that the condition expects.
                    let confirmed = keys.confirm(Freshness::Linearizable, deadline).await;
                    confirmed.map_err(|error| self.router.read_error(target, error))?;
                    if keys.leader_term() != Ok(term) {
                        return Err(NotServed::no_leader());
                    }
                    return Err(mismatch(&target.name, &key, current).into());
                }
            }
        }
    }

    /// Refuses to create a key if partitions were added since its partition was computed.
    ///
    /// The caller holds the key's lock. A writer that computes another partition therefore either
    /// makes this check fail, or finds the lock in its lookup and waits for the record.
    async fn confirm_new_keys(
        &self,
        target: &Target,
        conditions: &[KeyCondition],
        deadline: Instant,
    ) -> Result<(), Error> {
        let creations = conditions.iter().filter(|it| it.expected == Expected::Absent);
        let Some(oldest_count) = creations.filter_map(|it| it.hashed_over).min() else {
            return Ok(());
        };
        let image = self.router.confirm_image(deadline).await?;
        let count = image.group(target.group).map(|(_, _, topic, _)| topic.partition_count());
        if count == Some(oldest_count) {
            return Ok(());
        }
        let message = format!("{}: the topic's partitions have changed; retry", target.name);
        Err(Error::new(ErrorKind::NotReady, message))
    }
}

fn mismatch(place: &str, key: &[u8], current: Option<KeyVersion>) -> Error {
    let state = current.map_or_else(|| "no record".to_owned(), |it| format!("version {it}"));
    let message =
        format!("{place}: the condition does not hold: key {} has {state}", quote_key(key));
    let mut error = Error::new(ErrorKind::VersionMismatch, message);
    error.details.version = current.map(|version| version.to_string().into());
    error
}
