//! The liveness of a peer, as far as its connections show it.
//!
//! ```text
//! Unseen ──connected──▶ Here ──connection refused──▶ Gone ──connected──▶ Here
//! ```
//!
//! A peer that is only slow or partitioned away stays `Here`; the election timeout handles that case. `Gone` is
//! definite: the peer's host reports that no process listens on the port.

use super::lane::{Lane, PerLane};

/// The liveness state of a peer, derived from connection events. It has no side effects; the caller logs and publishes
/// changes.
#[derive(Debug, Default)]
pub(super) struct PeerLiveness {
    standing: LivenessState,
    links: PerLane<Link>,
    warned: Option<String>,
}

/// The state of one lane.
#[derive(Debug, Default, PartialEq, Eq)]
enum Link {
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
    Here,
    Gone,
}

/// The significance of a new connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ConnectionEffect {
    /// The peer was unseen or gone. The caller publishes an event and logs it.
    Peer,
    /// All lanes to the peer had been disconnected. The caller logs it.
    Contact,
    /// Another lane to the peer was already connected.
    Lane,
}

impl PeerLiveness {
    /// Records that a lane connected.
    pub(super) fn connected(&mut self, lane: Lane) -> ConnectionEffect {
        let cut_off = !self.any_connected();
        *self.links.of_mut(lane) = Link::Connected;
        self.warned = None;
        match std::mem::replace(&mut self.standing, LivenessState::Here) {
            LivenessState::Unseen | LivenessState::Gone => ConnectionEffect::Peer,
            LivenessState::Here if cut_off => ConnectionEffect::Contact,
            LivenessState::Here => ConnectionEffect::Lane,
        }
    }

    /// Records a broken connection or failed attempt. Returns whether all lanes are now disconnected.
    pub(super) fn broken(&mut self, lane: Lane, why: &str) -> bool {
        *self.links.of_mut(lane) = Link::Broken(why.to_owned());
        !self.any_connected()
    }

    /// Records a rejected handshake. Returns whether the reason differs from the previous one.
    pub(super) fn refused(&mut self, lane: Lane, why: &str) -> bool {
        self.broken(lane, why);
        let news = self.warned.as_deref() != Some(why);
        self.warned = Some(why.to_owned());
        news
    }

    /// Records that a reconnection attempt was refused by the peer's host. Returns whether the peer was `Here` until
    /// now.
    pub(super) fn gone(&mut self) -> bool {
        let news = self.standing == LivenessState::Here;
        if news {
            self.standing = LivenessState::Gone;
        }
        news
    }

    /// Returns `Ok` if the control lane is connected, and its last error otherwise. That lane carries the heartbeats,
    /// so it detects failures first.
    pub(super) fn reachable(&self) -> Result<(), String> {
        match &self.links.control {
            Link::Connected => Ok(()),
            Link::Broken(why) => Err(why.clone()),
            Link::Dialling => Err("not connected yet".into()),
        }
    }

    /// Returns whether this lane is connected.
    pub(super) fn is_connected(&self, lane: Lane) -> bool {
        *self.links.of(lane) == Link::Connected
    }

    /// Returns the peer's rejection reason, unless it has accepted a connection since.
    pub(super) fn refusal(&self) -> Option<&str> {
        self.warned.as_deref()
    }

    fn any_connected(&self) -> bool {
        Lane::ALL.into_iter().any(|lane| self.is_connected(lane))
    }
}

#[cfg(test)]
mod tests {
    use super::Lane::{Control, Data};
    use super::*;

    #[test]
    fn only_the_first_connection_reports_the_peer_as_up() {
        let mut presence = PeerLiveness::default();
        assert_eq!(presence.connected(Control), ConnectionEffect::Peer);
        assert_eq!(presence.connected(Data), ConnectionEffect::Lane);
    }

    #[test]
    fn peer_is_lost_only_when_its_last_connection_breaks() {
        let mut presence = PeerLiveness::default();
        presence.connected(Control);
        presence.connected(Data);
        assert!(!presence.broken(Control, "reset"));
        assert!(presence.broken(Data, "reset"));
    }

    #[test]
    fn peer_reachability_follows_its_control_connection() {
        let mut presence = PeerLiveness::default();
        assert_eq!(presence.reachable(), Err("not connected yet".into()));
        presence.connected(Control);
        assert_eq!(presence.reachable(), Ok(()));
        presence.broken(Data, "reset");
        assert_eq!(presence.reachable(), Ok(()));
        presence.broken(Control, "silent");
        assert_eq!(presence.reachable(), Err("silent".into()));
    }

    #[test]
    fn broken_connection_alone_does_not_mark_the_peer_down() {
        let mut presence = PeerLiveness::default();
        presence.connected(Control);
        presence.broken(Control, "reset");
        assert_eq!(presence.connected(Control), ConnectionEffect::Contact);
    }

    #[test]
    fn peer_down_and_up_are_each_reported_once() {
        let mut presence = PeerLiveness::default();
        assert!(!presence.gone(), "a peer that was never seen cannot be gone");
        presence.connected(Control);
        presence.broken(Control, "reset");
        assert!(presence.gone());
        assert!(!presence.gone());
        assert_eq!(presence.connected(Control), ConnectionEffect::Peer);
    }

    #[test]
    fn repeated_rejection_reason_is_reported_once() {
        let mut presence = PeerLiveness::default();
        assert!(presence.refused(Control, "other cluster"));
        assert!(!presence.refused(Data, "other cluster"));
        assert!(presence.refused(Control, "other disk"));
        assert_eq!(presence.refusal(), Some("other disk"));
        presence.connected(Control);
        assert_eq!(presence.refusal(), None);
        assert!(presence.refused(Control, "other disk"), "a connection clears the last reason");
    }
}
