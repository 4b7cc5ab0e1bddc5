//! Tracks member sessions on the coordinator's leader. The state is not replicated. A new leader
//! starts empty, so every member gets a full session timeout before it can be expelled.
//!
//! The first matching row determines the action for a member:
//!
//! | condition | action |
//! |---|---|
//! | no request within the session timeout | expel the member |
//! | revoked partitions not released within the rebalance timeout, client-side delivery | expel the member |
//! | revoked partitions not released within the rebalance timeout, server-side delivery | forcibly revoke the partitions |
//! | otherwise | none |
//!
//! Both timeouts run on the leader's [`SessionClock`](super::SessionClock), whose readings are
//! passed in.
//!
//! An expulsion that has been decided may be in the log already, so a later heartbeat cannot cancel
//! it. Such a heartbeat must not succeed either: its handler first applies the
//! [`Sessions::pending_expulsion`].

use super::command::Command;
use super::group::Group;
use super::groups::Groups;
use super::member::{Delivery, Member};
use super::name::{GroupName, MemberId};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The session state of the members of all groups.
#[derive(Debug, Default)]
pub struct Sessions {
    groups: BTreeMap<GroupName, GroupSessions>,
}

/// The sessions of one group.
#[derive(Debug)]
struct GroupSessions {
    generation: u32,
    /// The time at which this leader first saw `generation`.
    generation_seen_at: Instant,
    members: BTreeMap<MemberId, LastContact>,
}

/// The time of a member's last request.
#[derive(Debug, Clone)]
struct LastContact {
    /// The join attempt. A later join with the same member id starts a new session.
    attempt: Uuid,
    at: Instant,
    /// The `Expire` command that was decided for the member and has not been applied yet.
    expulsion: Option<Command>,
}

/// The result of a periodic check by the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Due {
    /// The commands to propose.
    pub commands: Vec<Command>,
    /// The time of the next check if nothing changes earlier. It does not account for the proposed
    /// commands.
    pub next: Option<Instant>,
}

impl Due {
    /// Schedules the next check for no later than `time`.
    pub fn schedule_check(&mut self, time: Instant) {
        self.next = Some(self.next.map_or(time, |next| next.min(time)));
    }
}

/// The action for a member, according to the table in the module documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionAction {
    Expel,
    Revoke,
    /// No action is needed before this time.
    WaitUntil(Instant),
}

impl Sessions {
    /// Renews a member's session after a heartbeat, poll, commit or join.
    pub fn renew(&mut self, group: &GroupName, member: &MemberId, now: Instant) {
        if let Some(contact) =
            self.groups.get_mut(group).and_then(|sessions| sessions.members.get_mut(member))
        {
            contact.at = contact.at.max(now);
        }
        // A member that is not tracked yet is new, and its session starts at the next check.
    }

    /// Returns the `Expire` command that was decided for a member but has not been applied yet.
    pub fn pending_expulsion(&self, group: &GroupName, member: &MemberId) -> Option<&Command> {
        self.groups.get(group)?.members.get(member)?.expulsion.as_ref()
    }

    /// Updates the tracked members and generations, and returns the commands for elapsed timeouts.
    /// Must be called after every membership change and at the returned `next` time.
    pub fn due(&mut self, groups: &Groups, now: Instant, now_ms: i64) -> Due {
        self.groups.retain(|name, _| groups.group(name).is_ok());
        let mut due = Due { commands: Vec::new(), next: None };
        for (name, group, _) in groups.iter() {
            if group.members().len() == 0 {
                self.groups.remove(name);
                continue;
            }
            let sessions =
                self.groups.entry(name.clone()).or_insert_with(|| GroupSessions::new(group, now));
            sessions.update(group, now);
            for (id, member) in group.members() {
                match sessions.action(id, member, now) {
                    SessionAction::Expel => {
                        let expulsion = expire_command(name, member, now_ms);
                        if let Some(contact) = sessions.members.get_mut(id) {
                            contact.expulsion = Some(expulsion.clone());
                        }
                        due.commands.push(expulsion);
                    }
                    SessionAction::Revoke => due.commands.push(Command::Revoke {
                        group: name.clone(),
                        member: id.clone(),
                        generation: sessions.generation,
                    }),
                    SessionAction::WaitUntil(until) => due.schedule_check(until),
                }
            }
        }
        due
    }
}

impl GroupSessions {
    fn new(group: &Group, now: Instant) -> Self {
        Self { generation: group.generation(), generation_seen_at: now, members: BTreeMap::new() }
    }

    fn update(&mut self, group: &Group, now: Instant) {
        if self.generation != group.generation() {
            self.generation = group.generation();
            self.generation_seen_at = now;
        }
        self.members.retain(|id, _| group.member(id).is_ok());
        for (id, member) in group.members() {
            let attempt = member.spec().attempt;
            let new_contact = || LastContact { attempt, at: now, expulsion: None };
            let contact = self.members.entry(id.clone()).or_insert_with(new_contact);
            if contact.attempt != attempt {
                *contact = new_contact();
            }
            // Drop a pending expulsion if the member's epoch has changed, which happens when an
            // acknowledgement is applied first.
            contact.expulsion.take_if(
                |expulsion| !matches!(expulsion, Command::Expire { epoch, .. } if *epoch == member.epoch()),
            );
        }
    }

    fn action(&self, id: &MemberId, member: &Member, now: Instant) -> SessionAction {
        let spec = member.spec();
        let contact = self.members.get(id);
        let session_deadline =
            contact.map_or(now, |contact| contact.at) + milliseconds(spec.session_timeout_ms);
        if now >= session_deadline || contact.is_some_and(|contact| contact.expulsion.is_some()) {
            return SessionAction::Expel;
        }
        if !member.has_to_release() {
            return SessionAction::WaitUntil(session_deadline);
        }
        let rebalance_deadline = self.generation_seen_at + milliseconds(spec.rebalance_timeout_ms);
        if now < rebalance_deadline {
            return SessionAction::WaitUntil(session_deadline.min(rebalance_deadline));
        }
        match spec.delivery {
            Delivery::Client => SessionAction::Expel,
            Delivery::Server => SessionAction::Revoke,
        }
    }
}

fn milliseconds(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

fn expire_command(group: &GroupName, member: &Member, at_ms: i64) -> Command {
    Command::Expire {
        group: group.clone(),
        member: member.spec().id.clone(),
        attempt: member.spec().attempt,
        epoch: member.epoch(),
        at_ms,
    }
}

#[cfg(test)]
#[path = "sessions_tests.rs"]
mod tests;
