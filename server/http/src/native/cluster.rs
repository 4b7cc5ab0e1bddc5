//! `GET /v1/cluster`, `/v1/brokers`, `/v1/cluster/health` and `/v1/cluster/certificates`;
//! `POST /v1/cluster/finalize`.

use super::topic::TimeParams;
use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::QueryParams;
use crate::state::HttpState;
use crate::tier_health;
use axum::Json;
use axum::extract::State;
use futures::future::{join3, join5};
use protocol::api::{BrokerView, ClusterView, HealthProblemKind, HealthReport};
use serde::{Deserialize, Serialize};
use server_admin::BLOCKING_AGE_MS;
use server_broker::queues::DeadJobs;
use server_core::error::Error;
use server_core::security::tls::BrokerCertificates;
use server_core::security::{Operation, ResourceKind};

/// All brokers of the cluster.
#[derive(Serialize, ToSchema)]
pub(super) struct Brokers {
    /// The brokers, ordered by id.
    brokers: Vec<BrokerView>,
}

/// The query parameters of a health check. Others are ignored, because monitors add their own to
/// defeat caches.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct HealthParams {
    /// The age from which an open transaction counts as blocking its partitions, in milliseconds.
    /// Defaults to 30000.
    transaction_age_ms: Option<u64>,
}

impl HealthParams {
    pub(super) fn blocking_age_ms(&self) -> u64 {
        self.transaction_age_ms.unwrap_or(BLOCKING_AGE_MS)
    }
}

/// Returns this node's view of the cluster.
#[openapi_macros::operation(
    get, path = "/v1/cluster", tag = "cluster",
    responses((status = 200, description = "The cluster", body = ClusterView))
)]
pub(super) async fn cluster(State(state): State<HttpState>) -> Json<ClusterView> {
    Json(state.broker.cluster().view())
}

/// Finalizes an upgrade.
///
/// Raises the cluster's feature level to the highest level that all brokers support. After that,
/// brokers that run older versions are rejected. Fails with 409 while a broker runs an older
/// version than the others.
#[openapi_macros::operation(
    post, path = "/v1/cluster/finalize", tag = "cluster", params(TimeParams),
    responses((status = 200, description = "The cluster with its new feature level", body = ClusterView))
)]
pub(super) async fn finalize(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
) -> Result<Json<ClusterView>, Error> {
    state.broker.cluster().finalize(state.deadline(query.timeout_ms)?).await.map(Json)
}

/// Lists the brokers of the cluster.
#[openapi_macros::operation(
    get, path = "/v1/brokers", tag = "cluster",
    responses((status = 200, description = "All brokers", body = Brokers))
)]
pub(super) async fn brokers(State(state): State<HttpState>) -> Result<Json<Brokers>, Error> {
    let cluster = state.broker.cluster();
    let brokers = cluster.view().brokers;
    // Fail while this node is still joining, because an empty list would suggest that all brokers
    // were removed.
    if brokers.is_empty() {
        cluster.check_caught_up()?;
    }
    Ok(Json(Brokers { brokers }))
}

/// Returns the cluster's health.
///
/// Queries every broker. The status is 200 even if the cluster is unhealthy.
#[openapi_macros::operation(
    get, path = "/v1/cluster/health", tag = "cluster", params(HealthParams),
    responses((status = 200, description = "The health report", body = HealthReport))
)]
pub(super) async fn health(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<HealthParams>,
) -> Json<HealthReport> {
    let health = state.broker.health().health_report(query.blocking_age_ms());
    let tiers = state.broker.tiering().cluster_status();
    let queues = state.broker.queues();
    let schedules =
        join3(queues.schedule_warnings(), state.broker.holds().held_topics(), queues.dead_jobs());
    let shows_values = principal.may_cluster(Operation::DescribeConfigs);
    let settings = state.broker.health().setting_warnings(shows_values);
    let (mut health, tiers, limits, (schedules, held, dead), settings) =
        join5(health, tiers, state.broker.limit_warnings(), schedules, settings).await;
    let is_visible = |topic: &str| principal.sees(ResourceKind::Topic, topic);
    health.warnings.extend(state.broker.replicas().disks().disk_warnings(is_visible));
    health.warnings.extend(limits.into_iter().chain(schedules).chain(settings));
    let sees = |kind, name: &str| principal.sees(kind, name);
    health.warnings.extend(held.iter().filter_map(|it| it.warning(&sees)));
    for (name, DeadJobs { count, stop_queue }) in dead {
        let is_visible = sees(ResourceKind::Group, &name);
        let queue = if is_visible { format!("queue {name}") } else { "a queue".to_owned() };
        let jobs = if count == 1 { "1 dead job".to_owned() } else { format!("{count} dead jobs") };
        let remedy = "use `ottla queue redrive` or `ottla queue discard`";
        if stop_queue {
            let message = format!("{queue} takes no more jobs, because it has {jobs}; {remedy}");
            health.add_problem(HealthProblemKind::DeadJobs, message);
        } else if is_visible {
            health.warnings.push(format!("{queue} has {jobs}; {remedy}"));
        }
    }
    tier_health::add_problems(&mut health, &tiers);
    Json(health)
}

/// The certificates that the brokers use.
#[derive(Serialize, ToSchema)]
pub(super) struct ClusterCertificates {
    /// The secured brokers that responded.
    brokers: Vec<BrokerCertificates>,
}

/// Returns the certificates that the brokers use.
///
/// Queries every broker. One that is down or unsecured is left out.
#[openapi_macros::operation(
    get, path = "/v1/cluster/certificates", tag = "cluster",
    responses((status = 200, description = "The certificates by broker", body = ClusterCertificates))
)]
pub(super) async fn certificates(State(state): State<HttpState>) -> Json<ClusterCertificates> {
    Json(ClusterCertificates { brokers: state.broker.health().certificates().await })
}
