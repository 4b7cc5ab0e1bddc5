//! Administrative calls for brokers: drain, empty and remove them, and move replicas between them.

use super::{Call, Client, Error};
use protocol::api::{BrokerView, MoveView, PlannedMove, RecoveryView, StopView, TopicSummary};
use protocol::{PartitionId, TopicName};
use reqwest::Method;
use serde::{Deserialize, Serialize};

/// What a broker shows to whoever connects to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handshake {
    /// Its time, as HTTP writes it.
    pub date: Option<String>,
    /// Its certificate in DER, if the connection is encrypted.
    pub certificate: Option<Vec<u8>>,
}

/// What is to move, as `/v1/moves` takes it; the partitions are as Kafka's tools write them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePlan {
    /// The partitions to move, each with its new brokers.
    #[serde(default)]
    pub partitions: Vec<MoveTo>,
    /// Brokers whose replicas are to go to others.
    #[serde(default)]
    pub away_from: Vec<u64>,
    /// The broker that gets those, where it can.
    #[serde(default)]
    pub to: Option<u64>,
    /// The topic whose partitions are to have other numbers of replicas.
    #[serde(default)]
    pub topic: Option<String>,
    /// How many replicas each of them is to have.
    #[serde(default)]
    pub replication_factor: Option<u32>,
    /// Says what would move, and changes nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Where one partition is to have its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveTo {
    /// The topic of the partition to move.
    pub topic: String,
    /// The number of the partition to move.
    pub partition: u32,
    /// The brokers, the preferred leader first.
    pub replicas: Vec<u64>,
}

/// The answer to a plan.
#[derive(Deserialize)]
struct Planned {
    moves: Vec<PlannedMove>,
}

impl Client {
    /// Says what a broker is to do: `active`, `draining` or `leaving`.
    pub async fn set_broker_state(&self, broker: u64, state: &str) -> Result<BrokerView, Error> {
        let change = serde_json::json!({ "state": state });
        let call = Call::new(Method::PATCH, format!("/v1/brokers/{broker}")).json(&change);
        self.call(&call.repeatable().timed()).await?.json()
    }

    /// Moves all replicas of a broker to others, dead or alive, and then removes it for good. A successor gets them, where it
    /// can.
    pub async fn decommission(
        &self,
        broker: u64,
        successor: Option<u64>,
    ) -> Result<BrokerView, Error> {
        let change = serde_json::json!({ "state": "leaving", "successor": successor });
        let call = Call::new(Method::PATCH, format!("/v1/brokers/{broker}")).json(&change);
        self.call(&call.repeatable().timed()).await?.json()
    }

    /// Whether a broker can be stopped while everything goes on.
    pub async fn safe_to_stop(&self, broker: u64) -> Result<StopView, Error> {
        self.call(&Call::get(format!("/v1/brokers/{broker}/safe-to-stop"))).await?.json()
    }

    /// Moves replicas to brokers that have less, or says which would move.
    pub async fn balance(&self, dry_run: bool) -> Result<Vec<PlannedMove>, Error> {
        let wanted = serde_json::json!({ "dry_run": dry_run });
        let call =
            Call::new(Method::POST, "/v1/cluster/balance").json(&wanted).repeatable().timed();
        let Planned { moves } = self.call(&call).await?.json()?;
        Ok(moves)
    }

    /// Has partitions go on that lost their majority with these brokers for good. Without the cluster's identity, which
    /// confirms it, it only says what would be kept.
    pub async fn recover(
        &self,
        lost: &[u64],
        cluster: Option<&str>,
    ) -> Result<RecoveryView, Error> {
        let losses = serde_json::json!({ "lost": lost, "cluster_id": cluster });
        let call = Call::new(Method::POST, "/v1/cluster/recovery").json(&losses).timed();
        self.call(&call).await?.json()
    }

    /// What a broker shows to whoever connects.
    pub async fn handshake(&self, broker: &str) -> Result<Handshake, Error> {
        let call = Call::get("/livez").ask_first(Some(broker.to_owned()));
        let answer = self.call(&call).await?;
        Ok(Handshake { date: answer.date(), certificate: answer.certificate() })
    }

    /// Removes a broker without replicas from the cluster, for good.
    pub async fn remove_broker(&self, broker: u64) -> Result<(), Error> {
        let call = Call::new(Method::DELETE, format!("/v1/brokers/{broker}")).timed();
        self.call(&call).await.map(drop)
    }

    /// The moves of replicas that are under way.
    pub async fn moves(&self) -> Result<Vec<MoveView>, Error> {
        #[derive(Deserialize)]
        struct Moves {
            moves: Vec<MoveView>,
        }
        let Moves { moves } = self.call(&Call::get("/v1/moves")).await?.json()?;
        Ok(moves)
    }

    /// Has partitions moved to other brokers, or says what would move.
    pub async fn move_partitions(&self, plan: &MovePlan) -> Result<Vec<PlannedMove>, Error> {
        let call = Call::new(Method::POST, "/v1/moves").json(plan).repeatable().timed();
        let Planned { moves } = self.call(&call).await?.json()?;
        Ok(moves)
    }

    /// Calls a move off, or all of them.
    pub async fn call_off_moves(
        &self,
        partition: Option<(&TopicName, PartitionId)>,
    ) -> Result<Vec<PlannedMove>, Error> {
        let query = partition
            .map_or_else(String::new, |(topic, at)| format!("?topic={topic}&partition={at}"));
        let call = Call::new(Method::DELETE, format!("/v1/moves{query}"));
        let Planned { moves } = self.call(&call).await?.json()?;
        Ok(moves)
    }

    /// Gives each partition of a topic more replicas, or fewer.
    pub async fn set_replication_factor(
        &self,
        topic: &TopicName,
        factor: u32,
    ) -> Result<TopicSummary, Error> {
        let change = serde_json::json!({ "replication_factor": factor });
        let call = Call::new(Method::PATCH, format!("/v1/topics/{topic}")).json(&change);
        self.call(&call.repeatable().timed()).await?.json()
    }
}
