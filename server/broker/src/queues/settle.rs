//! Routes the decisions of HTTP workers, and redrives, to the leaders of their partitions.

use super::calls::{DeadChanged, DiscardDead, Redrive, Settle};
use super::leader::QueueLeader;
use super::sweep::current_cursor;
use super::{Queues, placements};
use crate::routing::{Call, NotServed, Serve, Target};
use futures::{StreamExt, stream};
use protocol::TopicPartition;
use protocol::api::{QUEUE_RECORDS_MAX, REJECT_REASON_BYTES_MAX, ReceiptStatus};
use protocol::levels::POSTPONE_LEVEL;
use raft::GroupId;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Queue;
use server_core::queue::{
    DELAY_MS_MAX, DeliveryReceipt, Dispatcher, Disposition, Holder, LOCK_MS, names,
};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use tokio::time::Instant;

/// The maximum number of partitions that one request calls at the same time.
pub(super) const CALLS_IN_FLIGHT_MAX: usize = 64;

impl Queues {
    /// Checks a request for [`Queues::settle`] without changing anything.
    pub fn check_settle(
        queue: &Queue,
        receipts: &[DeliveryReceipt],
        disposition: &Disposition,
    ) -> Result<(), Error> {
        check_range("the number of receipts", Some(receipts.len()), &(0..=QUEUE_RECORDS_MAX))?;
        if let Some(foreign) = receipts.iter().find(|receipt| receipt.queue != queue.id) {
            let message = format!(
                "receipt {foreign} is from another queue, or from a deleted queue named {}",
                queue.name
            );
            return Err(Error::new(ErrorKind::InvalidReceipt, message));
        }
        match disposition {
            Disposition::Acknowledge | Disposition::Unlock => Ok(()),
            Disposition::Release { delay_ms } => {
                check_range("delay_ms", *delay_ms, &(0..=DELAY_MS_MAX))
            }
            Disposition::Postpone { delay_ms } => {
                check_range("delay_ms", Some(*delay_ms), &(0..=DELAY_MS_MAX))
            }
            Disposition::Reject { reason } => check_range(
                "the length of reason",
                reason.as_ref().map(String::len),
                &(0..=REJECT_REASON_BYTES_MAX),
            ),
            Disposition::Extend { lock_ms } if queue.settings.get(names::RENEWAL) => {
                check_range("lock_ms", *lock_ms, &LOCK_MS)
            }
            Disposition::Extend { .. } => {
                let message = format!("queue {} has {}=false", queue.name, names::RENEWAL);
                Err(Error::new(ErrorKind::PolicyViolation, message))
            }
        }
    }

    /// Applies one decision to deliveries, and returns the status of each. After an error, nothing
    /// has changed.
    #[boxed]
    pub async fn settle(
        &self,
        queue: &Queue,
        receipts: &[DeliveryReceipt],
        disposition: &Disposition,
        deadline: Instant,
    ) -> Result<Vec<ReceiptStatus>, Error> {
        Self::check_settle(queue, receipts, disposition)?;
        if matches!(disposition, Disposition::Postpone { .. }) {
            self.router.image().require_level(POSTPONE_LEVEL, "a delay that counts no delivery")?;
        }
        let mut by_cursor: BTreeMap<(GroupId, u64), Vec<(u64, u64)>> = BTreeMap::new();
        for receipt in receipts {
            by_cursor
                .entry((receipt.group, receipt.cursor))
                .or_default()
                .push((receipt.offset, receipt.token));
        }
        let calls = stream::iter(by_cursor).map(|((group, cursor), deliveries)| async move {
            let call = Settle {
                queue: queue.name.clone(),
                cursor,
                deliveries,
                disposition: disposition.clone(),
            };
            ((group, cursor), self.settle_in(group, call, deadline).await.into_iter())
        });
        let mut statuses: BTreeMap<_, _> =
            calls.buffer_unordered(CALLS_IN_FLIGHT_MAX).collect().await;
        let statuses = receipts.iter().map(|it| statuses.get_mut(&(it.group, it.cursor))?.next());
        Ok(statuses.map(|status| status.unwrap_or(ReceiptStatus::Unknown)).collect())
    }

    async fn settle_in(
        &self,
        group: GroupId,
        call: Settle,
        deadline: Instant,
    ) -> Vec<ReceiptStatus> {
        let image = self.router.image();
        let count = call.deliveries.len();
        let Some((.., placement)) = image.group(group) else {
            let status = if image.is_deleted(group) {
                ReceiptStatus::LockLost
            } else {
                ReceiptStatus::Unknown
            };
            return vec![status; count];
        };
        let target = Target::from_placement(image.name_of(group), placement);
        Box::pin(self.router.route(self, &target, call, deadline)).await.unwrap_or_else(|error| {
            server_core::stages::record_cause(&error.message);
            vec![ReceiptStatus::Unknown; count]
        })
    }

    /// Queues dead records again: all of them, or those among some offsets of one partition.
    /// Returns their number. After an error, some may have been queued, and the request can be
    /// repeated.
    #[boxed]
    pub async fn redrive(
        &self,
        queue: &Queue,
        only: Option<(TopicPartition, Range<u64>)>,
        deadline: Instant,
    ) -> Result<u64, Error> {
        let call = |offsets| Redrive { queue: queue.name.clone(), offsets };
        self.change_dead(queue, only, (call, "redrove"), deadline).await
    }

    /// Forgets dead records, which are selected and counted as for [`Self::redrive`].
    #[boxed]
    pub async fn discard(
        &self,
        queue: &Queue,
        only: Option<(TopicPartition, Range<u64>)>,
        deadline: Instant,
    ) -> Result<u64, Error> {
        let call = |offsets| DiscardDead { queue: queue.name.clone(), offsets };
        self.change_dead(queue, only, (call, "discarded"), deadline).await
    }

    async fn change_dead<C: Call<Reply = DeadChanged> + Clone + Sync>(
        &self,
        queue: &Queue,
        only: Option<(TopicPartition, Range<u64>)>,
        (call, verb): (impl FnOnce(Range<u64>) -> C, &str),
        deadline: Instant,
    ) -> Result<u64, Error>
    where
        Self: Serve<C>,
    {
        let image = self.router.image();
        let (targets, offsets) = if let Some((at, offsets)) = only {
            (vec![self.router.partition(&at.topic, at.partition)?], offsets)
        } else {
            let targets = placements(&image, queue)
                .map(|placement| Target::from_placement(image.name_of(placement.group), placement));
            (targets.collect(), 0..u64::MAX)
        };
        let call = &call(offsets);
        let calls = stream::iter(targets).map(|target: Target| async move {
            Box::pin(self.router.route(self, &target, call.clone(), deadline))
                .await
                .map(|DeadChanged(count)| count)
        });
        total_changed(verb, calls.buffer_unordered(CALLS_IN_FLIGHT_MAX).collect().await)
    }
}

/// Adds up the changes in partitions. The result is a refusal only if none can have taken effect.
fn total_changed(verb: &str, results: Vec<Result<u64, Error>>) -> Result<u64, Error> {
    let count: u64 = results.iter().flatten().sum();
    let errors = results.into_iter().filter_map(Result::err);
    match errors.max_by_key(|error| error.kind == ErrorKind::OutcomeUnknown) {
        None => Ok(count),
        Some(error) if count == 0 => Err(error),
        Some(error) => {
            let message = format!(
                "{verb} at least {count} of the dead records; repeat the request for the rest: {}",
                error.message
            );
            Err(Error::new(ErrorKind::OutcomeUnknown, message))
        }
    }
}

impl Serve<Settle> for Queues {
    async fn serve(
        &self,
        target: &Target,
        call: Settle,
        deadline: Instant,
    ) -> Result<Vec<ReceiptStatus>, NotServed> {
        let Settle { queue, cursor, deliveries, disposition } = call;
        let image = self.router.image();
        if image.revision() < cursor || image.group(target.group).is_none() {
            return Err(NotServed::no_leader());
        }
        let is_current = current_cursor(&image, &queue, target.group) == Some(cursor);
        let leader = is_current.then(|| self.leader(&queue, target.group)).transpose()?;
        let Some(leader) = leader.filter(|leader| leader.cursor == cursor) else {
            // The queue was reset or deleted.
            return Ok(vec![ReceiptStatus::LockLost; deliveries.len()]);
        };
        let statuses = leader.update(|dispatcher, _| {
            let settle =
                |(offset, token)| dispatcher.settle(offset, Holder::Receipt(token), &disposition);
            let status =
                |is_settled| if is_settled { ReceiptStatus::Ok } else { ReceiptStatus::LockLost };
            deliveries.into_iter().map(settle).map(status).collect()
        });
        leader.commit_decisions().wait(deadline).await?;
        Ok(statuses)
    }
}

impl Serve<Redrive> for Queues {
    async fn serve(
        &self,
        target: &Target,
        call: Redrive,
        deadline: Instant,
    ) -> Result<DeadChanged, NotServed> {
        let leader = self.leader(&call.queue, target.group)?;
        apply_to_dead(&leader, &call.offsets, Dispatcher::redrive, deadline).await
    }
}

impl Serve<DiscardDead> for Queues {
    async fn serve(
        &self,
        target: &Target,
        call: DiscardDead,
        deadline: Instant,
    ) -> Result<DeadChanged, NotServed> {
        let leader = self.leader(&call.queue, target.group)?;
        apply_to_dead(&leader, &call.offsets, Dispatcher::discard, deadline).await
    }
}

async fn apply_to_dead(
    leader: &Arc<QueueLeader>,
    offsets: &Range<u64>,
    change: fn(&mut Dispatcher, &Range<u64>) -> u64,
    deadline: Instant,
) -> Result<DeadChanged, NotServed> {
    let count = leader.update(|dispatcher, _| {
        (!dispatcher.lacks_room_to_split(offsets)).then(|| change(dispatcher, offsets))
    });
    let Some(count) = count else {
        let message = format!(
            "queue {} has too many dead jobs in {} to single out this one; select the partition",
            leader.queue_name, leader.target.name
        );
        return Err(Error::new(ErrorKind::PolicyViolation, message).into());
    };
    leader.commit().wait(deadline).await?;
    Ok(DeadChanged(count))
}

/// Checks that an optional parameter is within its limits.
pub(super) fn check_range<T: PartialOrd + Display>(
    name: &str,
    value: Option<T>,
    range: &RangeInclusive<T>,
) -> Result<(), Error> {
    let Some(value) = value.filter(|value| !range.contains(value)) else { return Ok(()) };
    let message = format!("{name} is {value}, but must be {} to {}", range.start(), range.end());
    Err(Error::new(ErrorKind::InvalidRequest, message))
}
