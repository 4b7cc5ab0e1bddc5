//! Gives the group coordinators their full number of replicas as soon as the cluster has enough
//! brokers.
//!
//! A coordinator has one replica if it was created in a cluster of fewer than three brokers, or if
//! it was recovered from a single survivor. Users cannot set its replication factor, so the
//! controller raises it with an ordinary move.

use super::Cluster;
use super::calls::Change;
use super::placement_capacity::PlacementCapacity;
use super::relocation::MoveRequest;
use server_core::metadata::placement::successor;
use server_core::metadata::{Image, MoveCause, NewPlacement, Placement};

/// The number of replicas that lets a group survive the loss of one broker.
const REPLICAS: usize = 3;

impl Cluster {
    /// Starts the moves that add replicas to coordinators. Runs on the controller.
    pub(super) async fn replicate_coordinators(&self, image: &Image) {
        if unreplicated(image).next().is_none() {
            return;
        }
        let moves = plan(image, &self.placement_capacity(image));
        if moves.is_empty() {
            return;
        }
        let request = MoveRequest::Groups { moves, cause: MoveCause::Repair };
        if let Some(error) = self.try_change(Change::Move(request)).await {
            tracing::debug!(error, "could not add replicas to the coordinators");
        }
    }
}

/// Returns health warnings for the metadata and the coordinators while they have a single copy.
pub(super) fn warnings(image: &Image, metadata_voters: usize) -> Vec<String> {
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

/// Plans [`REPLICAS`] replicas for each coordinator that has one, is not moving, and for which
/// there are enough brokers.
fn plan(image: &Image, capacity: &PlacementCapacity) -> Vec<NewPlacement> {
    let mut candidates = capacity.candidates(image, None);
    let mut moves = Vec::new();
    for placement in
        unreplicated(image).filter(|placement| image.move_of(placement.group).is_none())
    {
        let mut replicas = placement.replicas.clone();
        if !replicas.iter().all(|node| capacity.is_live(*node)) {
            continue;
        }
        while replicas.len() < REPLICAS
            && let Some(next) =
                successor(&mut candidates, &replicas, |broker| capacity.accepts_replica(broker))
        {
            replicas.push(next);
        }
        if replicas.len() == REPLICAS {
            // The first replica is the preferred leader. Rotating spreads the leaders over the
            // brokers.
            replicas.rotate_left(moves.len() % REPLICAS);
            moves.push(NewPlacement { group: placement.group, replicas });
        }
    }
    moves
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::NodeId;
    use server_core::metadata::Command;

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
        assert_eq!(plan(&image(2), &PlacementCapacity::with_live(&[1, 2])), []);
        assert_eq!(plan(&image(3), &PlacementCapacity::with_live(&[1, 2])), []);
        assert_eq!(
            plan(&image(4), &PlacementCapacity::with_live(&[2, 3, 4])),
            [],
            "its replica is down"
        );
        let moves = plan(&image(3), &PlacementCapacity::with_live(&[1, 2, 3]));
        assert!(moves.iter().all(|it| it.replicas.len() == 3), "{moves:?}");
        let leaders: Vec<u64> = moves.iter().map(|it| it.replicas[0].0).collect();
        assert_eq!(leaders, [1, 2, 3]);
    }

    #[test]
    fn the_warning_lasts_until_the_last_move_has_finished() {
        assert_eq!(warnings(&image(1), 1), [""; 0]);
        assert_eq!(warnings(&image(2), 1).len(), 2);
        let mut image = image(3);
        let capacity = PlacementCapacity::with_live(&[1, 2, 3]);
        let placed_at = image.revision();
        let moves = plan(&image, &capacity);
        let command =
            Command::MoveReplicas { placed_at, moves: moves.clone(), cause: MoveCause::Repair };
        let since = image.apply(command).unwrap();
        assert_eq!(plan(&image, &capacity), [], "a move is started once");
        for NewPlacement { group, .. } in moves {
            assert_eq!(warnings(&image, 3).len(), 1);
            image.apply(Command::FinishMove { group, since }).unwrap();
        }
        assert_eq!(warnings(&image, 3), [""; 0]);
    }
}
