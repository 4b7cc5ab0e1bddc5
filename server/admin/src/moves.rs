//! The API for replica moves: planning, starting, monitoring and cancelling them.

use crate::census::{Census, ClusterStatusReports, MEASURE_TIMEOUT};
use crate::controller::run_planner;
use crate::planner::{Condition, Goals, Snapshot, creation, requests};
use futures::future::join;
use protocol::api::{MoveView, PlannedMove};
use raft::{GroupId, NodeId};
use server_broker::cluster::{Change, Cluster, MoveRequest};
use server_broker::disks::describe_disk;
use server_broker::liveness::Liveness;
use server_broker::replicas::Replicas;
use server_broker::routing::Router;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{BrokerState, Image, Move, MoveCause};
use server_core::tasks::boxed;
use std::sync::Arc;
use thread_safe::ThreadSafe;
use tokio::time::Instant;

/// The replica moves of the cluster, from any node.
#[derive(ThreadSafe)]
pub struct Moves {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    cluster: Arc<Cluster>,
    liveness: Arc<Liveness>,
    census: Arc<Census>,
}

impl Moves {
    pub(crate) fn new(cluster: &Arc<Cluster>, census: &Arc<Census>) -> Self {
        Self {
            router: Arc::clone(cluster.router()),
            replicas: Arc::clone(cluster.replicas()),
            cluster: Arc::clone(cluster),
            liveness: Arc::clone(cluster.liveness()),
            census: Arc::clone(census),
        }
    }

    /// Returns the moves that `request` would start, judged without the sizes of logs and disks.
    /// [`Cluster::preview_moves`] takes them into account.
    pub fn plan_moves(&self, request: &MoveRequest) -> Result<Vec<PlannedMove>, Error> {
        let image = self.router.image();
        planned_moves(&image, &self.census.snapshot(&image), request)
    }

    /// Returns the moves that `request` would start, without starting them. Queries every broker.
    #[boxed]
    pub async fn preview_moves(&self, request: &MoveRequest) -> Result<Vec<PlannedMove>, Error> {
        let image = self.router.image();
        planned_moves(
            &image,
            &self.census.snapshot_with_logs(&image, MEASURE_TIMEOUT).await,
            request,
        )
    }

    /// Starts replica moves. Returns once they are recorded in the metadata, without waiting for
    /// the data to be copied.
    #[boxed]
    pub async fn move_replicas(
        &self,
        request: MoveRequest,
        deadline: Instant,
    ) -> Result<Vec<PlannedMove>, Error> {
        let previous = self.router.image();
        let result = self.cluster.change_and_propagate(Change::Move(request), deadline).await?;
        let image = self.router.image();
        let to_view = |group: &GroupId| {
            let placement = image.placement(*group)?;
            let target =
                image.move_of(*group).map_or(&placement.replicas, |pending| &pending.target);
            // Take the source replicas from the previous image, because a mere reordering has
            // already taken effect in the current one.
            let from = if previous.placement(*group).is_some() { &previous } else { &image };
            Some(planned_move(from, *group, target))
        };
        Ok(result.groups.iter().filter_map(to_view).collect())
    }

    /// Plans moves that restore the spread over racks, relieve low disks and even out the load.
    /// Unlike the automatic ones, they include replicas that an operator has placed recently.
    #[boxed]
    pub async fn plan_balance(&self) -> MoveRequest {
        let image = self.router.image();
        let snapshot = self.census.snapshot_with_logs(&image, MEASURE_TIMEOUT).await;
        let mut plan = run_planner(image, snapshot, Goals::ALL).await;
        plan.moves.retain(|reason, _| reason.cause() == MoveCause::Balance);
        let moves = plan.moves.into_values().flatten().collect();
        MoveRequest::Groups { moves, cause: MoveCause::Balance }
    }

    /// Returns whether the move that began at revision `since` is still the group's current move.
    /// Checks with the controller, because the local metadata may be stale.
    pub(crate) async fn is_current_move(
        &self,
        group: GroupId,
        since: u64,
        deadline: Instant,
    ) -> bool {
        let image = self.router.confirm_image(deadline).await;
        image.is_ok_and(|image| image.move_of(group).is_some_and(|pending| pending.since == since))
    }

    /// Records that the move that began at revision `since` is complete.
    pub(crate) async fn finish_move(
        &self,
        group: GroupId,
        since: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.cluster.change(Change::FinishMove { group, since }, deadline).await.map(drop)
    }

    /// Drains a broker, puts it into maintenance, or makes it active again. A drained broker's
    /// replicas go to `successor` where possible.
    #[boxed]
    pub async fn set_broker_state(
        &self,
        broker: NodeId,
        (state, successor): (BrokerState, Option<NodeId>),
        deadline: Instant,
    ) -> Result<(), Error> {
        if successor == Some(broker) {
            let message = format!("broker {broker} cannot replace itself");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        if let Some(to) = successor {
            let image = self.router.image();
            requests::check_exists(&image, to)?;
            if !self.census.snapshot(&image).is_live(&image, to) {
                return Err(creation::unavailable(
                    &format!("the replicas of broker {broker}"),
                    &[to],
                ));
            }
            let brokers = vec![broker];
            let cause = MoveCause::Decommission;
            let request = MoveRequest::Away { brokers, to: successor, cause };
            self.cluster.change(Change::Move(request), deadline).await?;
        }
        self.cluster
            .change_and_propagate(Change::SetBrokerState { broker, state }, deadline)
            .await
            .map(drop)
    }

    /// Permanently removes a broker that has no replicas. A running broker must be decommissioned
    /// instead, because removal would stop it immediately.
    #[boxed]
    pub async fn remove_broker(&self, broker: NodeId, deadline: Instant) -> Result<(), Error> {
        if self.router.image().broker(broker).is_some()
            && self.census.first_running(&[broker]).await.is_some()
        {
            let message = format!("broker {broker} is running: decommission it, or stop it first");
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        self.cluster.change_and_propagate(Change::RemoveBroker(broker), deadline).await.map(drop)
    }

    /// Returns the moves in progress, with the progress that their leaders report.
    #[boxed]
    pub async fn moves(&self) -> Vec<MoveView> {
        let image = self.router.image();
        let groups: Vec<GroupId> = image.moves().map(|(group, _)| group).collect();
        if groups.is_empty() {
            return Vec::new();
        }
        let (reports, mut differing) = join(
            self.census.gather_status(&image, Some(groups)),
            self.census.gather_differences(&image),
        )
        .await;
        let view = |(group, pending)| {
            let mut view = self.move_view(&image, group, pending, &reports);
            view.waits_for.extend(differing.remove(&group).and_then(|report| report.move_obstacle));
            view
        };
        image.moves().map(view).collect()
    }

    /// Describes why a broker that responds cannot complete a new replica.
    fn target_obstacle(&self, node: NodeId) -> Option<String> {
        if !self.liveness.is_alive(node) {
            return None;
        }
        match self.census.condition(node) {
            Condition::Stopping => Some(format!("broker {node} is shutting down")),
            Condition::Impaired | Condition::Lost => {
                Some(format!("broker {node} has a stalled disk or lacks CPU time"))
            }
            Condition::Up | Condition::Down => {
                Some(describe_disk(node, self.replicas.disks().low_disk_usage(node)?))
            }
        }
    }

    fn move_view(
        &self,
        image: &Image,
        group: GroupId,
        pending: &Move,
        reports: &ClusterStatusReports,
    ) -> MoveView {
        let leader = reports.leader(group);
        let location = image.group(group);
        let placement = image.placement(group);
        let is_joining =
            |node: &&NodeId| placement.is_none_or(|placement| !placement.replicas.contains(node));
        let joining: Vec<&NodeId> = pending.target.iter().filter(is_joining).collect();
        let status = leader.map(|(_, status)| status);
        let copied = |node: &&NodeId| {
            let is_node = |(follower, _): &&(NodeId, u64)| follower == *node;
            status
                .and_then(|it| it.copied_bytes.iter().find(is_node))
                .map_or(0, |(_, bytes)| *bytes)
        };
        let unresponsive = pending.target.iter().filter(|node| !self.liveness.is_alive(**node));
        let mut waits_for: Vec<String> =
            unresponsive.map(|node| format!("broker {node} does not respond")).collect();
        waits_for.extend(joining.iter().filter_map(|node| self.target_obstacle(**node)));
        if status.is_none_or(|status| !status.has_quorum) {
            waits_for.push("it has no leader with a quorum".to_owned());
        }
        let leader_id = leader.map(|(leader, _)| leader);
        let is_behind = |node: &NodeId| status.is_some_and(|it| !it.in_sync.contains(node));
        // Without a leader, list the findings of all replicas, because any of them may be the
        // cause.
        let voters = placement.filter(|_| leader.is_none()).into_iter().flat_map(|it| &it.replicas);
        let behind = pending.target.iter().filter(|node| is_behind(node));
        for node in leader_id.iter().chain(voters).chain(behind).copied() {
            let findings = reports.loss(node, group).into_iter().chain(reports.damage(node, group));
            waits_for.extend(findings.map(|reason| format!("broker {node}: {reason}")));
        }
        // The leader has no progress for a new replica until it has added it to the group.
        let is_queued = |node: &&NodeId| {
            leader_id != Some(**node)
                && status.is_some_and(|it| it.copied_bytes.iter().all(|(other, _)| other != *node))
        };
        if let Some(leader) = leader_id
            && waits_for.is_empty()
            && joining.iter().any(is_queued)
        {
            waits_for.push(format!("its turn among the moves that broker {leader} leads"));
        }
        let size = status.map_or(0, |status| status.size_bytes);
        let count = u64::try_from(joining.len()).unwrap_or(0);
        MoveView {
            name: image.name_of(group),
            topic: location.as_ref().map(|(name, ..)| name.to_string()),
            partition: location.as_ref().map(|(_, partition, ..)| partition.0),
            from: placement.map_or_else(Vec::new, |placement| ids(&placement.replicas)),
            to: ids(&pending.target),
            cause: pending.cause.name().to_owned(),
            leader: leader_id.map(|leader| leader.0),
            copied_bytes: joining.iter().map(copied).sum(),
            total_bytes: size * count,
            waits_for,
        }
    }
}

fn planned_moves(
    image: &Image,
    snapshot: &Snapshot,
    request: &MoveRequest,
) -> Result<Vec<PlannedMove>, Error> {
    let plan = requests::plan(image, snapshot, request)?;
    Ok(plan.iter().map(|it| planned_move(image, it.group, &it.replicas)).collect())
}

fn planned_move(image: &Image, group: GroupId, replicas: &[NodeId]) -> PlannedMove {
    let location = image.group(group);
    PlannedMove {
        name: image.name_of(group),
        topic: location.as_ref().map(|(name, ..)| name.to_string()),
        partition: location.as_ref().map(|(_, partition, ..)| partition.0),
        from: image.placement(group).map_or_else(Vec::new, |placement| ids(&placement.replicas)),
        to: ids(replicas),
    }
}

fn ids(nodes: &[NodeId]) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}
