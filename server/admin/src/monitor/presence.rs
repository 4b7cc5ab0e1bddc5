//! Decides when this node records that a broker stopped or resumed responding. To a paused or
//! isolated node all others appear to fail, so a suspicion needs evidence that this node is sound.

use super::history::Fact;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum time from a fault until its silence is noticed.
const NOTICE_DELAY: Duration = Duration::from_millis(400);
/// How long a suspicion must last. An isolated node loses all its peers within this time.
pub(super) const CONFIRM_AFTER: Duration = Duration::from_millis(300);
/// How long a silence that ended before its confirmation can explain an election.
const LAPSE_RELEVANCE: Duration = Duration::from_secs(2);
/// How long peers may take to connect after this node has started, resumed or regained a majority.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);

/// This node's current contact with a peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contact {
    /// Whether a connection exists and heartbeats arrive.
    pub(super) is_connected: bool,
    /// The send time of the last poll that succeeded, unless that has expired.
    pub(super) polled_at: Option<Instant>,
    pub(super) closed_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// This node cannot judge the peer.
    Unknown,
    Up,
    Suspect {
        from: Instant,
        is_closed: bool,
    },
    Down {
        is_closed: bool,
    },
}

#[derive(Debug)]
struct Peer {
    state: State,
    /// When the state was entered.
    since: Instant,
    closed_at: Option<Instant>,
    /// The start of a silence that ended at `since`, before it was confirmed.
    lapse: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Presence(BTreeMap<u64, Peer>);

impl Presence {
    /// Discards the judgments that a pause of this node has outdated.
    pub(super) fn resume(&mut self, now: Instant) {
        for peer in self.0.values_mut() {
            if !matches!(peer.state, State::Down { .. } | State::Suspect { is_closed: true, .. }) {
                (peer.state, peer.since) = (State::Unknown, now);
            }
        }
    }

    /// Returns whether a suspicion awaits its confirmation.
    pub(super) fn has_suspect(&self) -> bool {
        self.0.values().any(|peer| matches!(peer.state, State::Suspect { .. }))
    }

    /// Returns the facts to record, with their times. `has_won_election` confirms a close or a past
    /// silence at once, so that it precedes the change of leader. It does not confirm a current
    /// silence, because this node may have been isolated since the election.
    pub(super) fn observe(
        &mut self,
        contacts: &BTreeMap<u64, Contact>,
        has_won_election: bool,
        now: Instant,
    ) -> Vec<(Instant, Fact)> {
        let removed = self.0.keys().filter(|node| !contacts.contains_key(node));
        let mut facts: Vec<_> = removed.map(|node| (now, Fact::Removed { node: *node })).collect();
        self.0.retain(|node, _| contacts.contains_key(node));
        let connected = contacts.values().filter(|it| it.is_connected).count();
        let has_majority = 2 * (connected + 1) > contacts.len() + 1;
        let undecided =
            self.0.values().filter(|peer| !matches!(peer.state, State::Up | State::Down { .. }));
        let is_only_suspect = undecided.count() == 1;
        for (&node, contact) in contacts {
            let new = Peer { state: State::Unknown, since: now, closed_at: None, lapse: None };
            let peer = self.0.entry(node).or_insert(new);
            let close = contact.closed_at.filter(|at| peer.closed_at.replace(*at) != Some(*at));
            let responds = contact.is_connected && contact.polled_at.is_some();
            let has_returned = responds && contact.polled_at >= Some(peer.since);
            let down = |is_confirmed| Fact::Down { node, is_confirmed };
            let up = Fact::Up { node };
            let age = now - peer.since;
            peer.lapse
                .take_if(|_| !has_majority || peer.state != State::Up || age > LAPSE_RELEVANCE);
            if let Some(from) = peer.lapse.take_if(|_| has_won_election) {
                facts.extend([(from, down(true)), (peer.since, up)]);
            }
            let next = match (peer.state, close) {
                (State::Up, Some(at)) => {
                    Some(State::Suspect { from: at.max(peer.since), is_closed: true })
                }
                (State::Up, None) if !responds => {
                    Some(State::Suspect { from: now - NOTICE_DELAY.min(age), is_closed: false })
                }
                (State::Suspect { from, .. }, Some(_)) => {
                    Some(State::Suspect { from, is_closed: true })
                }
                // The peer failed again before it was polled, or it dropped a stale connection.
                (State::Down { .. } | State::Unknown, Some(at)) => {
                    facts.extend(
                        (peer.state == State::Down { is_closed: true }).then_some((at, up)),
                    );
                    facts.push((at, down(false)));
                    Some(State::Unknown)
                }
                (State::Down { .. } | State::Unknown, None) if has_returned => {
                    facts.push((now, up));
                    Some(State::Up)
                }
                (State::Unknown, None) if !has_majority && !contact.is_connected => {
                    Some(State::Unknown)
                }
                (State::Unknown, None) if !contact.is_connected && age >= RECONNECT_GRACE => {
                    facts.push((now, down(true)));
                    Some(State::Down { is_closed: false })
                }
                (State::Up | State::Suspect { .. } | State::Down { .. } | State::Unknown, None) => {
                    None
                }
            };
            if let Some(next) = next {
                (peer.state, peer.since) = (next, now);
            }
            let State::Suspect { from, is_closed } = peer.state else { continue };
            let is_due =
                (has_won_election && (is_closed || responds)) || now - peer.since >= CONFIRM_AFTER;
            peer.state = if is_closed && is_due {
                // If this node were isolated, all its connections would close together. A single
                // closed connection is therefore the peer's fault.
                let is_confirmed = !contact.is_connected && (has_majority || is_only_suspect);
                facts.push((from, down(is_confirmed)));
                if is_confirmed { State::Down { is_closed } } else { State::Unknown }
            } else if is_closed {
                continue;
            } else if !has_majority {
                State::Unknown
            } else if responds && !has_won_election {
                peer.lapse = Some(from);
                State::Up
            } else if is_due {
                facts.push((from, down(true)));
                State::Down { is_closed }
            } else {
                continue;
            };
            peer.since = now;
        }
        facts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    /// Runs one tick per character. A peer responds (`+`), is silent (`.`) or closes its connection
    /// (`x`). This node wins an election (`w`) or resumes (`r`). Omits the first contacts.
    fn run(peers: [&str; 2], own: &str) -> String {
        let start = Instant::now();
        let mut presence = Presence::default();
        let mut facts = Vec::new();
        let time = |tick: usize| start + TICK * u32::try_from(tick).unwrap();
        for tick in 0..peers[0].len() {
            let contact = |script: &str| {
                let is_connected = script.as_bytes()[tick] == b'+';
                let closed_at = script[..=tick].rfind('x').map(time);
                Contact { is_connected, polled_at: is_connected.then(|| time(tick)), closed_at }
            };
            if own.find('r') == Some(tick) {
                presence.resume(time(tick));
            }
            let contacts = (2..).zip(peers.map(contact)).collect();
            facts.extend(presence.observe(&contacts, own.find('w') == Some(tick), time(tick)));
        }
        let describe = |(at, fact): &(Instant, Fact)| {
            let tick = (*at - start).as_millis() / TICK.as_millis();
            if let Fact::Down { node, is_confirmed } = fact {
                return format!("{tick} {} {node}", if *is_confirmed { "down" } else { "doubt" });
            }
            format!("{tick} up")
        };
        facts.iter().filter(|(at, _)| *at > start).map(describe).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn only_a_sound_node_confirms_an_outage() {
        const SOUND: &str = "++++++++++++";
        for (name, peers, own, expected) in [
            ("a kill", ["+x....++++++", SOUND], "", "1 down 2, 6 up"),
            ("a reset", ["+x++++++++++", SOUND], "", "1 doubt 2, 5 up"),
            ("a silence", ["+++++.....++", SOUND], "", "1 down 2, 10 up"),
            ("a kill in a pause", ["+++++.....x.", SOUND], "", "1 down 2, 10 doubt 2"),
            ("a lapse", ["+++++.++++++", SOUND], "", ""),
            ("a lapse with an election", ["+++++.++++++", SOUND], "        w", "1 down 2, 6 up"),
            ("an early election", ["+x", SOUND], " w", "1 down 2"),
            ("two kills", ["+x..........", "++++++x....."], "", "1 down 2, 6 down 3"),
            ("isolation", ["+++.........", "+++++......."], "", ""),
            ("isolation after an election", ["+++.....", "++++...."], "   w", ""),
            ("isolation by resets", ["+x......", "++x....."], "", "1 doubt 2, 2 doubt 3"),
            ("a slow reconnect", ["+...........", "+...++++++++"], "", "4 up"),
            ("a pause of this node", ["+x.....+++++", SOUND], " r", "1 doubt 2, 1 up, 7 up"),
        ] {
            assert_eq!(run(peers, own), expected, "{name}");
        }
        assert_eq!(run([&".".repeat(60), &"+".repeat(60)], ""), "50 down 2");
    }
}
