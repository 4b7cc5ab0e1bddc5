//! Permits keep a stalled attempt of a call from taking effect after its retry.
//!
//! A caller gets a permit from the leader before each attempt, and the leader runs a call only by
//! using up its permit. The request for the next permit names the previous one, which the leader
//! revokes, or whose call it waits for.
//!
//! ```text
//!   issue ──► open ──► running ──► ended, with its effect
//!              └── revoked or expired ──► ended, without effect
//! ```
//!
//! Invariants:
//! - A permit starts at most one call, on the broker that issued it, and before it expires.
//! - Once a permit is revoked, its call proposes nothing more. Whatever it has proposed precedes
//!   the retry in the log.
//! - A call does not run under a later leadership than that of its permit. A later leader can
//!   therefore revoke a permit that it does not know.
//! - An unknown permit starts nothing, so the table needs no replication, and may forget any permit
//!   whose call is not running.

use parking_lot::Mutex;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The maximum number of open and ended permits that a broker remembers.
const PERMITS_MAX: usize = 16_384;

/// The right to run one attempt of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Permit {
    pub(super) issuer: NodeId,
    /// The term of the group when the permit was issued.
    pub term: u64,
    pub number: u64,
}

/// The outcome of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Effect {
    None,
    Applied,
    Unknown,
}

/// The permits that this broker has issued.
pub(super) struct Permits(Mutex<Table>);

struct Table {
    next_number: u64,
    idle: BTreeMap<u64, Idle>,
    /// Each token is cancelled when its call ends.
    running: BTreeMap<u64, CancellationToken>,
}

#[derive(Clone, Copy)]
enum Idle {
    Open { expires_at: Instant },
    Ended(Effect),
}

/// A running call, which ends when this is dropped.
pub(super) struct Running<'a> {
    permits: &'a Permits,
    number: u64,
    /// The effect to remember, if the caller may need it.
    effect: Option<Effect>,
}

impl Permits {
    pub(super) fn new() -> Self {
        // A permit from before a restart must not match a new one.
        let next_number = rand::random::<u64>() / 2;
        Self(Mutex::new(Table { next_number, idle: BTreeMap::new(), running: BTreeMap::new() }))
    }

    /// Returns the number of a new permit.
    pub(super) fn issue(&self, expires_at: Instant) -> u64 {
        let mut table = self.0.lock();
        let number = table.next_number;
        table.next_number += 1;
        table.remember(number, Idle::Open { expires_at });
        number
    }

    /// Uses up a permit, if it is still open.
    pub(super) fn start(&self, number: u64, now: Instant) -> Option<Running<'_>> {
        let mut table = self.0.lock();
        let Idle::Open { expires_at } = *table.idle.get(&number)? else { return None };
        if now > expires_at {
            return None;
        }
        table.idle.remove(&number);
        table.running.insert(number, CancellationToken::new());
        Some(Running { permits: self, number, effect: None })
    }

    /// Revokes a permit and returns the effect of its call, once that has ended.
    pub(super) async fn revoke(&self, number: u64) -> Effect {
        loop {
            let revoked = self.0.lock().revoke(number);
            match revoked {
                Ok(effect) => return effect,
                Err(running) => running.cancelled().await,
            }
        }
    }
}

impl Table {
    fn remember(&mut self, number: u64, state: Idle) {
        self.idle.insert(number, state);
        if self.idle.len() > PERMITS_MAX {
            self.idle.pop_first();
        }
    }

    fn revoke(&mut self, number: u64) -> Result<Effect, CancellationToken> {
        if let Some(running) = self.running.get(&number) {
            return Err(running.clone());
        }
        Ok(match self.idle.get_mut(&number) {
            Some(Idle::Ended(effect)) => *effect,
            Some(open) => {
                *open = Idle::Ended(Effect::None);
                Effect::None
            }
            None => Effect::Unknown,
        })
    }
}

impl Running<'_> {
    /// Ends the call, and remembers its effect.
    pub(super) fn end_with(mut self, effect: Effect) {
        self.effect = Some(effect);
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut table = self.permits.0.lock();
        if let Some(effect) = self.effect {
            table.remember(self.number, Idle::Ended(effect));
        }
        if let Some(token) = table.running.remove(&self.number) {
            token.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::time::Duration;

    #[test]
    fn a_permit_starts_one_call_unless_it_is_revoked_expired_or_forgotten() {
        let permits = Permits::new();
        let now = Instant::now();
        let revoke = |number| permits.revoke(number).now_or_never();
        let [used, cancelled, revoked, expired, forgotten] = [(); 5].map(|()| permits.issue(now));

        let running = permits.start(used, now).unwrap();
        drop(permits.start(cancelled, now).unwrap());
        assert!(permits.start(expired, now + Duration::from_millis(1)).is_none());
        for (number, effect) in [
            (used, None),
            (cancelled, Some(Effect::Unknown)),
            (revoked, Some(Effect::None)),
            (revoked, Some(Effect::None)),
            (expired, Some(Effect::None)),
        ] {
            assert_eq!(revoke(number), effect);
            assert!(permits.start(number, now).is_none());
        }
        running.end_with(Effect::Applied);
        assert_eq!(revoke(used), Some(Effect::Applied));

        let long = permits.issue(now);
        let _running = permits.start(long, now).unwrap();
        for _ in 0..PERMITS_MAX {
            permits.issue(now);
        }
        assert!(permits.start(forgotten, now).is_none());
        assert_eq!([forgotten, long].map(revoke), [Some(Effect::Unknown), None]);
        assert_eq!(permits.0.lock().idle.len(), PERMITS_MAX);
    }
}
