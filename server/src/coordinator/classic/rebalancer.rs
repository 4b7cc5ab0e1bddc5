//! The state machine of a classic group on the coordinator's leader. The caller passes in the current time. A waiting
//! request polls again after each change, and no later than [`Rebalancer::next`].
//!
//! The rules follow Kafka's `GroupCoordinator`. Comments point out the rules that clients are known to depend on.

use super::messages::{
    ClassicState, JoinAnswer, JoinRequest, Joining, LeaveRequest, Refused, SyncAnswer, SyncRequest,
    Syncing,
};
use super::{ClassicGroup, ClassicMember};
use crate::coordinator::limits::{JOINING_BYTES_MAX, MEMBERS_MAX, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The maximum time for which an unused member id is kept. It expires sooner if the session timeout is shorter.
const PENDING_MAX: Duration = Duration::from_secs(45);

/// The rebalance phase of a group, with its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Empty,
    /// The group waits for members to join, until the deadline.
    Joining {
        until: Instant,
    },
    /// The group waits for the leader's assignment, until the deadline.
    Syncing {
        until: Instant,
    },
    Stable,
}

/// The unreplicated state of a member.
#[derive(Debug)]
struct MemberRuntimeState {
    /// The start of the current session timeout, normally the time of the member's last request.
    heard: Instant,
    step: MemberRebalanceStep,
}

/// A member's progress through a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MemberRebalanceStep {
    /// The member has sent no request in the current phase.
    Absent,
    /// The member's `JoinGroup` request waits for the other members.
    Joins,
    /// The member's `SyncGroup` request waits for the assignments to be stored.
    Syncs,
    /// The member has received its assignment.
    Synced,
}

impl MemberRebalanceStep {
    /// Returns whether the member waits for a response. It cannot send heartbeats meanwhile, so its session cannot
    /// expire.
    fn is_waiting(self) -> bool {
        matches!(self, Self::Joins | Self::Syncs)
    }
}

/// The state machine of a classic group that this node coordinates.
#[derive(Debug)]
pub struct Rebalancer {
    group: ClassicGroup,
    state: State,
    presence: BTreeMap<String, MemberRuntimeState>,
    /// Member ids that were issued but have not been used to join yet, with their expiry times.
    pending: BTreeMap<String, Instant>,
    /// False while the group has a change that must be replicated.
    is_stored: bool,
    /// The last generation whose state the coordinator refused to store, and the reason.
    rejected: Option<(i32, Refused)>,
    /// The number of member removals and replacements. Each one ends the waiting requests of the affected member.
    departures: u64,
    /// How long a new group waits for more members.
    first_delay: Duration,
}

impl Rebalancer {
    /// Restores a group from its replicated state. Every member starts with a full session timeout.
    pub fn restore(group: ClassicGroup, first_delay: Duration, now: Instant) -> Self {
        let presence =
            group.members.keys().map(|id| (id.clone(), MemberRuntimeState::new(now))).collect();
        let state = if group.members.is_empty() { State::Empty } else { State::Stable };
        Self {
            group,
            state,
            presence,
            pending: BTreeMap::new(),
            is_stored: true,
            rejected: None,
            departures: 0,
            first_delay,
        }
    }

    /// Returns a value that changes whenever a waiting request may be able to complete.
    pub fn phase(&self) -> impl PartialEq + use<> {
        (
            self.state,
            self.group.generation,
            self.is_stored,
            self.departures,
            self.pending.is_empty(),
        )
    }

    /// Returns whether the group is idle, so that it can be dropped from memory and restored from the replicated state
    /// without loss.
    pub fn is_at_rest(&self) -> bool {
        self.state == State::Empty && self.is_stored && self.pending.is_empty()
    }

    /// Returns the group's current state, including changes that are not replicated yet.
    pub fn group(&self) -> &ClassicGroup {
        &self.group
    }

    /// Returns the group's rebalance state.
    pub fn state(&self) -> ClassicState {
        match self.state {
            State::Empty => ClassicState::Empty,
            State::Joining { .. } => ClassicState::PreparingRebalance,
            State::Syncing { .. } => ClassicState::CompletingRebalance,
            State::Stable => ClassicState::Stable,
        }
    }

    /// Handles a `JoinGroup` request.
    pub fn join(&mut self, join: JoinRequest, now: Instant) -> Result<Joining, Refused> {
        self.tick(now);
        let JoinRequest { member, protocol_type, .. } = &join;
        let timeouts = TIMEOUT_MS_MIN..=TIMEOUT_MS_MAX;
        if !timeouts.contains(&member.session_timeout_ms) {
            return Err(Refused::SessionTimeout);
        }
        if !self.fits(&join.member_id, member, protocol_type) {
            return Err(Refused::Protocol);
        }
        if self.group.encoded_bytes_max() + member.encoded_bytes_max() > JOINING_BYTES_MAX {
            return Err(Refused::Full);
        }
        if join.member_id.is_empty() {
            return self.join_new(join, now);
        }
        self.check_instance(&join.member_id, member.instance.as_deref())?;
        if self.pending.remove(&join.member_id).is_some() {
            return Ok(self.add(join.member_id.clone(), join, now));
        }
        let id = join.member_id.clone();
        let known = self.group.members.get(&id).ok_or(Refused::UnknownMember)?;
        let is_same = known.protocols == member.protocols;
        let rejoins = match self.state {
            State::Joining { .. } | State::Empty => true,
            // A request with unchanged metadata is a retry after a lost response.
            State::Syncing { .. } => !is_same,
            // The group leader rejoins to trigger a new assignment.
            State::Stable => !is_same || self.group.leader == id,
        };
        self.hear(&id, now);
        if !rejoins {
            return Ok(Joining::Answer(self.answer(&id, false)));
        }
        self.update(&id, join);
        self.rebalance(now);
        Ok(self.wait(id, now))
    }

    fn join_new(&mut self, join: JoinRequest, now: Instant) -> Result<Joining, Refused> {
        let instance = join.member.instance.clone();
        if let Some(old) = instance.and_then(|instance| self.of_instance(&instance)) {
            return Ok(self.replace(&old, join, now));
        }
        if self.group.members.len() + self.pending.len() >= MEMBERS_MAX {
            return Err(Refused::Full);
        }
        let id = join.new_id.clone();
        if join.needs_id && join.member.instance.is_none() {
            let session = Duration::from_millis(join.member.session_timeout_ms.into());
            self.pending.insert(id.clone(), now + session.min(PENDING_MAX));
            return Ok(Joining::IdRequired(id));
        }
        Ok(self.add(id, join, now))
    }

    fn add(&mut self, id: String, join: JoinRequest, now: Instant) -> Joining {
        if self.group.members.is_empty() {
            self.group.protocol_type.clone_from(&join.protocol_type);
        }
        self.presence.insert(id.clone(), MemberRuntimeState::new(now));
        self.group.members.insert(id.clone(), join.member);
        self.rebalance(now);
        self.wait(id, now)
    }

    /// Replaces a static member with its restarted process, without a rebalance if its assignment still fits (KIP-345).
    ///
    /// The metadata bytes cannot be compared: they hold the generation and the partitions of the process that sent them.
    fn replace(&mut self, old: &str, join: JoinRequest, now: Instant) -> Joining {
        let id = join.new_id.clone();
        let keeps_assignment = self.group.protocol_type == join.protocol_type
            && self.group.can_inherit(old, &join.member);
        self.group.protocol_type.clone_from(&join.protocol_type);
        let before = self.group.members.remove(old).unwrap_or_default();
        self.presence.remove(old);
        self.departures += 1;
        let (leads, may_skip) = (self.group.leader == old, join.may_skip);
        if leads {
            self.group.leader.clone_from(&id);
        }
        let member = ClassicMember { assignment: before.assignment, ..join.member };
        self.group.members.insert(id.clone(), member);
        self.presence.insert(id.clone(), MemberRuntimeState::new(now));
        self.is_stored = false;
        if self.state != State::Stable || !keeps_assignment || !self.keeps_protocol() {
            self.rebalance(now);
            return self.wait(id, now);
        }
        let mut answer = self.answer(&id, leads && may_skip);
        if leads && !may_skip {
            // A client that cannot skip the assignment would compute a new one, so hide that it is the leader.
            old.clone_into(&mut answer.leader);
            answer.members.clear();
        }
        Joining::Answer(answer)
    }

    /// Returns whether the members would choose the group's protocol again.
    fn keeps_protocol(&self) -> bool {
        self.chosen() == self.group.protocol
    }

    fn update(&mut self, id: &str, join: JoinRequest) {
        if let Some(member) = self.group.members.get_mut(id) {
            let assignment = std::mem::take(&mut member.assignment);
            *member = ClassicMember { assignment, ..join.member };
        }
    }

    fn wait(&mut self, id: String, now: Instant) -> Joining {
        if let Some(presence) = self.presence.get_mut(&id) {
            presence.step = MemberRebalanceStep::Joins;
        }
        self.complete_join(now);
        self.joined(&id).map_or(Joining::Waits(id), Joining::Answer)
    }

    /// Returns the response to a waiting `JoinGroup` request once it is ready. Fails if the member was removed.
    pub fn join_result(&mut self, id: &str, now: Instant) -> Result<Option<JoinAnswer>, Refused> {
        self.tick(now);
        if self.group.members.contains_key(id) {
            return Ok(self.joined(id));
        }
        Err(Refused::UnknownMember)
    }

    /// Returns the `JoinGroup` response for a member, or `None` if the member is unknown or still waiting.
    pub fn joined(&self, id: &str) -> Option<JoinAnswer> {
        let waits = self
            .presence
            .get(id)
            .is_none_or(|presence| presence.step == MemberRebalanceStep::Joins);
        (!waits).then(|| self.answer(id, false))
    }

    fn answer(&self, id: &str, skip_assignment: bool) -> JoinAnswer {
        let ClassicGroup { generation, protocol, leader, members, .. } = &self.group;
        let row = |(id, member): (&String, &ClassicMember)| {
            (id.clone(), member.instance.clone(), member.metadata(protocol).to_vec())
        };
        let members = if leader == id { members.iter().map(row).collect() } else { Vec::new() };
        JoinAnswer {
            member_id: id.to_owned(),
            generation: *generation,
            protocol: protocol.clone(),
            leader: leader.clone(),
            members,
            skip_assignment,
        }
    }

    /// Handles a `SyncGroup` request. The group leader's request carries the assignments of all members.
    pub fn sync(&mut self, sync: SyncRequest, now: Instant) -> Result<Syncing, Refused> {
        self.tick(now);
        self.check(&sync.member_id, sync.instance.as_deref(), sync.generation)?;
        let differs = |said: &Option<String>, is: &String| said.as_ref().is_some_and(|it| it != is);
        let (kind, protocol) = &sync.protocol;
        if differs(kind, &self.group.protocol_type) || differs(protocol, &self.group.protocol) {
            return Err(Refused::Protocol);
        }
        self.hear(&sync.member_id, now);
        self.check_rejected(sync.generation)?;
        match self.state {
            State::Empty => return Err(Refused::UnknownMember),
            State::Joining { .. } => return Err(Refused::Rebalancing),
            State::Syncing { .. } if self.group.leader == sync.member_id => {
                let mut assignments: BTreeMap<String, Vec<u8>> =
                    sync.assignments.into_iter().collect();
                for (id, member) in &mut self.group.members {
                    member.assignment = assignments.remove(id).unwrap_or_default();
                }
                self.is_stored = false;
            }
            State::Syncing { .. } | State::Stable => {}
        }
        if let Some(presence) = self.presence.get_mut(&sync.member_id) {
            presence.step = if self.state == State::Stable {
                MemberRebalanceStep::Synced
            } else {
                MemberRebalanceStep::Syncs
            };
        }
        Ok(self.synced(&sync.member_id).map_or(Syncing::Waits, Syncing::Answer))
    }

    /// Returns the response to a waiting `SyncGroup` request once it is ready. Fails if another rebalance has started.
    pub fn sync_result(
        &mut self,
        id: &str,
        generation: i32,
        now: Instant,
    ) -> Result<Option<SyncAnswer>, Refused> {
        self.tick(now);
        if !self.group.members.contains_key(id) {
            return Err(Refused::UnknownMember);
        }
        self.check_rejected(generation)?;
        if self.group.generation != generation || matches!(self.state, State::Joining { .. }) {
            return Err(Refused::Rebalancing);
        }
        Ok(self.synced(id))
    }

    /// Returns a member's assignment once the group is stable.
    pub fn synced(&self, id: &str) -> Option<SyncAnswer> {
        let member = self.group.members.get(id).filter(|_| self.state == State::Stable)?;
        Some(SyncAnswer {
            protocol_type: self.group.protocol_type.clone(),
            protocol: self.group.protocol.clone(),
            assignment: member.assignment.clone(),
        })
    }

    /// Handles a `Heartbeat` request.
    pub fn heartbeat(
        &mut self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
        now: Instant,
    ) -> Result<(), Refused> {
        self.tick(now);
        self.check(id, instance, generation)?;
        self.hear(id, now);
        match self.state {
            State::Empty => Err(Refused::UnknownMember),
            State::Joining { .. } => Err(Refused::Rebalancing),
            State::Syncing { .. } | State::Stable => Ok(()),
        }
    }

    /// Removes one member of a `LeaveGroup` request and returns its id.
    pub fn leave(&mut self, leave: &LeaveRequest, now: Instant) -> Result<String, Refused> {
        self.tick(now);
        let id = match &leave.instance {
            Some(instance) => {
                let id = self.of_instance(instance).ok_or(Refused::UnknownMember)?;
                if !leave.member_id.is_empty() && leave.member_id != id {
                    return Err(Refused::Fenced);
                }
                id
            }
            None if self.pending.remove(&leave.member_id).is_some() => {
                self.complete_join(now);
                return Ok(leave.member_id.clone());
            }
            None => leave.member_id.clone(),
        };
        if !self.group.members.contains_key(&id) {
            return Err(Refused::UnknownMember);
        }
        self.remove([id.clone()], now);
        Ok(id)
    }

    /// Checks that an offset commit is allowed. A commit from a non-member is accepted only if the group is empty.
    pub fn check_commit(
        &mut self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
        now: Instant,
    ) -> Result<(), Refused> {
        self.tick(now);
        if generation < 0 && self.group.members.is_empty() {
            return Ok(());
        }
        self.check(id, instance, generation)?;
        self.hear(id, now);
        match self.state {
            State::Syncing { .. } => Err(Refused::Rebalancing),
            // A member may commit what it consumed before the rebalance while the group is rejoining.
            State::Empty | State::Joining { .. } | State::Stable => Ok(()),
        }
    }

    /// Returns whether the group has changed in a way that must be replicated.
    pub fn needs_store(&self) -> bool {
        !self.is_stored && !matches!(self.state, State::Joining { .. })
    }

    /// Returns the state to replicate, if any. The caller must call [`Rebalancer::stored`] once it is replicated.
    pub fn to_store(&self, now_ms: i64) -> Option<ClassicGroup> {
        if !self.needs_store() {
            return None;
        }
        let emptied_at_ms = self.group.members.is_empty().then_some(now_ms);
        Some(ClassicGroup { emptied_at_ms, ..self.group.clone() })
    }

    /// Records that `stored` was replicated. If it is still the current state, a syncing group becomes stable.
    pub fn stored(&mut self, stored: &ClassicGroup) {
        if self.group.generation != stored.generation || self.group.members != stored.members {
            return;
        }
        self.is_stored = true;
        if matches!(self.state, State::Syncing { .. }) {
            self.state = State::Stable;
        }
    }

    /// Records that the coordinator refused to store `state` and would refuse it again.
    ///
    /// Every `SyncGroup` request of that generation fails with `reason`, and the group rebalances.
    pub fn reject(&mut self, state: &ClassicGroup, reason: Refused, now: Instant) {
        if self.group.generation != state.generation {
            return;
        }
        if self.state == State::Empty {
            // An empty group that was never stored leaves nothing behind.
            self.is_stored = true;
        } else {
            self.rejected = Some((state.generation, reason));
            self.rebalance(now);
        }
    }

    fn check_rejected(&self, generation: i32) -> Result<(), Refused> {
        let rejected = self.rejected.filter(|(rejected, _)| *rejected == generation);
        rejected.map_or(Ok(()), |(_, reason)| Err(reason))
    }

    /// Returns the earliest pending timeout. The sync timeout does not apply while the leader's assignments are being
    /// replicated.
    pub fn next(&self) -> Option<Instant> {
        let until = match self.state {
            State::Joining { until } => Some(until),
            State::Syncing { until } => self.is_stored.then_some(until),
            State::Empty | State::Stable => None,
        };
        let sessions = self.presence.iter().filter(|(_, presence)| !presence.step.is_waiting());
        let sessions = sessions.map(|(id, presence)| presence.heard + self.session(id));
        until.into_iter().chain(sessions).chain(self.pending.values().copied()).min()
    }

    /// Applies the timeouts that have elapsed: removes expired members and unused ids, and ends overdue rebalance
    /// phases.
    pub fn tick(&mut self, now: Instant) {
        if self.state == State::Stable {
            self.end_syncs(now);
        }
        let pending = self.pending.len();
        self.pending.retain(|_, until| *until > now);
        let silent = |(id, presence): &(&String, &MemberRuntimeState)| {
            !presence.step.is_waiting() && presence.heard + self.session(id) <= now
        };
        let gone: Vec<_> = self.presence.iter().filter(silent).map(|(id, _)| id.clone()).collect();
        if !gone.is_empty() {
            self.remove(gone, now);
        } else if self.pending.len() < pending {
            self.complete_join(now);
        }
        match self.state {
            State::Joining { until } if until <= now => self.complete_join(now),
            State::Syncing { until } if until <= now && self.is_stored => {
                // Remove the members that did not send `SyncGroup` in time.
                let late = self
                    .presence
                    .iter()
                    .filter(|(_, presence)| presence.step != MemberRebalanceStep::Syncs);
                let late: Vec<String> = late.map(|(id, _)| id.clone()).collect();
                self.remove(late, now);
            }
            State::Empty | State::Joining { .. } | State::Syncing { .. } | State::Stable => {}
        }
    }

    /// Starts a full session for each member whose `SyncGroup` request has stopped waiting.
    fn end_syncs(&mut self, now: Instant) {
        for presence in self
            .presence
            .values_mut()
            .filter(|presence| presence.step == MemberRebalanceStep::Syncs)
        {
            *presence = MemberRuntimeState { heard: now, step: MemberRebalanceStep::Synced };
        }
    }

    fn remove(&mut self, ids: impl IntoIterator<Item = String>, now: Instant) {
        for id in ids {
            self.group.members.remove(&id);
            self.presence.remove(&id);
            self.departures += 1;
        }
        if self.group.members.is_empty() {
            if self.state != State::Empty {
                self.empty();
            }
        } else if matches!(self.state, State::Joining { .. }) {
            self.complete_join(now);
        } else {
            self.rebalance(now);
        }
    }

    fn empty(&mut self) {
        self.state = State::Empty;
        self.group.generation += 1;
        self.group.leader.clear();
        self.group.protocol.clear();
        self.is_stored = false;
    }

    /// Starts a rebalance, unless the group is already in the join phase.
    fn rebalance(&mut self, now: Instant) {
        let until = match self.state {
            State::Joining { .. } => return,
            State::Empty => now + self.first_delay,
            State::Syncing { .. } | State::Stable => now + self.longest_rebalance(),
        };
        self.state = State::Joining { until };
        self.end_syncs(now);
        for presence in self.presence.values_mut() {
            presence.step = MemberRebalanceStep::Absent;
        }
    }

    fn longest_rebalance(&self) -> Duration {
        let longest = self.group.members.values().map(|member| member.rebalance_timeout_ms).max();
        Duration::from_millis(longest.unwrap_or_default().into())
    }

    /// Ends the join phase once all members have joined or the deadline has passed. Members that did not rejoin are
    /// removed, except static members, which stay until their session expires.
    fn complete_join(&mut self, now: Instant) {
        let State::Joining { until } = self.state else { return };
        let all =
            self.presence.values().all(|presence| presence.step == MemberRebalanceStep::Joins);
        let is_first = self.group.leader.is_empty();
        let is_complete = all && self.pending.is_empty() && !is_first;
        if !is_complete && now < until {
            return;
        }
        let absent: BTreeSet<String> = self
            .presence
            .iter()
            .filter(|(_, presence)| presence.step != MemberRebalanceStep::Joins)
            .map(|(id, _)| id.clone())
            .filter(|id| self.group.members.get(id).is_none_or(|it| it.instance.is_none()))
            .collect();
        for id in &absent {
            self.group.members.remove(id);
            self.presence.remove(id);
        }
        if self.group.members.is_empty() {
            self.empty();
            return;
        }
        self.group.generation += 1;
        self.group.protocol = self.chosen();
        let leads = self
            .presence
            .get(&self.group.leader)
            .is_some_and(|presence| presence.step == MemberRebalanceStep::Joins);
        if !leads {
            let first = self
                .presence
                .iter()
                .find(|(_, presence)| presence.step == MemberRebalanceStep::Joins);
            let first = first.or_else(|| self.presence.iter().next());
            self.group.leader = first.map(|(id, _)| id.clone()).unwrap_or_default();
        }
        self.state = State::Syncing { until: now + self.longest_rebalance() };
        self.is_stored = true;
        for presence in self.presence.values_mut() {
            presence.step = MemberRebalanceStep::Absent;
            presence.heard = now;
        }
    }

    /// Returns the protocol that the most members prefer among those that all members support.
    fn chosen(&self) -> String {
        let common = self.common(None);
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.group.members.values() {
            let vote = member.protocols.iter().find(|(name, _)| common.contains(name.as_str()));
            if let Some((name, _)) = vote {
                *votes.entry(name).or_default() += 1;
            }
        }
        let chosen = votes.into_iter().max_by_key(|(_, votes)| *votes);
        chosen.map(|(name, _)| name.to_owned()).unwrap_or_default()
    }

    /// Returns the protocols that all members support, ignoring the member `but`.
    fn common(&self, but: Option<&str>) -> BTreeSet<&str> {
        let others = self.group.members.iter().filter(|(id, _)| Some(id.as_str()) != but);
        let known = others.map(|(_, member)| {
            member.protocols.iter().map(|(name, _)| name.as_str()).collect::<BTreeSet<_>>()
        });
        known.reduce(|common, known| &common & &known).unwrap_or_default()
    }

    /// Returns whether a member's protocol type and protocols are compatible with those of the other members.
    fn fits(&self, id: &str, member: &ClassicMember, protocol_type: &str) -> bool {
        if protocol_type.is_empty() || member.protocols.is_empty() {
            return false;
        }
        let instance = member.instance.as_deref().and_then(|name| self.of_instance(name));
        let but = instance.as_deref().unwrap_or(id);
        let alone = self.group.members.keys().all(|other| other == but);
        let common = self.common(Some(but));
        alone
            || (self.group.protocol_type == protocol_type
                && member.protocols.iter().any(|(name, _)| common.contains(name.as_str())))
    }

    fn of_instance(&self, instance: &str) -> Option<String> {
        let mut members = self.group.members.iter();
        let found = members.find(|(_, member)| member.instance.as_deref() == Some(instance));
        found.map(|(id, _)| id.clone())
    }

    /// Checks that the instance id belongs to the member `id`. A different member id indicates a replaced process,
    /// which is fenced.
    pub fn check_instance(&self, id: &str, instance: Option<&str>) -> Result<(), Refused> {
        let Some(instance) = instance else { return Ok(()) };
        match self.of_instance(instance) {
            Some(owner) if owner != id => Err(Refused::Fenced),
            Some(_) => Ok(()),
            None => Err(Refused::UnknownMember),
        }
    }

    fn check(&self, id: &str, instance: Option<&str>, generation: i32) -> Result<(), Refused> {
        self.check_instance(id, instance)?;
        if !self.group.members.contains_key(id) {
            return Err(Refused::UnknownMember);
        }
        if generation != self.group.generation {
            return Err(Refused::Generation);
        }
        Ok(())
    }

    fn hear(&mut self, id: &str, now: Instant) {
        if let Some(presence) = self.presence.get_mut(id) {
            presence.heard = now;
        }
    }

    fn session(&self, id: &str) -> Duration {
        let member = self.group.members.get(id);
        Duration::from_millis(member.map_or(0, |member| member.session_timeout_ms).into())
    }
}

impl MemberRuntimeState {
    fn new(heard: Instant) -> Self {
        Self { heard, step: MemberRebalanceStep::Absent }
    }
}
