//! Reports how well the cluster is protected against failures: groups with a single copy or a
//! narrow spread, moves that cannot start, and the effect of a failure that has not happened.

use super::Health;
use crate::census::MEASURE_TIMEOUT;
use crate::controller::run_planner;
use crate::planner::DEFAULT_REPLICAS as REPLICAS;
use crate::planner::requests::check_exists;
use crate::planner::{Goals, racks, what_if};
use protocol::api::FailureReport;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_broker::text::pluralize;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, METADATA_GROUP, Placement};
use server_core::tasks::{blocking, boxed};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The time the controller has to report its obstacles.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Requests the obstacles of the controller's last plan.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetObstacles;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Obstacles(Vec<String>);

declare_call!(GetObstacles => Obstacles, 221, Safe);

plain_messages!(GetObstacles, Obstacles);

/// Brokers that fail together, and the rack that they form.
type Failure = (Vec<NodeId>, Option<String>);

impl Health {
    /// Predicts the effect of losing `brokers` and `racks` together. If both are empty, predicts
    /// the loss of each broker and of each rack. Queries every broker, and changes nothing.
    #[boxed]
    pub async fn what_if(
        &self,
        brokers: &[NodeId],
        racks: &[String],
    ) -> Result<FailureReport, Error> {
        self.cluster.check_caught_up()?;
        let image = self.router.image();
        let failures = failures(&image, brokers, racks)?;
        let _permit = self.prediction_lock.acquire().await;
        let snapshot = self.census.snapshot_with_logs(&image, MEASURE_TIMEOUT).await;
        if let Some((node, _)) = snapshot.brokers.iter().find(|(_, it)| it.is_report_late) {
            let message = format!("broker {node} has not reported its logs in time; retry");
            return Err(Error::new(ErrorKind::NotReady, message));
        }
        let (voters, _) = self.metadata.members();
        let predicting = blocking(move || {
            let mut report = FailureReport::default();
            for (failing, rack) in failures {
                let mut scenario = what_if::predict(&image, &snapshot, &voters, &failing);
                scenario.rack = rack;
                report.scenarios.push(scenario);
            }
            report
        });
        predicting.await.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))
    }

    /// Describes the moves that the cluster needs, but cannot start. Queries every broker.
    #[boxed]
    pub async fn placement_obstacles(&self) -> Vec<String> {
        let image = self.router.image();
        let _permit = self.prediction_lock.acquire().await;
        let snapshot = self.census.snapshot_with_logs(&image, MEASURE_TIMEOUT).await;
        run_planner(image, snapshot, Goals { protect: true, balance: false }).await.obstacles()
    }

    /// Returns the obstacles of the controller's last plan, which costs no measurement.
    pub(crate) async fn known_obstacles(&self) -> Option<Vec<String>> {
        let controller = self.liveness.controller()?;
        if controller == self.router.id() {
            return Some(self.controller.obstacles());
        }
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let reply =
            self.router.call_broker(controller, METADATA_GROUP, GetObstacles, deadline).await;
        Some(reply.ok()?.ok()?.0)
    }
}

impl Serve<GetObstacles> for Health {
    async fn serve(&self, _: &Target, _: GetObstacles, _: Instant) -> Result<Obstacles, NotServed> {
        Ok(Obstacles(self.controller.obstacles()))
    }
}

/// Returns the failures that [`Cluster::what_if`] predicts.
fn failures(image: &Image, brokers: &[NodeId], racks: &[String]) -> Result<Vec<Failure>, Error> {
    let mut by_rack: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    for broker in image.brokers() {
        if let Some(rack) = &broker.rack {
            by_rack.entry(rack.clone()).or_default().push(broker.id);
        }
    }
    if brokers.is_empty() && racks.is_empty() {
        let single = image.brokers().map(|broker| (vec![broker.id], None));
        return Ok(single
            .chain(by_rack.into_iter().map(|(rack, all)| (all, Some(rack))))
            .collect());
    }
    brokers.iter().try_for_each(|broker| check_exists(image, *broker))?;
    let mut failing: BTreeSet<NodeId> = brokers.iter().copied().collect();
    for rack in racks {
        let Some(members) = by_rack.get(rack) else {
            let message =
                format!("no broker is in rack {rack:?}; `ottla broker list` shows the racks");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        };
        failing.extend(members);
    }
    let rack = racks.first().filter(|_| racks.len() == 1 && brokers.is_empty());
    Ok(vec![(failing.into_iter().collect(), rack.cloned())])
}

/// Returns the health warning for groups that could be spread over more racks.
pub(crate) fn spread_warning(image: &Image, metadata_voters: &[NodeId]) -> Option<String> {
    let (coordinators, partitions): (Vec<_>, Vec<_>) =
        racks::narrow_groups(image).partition(|placement| image.is_coordinator(placement.group));
    let mut subjects = Vec::new();
    if !partitions.is_empty() {
        subjects.push(pluralize(partitions.len(), "partition", "partitions"));
    }
    if !coordinators.is_empty() {
        subjects.push(pluralize(coordinators.len(), "group coordinator", "group coordinators"));
    }
    if racks::is_narrow(image, metadata_voters) {
        subjects.push("the metadata".to_owned());
    }
    (!subjects.is_empty()).then(|| {
        format!(
            "the replicas of {} span fewer racks than they could, or span them unevenly; `ottla \
             cluster what-if` shows the risk",
            subjects.join(" and ")
        )
    })
}

/// Returns health warnings for the metadata and the coordinators while they have a single copy.
pub(crate) fn warnings(image: &Image, metadata_voters: usize) -> Vec<String> {
    let brokers = image.brokers().count();
    // A cluster that has always had one broker is not expected to survive its loss.
    if brokers < 2 && !image.was_recovered() {
        return Vec::new();
    }
    let remedy = match REPLICAS.saturating_sub(brokers) {
        0 => {
            format!("replicas are added while {REPLICAS} brokers are up, active and have capacity")
        }
        1 => "add 1 broker".to_owned(),
        missing => format!("add {missing} brokers"),
    };
    let mut warnings = Vec::new();
    // With enough brokers, missing voters already make the cluster unhealthy.
    if metadata_voters == 1 && brokers < REPLICAS {
        warnings.push(format!("the metadata has only one voter; {remedy}"));
    }
    let count = unreplicated(image).count();
    if count > 0 {
        let coordinators = if count == 1 { "coordinator has" } else { "coordinators have" };
        warnings.push(format!("{count} group {coordinators} only one replica; {remedy}"));
    }
    warnings
}

fn unreplicated(image: &Image) -> impl Iterator<Item = &Placement> {
    image
        .coordinators()
        .map(|(_, placement)| placement)
        .filter(|placement| placement.replicas.len() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::{self, Snapshot};
    use server_core::metadata::{Command, MoveCause, NewPlacement};

    fn plan(image: &Image, snapshot: &Snapshot) -> Vec<NewPlacement> {
        let mut snapshot = snapshot.clone();
        let has_quorum = snapshot.is_live(image, NodeId(1));
        for (_, placement) in image.coordinators() {
            snapshot.logs.entry(placement.group).or_default().has_quorum = has_quorum;
        }
        planner::plan(image, &snapshot, Goals::ALL).moves.into_values().flatten().collect()
    }

    /// Returns an image with three coordinators, each with its only replica on broker 1.
    fn image(brokers: u64) -> Image {
        let mut image = Image::with_brokers(brokers);
        let placement = vec![vec![NodeId(1)]; 3];
        image
            .apply(Command::CreateCoordinators { placed_at: image.revision(), placement })
            .unwrap();
        image
    }

    #[test]
    fn coordinators_grow_only_when_three_brokers_are_up() {
        assert_eq!(plan(&image(2), &Snapshot::with_live(&[1, 2])), []);
        assert_eq!(plan(&image(3), &Snapshot::with_live(&[1, 2])), []);
        assert_eq!(plan(&image(4), &Snapshot::with_live(&[2, 3, 4])), [], "its replica is down");
        let moves = plan(&image(3), &Snapshot::with_live(&[1, 2, 3]));
        assert!(moves.iter().all(|it| it.replicas.len() == 3), "{moves:?}");
        let leaders: Vec<u64> = moves.iter().map(|it| it.replicas[0].0).collect();
        assert_eq!(leaders, [1, 2, 3]);
    }

    #[test]
    fn the_warning_lasts_until_the_last_move_has_finished() {
        assert_eq!(warnings(&image(1), 1), [""; 0]);
        assert_eq!(warnings(&image(2), 1).len(), 2);
        let mut image = image(3);
        let snapshot = Snapshot::with_live(&[1, 2, 3]);
        let placed_at = image.revision();
        let moves = plan(&image, &snapshot);
        let command =
            Command::MoveReplicas { placed_at, moves: moves.clone(), cause: MoveCause::Repair };
        let since = image.apply(command).unwrap();
        assert_eq!(plan(&image, &snapshot), [], "a move is started once");
        for NewPlacement { group, .. } in moves {
            assert_eq!(warnings(&image, 3).len(), 1);
            image.apply(Command::FinishMove { group, since }).unwrap();
        }
        assert_eq!(warnings(&image, 3), [""; 0]);
    }
}
