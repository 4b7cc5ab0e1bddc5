//! Tracks whether this node's responses to REST Proxy polls reached their clients. That protocol
//! has no delivery numbers, so the connection is the only evidence, and only this node has it.
//!
//! ```text
//!   in flight ─► written ──► received      the client has sent its next request on the connection
//!      │            │
//!      └────────────┴──► lost              an error, a closed or reset connection
//! ```
//!
//! A response that this node has no record of, because it restarted or never wrote it, counts as
//! lost. Its records are redelivered, which is the safe choice.

use parking_lot::Mutex;
use server_core::coordinator::{GroupName, MemberId, Received};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;
use tokio::sync::watch;
use tokio::time::timeout;

/// The maximum number of members whose last response is tracked. At the limit, the older half is
/// discarded.
const RECEIPTS_MAX: usize = 32 * 1024;
/// The estimated memory use of one entry, including its group and member names.
const RECEIPT_BYTES: usize = 512;
/// How long the next poll waits for a response that is still being written. The client may receive
/// the last byte just before this node sees the write complete.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks whether a connection has failed, even if no read has detected that yet.
type ConnectionFailureCheck = Arc<dyn Fn() -> bool + Send + Sync>;

/// The delivery state of a response.
#[derive(Clone)]
enum ReceiptState {
    InFlight,
    Written(ConnectionFailureCheck),
    Received,
    Lost,
}

/// A member of a group.
type GroupMemberKey = (GroupName, MemberId);

/// The last poll response to a member.
#[derive(Clone)]
struct LastPollResponse {
    /// The number of the delivery that the response contains.
    number: u64,
    state: watch::Receiver<ReceiptState>,
}

/// The last poll response that this node sent to each member.
#[derive(Default)]
pub(super) struct Receipts(Mutex<GenerationalReceipts>);

/// Two generations of entries. When the young one is full, it replaces the old one.
#[derive(Default)]
struct GenerationalReceipts {
    young: BTreeMap<GroupMemberKey, LastPollResponse>,
    old: BTreeMap<GroupMemberKey, LastPollResponse>,
}

/// A handle for reporting whether a response was delivered. If the last clone is dropped without a
/// report, the response counts as lost.
#[derive(Debug, Clone)]
pub struct Receipt(Arc<ReceiptNotifier>);

struct ReceiptNotifier(watch::Sender<ReceiptState>);

impl Receipt {
    /// Reports that the whole response was written. `is_broken` is called later to check whether
    /// the connection has failed.
    pub fn written(&self, is_broken: impl Fn() -> bool + Send + Sync + 'static) {
        self.0.0.send_replace(ReceiptState::Written(Arc::new(is_broken)));
    }

    /// Reports that the client received the whole response.
    pub fn received(&self) {
        self.0.0.send_replace(ReceiptState::Received);
    }

    /// Reports that the client did not receive the whole response.
    pub fn lost(&self) {
        self.0.0.send_replace(ReceiptState::Lost);
    }
}

impl fmt::Debug for ReceiptNotifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match *self.0.borrow() {
            ReceiptState::InFlight => "underway",
            ReceiptState::Written(_) => "written",
            ReceiptState::Received => "received",
            ReceiptState::Lost => "lost",
        };
        f.write_str(state)
    }
}

impl Drop for ReceiptNotifier {
    fn drop(&mut self) {
        self.0.send_if_modified(|state| {
            let is_in_flight = matches!(state, ReceiptState::InFlight);
            if is_in_flight {
                *state = ReceiptState::Lost;
            }
            is_in_flight
        });
    }
}

impl LastPollResponse {
    /// Returns whether the client received the response, as far as this node can determine.
    async fn arrived(mut self) -> bool {
        let settled = self.state.wait_for(|state| !matches!(state, ReceiptState::InFlight));
        // After a timeout, or if the receipt was dropped, the response counts as lost.
        let Ok(Ok(state)) = timeout(IN_FLIGHT_TIMEOUT, settled).await else { return false };
        match &*state {
            ReceiptState::Received => true,
            ReceiptState::Written(is_broken) => !is_broken(),
            ReceiptState::InFlight | ReceiptState::Lost => false,
        }
    }
}

impl Receipts {
    /// Starts tracking the response that is about to carry delivery `number`.
    pub(super) fn issue(&self, group: &GroupName, member: &MemberId, number: u64) -> Receipt {
        let (sender, state) = watch::channel(ReceiptState::InFlight);
        let mut receipts = self.0.lock();
        if receipts.young.len() >= RECEIPTS_MAX / 2 {
            receipts.old = std::mem::take(&mut receipts.young);
        }
        receipts.young.insert((group.clone(), member.clone()), LastPollResponse { number, state });
        Receipt(Arc::new(ReceiptNotifier(sender)))
    }

    /// Returns the estimated memory use of the receipts.
    pub(super) fn memory(&self) -> MemoryPart {
        let receipts = self.0.lock();
        let count = receipts.young.len() + receipts.old.len();
        MemoryPart::new("poll_receipts", count * RECEIPT_BYTES, RECEIPTS_MAX * RECEIPT_BYTES)
    }

    fn last(&self, group: &GroupName, member: &MemberId) -> Option<LastPollResponse> {
        let key = (group.clone(), member.clone());
        let receipts = self.0.lock();
        receipts.young.get(&key).or_else(|| receipts.old.get(&key)).cloned()
    }

    /// Returns the number and the outcome of the last delivery that this node sent to a member, if
    /// it has a record of one.
    pub(super) async fn received(&self, group: &GroupName, member: &MemberId) -> Received {
        let Some(response) = self.last(group, member) else { return Received::Untold };
        let number = response.number;
        Received::Answer { number, arrived: response.arrived().await }
    }

    /// Returns whether the response with delivery `number` arrived.
    pub(super) async fn arrived(&self, group: &GroupName, member: &MemberId, number: u64) -> bool {
        match self.last(group, member) {
            Some(response) if response.number == number => response.arrived().await,
            Some(_) | None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member_key() -> (GroupName, MemberId) {
        (GroupName::new("g").unwrap(), MemberId::new("m").unwrap())
    }

    async fn arrived(report: impl FnOnce(Receipt)) -> bool {
        let receipts = Receipts::default();
        let (group, member) = member_key();
        report(receipts.issue(&group, &member, 5));
        receipts.arrived(&group, &member, 5).await
    }

    #[tokio::test]
    async fn response_counts_as_delivered_if_its_connection_stays_open() {
        assert!(arrived(|receipt| receipt.received()).await);
        assert!(arrived(|receipt| receipt.written(|| false)).await);
        assert!(!arrived(|receipt| receipt.written(|| true)).await);
        assert!(!arrived(drop).await);
        let reset = |receipt: Receipt| {
            receipt.written(|| false);
            receipt.lost();
        };
        assert!(!arrived(reset).await);
    }

    #[tokio::test]
    async fn delivery_check_waits_for_an_in_flight_response() {
        let receipts = Receipts::default();
        let (group, member) = member_key();
        let receipt = receipts.issue(&group, &member, 5);
        let check = receipts.arrived(&group, &member, 5);
        tokio::pin!(check);
        assert!(futures::poll!(check.as_mut()).is_pending());
        receipt.written(|| false);
        assert!(check.await);
    }

    #[tokio::test]
    async fn only_the_latest_response_is_tracked() {
        let receipts = Receipts::default();
        let (group, member) = member_key();
        assert_eq!(receipts.received(&group, &member).await, Received::Untold);
        receipts.issue(&group, &member, 5).received();
        receipts.issue(&group, &member, 6).received();
        assert!(!receipts.arrived(&group, &member, 5).await);
        let last = Received::Answer { number: 6, arrived: true };
        assert_eq!(receipts.received(&group, &member).await, last);
    }
}
