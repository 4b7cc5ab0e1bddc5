//! The components that handle records, and their background tasks.

use crate::access::{Access, AccessOptions};
use crate::cluster::Cluster;
use crate::groups::ConsumerGroups;
use crate::keys::{Indexer, Keys};
use crate::queues::Queues;
use crate::replicas::{Replicas, SchemaFollower};
use crate::routing::Router;
use crate::schemas::Schemas;
use crate::transactions::Transactions;
use server_core::config::LiveConfig;
use server_core::tasks::Tasks;
use std::sync::Arc;
use std::time::Duration;
use thread_safe::ThreadSafe;

/// The components of a broker that requests for records pass through.
#[derive(ThreadSafe)]
pub struct DataPath {
    pub router: Arc<Router>,
    pub replicas: Arc<Replicas>,
    pub cluster: Arc<Cluster>,
    pub keys: Arc<Keys>,
    pub access: Arc<Access>,
    pub groups: Arc<ConsumerGroups>,
    pub transactions: Arc<Transactions>,
    pub queues: Arc<Queues>,
    pub schemas: Schemas,
}

impl DataPath {
    /// Creates the components above `cluster`.
    pub fn new(
        cluster: Arc<Cluster>,
        access: AccessOptions,
        rebalance_delay: Duration,
        live: &LiveConfig,
        tasks: &Tasks,
    ) -> Self {
        let router = Arc::clone(cluster.router());
        let replicas = Arc::clone(cluster.replicas());
        let access = Arc::new(Access::new(
            Arc::clone(&router),
            Arc::clone(&replicas),
            Arc::clone(&cluster),
            access,
            tasks,
        ));
        let groups = Arc::new(ConsumerGroups::new(
            Arc::clone(&router),
            Arc::clone(&replicas),
            Arc::clone(&cluster),
            Arc::clone(&access),
            rebalance_delay,
            live.clone(),
            tasks.clone(),
        ));
        let queues = Queues::new(
            Arc::clone(&router),
            Arc::clone(&replicas),
            Arc::clone(&cluster),
            Arc::clone(&groups),
            tasks.clone(),
        );
        let transactions = Arc::new(Transactions::new(
            Arc::clone(&router),
            Arc::clone(&replicas),
            Arc::clone(&cluster),
            Arc::clone(&groups),
            live.clone(),
            tasks.clone(),
        ));
        let keys = Arc::new(Keys::new(Arc::clone(&router), Arc::clone(&replicas), tasks.clone()));
        let schemas =
            Schemas::new(Arc::clone(&router), Arc::clone(&replicas), Arc::clone(&cluster));
        Self { router, replicas, cluster, keys, access, groups, transactions, queues, schemas }
    }

    /// Starts the background tasks, which run until the broker shuts down.
    pub fn spawn_tasks(&self, live: &LiveConfig, tasks: &Tasks) {
        let replicas = || Arc::clone(&self.replicas);
        let liveness = || Arc::clone(self.cluster.liveness());
        tasks.spawn("orphaned transactions", Arc::clone(&self.transactions).sweep());
        tasks.spawn("expired tokens", Arc::clone(&self.access).sweep_tokens(live.clone()));
        tasks.spawn("unfinished copies", replicas().sweep_copies());
        tasks.spawn("queue leaders", Arc::clone(&self.queues).sweep());
        tasks.spawn("deleted queues", Arc::clone(&self.queues).clean_up());
        tasks.spawn("standing", Arc::clone(self.cluster.standing()).watch_standing());
        tasks.spawn("settings", Arc::clone(&self.cluster).follow_settings());
        tasks.spawn("liveness", liveness().watch_liveness(tasks.clone()));
        tasks.spawn("condition", liveness().watch_condition());
        tasks.spawn("follower leases", replicas().renew_follower_leases());
        tasks.spawn("schemas", SchemaFollower { replicas: replicas() }.run());
        tasks.spawn("disk", replicas().watch_disk());
        let router = Arc::clone(&self.router);
        let indexer = Indexer { router, replicas: replicas(), tasks: tasks.clone() };
        tasks.spawn("index keys", indexer.run());
    }
}
