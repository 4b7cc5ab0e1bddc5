//! Consumer groups behave as those of Kafka do: static members, sessions, limits and offset expiry.

mod acls;
mod consumer_protocol;
mod exactly_once;
mod expiry;
mod http_restarts;
mod large_groups;
mod members;
mod outages;
mod rest_proxy;
mod static_members;
