//! The state machine of a classic group on the coordinator's leader. The caller passes in the
//! current time. A waiting request polls again after each change, and no later than
//! [`Rebalancer::next_deadline`].
//!
//! The rules follow Kafka's `GroupCoordinator`. Comments point out the rules that clients are known
//! to depend on.

use super::messages::{
    ClassicRejection, ClassicState, JoinOutcome, JoinRequest, JoinResponse, LeaveRequest,
    SyncOutcome, SyncRequest, SyncResponse,
};
use super::{ClassicGroup, ClassicMember};
use crate::coordinator::limits::{JOINING_BYTES_MAX, MEMBERS_MAX, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};
use crate::maps::CollectMap;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The maximum time for which an unused member id is kept. It expires sooner if the session timeout
/// is shorter.
const PENDING_ID_TTL_MAX: Duration = Duration::from_secs(45);

/// The rebalance phase of a group, with its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Empty,
    /// The group waits for members to join, until the deadline.
    Joining {
        deadline: Instant,
    },
    /// The group waits for the leader's assignment, until the deadline.
    Syncing {
        deadline: Instant,
    },
    Stable,
}

/// The unreplicated state of a member.
#[derive(Debug)]
struct MemberRuntimeState {
    /// The start of the current session timeout, normally the time of the member's last request.
    last_seen: Instant,
    step: MemberRebalanceStep,
}

/// A member's progress through a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MemberRebalanceStep {
    /// The member has sent no request in the current phase.
    Absent,
    /// The member's `JoinGroup` request waits for the other members.
    AwaitingJoin,
    /// The member's `SyncGroup` request waits for the assignments to be stored.
    AwaitingSync,
    /// The member has received its assignment.
    Synced,
}

impl MemberRebalanceStep {
    /// Returns whether the member waits for a response. It cannot send heartbeats meanwhile, so its
    /// session cannot expire.
    fn is_waiting(self) -> bool {
        matches!(self, Self::AwaitingJoin | Self::AwaitingSync)
    }
}

/// The state machine of a classic group that this node coordinates.
#[derive(Debug)]
pub struct Rebalancer {
    group: ClassicGroup,
    state: State,
    sessions: BTreeMap<String, MemberRuntimeState>,
    /// Member ids that were issued but have not been used to join yet, with their expiry times.
    pending: BTreeMap<String, Instant>,
    /// False while the group has a change that must be replicated.
    is_stored: bool,
    /// The last generation whose state the coordinator refused to store, and the reason.
    rejected: Option<(i32, ClassicRejection)>,
    /// The number of member removals and replacements. Each one ends the waiting requests of the
    /// affected member.
    departures: u64,
    /// How long a new group waits for more members.
    initial_delay: Duration,
}

impl Rebalancer {
    /// Restores a group from its replicated state. Every member starts with a full session timeout.
    pub fn restore(group: ClassicGroup, initial_delay: Duration, now: Instant) -> Self {
        let sessions =
            group.members.keys().map(|id| (id.clone(), MemberRuntimeState::new(now))).collect_map();
        let state = if group.members.is_empty() { State::Empty } else { State::Stable };
        Self {
            group,
            state,
            sessions,
            pending: BTreeMap::new(),
            is_stored: true,
            rejected: None,
            departures: 0,
            initial_delay,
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

    /// Returns whether the group is idle, so that it can be dropped from memory and restored from
    /// the replicated state without loss.
    pub fn is_idle(&self) -> bool {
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
    pub fn join(
        &mut self,
        join: JoinRequest,
        now: Instant,
    ) -> Result<JoinOutcome, ClassicRejection> {
        self.tick(now);
        let JoinRequest { member, protocol_type, .. } = &join;
        let timeouts = TIMEOUT_MS_MIN..=TIMEOUT_MS_MAX;
        if !timeouts.contains(&member.session_timeout_ms) {
            return Err(ClassicRejection::SessionTimeout);
        }
        if !self.is_compatible(&join.member_id, member, protocol_type) {
            return Err(ClassicRejection::Protocol);
        }
        if self.group.encoded_bytes_max() + member.encoded_bytes_max() > JOINING_BYTES_MAX {
            return Err(ClassicRejection::Full);
        }
        if join.member_id.is_empty() {
            return self.join_new(join, now);
        }
        self.check_instance(&join.member_id, member.instance.as_deref())?;
        if self.pending.remove(&join.member_id).is_some() {
            return Ok(self.add(join.member_id.clone(), join, now));
        }
        let id = join.member_id.clone();
        let existing = self.group.members.get(&id).ok_or(ClassicRejection::UnknownMember)?;
        let is_same = existing.protocols == member.protocols;
        let rejoins = match self.state {
            State::Joining { .. } | State::Empty => true,
            // A request with unchanged metadata is a retry after a lost response.
            State::Syncing { .. } => !is_same,
            // The group leader rejoins to trigger a new assignment.
            State::Stable => !is_same || self.group.leader == id,
        };
        self.renew_session(&id, now);
        if !rejoins {
            return Ok(JoinOutcome::Answer(self.join_response(&id, false)));
        }
        self.update(&id, join);
        self.rebalance(now);
        Ok(self.await_join(id, now))
    }

    fn join_new(
        &mut self,
        join: JoinRequest,
        now: Instant,
    ) -> Result<JoinOutcome, ClassicRejection> {
        let instance = join.member.instance.clone();
        if let Some(old) = instance.and_then(|instance| self.static_member_id(&instance)) {
            return Ok(self.replace_static(&old, join, now));
        }
        if self.group.members.len() + self.pending.len() >= MEMBERS_MAX {
            return Err(ClassicRejection::Full);
        }
        let id = join.new_id.clone();
        if join.needs_id && join.member.instance.is_none() {
            let session = Duration::from_millis(join.member.session_timeout_ms.into());
            self.pending.insert(id.clone(), now + session.min(PENDING_ID_TTL_MAX));
            return Ok(JoinOutcome::IdRequired(id));
        }
        Ok(self.add(id, join, now))
    }

    fn add(&mut self, id: String, join: JoinRequest, now: Instant) -> JoinOutcome {
        if self.group.members.is_empty() {
            self.group.protocol_type.clone_from(&join.protocol_type);
        }
        self.sessions.insert(id.clone(), MemberRuntimeState::new(now));
        self.group.members.insert(id.clone(), join.member);
        self.rebalance(now);
        self.await_join(id, now)
    }

    /// Replaces a static member with its restarted process, without a rebalance if its assignment
    /// still fits (KIP-345).
    ///
    /// The metadata bytes cannot be compared: they hold the generation and the partitions of the
    /// process that sent them.
    fn replace_static(&mut self, old_id: &str, join: JoinRequest, now: Instant) -> JoinOutcome {
        let id = join.new_id.clone();
        let keeps_assignment = self.group.protocol_type == join.protocol_type
            && self.group.can_inherit(old_id, &join.member);
        self.group.protocol_type.clone_from(&join.protocol_type);
        let previous = self.group.members.remove(old_id).unwrap_or_default();
        self.sessions.remove(old_id);
        self.departures += 1;
        let is_leader = self.group.leader == old_id;
        let may_skip = join.may_skip;
        if is_leader {
            self.group.leader.clone_from(&id);
        }
        let member = ClassicMember { assignment: previous.assignment, ..join.member };
        self.group.members.insert(id.clone(), member);
        self.sessions.insert(id.clone(), MemberRuntimeState::new(now));
        self.is_stored = false;
        if self.state != State::Stable || !keeps_assignment || !self.keeps_protocol() {
            self.rebalance(now);
            return self.await_join(id, now);
        }
        let mut response = self.join_response(&id, is_leader && may_skip);
        if is_leader && !may_skip {
            // A client that cannot skip the assignment would compute a new one, so hide that it is
            // the leader.
            old_id.clone_into(&mut response.leader);
            response.members.clear();
        }
        JoinOutcome::Answer(response)
    }

    /// Returns whether the members would choose the group's protocol again.
    fn keeps_protocol(&self) -> bool {
        self.select_protocol() == self.group.protocol
    }

    fn update(&mut self, id: &str, join: JoinRequest) {
        if let Some(member) = self.group.members.get_mut(id) {
            let assignment = std::mem::take(&mut member.assignment);
            *member = ClassicMember { assignment, ..join.member };
        }
    }

    fn await_join(&mut self, id: String, now: Instant) -> JoinOutcome {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.step = MemberRebalanceStep::AwaitingJoin;
        }
        self.complete_join(now);
        self.joined(&id).map_or(JoinOutcome::Waits(id), JoinOutcome::Answer)
    }

    /// Returns the response to a waiting `JoinGroup` request once it is ready. Fails if the member
    /// was removed.
    pub fn join_result(
        &mut self,
        id: &str,
        now: Instant,
    ) -> Result<Option<JoinResponse>, ClassicRejection> {
        self.tick(now);
        if self.group.members.contains_key(id) {
            return Ok(self.joined(id));
        }
        Err(ClassicRejection::UnknownMember)
    }

    /// Returns the `JoinGroup` response for a member, or `None` if the member is unknown or still
    /// waiting.
    pub fn joined(&self, id: &str) -> Option<JoinResponse> {
        let is_waiting = self
            .sessions
            .get(id)
            .is_none_or(|session| session.step == MemberRebalanceStep::AwaitingJoin);
        (!is_waiting).then(|| self.join_response(id, false))
    }

    fn join_response(&self, id: &str, skip_assignment: bool) -> JoinResponse {
        let ClassicGroup { generation, protocol, leader, members, .. } = &self.group;
        let row = |(id, member): (&String, &ClassicMember)| {
            (id.clone(), member.instance.clone(), member.metadata(protocol).to_vec())
        };
        let members = if leader == id { members.iter().map(row).collect() } else { Vec::new() };
        JoinResponse {
            member_id: id.to_owned(),
            generation: *generation,
            protocol: protocol.clone(),
            leader: leader.clone(),
            members,
            skip_assignment,
        }
    }

    /// Handles a `SyncGroup` request. The group leader's request carries the assignments of all
    /// members.
    pub fn sync(
        &mut self,
        sync: SyncRequest,
        now: Instant,
    ) -> Result<SyncOutcome, ClassicRejection> {
        self.tick(now);
        self.check_member(&sync.member_id, sync.instance.as_deref(), sync.generation)?;
        let differs = |requested: &Option<String>, actual: &String| {
            requested.as_ref().is_some_and(|it| it != actual)
        };
        let (kind, protocol) = &sync.protocol;
        if differs(kind, &self.group.protocol_type) || differs(protocol, &self.group.protocol) {
            return Err(ClassicRejection::Protocol);
        }
        self.renew_session(&sync.member_id, now);
        self.check_rejected(sync.generation)?;
        match self.state {
            State::Empty => return Err(ClassicRejection::UnknownMember),
            State::Joining { .. } => return Err(ClassicRejection::Rebalancing),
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
        if let Some(session) = self.sessions.get_mut(&sync.member_id) {
            session.step = if self.state == State::Stable {
                MemberRebalanceStep::Synced
            } else {
                MemberRebalanceStep::AwaitingSync
            };
        }
        Ok(self.synced(&sync.member_id).map_or(SyncOutcome::Waits, SyncOutcome::Answer))
    }

    /// Returns the response to a waiting `SyncGroup` request once it is ready. Fails if another
    /// rebalance has started.
    pub fn sync_result(
        &mut self,
        id: &str,
        generation: i32,
        now: Instant,
    ) -> Result<Option<SyncResponse>, ClassicRejection> {
        self.tick(now);
        if !self.group.members.contains_key(id) {
            return Err(ClassicRejection::UnknownMember);
        }
        self.check_rejected(generation)?;
        if self.group.generation != generation || matches!(self.state, State::Joining { .. }) {
            return Err(ClassicRejection::Rebalancing);
        }
        Ok(self.synced(id))
    }

    /// Returns a member's assignment once the group is stable.
    pub fn synced(&self, id: &str) -> Option<SyncResponse> {
        let member = self.group.members.get(id).filter(|_| self.state == State::Stable)?;
        Some(SyncResponse {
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
    ) -> Result<(), ClassicRejection> {
        self.tick(now);
        self.check_member(id, instance, generation)?;
        self.renew_session(id, now);
        match self.state {
            State::Empty => Err(ClassicRejection::UnknownMember),
            State::Joining { .. } => Err(ClassicRejection::Rebalancing),
            State::Syncing { .. } | State::Stable => Ok(()),
        }
    }

    /// Removes one member of a `LeaveGroup` request and returns its id.
    pub fn leave(
        &mut self,
        leave: &LeaveRequest,
        now: Instant,
    ) -> Result<String, ClassicRejection> {
        self.tick(now);
        let id = match &leave.instance {
            Some(instance) => {
                let id = self.static_member_id(instance).ok_or(ClassicRejection::UnknownMember)?;
                if !leave.member_id.is_empty() && leave.member_id != id {
                    return Err(ClassicRejection::Fenced);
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
            return Err(ClassicRejection::UnknownMember);
        }
        self.remove([id.clone()], now);
        Ok(id)
    }

    /// Checks that an offset commit is allowed. A commit from a non-member is accepted only if the
    /// group is empty.
    pub fn check_commit(
        &mut self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
        now: Instant,
    ) -> Result<(), ClassicRejection> {
        self.tick(now);
        if generation < 0 && self.group.members.is_empty() {
            return Ok(());
        }
        self.check_member(id, instance, generation)?;
        self.renew_session(id, now);
        match self.state {
            State::Syncing { .. } => Err(ClassicRejection::Rebalancing),
            // A member may commit what it consumed before the rebalance while the group is
            // rejoining.
            State::Empty | State::Joining { .. } | State::Stable => Ok(()),
        }
    }

    /// Returns whether the group has changed in a way that must be replicated.
    pub fn needs_store(&self) -> bool {
        !self.is_stored && !matches!(self.state, State::Joining { .. })
    }

    /// Returns the state to replicate, if any. The caller must call [`Rebalancer::stored`] once it
    /// is replicated.
    pub fn to_store(&self, now_ms: i64) -> Option<ClassicGroup> {
        if !self.needs_store() {
            return None;
        }
        let emptied_at_ms = self.group.members.is_empty().then_some(now_ms);
        Some(ClassicGroup { emptied_at_ms, ..self.group.clone() })
    }

    /// Records that `stored` was replicated. If it is still the current state, a syncing group
    /// becomes stable.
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
    pub fn reject(&mut self, state: &ClassicGroup, reason: ClassicRejection, now: Instant) {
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

    fn check_rejected(&self, generation: i32) -> Result<(), ClassicRejection> {
        let rejected = self.rejected.filter(|(rejected, _)| *rejected == generation);
        rejected.map_or(Ok(()), |(_, reason)| Err(reason))
    }

    /// Returns the earliest pending timeout. The sync timeout does not apply while the leader's
    /// assignments are being replicated.
    pub fn next_deadline(&self) -> Option<Instant> {
        let deadline = match self.state {
            State::Joining { deadline } => Some(deadline),
            State::Syncing { deadline } => self.is_stored.then_some(deadline),
            State::Empty | State::Stable => None,
        };
        let sessions = self.sessions.iter().filter(|(_, session)| !session.step.is_waiting());
        let sessions = sessions.map(|(id, session)| session.last_seen + self.session_timeout(id));
        deadline.into_iter().chain(sessions).chain(self.pending.values().copied()).min()
    }

    /// Applies the timeouts that have elapsed: removes expired members and unused ids, and ends
    /// overdue rebalance phases.
    pub fn tick(&mut self, now: Instant) {
        if self.state == State::Stable {
            self.end_syncs(now);
        }
        let pending_before = self.pending.len();
        self.pending.retain(|_, deadline| *deadline > now);
        let is_expired = |(id, session): &(&String, &MemberRuntimeState)| {
            !session.step.is_waiting() && session.last_seen + self.session_timeout(id) <= now
        };
        let expired: Vec<_> =
            self.sessions.iter().filter(is_expired).map(|(id, _)| id.clone()).collect();
        if !expired.is_empty() {
            self.remove(expired, now);
        } else if self.pending.len() < pending_before {
            self.complete_join(now);
        }
        match self.state {
            State::Joining { deadline } if deadline <= now => self.complete_join(now),
            State::Syncing { deadline } if deadline <= now && self.is_stored => {
                // Remove the members that did not send `SyncGroup` in time.
                let late = self
                    .sessions
                    .iter()
                    .filter(|(_, session)| session.step != MemberRebalanceStep::AwaitingSync);
                let late: Vec<String> = late.map(|(id, _)| id.clone()).collect();
                self.remove(late, now);
            }
            State::Empty | State::Joining { .. } | State::Syncing { .. } | State::Stable => {}
        }
    }

    /// Starts a full session for each member whose `SyncGroup` request has stopped waiting.
    fn end_syncs(&mut self, now: Instant) {
        for session in self
            .sessions
            .values_mut()
            .filter(|session| session.step == MemberRebalanceStep::AwaitingSync)
        {
            *session = MemberRuntimeState { last_seen: now, step: MemberRebalanceStep::Synced };
        }
    }

    fn remove(&mut self, ids: impl IntoIterator<Item = String>, now: Instant) {
        for id in ids {
            self.group.members.remove(&id);
            self.sessions.remove(&id);
            self.departures += 1;
        }
        if self.group.members.is_empty() {
            if self.state != State::Empty {
                self.become_empty();
            }
        } else if matches!(self.state, State::Joining { .. }) {
            self.complete_join(now);
        } else {
            self.rebalance(now);
        }
    }

    fn become_empty(&mut self) {
        self.state = State::Empty;
        self.group.generation += 1;
        self.group.leader.clear();
        self.group.protocol.clear();
        self.is_stored = false;
    }

    /// Starts a rebalance, unless the group is already in the join phase.
    fn rebalance(&mut self, now: Instant) {
        let deadline = match self.state {
            State::Joining { .. } => return,
            State::Empty => now + self.initial_delay,
            State::Syncing { .. } | State::Stable => now + self.rebalance_timeout(),
        };
        self.state = State::Joining { deadline };
        self.end_syncs(now);
        for session in self.sessions.values_mut() {
            session.step = MemberRebalanceStep::Absent;
        }
    }

    fn rebalance_timeout(&self) -> Duration {
        let longest = self.group.members.values().map(|member| member.rebalance_timeout_ms).max();
        Duration::from_millis(longest.unwrap_or_default().into())
    }

    /// Ends the join phase once all members have joined or the deadline has passed. Members that
    /// did not rejoin are removed, except static members, which stay until their session expires.
    fn complete_join(&mut self, now: Instant) {
        let State::Joining { deadline } = self.state else { return };
        let all_joined =
            self.sessions.values().all(|session| session.step == MemberRebalanceStep::AwaitingJoin);
        let is_first = self.group.leader.is_empty();
        let is_complete = all_joined && self.pending.is_empty() && !is_first;
        if !is_complete && now < deadline {
            return;
        }
        let absent: BTreeSet<String> = self
            .sessions
            .iter()
            .filter(|(_, session)| session.step != MemberRebalanceStep::AwaitingJoin)
            .map(|(id, _)| id.clone())
            .filter(|id| self.group.members.get(id).is_none_or(|it| it.instance.is_none()))
            .collect();
        for id in &absent {
            self.group.members.remove(id);
            self.sessions.remove(id);
        }
        if self.group.members.is_empty() {
            self.become_empty();
            return;
        }
        self.group.generation += 1;
        self.group.protocol = self.select_protocol();
        let leader_rejoined = self
            .sessions
            .get(&self.group.leader)
            .is_some_and(|session| session.step == MemberRebalanceStep::AwaitingJoin);
        if !leader_rejoined {
            let first = self
                .sessions
                .iter()
                .find(|(_, session)| session.step == MemberRebalanceStep::AwaitingJoin);
            let first = first.or_else(|| self.sessions.iter().next());
            self.group.leader = first.map_or_default(|(id, _)| id.clone());
        }
        self.state = State::Syncing { deadline: now + self.rebalance_timeout() };
        self.is_stored = true;
        for session in self.sessions.values_mut() {
            session.step = MemberRebalanceStep::Absent;
            session.last_seen = now;
        }
    }

    /// Returns the protocol that the most members prefer among those that all members support.
    fn select_protocol(&self) -> String {
        let common = self.common_protocols(None);
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.group.members.values() {
            let vote = member.protocols.iter().find(|(name, _)| common.contains(name.as_str()));
            if let Some((name, _)) = vote {
                *votes.entry(name).or_default() += 1;
            }
        }
        let chosen = votes.into_iter().max_by_key(|(_, votes)| *votes);
        chosen.map_or_default(|(name, _)| name.to_owned())
    }

    /// Returns the protocols that all members support, ignoring the member `excluded`.
    fn common_protocols(&self, excluded: Option<&str>) -> BTreeSet<&str> {
        let others = self.group.members.iter().filter(|(id, _)| Some(id.as_str()) != excluded);
        let supported = others.map(|(_, member)| {
            member.protocols.iter().map(|(name, _)| name.as_str()).collect::<BTreeSet<_>>()
        });
        supported.reduce(|common, supported| &common & &supported).unwrap_or_default()
    }

    /// Returns whether a member's protocol type and protocols are compatible with those of the
    /// other members.
    fn is_compatible(&self, id: &str, member: &ClassicMember, protocol_type: &str) -> bool {
        if protocol_type.is_empty() || member.protocols.is_empty() {
            return false;
        }
        let instance = member.instance.as_deref().and_then(|name| self.static_member_id(name));
        let excluded = instance.as_deref().unwrap_or(id);
        let is_alone = self.group.members.keys().all(|other| other == excluded);
        let common = self.common_protocols(Some(excluded));
        is_alone
            || (self.group.protocol_type == protocol_type
                && member.protocols.iter().any(|(name, _)| common.contains(name.as_str())))
    }

    fn static_member_id(&self, instance: &str) -> Option<String> {
        let mut members = self.group.members.iter();
        let found = members.find(|(_, member)| member.instance.as_deref() == Some(instance));
        found.map(|(id, _)| id.clone())
    }

    /// Checks that the instance id belongs to the member `id`. A different member id indicates a
    /// replaced process, which is fenced.
    pub fn check_instance(&self, id: &str, instance: Option<&str>) -> Result<(), ClassicRejection> {
        let Some(instance) = instance else { return Ok(()) };
        match self.static_member_id(instance) {
            Some(owner) if owner != id => Err(ClassicRejection::Fenced),
            Some(_) => Ok(()),
            None => Err(ClassicRejection::UnknownMember),
        }
    }

    fn check_member(
        &self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<(), ClassicRejection> {
        self.check_instance(id, instance)?;
        if !self.group.members.contains_key(id) {
            return Err(ClassicRejection::UnknownMember);
        }
        if generation != self.group.generation {
            return Err(ClassicRejection::Generation);
        }
        Ok(())
    }

    fn renew_session(&mut self, id: &str, now: Instant) {
        if let Some(session) = self.sessions.get_mut(id) {
            session.last_seen = now;
        }
    }

    fn session_timeout(&self, id: &str) -> Duration {
        let member = self.group.members.get(id);
        Duration::from_millis(member.map_or(0, |member| member.session_timeout_ms).into())
    }
}

impl MemberRuntimeState {
    fn new(last_seen: Instant) -> Self {
        Self { last_seen, step: MemberRebalanceStep::Absent }
    }
}
