//! The benchmark's lightweight client: connections, requests and the record format.

pub(super) mod connection;
pub(super) mod fetcher;
pub(super) mod kafka;
pub(super) mod login;
pub(super) mod producer;
pub(super) mod record;
pub(super) mod request;
pub(super) mod target;
