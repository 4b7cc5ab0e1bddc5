//! The Confluent REST Proxy v3 API: clusters, brokers, topics, configs, partitions, producing
//! records, consumer groups, lags and ACLs. Every resource has a kind, a link to itself and links
//! to related resources. Links to unsupported resources return 404.

mod acl;
mod broker;
mod cluster;
mod config;
mod documents;
mod entry;
mod entry_data;
#[cfg(fuzzing)]
pub(super) mod fuzzing;
mod group;
mod lag;
mod link;
mod partition;
mod produce;
mod reassignment;
mod replica;
mod topic;

use super::boxed::routes;
use super::state::HttpState;
use utoipa_axum::router::OpenApiRouter;

/// Returns all REST Proxy v3 routes.
pub(super) fn routes() -> OpenApiRouter<HttpState> {
    OpenApiRouter::new()
        .routes(routes!(cluster::list))
        .routes(routes!(cluster::show))
        .routes(routes!(broker::list))
        .routes(routes!(broker::show))
        .routes(routes!(acl::list, acl::create, acl::delete))
        .routes(routes!(acl::create_all))
        .routes(routes!(topic::list, topic::create))
        .routes(routes!(topic::show, topic::alter, topic::delete))
        .routes(routes!(config::list))
        .routes(routes!(config::show, config::set, config::reset))
        .routes(routes!(config::alter))
        .routes(routes!(partition::list))
        .routes(routes!(partition::show))
        .routes(routes!(reassignment::list_all))
        .routes(routes!(reassignment::list))
        .routes(routes!(reassignment::show))
        .routes(routes!(produce::stream))
        .routes(routes!(produce::batch))
        .routes(routes!(replica::list))
        .routes(routes!(replica::show))
        .routes(routes!(group::list))
        .routes(routes!(group::show))
        .routes(routes!(group::consumers))
        .routes(routes!(group::show_consumer))
        .routes(routes!(group::assignments))
        .routes(routes!(group::show_assignment))
        .routes(routes!(lag::summary))
        .routes(routes!(lag::list))
        .routes(routes!(lag::show))
}
