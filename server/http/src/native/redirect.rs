//! `Prefer: redirect`: the client asks to be redirected to the partition's leader, or to the
//! replica in its rack, instead of being served by this node.

use crate::connection::attributes::ConnectionInfo;
use crate::state::HttpState;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use protocol::{PartitionId, TopicName};
use raft::NodeId;
use server_broker::{Fetch, Freshness};
use server_core::error::Error;

const PREFER: HeaderName = HeaderName::from_static("prefer");
const PREFERENCE_APPLIED: HeaderName = HeaderName::from_static("preference-applied");

/// Returns a redirect to the partition's leader if the client prefers one and another node is the
/// leader.
pub(super) async fn to_leader(
    state: &HttpState,
    parts: &Parts,
    topic: &TopicName,
    partition: PartitionId,
) -> Result<Option<Response>, Error> {
    if !is_preferred(parts) {
        return Ok(None);
    }
    let tail = state.broker.replicas().tail(topic, partition, Freshness::Leader).await?;
    let Some(mut response) = to_broker(state, parts, tail.leader) else { return Ok(None) };
    state.add_leader_headers(response.headers_mut(), tail.leader, tail.leader_epoch);
    Ok(Some(response))
}

/// Redirects a read as [`to_leader`] does, but to `nearest` if the client's rack has a replica.
pub(super) async fn for_read(
    state: &HttpState,
    parts: &Parts,
    fetch: &Fetch,
    nearest: Option<NodeId>,
) -> Result<Option<Response>, Error> {
    match nearest {
        Some(node) if is_preferred(parts) => Ok(to_broker(state, parts, node)),
        Some(_) => Ok(None),
        None => to_leader(state, parts, &fetch.topic, fetch.partition).await,
    }
}

fn is_preferred(parts: &Parts) -> bool {
    parts.headers.get_all(PREFER).iter().any(|value| {
        let mut preferences = value.to_str().unwrap_or("").split([',', ';']);
        preferences.any(|preference| preference.trim().eq_ignore_ascii_case("redirect"))
    })
}

/// Returns a redirect to `node`, unless it is this node or has no usable address.
fn to_broker(state: &HttpState, parts: &Parts, node: NodeId) -> Option<Response> {
    if node.0 == state.broker.cluster().view().node {
        return None;
    }
    let address = state.broker.cluster().http_address(node)?;
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let is_tls = ConnectionInfo::of(&parts.extensions).is_some_and(|connection| connection.is_tls);
    let scheme = if is_tls { "https" } else { "http" };
    let image = state.broker.cluster().metadata();
    // Add the cluster id, so that the request is refused if the address leads to another cluster
    // from the client's machine.
    let separator = if parts.uri.query().is_some() { '&' } else { '?' };
    let cluster = format!("{separator}cluster_id={}", image.cluster());
    let location = HeaderValue::from_str(&format!("{scheme}://{address}{path}{cluster}")).ok()?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    let headers = response.headers_mut();
    headers.insert(header::LOCATION, location);
    headers.insert(PREFERENCE_APPLIED, HeaderValue::from_static("redirect"));
    Some(response)
}
