//! Administrative calls for brokers: drain, empty and remove them, and move replicas between them.

use super::{Call, Client, Error};
use protocol::api::{
    BrokerView, FailureReport, MoveView, PlannedMove, RecoveryRequest, RecoveryView, StopView,
    TopicSummary,
};
use protocol::{PartitionId, TopicName};
use reqwest::Method;
use serde::{Deserialize, Serialize};

/// The date and certificate that a broker presents to a connecting client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handshake {
    /// The broker's current time, from the HTTP `Date` header.
    pub date: Option<String>,
    /// The broker's certificate in DER format, if the connection is encrypted.
    pub certificate: Option<Vec<u8>>,
}

/// A reassignment request for `/v1/moves`. `partitions` uses the format of Kafka's reassignment
/// tools.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePlan {
    /// The partitions to move, each with its new brokers.
    #[serde(default)]
    pub partitions: Vec<MoveTo>,
    /// The brokers whose replicas move to other brokers.
    #[serde(default)]
    pub away_from: Vec<u64>,
    /// The broker that receives the replicas from `away_from`, where possible.
    #[serde(default)]
    pub to: Option<u64>,
    /// The topic whose replication factor changes.
    #[serde(default)]
    pub topic: Option<String>,
    /// The new number of replicas for each partition of `topic`.
    #[serde(default)]
    pub replication_factor: Option<u32>,
    /// Whether to report the planned moves without applying them.
    #[serde(default)]
    pub dry_run: bool,
}

/// The target replica assignment of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveTo {
    /// The topic of the partition to move.
    pub topic: String,
    /// The number of the partition to move.
    pub partition: u32,
    /// The broker IDs of the replicas, with the preferred leader first.
    pub replicas: Vec<u64>,
}

/// The result of [`Client::balance_report`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct BalanceReport {
    /// The moves that were started, or would be in a dry run.
    pub moves: Vec<PlannedMove>,
    /// The reasons why further moves cannot start.
    #[serde(default)]
    pub obstacles: Vec<String>,
}

/// The response to a reassignment request.
#[derive(Deserialize)]
struct ReassignmentResponse {
    moves: Vec<PlannedMove>,
}

impl Client {
    /// Sets a broker's state to `active`, `draining` or `leaving`.
    pub async fn set_broker_state(&self, broker: u64, state: &str) -> Result<BrokerView, Error> {
        let change = serde_json::json!({ "state": state });
        let call = Call::new(Method::PATCH, format!("/v1/brokers/{broker}")).json(&change);
        self.call(&call.repeatable().forward_timeout()).await?.json()
    }

    /// Moves all replicas off a broker, whether or not it is running, and then removes it
    /// permanently. If `successor` is set, that broker receives the replicas where possible.
    pub async fn decommission(
        &self,
        broker: u64,
        successor: Option<u64>,
    ) -> Result<BrokerView, Error> {
        let change = serde_json::json!({ "state": "leaving", "successor": successor });
        let call = Call::new(Method::PATCH, format!("/v1/brokers/{broker}")).json(&change);
        self.call(&call.repeatable().forward_timeout()).await?.json()
    }

    /// Checks whether a broker can be stopped without loss of availability.
    pub async fn safe_to_stop(&self, broker: u64) -> Result<StopView, Error> {
        self.call(&Call::get(format!("/v1/brokers/{broker}/safe-to-stop"))).await?.json()
    }

    /// Predicts the effects if `brokers` and all brokers of `racks` fail together. If both are
    /// empty, there is one scenario for each broker and each rack.
    pub async fn what_if(&self, brokers: &[u64], racks: &[String]) -> Result<FailureReport, Error> {
        let brokers = brokers.iter().map(|broker| format!("broker={broker}"));
        let racks = racks.iter().map(|rack| format!("rack={}", protocol::path::segment(rack)));
        let query = brokers.chain(racks).collect::<Vec<_>>().join("&");
        self.call(&Call::get(format!("/v1/cluster/what-if?{query}"))).await?.json()
    }

    /// Moves replicas to less loaded brokers. With `dry_run`, only returns the planned moves.
    pub async fn balance(&self, dry_run: bool) -> Result<Vec<PlannedMove>, Error> {
        Ok(self.balance_report(dry_run).await?.moves)
    }

    /// Balances like [`Client::balance`], and also returns why further moves cannot start.
    pub async fn balance_report(&self, dry_run: bool) -> Result<BalanceReport, Error> {
        let body = serde_json::json!({ "dry_run": dry_run });
        let call = Call::new(Method::POST, "/v1/cluster/balance")
            .json(&body)
            .repeatable()
            .forward_timeout();
        self.call(&call).await?.json()
    }

    /// Recovers the partitions that lost their quorum because the `lost` brokers are permanently
    /// gone.
    ///
    /// Pass the cluster ID in `cluster_id` to confirm the recovery. Without it, the call only
    /// reports what would be kept.
    pub async fn recover(
        &self,
        lost: &[u64],
        cluster_id: Option<&str>,
    ) -> Result<RecoveryView, Error> {
        let body = serde_json::json!({ "lost": lost, "cluster_id": cluster_id });
        let call = Call::new(Method::POST, "/v1/cluster/recovery").json(&body).forward_timeout();
        self.call(&call).await?.json()
    }

    /// Recovers as [`Client::recover`] does, with all options.
    pub async fn recover_with(
        &self,
        request: &RecoveryRequest,
        cluster_id: Option<&str>,
    ) -> Result<RecoveryView, Error> {
        self.call(&Self::recovery_call(request, cluster_id)).await?.json()
    }

    /// Returns the call that [`Client::recover_with`] makes.
    #[doc(hidden)]
    pub fn recovery_call(request: &RecoveryRequest, cluster_id: Option<&str>) -> Call {
        #[derive(Serialize)]
        struct Body<'a> {
            #[serde(flatten)]
            request: &'a RecoveryRequest,
            cluster_id: Option<&'a str>,
        }
        let body = Body { request, cluster_id };
        Call::new(Method::POST, "/v1/cluster/recovery").json(&body).forward_timeout()
    }

    /// Returns the date and certificate that `broker` presents to a connecting client.
    pub async fn handshake(&self, broker: &str) -> Result<Handshake, Error> {
        let call = Call::get("/livez").prefer_broker(Some(broker.to_owned()));
        let response = self.call(&call).await?;
        Ok(Handshake { date: response.date(), certificate: response.certificate() })
    }

    /// Permanently removes a broker that has no replicas from the cluster.
    pub async fn remove_broker(&self, broker: u64) -> Result<(), Error> {
        let call = Call::new(Method::DELETE, format!("/v1/brokers/{broker}")).forward_timeout();
        self.call(&call).await.map(drop)
    }

    /// Lists the replica moves that are in progress.
    pub async fn moves(&self) -> Result<Vec<MoveView>, Error> {
        #[derive(Deserialize)]
        struct MovesResponse {
            moves: Vec<MoveView>,
        }
        let MovesResponse { moves } = self.call(&Call::get("/v1/moves")).await?.json()?;
        Ok(moves)
    }

    /// Lists the reasons why necessary moves, such as repairs, cannot start.
    pub async fn move_obstacles(&self) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct ObstaclesResponse {
            obstacles: Vec<String>,
        }
        let response = self.call(&Call::get("/v1/moves/obstacles")).await?;
        Ok(response.json::<ObstaclesResponse>()?.obstacles)
    }

    /// Starts moving partitions to other brokers. For a dry run, only returns the planned moves.
    pub async fn move_partitions(&self, plan: &MovePlan) -> Result<Vec<PlannedMove>, Error> {
        let call = Call::new(Method::POST, "/v1/moves").json(plan).repeatable().forward_timeout();
        let ReassignmentResponse { moves } = self.call(&call).await?.json()?;
        Ok(moves)
    }

    /// Cancels the move of one partition, or all moves if `partition` is `None`.
    pub async fn cancel_moves(
        &self,
        partition: Option<(&TopicName, PartitionId)>,
    ) -> Result<Vec<PlannedMove>, Error> {
        let query = partition
            .map_or_else(String::new, |(topic, id)| format!("?topic={topic}&partition={id}"));
        let call = Call::new(Method::DELETE, format!("/v1/moves{query}")).forward_timeout();
        let ReassignmentResponse { moves } = self.call(&call).await?.json()?;
        Ok(moves)
    }

    /// Changes the number of replicas of every partition of a topic.
    pub async fn set_replication_factor(
        &self,
        topic: &TopicName,
        factor: u32,
    ) -> Result<TopicSummary, Error> {
        let change = serde_json::json!({ "replication_factor": factor });
        let call = Call::new(Method::PATCH, format!("/v1/topics/{topic}")).json(&change);
        self.call(&call.repeatable().forward_timeout()).await?.json()
    }
}
