//! The liveness of a peer, as far as its connections show it.
//!
//! ```text
//! Unseen ──connected──▶ Up ──connection refused──▶ Down ──connected──▶ Up
//! ```
//!
//! A peer that is only slow or partitioned away stays `Up`; the election timeout handles that case.
//! `Down` is definite: the peer's host reports that no process listens on the port.

use super::handshake::HandshakeRejection;
use super::lane::{ConnectionClass, PerClass};

/// The liveness state of a peer, derived from connection events. It has no side effects; the caller
/// logs and publishes changes.
#[derive(Debug, Default)]
pub(super) struct PeerLiveness {
    state: LivenessState,
    links: PerClass<LinkState>,
    last_rejection: Option<HandshakeRejection>,
    /// Whether the peer aborted the last handshake when it received this node's proof.
    pub(super) refuses_secret: bool,
}

/// The state of one connection.
#[derive(Debug, Default, PartialEq, Eq)]
enum LinkState {
    /// The first connection attempt is in progress.
    #[default]
    Dialling,
    /// Connected, as far as we know.
    Connected,
    /// The last connection or dial failed.
    Broken(String),
}

#[derive(Debug, Default, PartialEq, Eq)]
enum LivenessState {
    #[default]
    Unseen,
    Up,
    Down,
}

/// The reason why a peer has no control connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unreachable {
    /// Nothing has named an address of the peer.
    #[error("the peer's address is unknown")]
    UnknownAddress,
    /// The first connection attempt is in progress.
    #[error("not connected yet")]
    Dialling,
    /// The connection was lost, or all addresses have failed in the ways described.
    #[error("{0}")]
    Broken(String),
}

/// The significance of a new connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ConnectionEffect {
    /// The peer was unseen or down. The caller publishes an event and logs it.
    PeerUp,
    /// All connections to the peer had been lost. The caller logs it.
    Reconnected,
    /// Another connection to the peer was already established.
    Additional,
}

impl PeerLiveness {
    /// Records that a connection was established.
    pub(super) fn on_connected(&mut self, class: ConnectionClass) -> ConnectionEffect {
        let was_disconnected = !self.any_connected();
        *self.links.of_mut(class) = LinkState::Connected;
        self.last_rejection = None;
        match std::mem::replace(&mut self.state, LivenessState::Up) {
            LivenessState::Unseen | LivenessState::Down => ConnectionEffect::PeerUp,
            LivenessState::Up if was_disconnected => ConnectionEffect::Reconnected,
            LivenessState::Up => ConnectionEffect::Additional,
        }
    }

    /// Records a broken connection or failed attempt. Returns whether all connections are now down.
    pub(super) fn on_broken(&mut self, class: ConnectionClass, reason: &str) -> bool {
        *self.links.of_mut(class) = LinkState::Broken(reason.to_owned());
        !self.any_connected()
    }

    /// Records a rejected handshake. Returns whether the reason differs from the previous one.
    pub(super) fn on_rejected(
        &mut self,
        class: ConnectionClass,
        rejection: &HandshakeRejection,
    ) -> bool {
        self.on_broken(class, &rejection.reason);
        let is_new = self.last_rejection.as_ref() != Some(rejection);
        self.last_rejection = Some(rejection.clone());
        is_new
    }

    /// Records that a reconnection attempt was refused by the peer's host. Returns whether the peer
    /// was `Up` until now.
    pub(super) fn on_exited(&mut self) -> bool {
        let was_up = self.state == LivenessState::Up;
        if was_up {
            self.state = LivenessState::Down;
        }
        was_up
    }

    /// Returns `Ok` if the control connection is up, and its last error otherwise. That connection
    /// carries the heartbeats, so it detects failures first.
    pub(super) fn reachable(&self) -> Result<(), Unreachable> {
        match &self.links.control {
            LinkState::Connected => Ok(()),
            LinkState::Broken(reason) => Err(Unreachable::Broken(reason.clone())),
            LinkState::Dialling => Err(Unreachable::Dialling),
        }
    }

    /// Returns whether the connection of this class is established.
    pub(super) fn is_connected(&self, class: ConnectionClass) -> bool {
        *self.links.of(class) == LinkState::Connected
    }

    /// Returns the peer's rejection, unless it has accepted a connection since.
    pub(super) fn rejection(&self) -> Option<&HandshakeRejection> {
        self.last_rejection.as_ref()
    }

    pub(super) fn is_first_dial_pending(&self) -> bool {
        self.links.control == LinkState::Dialling
    }

    fn any_connected(&self) -> bool {
        ConnectionClass::ALL.into_iter().any(|class| self.is_connected(class))
    }
}

#[cfg(test)]
mod tests {
    use super::ConnectionClass::{Control, Data};
    use super::*;
    use crate::transport::RejectionCode;

    #[test]
    fn only_the_first_connection_reports_the_peer_as_up() {
        let mut liveness = PeerLiveness::default();
        assert_eq!(liveness.on_connected(Control), ConnectionEffect::PeerUp);
        assert_eq!(liveness.on_connected(Data), ConnectionEffect::Additional);
    }

    #[test]
    fn peer_is_lost_only_when_its_last_connection_breaks() {
        let mut liveness = PeerLiveness::default();
        liveness.on_connected(Control);
        liveness.on_connected(Data);
        assert!(!liveness.on_broken(Control, "reset"));
        assert!(liveness.on_broken(Data, "reset"));
    }

    #[test]
    fn peer_reachability_follows_its_control_connection() {
        let mut liveness = PeerLiveness::default();
        assert_eq!(liveness.reachable(), Err(Unreachable::Dialling));
        liveness.on_connected(Control);
        assert_eq!(liveness.reachable(), Ok(()));
        liveness.on_broken(Data, "reset");
        assert_eq!(liveness.reachable(), Ok(()));
        liveness.on_broken(Control, "silent");
        assert_eq!(liveness.reachable(), Err(Unreachable::Broken("silent".into())));
    }

    #[test]
    fn broken_connection_alone_does_not_mark_the_peer_down() {
        let mut liveness = PeerLiveness::default();
        liveness.on_connected(Control);
        liveness.on_broken(Control, "reset");
        assert_eq!(liveness.on_connected(Control), ConnectionEffect::Reconnected);
    }

    #[test]
    fn peer_down_and_up_are_each_reported_once() {
        let mut liveness = PeerLiveness::default();
        assert!(!liveness.on_exited(), "a peer that was never seen cannot be gone");
        liveness.on_connected(Control);
        liveness.on_broken(Control, "reset");
        assert!(liveness.on_exited());
        assert!(!liveness.on_exited());
        assert_eq!(liveness.on_connected(Control), ConnectionEffect::PeerUp);
    }

    #[test]
    fn repeated_rejection_reason_is_reported_once() {
        let [cluster, disk] = [RejectionCode::WrongCluster, RejectionCode::NotAdmitted]
            .map(|code| HandshakeRejection { code, reason: format!("{code:?}") });
        let mut liveness = PeerLiveness::default();
        assert!(liveness.on_rejected(Control, &cluster));
        assert!(!liveness.on_rejected(Data, &cluster));
        assert!(liveness.on_rejected(Control, &disk));
        assert_eq!(liveness.rejection(), Some(&disk));
        liveness.on_connected(Control);
        assert_eq!(liveness.rejection(), None);
        assert!(liveness.on_rejected(Control, &disk), "a connection clears the last reason");
    }
}
