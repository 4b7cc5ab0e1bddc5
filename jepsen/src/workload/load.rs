//! Starts and stops all clients for the load phase of a run.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::actor::Actor;
use super::pace::OperationSchedule;
use super::{
    AdminWorker, Consumer, LoadConfig, Workload, Writer, growth, keys, queues, schemas,
    transactions,
};
use crate::client::Client;
use crate::history::Key;
use crate::recorder::Recorder;

/// In the `topics` workload, one in this many clients changes topics and settings.
const CLIENTS_PER_ADMIN_WORKER: u32 = 4;

/// The role of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientRole {
    Write,
    Consume,
    Administer,
}

/// The clients of a run.
#[derive(Debug)]
pub struct Load {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
    /// The counter from which writers take unique record values.
    values: Arc<AtomicU64>,
}

impl Load {
    /// Starts the clients. Each is a copy of either the HTTP client or the Kafka protocol client.
    pub fn start(
        config: LoadConfig,
        (http, kafka): (&Client, &Client),
        source: Option<IpAddr>,
        keys: &[Key],
        recorder: &Arc<Recorder>,
    ) -> io::Result<Self> {
        let stop = watch::Sender::new(false);
        let values = Arc::new(AtomicU64::new(1));
        let mut tasks = JoinSet::new();
        let interval = Duration::from_secs(1) * config.clients / config.rate.max(1);
        let writers = |slots| {
            (0..slots).filter(|slot| role_of(config.workload, *slot) == ClientRole::Write).count()
        };
        for slot in 0..config.clients {
            let client = if uses_kafka(config.workload, slot) { kafka } else { http };
            let actor = Actor::new(&config, slot, client, source, recorder)?;
            // Stagger the start times.
            let fraction = f64::from(slot) / f64::from(config.clients);
            let next = Instant::now() + interval.mul_f64(fraction);
            let pace = OperationSchedule { interval, next, stop: stop.subscribe() };
            match role_of(config.workload, slot) {
                ClientRole::Consume => tasks.spawn(Consumer::new(actor, keys).run(pace)),
                ClientRole::Administer => tasks.spawn(AdminWorker::new(actor, keys).run(pace)),
                ClientRole::Write => {
                    let idempotent = config.workload == Workload::Idempotent;
                    let keys = partitions_of(writers(slot), writers(config.clients), keys);
                    tasks.spawn(Writer::new(actor, keys, idempotent, &values).run(pace))
                }
            };
        }
        if config.workload == Workload::Transactions {
            transactions::start(config.seed, http, kafka, source, recorder, &mut tasks, &stop)?;
        }
        if config.workload == Workload::Queues {
            queues::start(config.seed, http, kafka, source, recorder, &mut tasks, &stop)?;
        }
        if config.workload == Workload::Topics {
            growth::start(config.seed, http, source, recorder, &mut tasks, &stop)?;
        }
        if config.workload == Workload::Schemas {
            schemas::start(config.seed, http, source, recorder, &mut tasks, &stop)?;
        }
        if config.workload == Workload::Keys {
            keys::start(config.seed, kafka, source, recorder, &mut tasks, &stop)?;
        }
        Ok(Self { stop, tasks, values })
    }

    /// Stops every client after its current operation. Returns the counter for unique record
    /// values.
    pub async fn stop(mut self) -> Arc<AtomicU64> {
        self.stop.send_replace(true);
        while self.tasks.join_next().await.is_some() {}
        self.values
    }
}

fn role_of(workload: Workload, slot: u32) -> ClientRole {
    match workload {
        Workload::Group if slot % 2 == 1 => ClientRole::Consume,
        Workload::Topics if slot % CLIENTS_PER_ADMIN_WORKER == 1 => ClientRole::Administer,
        Workload::Log
        | Workload::Idempotent
        | Workload::Group
        | Workload::Compacted
        | Workload::Topics
        | Workload::Transactions
        | Workload::Queues
        | Workload::Schemas
        | Workload::Keys => ClientRole::Write,
    }
}

/// Returns the partitions of writer number `writer` out of `writers`. The first writers get one
/// partition each, and any further writers get all partitions. If there are fewer writers than
/// partitions, the last writer gets the remaining ones.
fn partitions_of(writer: usize, writers: usize, keys: &[Key]) -> Vec<Key> {
    let own = if writer + 1 == writers { keys.get(writer..) } else { keys.get(writer..=writer) };
    own.filter(|own| !own.is_empty()).unwrap_or(keys).to_vec()
}

/// Returns whether the client in `slot` uses the Kafka protocol. Every second pair of clients does,
/// unless the workload needs record keys.
fn uses_kafka(workload: Workload, slot: u32) -> bool {
    workload != Workload::Compacted && (slot / 2) % 2 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_has_a_writer() {
        let keys = [0, 1, 2].map(Key);
        let counts = |writers: usize| -> Vec<usize> {
            (0..writers).map(|writer| partitions_of(writer, writers, &keys).len()).collect()
        };
        assert_eq!(counts(1), [3]);
        assert_eq!(counts(3), [1, 1, 1]);
        assert_eq!(counts(4), [1, 1, 1, 3]);
        assert_eq!([partitions_of(0, 2, &keys), partitions_of(1, 2, &keys)].concat(), keys);
    }
}
