//! Tracks the followers that want to learn of commits without delay, because consumers read from
//! them.
//!
//! A leader normally lets the commit index travel with the next entries or heartbeat. A follower
//! that serves reads subscribes to prompt updates, and renews the subscription while the reads
//! continue. A lost subscription only adds latency.

use crate::NodeId;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use storage::Term;
use tokio::time::Instant;

/// How long a subscription lasts. It covers a long poll.
const SUBSCRIPTION_TIME: Duration = Duration::from_mins(1);
/// The minimum interval between two subscriptions of a follower in one term.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// The subscriptions that one replica has sent and received.
#[derive(Debug, Default)]
pub(crate) struct PromptCommits(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The term and time of this replica's last subscription.
    sent: Option<(Term, Instant)>,
    /// When the subscription of each follower ends.
    subscribers: BTreeMap<NodeId, Instant>,
}

impl PromptCommits {
    /// Returns whether this follower has to subscribe now, and if so assumes that it does.
    pub(crate) fn begin_renewal(&self, term: Term) -> bool {
        let sent = &mut self.lock().sent;
        let is_due = sent.is_none_or(|(last, at)| last != term || at.elapsed() >= RENEWAL_INTERVAL);
        if is_due {
            *sent = Some((term, Instant::now()));
        }
        is_due
    }

    /// Starts or renews a subscription, and returns whether it is new.
    pub(crate) fn subscribe(&self, follower: NodeId) -> bool {
        let subscribers = &mut self.lock().subscribers;
        let now = Instant::now();
        subscribers.retain(|_, end| now < *end);
        subscribers.insert(follower, now + SUBSCRIPTION_TIME).is_none()
    }

    pub(crate) fn is_subscribed(&self, follower: NodeId) -> bool {
        self.lock().subscribers.get(&follower).is_some_and(|end| Instant::now() < *end)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nothing panics under this lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_subscription_is_renewed_in_a_new_term_and_expires_without_renewal() {
        let commits = PromptCommits::default();
        let follower = NodeId(2);
        let renewals = [1, 1, 2].map(|term| commits.begin_renewal(Term::new(term)));
        assert_eq!(renewals, [true, false, true]);
        assert!(commits.subscribe(follower) && !commits.subscribe(follower));
        tokio::time::advance(RENEWAL_INTERVAL).await;
        assert!(commits.is_subscribed(follower) && commits.begin_renewal(Term::new(2)));
        tokio::time::advance(SUBSCRIPTION_TIME).await;
        assert!(!commits.is_subscribed(follower));
    }
}
