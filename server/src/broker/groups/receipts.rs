//! Receipts of this node's answers to polls. An answer that never reached its caller was not received, and only the node
//! that wrote it can know that.
//!
//! ```text
//!   underway ──► written ──► received      the caller has sent its next request on the connection
//!      │            │
//!      └────────────┴──► lost              an error, a closed or reset connection
//! ```
//!
//! An answer that this node does not know, because it was restarted or never came to write it, is lost:
//! its records are given again. That is the harmless side to err on.

use crate::coordinator::{GroupName, MemberId, Received};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;
use tokio::sync::watch;
use tokio::time::timeout;

/// Members of which the last answer is known. Beyond it those of the earlier half are forgotten.
const ANSWERS_MAX: usize = 32 * 1024;
/// What an answer takes in memory with the names of its group and member. An estimate.
const ANSWER_BYTES: usize = 512;
/// How long the next poll waits for the end of an answer that is still being written: its caller may have
/// the last byte a moment before this node knows that it wrote it.
const UNDERWAY_PATIENCE: Duration = Duration::from_secs(1);

/// Whether a connection has failed though nobody has read from it since.
type IsBroken = Arc<dyn Fn() -> bool + Send + Sync>;

/// What became of an answer.
#[derive(Clone)]
enum ReceiptState {
    Underway,
    Written(IsBroken),
    Received,
    Lost,
}

/// A member of a group.
type Whose = (GroupName, MemberId);

/// The last answer to a member's polls.
#[derive(Clone)]
struct Answer {
    /// The delivery that is in it.
    number: u64,
    fate: watch::Receiver<ReceiptState>,
}

/// The last answers of this node.
#[derive(Default)]
pub(super) struct Receipts(Mutex<Generations>);

/// The younger half takes the place of the older one when it is full.
#[derive(Default)]
struct Generations {
    young: BTreeMap<Whose, Answer>,
    old: BTreeMap<Whose, Answer>,
}

/// Tells what becomes of an answer. If the last clone is dropped before that, the answer is lost.
#[derive(Debug, Clone)]
pub struct Receipt(Arc<Teller>);

struct Teller(watch::Sender<ReceiptState>);

impl Receipt {
    /// The whole answer was written to its connection; `is_broken` looks at that one when it matters.
    pub fn written(&self, is_broken: impl Fn() -> bool + Send + Sync + 'static) {
        self.0.0.send_replace(ReceiptState::Written(Arc::new(is_broken)));
    }

    /// The caller has all of it.
    pub fn received(&self) {
        self.0.0.send_replace(ReceiptState::Received);
    }

    /// The caller did not take all of it.
    pub fn lost(&self) {
        self.0.0.send_replace(ReceiptState::Lost);
    }
}

impl fmt::Debug for Teller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fate = match *self.0.borrow() {
            ReceiptState::Underway => "underway",
            ReceiptState::Written(_) => "written",
            ReceiptState::Received => "received",
            ReceiptState::Lost => "lost",
        };
        f.write_str(fate)
    }
}

impl Drop for Teller {
    fn drop(&mut self) {
        self.0.send_if_modified(|fate| {
            let is_underway = matches!(fate, ReceiptState::Underway);
            if is_underway {
                *fate = ReceiptState::Lost;
            }
            is_underway
        });
    }
}

impl Answer {
    /// Whether the caller has it, as far as can be known.
    async fn arrived(mut self) -> bool {
        let settled = self.fate.wait_for(|fate| !matches!(fate, ReceiptState::Underway));
        // Out of patience, or the one who tells is gone: it is lost either way.
        let Ok(Ok(fate)) = timeout(UNDERWAY_PATIENCE, settled).await else { return false };
        match &*fate {
            ReceiptState::Received => true,
            ReceiptState::Written(is_broken) => !is_broken(),
            ReceiptState::Underway | ReceiptState::Lost => false,
        }
    }
}

impl Receipts {
    /// An answer with a delivery is about to be written.
    pub(super) fn issue(&self, group: &GroupName, member: &MemberId, number: u64) -> Receipt {
        let (teller, fate) = watch::channel(ReceiptState::Underway);
        let mut known = self.0.lock();
        if known.young.len() >= ANSWERS_MAX / 2 {
            known.old = std::mem::take(&mut known.young);
        }
        known.young.insert((group.clone(), member.clone()), Answer { number, fate });
        Receipt(Arc::new(Teller(teller)))
    }

    /// The memory that they take.
    pub(super) fn memory(&self) -> MemoryPart {
        let known = self.0.lock();
        let answers = known.young.len() + known.old.len();
        MemoryPart::new("poll_receipts", answers * ANSWER_BYTES, ANSWERS_MAX * ANSWER_BYTES)
    }

    fn last(&self, group: &GroupName, member: &MemberId) -> Option<Answer> {
        let whose = (group.clone(), member.clone());
        let known = self.0.lock();
        known.young.get(&whose).or_else(|| known.old.get(&whose)).cloned()
    }

    /// What this node can say of the last answer to a member without being asked for a certain one.
    pub(super) async fn received(&self, group: &GroupName, member: &MemberId) -> Received {
        let Some(answer) = self.last(group, member) else { return Received::Untold };
        let number = answer.number;
        Received::Answer { number, arrived: answer.arrived().await }
    }

    /// Whether the answer with that delivery arrived.
    pub(super) async fn arrived(&self, group: &GroupName, member: &MemberId, number: u64) -> bool {
        match self.last(group, member) {
            Some(answer) if answer.number == number => answer.arrived().await,
            Some(_) | None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whose() -> (GroupName, MemberId) {
        (GroupName::new("g").unwrap(), MemberId::new("m").unwrap())
    }

    async fn arrived(tell: impl FnOnce(Receipt)) -> bool {
        let (receipts, (group, member)) = (Receipts::default(), whose());
        tell(receipts.issue(&group, &member, 5));
        receipts.arrived(&group, &member, 5).await
    }

    #[tokio::test]
    async fn an_answer_arrived_that_was_written_to_a_connection_that_holds() {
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
    async fn an_answer_that_is_being_written_is_waited_for() {
        let (receipts, (group, member)) = (Receipts::default(), whose());
        let receipt = receipts.issue(&group, &member, 5);
        let asked = receipts.arrived(&group, &member, 5);
        tokio::pin!(asked);
        assert!(futures::poll!(asked.as_mut()).is_pending());
        receipt.written(|| false);
        assert!(asked.await);
    }

    #[tokio::test]
    async fn only_the_last_answer_is_known() {
        let (receipts, (group, member)) = (Receipts::default(), whose());
        assert_eq!(receipts.received(&group, &member).await, Received::Untold);
        receipts.issue(&group, &member, 5).received();
        receipts.issue(&group, &member, 6).received();
        assert!(!receipts.arrived(&group, &member, 5).await);
        let last = Received::Answer { number: 6, arrived: true };
        assert_eq!(receipts.received(&group, &member).await, last);
    }
}
