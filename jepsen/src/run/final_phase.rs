//! The final phase of every run: heal all faults, write to every partition, read everything through
//! every node, compare the disks, restart all nodes, read everything again, and let the nodes
//! compare all their logs.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::dump::{DumpedReplica, dump};
use super::final_reader::FinalReader;
use super::progress::print_progress;
use super::real_readers;
use super::tiering::{check_bucket, check_evicted};
use crate::client::Client;
use crate::cluster::{Cluster, name_of};
use crate::environment::ProcessState;
use crate::fault::InjectionError;
use crate::history::Key;
use crate::history::transaction::FinalState;
use crate::timeouts::ScaledDeadline;
use crate::workload::{
    Workload, drain_queue, read_final_state, read_keys, reread_transaction_topics, resolve_schemas,
};

/// How long the cluster may take to recover.
pub(super) const HEAL_TIMEOUT: Duration = Duration::from_mins(1);
/// The shorter recovery timeout for a cluster that has already failed to recover, used to collect
/// what is still readable.
pub(super) const DEGRADED_HEAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The state of the final phase.
pub(super) struct FinalPhase {
    pub(super) cluster: Arc<Cluster>,
    pub(super) reader: FinalReader,
    pub(super) kafka: Client,
    /// The address from which clients connect.
    pub(super) source: Option<IpAddr>,
    pub(super) seed: u64,
    pub(super) workload: Workload,
    /// How long the cluster may take to recover.
    pub(super) timeout: Duration,
}

impl FinalPhase {
    pub(super) async fn run(mut self) -> Result<(), InjectionError> {
        print_progress(
            &self.reader.recorder,
            "final phase: healing all faults, then writing and reading through every node",
        );
        self.heal().await?;
        self.reader.write_all().await?;
        if self.cluster.bucket.is_some() {
            let mut deadline = ScaledDeadline::after(self.timeout);
            let evicted = deadline.until(async || check_evicted(&self.cluster).await);
            evicted.await.map_err(InjectionError::Lasting)?;
        }
        self.reader.read_all(0).await?;
        self.read_extra_topics().await?;
        print_progress(
            &self.reader.recorder,
            "final phase: stopping all nodes and reading their disks",
        );
        self.compare_disks().await?;
        print_progress(
            &self.reader.recorder,
            "final phase: restarting all nodes and reading again",
        );
        let has_transactions = self.workload == Workload::Transactions;
        if has_transactions {
            self.cluster.separate_racks();
        }
        self.heal().await?;
        self.reader.read_all(1).await?;
        if has_transactions {
            let state = self.read_transactions().await.map_err(InjectionError::Lasting)?;
            self.read_with_real_clients(&state).await?;
        } else {
            self.read_extra_topics().await?;
        }
        if let Some(bucket) = &self.cluster.bucket {
            let mut deadline = ScaledDeadline::after(self.timeout);
            let checked = deadline.until(async || check_bucket(&self.cluster, bucket).await);
            let summary = checked.await.map_err(InjectionError::Lasting)?;
            print_progress(&self.reader.recorder, format_args!("final phase: {summary}"));
        }
        self.compare_replicas().await
    }

    async fn compare_replicas(&self) -> Result<(), InjectionError> {
        print_progress(&self.reader.recorder, "final phase: comparing the replicas of all logs");
        let mut deadline = ScaledDeadline::after(self.timeout);
        let compared = deadline.until(async || self.cluster.admin.first_difference().await);
        match compared.await.map_err(InjectionError::Lasting)? {
            Some(difference) => {
                Err(InjectionError::Lasting(format!("replicas differ: {difference}")))
            }
            None => Ok(()),
        }
    }

    async fn read_extra_topics(&self) -> Result<(), InjectionError> {
        let client = &self.reader.client;
        let recorder = &self.reader.recorder;
        let result = match self.workload {
            Workload::Transactions => self.read_transactions().await.map(drop),
            Workload::Queues => Box::pin(drain_queue(client, recorder)).await,
            Workload::Schemas => Box::pin(resolve_schemas(client, recorder)).await,
            Workload::Keys => Box::pin(read_keys(client, self.source, recorder)).await,
            Workload::Log
            | Workload::Idempotent
            | Workload::Group
            | Workload::Compacted
            | Workload::Topics => Ok(()),
        };
        result.map_err(InjectionError::Lasting)
    }

    async fn read_transactions(&self) -> Result<FinalState, String> {
        let recorder = &self.reader.recorder;
        let state = read_final_state(&self.reader.client, recorder).await?;
        let kafka = self.kafka.transaction_client(self.source).expect("it is a Kafka client");
        Box::pin(reread_transaction_topics(kafka, self.seed, recorder)).await?;
        Ok(state)
    }

    async fn read_with_real_clients(&self, state: &FinalState) -> Result<(), InjectionError> {
        let recorder = &self.reader.recorder;
        let programs = real_readers::programs();
        if programs.is_empty() {
            print_progress(
                recorder,
                "final phase: no real clients; see tests/clients/with-readers",
            );
        }
        for program in programs {
            let reads = real_readers::plan(&self.cluster, &self.kafka, state, self.seed).await;
            let reads = reads.map_err(InjectionError::Lasting)?;
            let records = real_readers::check(&program, &self.cluster, &reads).await?;
            let name = program.file_name().unwrap_or_default().display();
            let reads = reads.len();
            print_progress(
                recorder,
                format_args!("final phase: {name} agrees in {reads} reads of {records} records"),
            );
        }
        Ok(())
    }

    async fn heal(&self) -> Result<(), InjectionError> {
        for id in self.cluster.ids() {
            match self.cluster.process_state(id).await {
                ProcessState::Runs => {}
                ProcessState::Paused => self.cluster.resume(id).await?,
                ProcessState::None | ProcessState::Ended(_) => self.cluster.start(id).await?,
            }
        }
        let mut deadline = ScaledDeadline::after(self.timeout);
        let fatal =
            |error: io::Error| InjectionError::Lasting(format!("after all faults healed: {error}"));
        self.cluster.wait_healthy(&mut deadline).await.map_err(fatal)?;
        self.cluster.wait_in_sync(&mut deadline).await.map_err(fatal)
    }

    /// Stops all nodes and records their disk contents for comparison. If a replica lags so far
    /// that it has no records yet, restarts the cluster to let it catch up.
    async fn compare_disks(&mut self) -> Result<(), InjectionError> {
        let mut deadline = ScaledDeadline::after(self.timeout);
        loop {
            let view = self.cluster.view().await;
            for id in self.cluster.ids() {
                let result = self.cluster.terminate(id).await;
                result.map_err(|error| InjectionError::Lasting(error.to_string()))?;
            }
            let mut disks = Vec::new();
            for id in self.reader.client.nodes() {
                let mut copies = Vec::new();
                if self.cluster.has_zones {
                    // Dump only the workload's partitions, because printing the unattended
                    // scenario's filler would take minutes.
                    for (key, _) in view.iter().filter(|(_, it)| it.replicas.contains(&id.into())) {
                        copies.extend(self.dump(id, Some(*key)).await?);
                    }
                } else {
                    copies = self.dump(id, None).await?;
                }
                disks.push((id, copies));
            }
            let holders = |key: Key| -> Vec<u8> {
                let holders = disks.iter().filter(|(_, on)| on.iter().any(|(it, _)| it.key == key));
                holders.map(|(id, _)| *id).collect()
            };
            let replicas = self.cluster.replication_factor();
            match self.cluster.keys().find(|key| holders(*key).len() != replicas) {
                None => {
                    for (id, copies) in disks {
                        self.reader.record_dumps(id, copies);
                    }
                    return Ok(());
                }
                Some(key) if deadline.is_expired() => {
                    let found = holders(key);
                    let reason = format!(
                        "partition {key} has {replicas} replicas, but is on disks {found:?}"
                    );
                    return Err(InjectionError::Lasting(reason));
                }
                Some(_) => self.heal().await?,
            }
        }
    }

    /// Reads the replicas on a node's disk, or only that of one partition.
    async fn dump(&self, id: u8, only: Option<Key>) -> Result<Vec<DumpedReplica>, InjectionError> {
        let data = self.cluster.node(id).site.data.clone();
        let name = name_of(id);
        let product = self.cluster.product.clone();
        let only = only.map(|key| format!("{}-{key}", product.topic));
        let tiered = self.cluster.bucket.is_some().then_some(product.topic);
        let read_disk = move || {
            dump(&product.binary, &name, &data, &product.engine, tiered.as_deref(), only.as_deref())
        };
        let copies = tokio::task::spawn_blocking(read_disk).await;
        copies.map_err(io::Error::other)?.map_err(|error| {
            InjectionError::Lasting(format!("the disk of {} cannot be read: {error}", name_of(id)))
        })
    }
}
