//! Whether a broker can be stopped while everything goes on: each of its groups keeps a majority that is in sync.

use super::Cluster;
use crate::error::{Error, ErrorKind};
use crate::metadata::{METADATA_GROUP, Placement};
use protocol::api::StopView;
use raft::NodeId;

impl Cluster {
    /// What would not go on if a broker were stopped now; asks every broker.
    pub async fn safe_to_stop(&self, broker: NodeId) -> Result<StopView, Error> {
        let image = self.image();
        if image.broker(broker).is_none() {
            let message = format!("there is no broker {broker}");
            return Err(Error::new(ErrorKind::UnknownBroker, message));
        }
        let told = self.gather(&image, None).await;
        let (voters, _) = self.metadata.members();
        let metadata = Placement::new(METADATA_GROUP, voters);
        let partitions = image.hosted_by(broker).map(|(_, placed)| placed);
        let placed = partitions.chain(image.coordinators_on(broker)).chain([&metadata]);
        let (mut in_the_way, mut unavailable) = (Vec::new(), Vec::new());
        for Placement { group, replicas, .. } in placed {
            let name = image.name_of(*group);
            if replicas.as_slice() == [broker] {
                unavailable.push(name);
                continue;
            }
            let Some((_, status)) = told.leader(*group) else {
                in_the_way.push(format!("{name} has no leader"));
                continue;
            };
            let stays = |node: &&NodeId| **node != broker && status.in_sync.contains(node);
            let left = replicas.iter().filter(stays).count();
            if left <= replicas.len() / 2 {
                let all = replicas.len();
                in_the_way.push(format!("{name} would have {left} of {all} replicas in sync"));
            }
        }
        Ok(StopView { broker: broker.0, safe: in_the_way.is_empty(), in_the_way, unavailable })
    }
}
