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

use crate::routes::{Routes, routes};

/// Returns all REST Proxy v3 routes.
pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(routes!(cluster::list))
        .merge(routes!(cluster::show))
        .merge(routes!(broker::list))
        .merge(routes!(broker::show))
        .merge(routes!(acl::list, acl::create, acl::delete))
        .merge(routes!(acl::create_all))
        .merge(routes!(topic::list, topic::create))
        .merge(routes!(topic::show, topic::alter, topic::delete))
        .merge(routes!(config::list))
        .merge(routes!(config::show, config::set, config::reset))
        .merge(routes!(config::alter))
        .merge(routes!(partition::list))
        .merge(routes!(partition::show))
        .merge(routes!(reassignment::list_all))
        .merge(routes!(reassignment::list))
        .merge(routes!(reassignment::show))
        .merge(routes!(produce::stream))
        .merge(routes!(produce::batch))
        .merge(routes!(replica::list))
        .merge(routes!(replica::show))
        .merge(routes!(group::list))
        .merge(routes!(group::show))
        .merge(routes!(group::consumers))
        .merge(routes!(group::show_consumer))
        .merge(routes!(group::assignments))
        .merge(routes!(group::show_assignment))
        .merge(routes!(lag::summary))
        .merge(routes!(lag::list))
        .merge(routes!(lag::show))
}
