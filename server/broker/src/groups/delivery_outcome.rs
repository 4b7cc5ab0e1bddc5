//! Calls that depend on whether a member's last delivery arrived, which only the node that served
//! the poll knows.

use super::ConsumerGroups;
use super::calls::CheckPollDelivery;
use crate::routing::{Call, Serve};
use raft::NodeId;
use server_core::coordinator::{GroupName, MemberId, Received, Unsettled};
use server_core::error::Error;
use server_core::metadata::METADATA_GROUP;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for another node to report whether its response arrived.
const DELIVERY_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl ConsumerGroups {
    /// Makes a call that depends on whether a member's last delivery arrived. The call carries this
    /// node's receipt. If another node served the last poll, that node is queried and the call is
    /// repeated.
    pub(super) async fn call_with_receipt<C, T>(
        &self,
        group: &GroupName,
        member: &MemberId,
        call: impl Fn(Received) -> C,
        deadline: Instant,
    ) -> Result<T, Error>
    where
        C: Call<Reply = Result<T, Unsettled>>,
        Self: Serve<C>,
    {
        let mut received = self.receipts.received(group, member).await;
        loop {
            match self.call_coordinator(group, call(received), deadline).await? {
                Ok(reply) => return Ok(reply),
                Err(Unsettled { number, by }) => {
                    let arrived = self.has_arrived(group, member, number, by).await;
                    received = Received::Answer { number, arrived };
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
