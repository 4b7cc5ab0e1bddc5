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
mod conditions;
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
mod guard;
mod held_back;
mod inventory;
mod keys;
mod moments;
mod moves;
mod produce;
mod producers;
mod queues;
mod quotas;
mod raw_record;
mod record_consumers;
mod recovery;
mod redirect;
mod retention;
mod search;
mod stream_retry;
mod tail;
mod tickets;
mod tiering;
mod time;
mod topic;
mod topic_health;
mod topics;
mod transactions;
mod trim;
mod users;
mod what_if;

use crate::routes::{Routes, routes};

pub(super) use framing::Framing;

/// Returns all routes of the native API.
pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(routes!(cluster::cluster))
        .merge(routes!(cluster::brokers))
        .merge(routes!(broker::alter, broker::remove))
        .merge(routes!(broker::safe_to_stop))
        .merge(routes!(moves::list, moves::begin, moves::call_off))
        .merge(routes!(cluster::health))
        .merge(routes!(cluster::certificates))
        .merge(routes!(topic_health::topic_health))
        .merge(routes!(activity::events))
        .merge(routes!(activity::activity))
        .merge(routes!(cluster::finalize))
        .merge(routes!(cluster_config::show, cluster_config::alter))
        .merge(routes!(moves::balance))
        .merge(routes!(moves::obstacles))
        .merge(routes!(what_if::what_if))
        .merge(routes!(comparison::comparable_logs, comparison::compare_replicas))
        .merge(routes!(comparison::repair_replicas))
        .merge(routes!(comparison::diagnose_log))
        .merge(routes!(recovery::recover))
        .merge(routes!(users::list))
        .merge(routes!(users::set, users::remove))
        .merge(routes!(users::make_token))
        .merge(routes!(users::remove_token))
        .merge(routes!(users::rules, users::change_rules))
        .merge(routes!(users::check))
        .merge(routes!(caller::caller_permissions))
        .merge(routes!(tickets::issue))
        .merge(routes!(quotas::list, quotas::set, quotas::alter))
        .merge(routes!(topics::list))
        .merge(routes!(topic::describe, topic::create, topic::alter, topic::delete))
        .merge(routes!(config::show, config::alter))
        .merge(routes!(counts::counts))
        .merge(routes!(trim::trim))
        .merge(routes!(retention::describe))
        .merge(routes!(retention::renew))
        .merge(routes!(retention::release))
        .merge(routes!(tiering::status))
        .merge(routes!(tiering::discard))
        .merge(routes!(tiering::take_over))
        .merge(routes!(copy::copy))
        .merge(routes!(copy::end_transactions))
        .merge(routes!(inventory::inventory))
        .merge(routes!(inventory::history))
        .merge(routes!(claims::claim, claims::record_epochs))
        .merge(routes!(claims::heartbeat, claims::release))
        .merge(routes!(claims::mirrors))
        .merge(routes!(claims::promote))
        .merge(routes!(moments::take))
        .merge(routes!(moments::report))
        .merge(routes!(moments::rounds))
        .merge(routes!(all_offsets::export, all_offsets::import))
        .merge(routes!(credentials::export))
        .merge(routes!(credentials::import))
        .merge(routes!(tail::tail))
        .merge(routes!(search::search))
        .merge(routes!(record_consumers::record_consumers))
        .merge(routes!(producers::create))
        .merge(routes!(produce::to_topic, fetch_topic::fetch))
        .merge(routes!(produce::to_partition, fetch::fetch))
        .merge(routes!(atomic_write::write, transactions::list))
        .merge(routes!(transactions::describe))
        .merge(routes!(transactions::abort))
        .merge(routes!(held_back::list))
        .merge(keys::routes())
        .merge(groups::routes())
        .merge(queues::routes())
}
