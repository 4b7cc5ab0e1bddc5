//! The final phase of every run: heal all faults, write to every partition, read everything through every node, compare
//! the disks, restart all nodes, and read everything again.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::dump::{Copy, dump};
use super::final_reader::FinalReader;
use super::progress::say;
use crate::cluster::{Cluster, name_of};
use crate::environment::Life;
use crate::fault::Trouble;
use crate::timeouts::Patience;

/// How long the cluster may take to recover.
pub(super) const HEAL_PATIENCE: Duration = Duration::from_mins(1);
/// The shorter recovery timeout for a cluster that has already failed to recover, used to collect what is still
/// readable.
pub(super) const BROKEN_PATIENCE: Duration = Duration::from_secs(10);
/// The state of the final phase.
pub(super) struct FinalPhase {
    pub(super) cluster: Arc<Cluster>,
    pub(super) reader: FinalReader,
    /// How long the cluster may take to recover.
    pub(super) patience: Duration,
}

impl FinalPhase {
    pub(super) async fn play(mut self) -> Result<(), Trouble> {
        say(
            &self.reader.recorder,
            "final phase: healing all faults, then writing and reading through every node",
        );
        self.heal().await?;
        self.reader.accept_all().await?;
        self.reader.read_all(0).await?;
        say(&self.reader.recorder, "final phase: stopping all nodes and reading their disks");
        self.compare_disks().await?;
        say(&self.reader.recorder, "final phase: restarting all nodes and reading again");
        self.heal().await?;
        self.reader.read_all(1).await
    }

    async fn heal(&self) -> Result<(), Trouble> {
        for id in self.cluster.ids() {
            match self.cluster.life(id).await {
                Life::Runs => {}
                Life::Paused => self.cluster.resume(id).await?,
                Life::None | Life::Ended(_) => self.cluster.start(id).await?,
            }
        }
        let mut patience = Patience::of(self.patience);
        let lasting =
            |error: io::Error| Trouble::Lasting(format!("after all faults healed: {error}"));
        self.cluster.until_healthy(&mut patience).await.map_err(lasting)?;
        self.cluster.until_in_sync(&mut patience).await.map_err(lasting)
    }

    /// Stops all nodes and records their disk contents for comparison. If a replica lags so far that it has no records
    /// yet, restarts the cluster to let it catch up.
    async fn compare_disks(&mut self) -> Result<(), Trouble> {
        let mut patience = Patience::of(self.patience);
        loop {
            for id in self.cluster.ids() {
                let ended = self.cluster.terminate(id).await;
                ended.map_err(|error| Trouble::Lasting(error.to_string()))?;
            }
            let mut disks = Vec::new();
            for id in self.reader.client.nodes() {
                disks.push((id, self.dump(id).await?));
            }
            let partitions = self.cluster.keys().count();
            match disks.iter().find(|(_, copies)| copies.len() != partitions) {
                None => {
                    for (id, copies) in disks {
                        self.reader.record_dumps(id, copies);
                    }
                    return Ok(());
                }
                Some((id, copies)) if patience.is_over() => {
                    let found: Vec<u32> = copies.iter().map(|(replica, _)| replica.key.0).collect();
                    let name = name_of(*id);
                    let why =
                        format!("the disk of {name} has replicas of only partitions {found:?}");
                    return Err(Trouble::Lasting(why));
                }
                Some(_) => self.heal().await?,
            }
        }
    }

    /// Reads the replicas on a node's disk.
    async fn dump(&self, id: u8) -> Result<Vec<Copy>, Trouble> {
        let data = self.cluster.node(id).site.data.clone();
        let (name, product) = (name_of(id), self.cluster.product.clone());
        let dumping = move || dump(&product.binary, &name, &data, &product.engine);
        let copies = tokio::task::spawn_blocking(dumping).await;
        copies.map_err(io::Error::other)?.map_err(|error| {
            Trouble::Lasting(format!("the disk of {} cannot be read: {error}", name_of(id)))
        })
    }
}
