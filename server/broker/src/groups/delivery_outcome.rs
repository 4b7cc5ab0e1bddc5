//! Calls that depend on whether a member has its last delivery.

use super::ConsumerGroups;
use super::calls::CheckPollDelivery;
use super::request::Confirmation;
use crate::routing::{Call, Serve};
use raft::NodeId;
use server_core::coordinator::{GroupName, MemberId, Received, Unsettled};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::METADATA_GROUP;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for another node to report whether its response arrived.
const DELIVERY_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl ConsumerGroups {
    /// Makes a call that settles a member's last delivery. If another node must report on its
    /// connection, that node is queried and the call is repeated.
    pub(super) async fn call_with_confirmation<C, T>(
        &self,
        (group, member): (&GroupName, &MemberId),
        confirmation: Confirmation,
        call: impl Fn(Received) -> C,
        deadline: Instant,
    ) -> Result<T, Error>
    where
        C: Call<Reply = Result<T, Unsettled>>,
        Self: Serve<C>,
    {
        let mut received = match confirmation {
            Confirmation::Delivery(number) => Received::Named(number),
            Confirmation::Missing => Received::Untold,
            Confirmation::Connection => self.receipts.received(group, member).await,
        };
        loop {
            match self.call_coordinator(group, call(received), deadline).await? {
                Ok(reply) => return Ok(reply),
                Err(Unsettled { number, by }) if confirmation == Confirmation::Connection => {
                    let arrived = self.has_arrived(group, member, number, by).await;
                    received = Received::Answer { number, arrived };
                }
                Err(Unsettled { .. }) => {
                    let message = format!("member {member} has not confirmed its last records");
                    return Err(Error::new(ErrorKind::Unconfirmed, message));
                }
            }
        }
    }

    /// Returns whether delivery `number` arrived, according to the node that sent it. If that node
    /// is unreachable, the delivery counts as lost.
    async fn has_arrived(
        &self,
        group: &GroupName,
        member: &MemberId,
        number: u64,
        sender: NodeId,
    ) -> bool {
        if sender == self.router.id() {
            return self.receipts.arrived(group, member, number).await;
        }
        let request = CheckPollDelivery { group: group.clone(), member: member.clone(), number };
        let deadline = Instant::now() + DELIVERY_CHECK_TIMEOUT;
        let response = self.router.call_broker(sender, METADATA_GROUP, request, deadline).await;
        matches!(response, Ok(Ok(true)))
    }
}
