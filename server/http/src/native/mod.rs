//! The native API, under `/v1`. It is stateless, any node can serve it, and its errors report the
//! outcome of a write.

mod activity;
mod all_offsets;
mod atomic_write;
mod broker;
mod caller;
mod claims;
mod cluster;
mod cluster_config;
mod comparison;
mod config;
mod copy;
mod counts;
mod credentials;
mod event_id;
mod fetch;
mod fetch_topic;
mod follow;
mod framing;
mod groups;
mod held_back;
mod inventory;
mod keyed_produce;
mod moves;
mod produce;
mod producers;
mod queues;
mod quotas;
mod raw_record;
mod record_consumers;
mod recovery;
mod redirect;
mod search;
mod stream_retry;
mod tail;
mod tickets;
mod tiering;
mod topic;
mod topic_health;
mod topics;
mod transactions;
mod trim;
mod users;
mod what_if;

use super::boxed::routes;
use super::state::HttpState;
use utoipa_axum::router::OpenApiRouter;

pub(super) use framing::Framing;

/// Returns all routes of the native API.
pub(super) fn routes() -> OpenApiRouter<HttpState> {
    OpenApiRouter::new()
        .routes(routes!(cluster::cluster))
        .routes(routes!(cluster::brokers))
        .routes(routes!(broker::alter, broker::remove))
        .routes(routes!(broker::safe_to_stop))
        .routes(routes!(moves::list, moves::begin, moves::call_off))
        .routes(routes!(cluster::health))
        .routes(routes!(cluster::certificates))
        .routes(routes!(topic_health::topic_health))
        .routes(routes!(activity::events))
        .routes(routes!(activity::activity))
        .routes(routes!(cluster::finalize))
        .routes(routes!(cluster_config::show, cluster_config::alter))
        .routes(routes!(moves::balance))
        .routes(routes!(moves::obstacles))
        .routes(routes!(what_if::what_if))
        .routes(routes!(comparison::comparable_logs, comparison::compare_replicas))
        .routes(routes!(comparison::repair_replicas))
        .routes(routes!(recovery::recover))
        .routes(routes!(users::list))
        .routes(routes!(users::set, users::remove))
        .routes(routes!(users::make_token))
        .routes(routes!(users::remove_token))
        .routes(routes!(users::rules, users::change_rules))
        .routes(routes!(users::check))
        .routes(routes!(caller::caller_permissions))
        .routes(routes!(tickets::issue))
        .routes(routes!(quotas::list, quotas::set))
        .routes(routes!(topics::list))
        .routes(routes!(topic::describe, topic::create, topic::alter, topic::delete))
        .routes(routes!(config::show, config::alter))
        .routes(routes!(counts::counts))
        .routes(routes!(trim::trim))
        .routes(routes!(tiering::status))
        .routes(routes!(tiering::discard))
        .routes(routes!(tiering::take_over))
        .routes(routes!(copy::copy))
        .routes(routes!(copy::end_transactions))
        .routes(routes!(inventory::inventory))
        .routes(routes!(inventory::history))
        .routes(routes!(claims::claim, claims::record_epochs))
        .routes(routes!(claims::heartbeat, claims::release))
        .routes(routes!(claims::mirrors))
        .routes(routes!(claims::promote))
        .routes(routes!(all_offsets::export, all_offsets::import))
        .routes(routes!(credentials::export))
        .routes(routes!(credentials::import))
        .routes(routes!(tail::tail))
        .routes(routes!(search::search))
        .routes(routes!(record_consumers::record_consumers))
        .routes(routes!(producers::create))
        .routes(routes!(produce::to_topic, fetch_topic::fetch))
        .routes(routes!(produce::to_partition, fetch::fetch))
        .routes(routes!(atomic_write::write, transactions::list))
        .routes(routes!(transactions::describe))
        .routes(routes!(transactions::abort))
        .routes(routes!(held_back::list))
        .merge(groups::routes())
        .merge(queues::routes())
}
