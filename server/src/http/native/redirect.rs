//! `Prefer: redirect`: the client asks to be redirected to the partition's leader instead of being served by this node.

use crate::broker::Freshness;
use crate::error::Error;
use crate::http::connection::attributes::ConnectionInfo;
use crate::http::state::HttpState;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use protocol::{PartitionId, TopicName};

const PREFER: HeaderName = HeaderName::from_static("prefer");
const PREFERENCE_APPLIED: HeaderName = HeaderName::from_static("preference-applied");

/// Returns a redirect to the partition's leader if the client prefers one and another node is the leader.
pub(super) async fn to_leader(
    state: &HttpState,
    Parts { headers, uri, extensions, .. }: &Parts,
    topic: &TopicName,
    partition: PartitionId,
) -> Result<Option<Response>, Error> {
    let prefers = |value: &HeaderValue| {
        let mut preferences = value.to_str().unwrap_or("").split([',', ';']);
        preferences.any(|preference| preference.trim().eq_ignore_ascii_case("redirect"))
    };
    if !headers.get_all(PREFER).iter().any(prefers) {
        return Ok(None);
    }
    let tail = state.broker.replicas().tail(topic, partition, Freshness::Leader).await?;
    if tail.leader.0 == state.broker.cluster().view().node {
        return Ok(None);
    }
    let Some(address) = state.broker.cluster().http_address(tail.leader) else { return Ok(None) };
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let is_tls = extensions.get::<ConnectionInfo>().is_some_and(|it| it.is_tls);
    let scheme = if is_tls { "https" } else { "http" };
    let Ok(location) = HeaderValue::from_str(&format!("{scheme}://{address}{path}")) else {
        return Ok(None);
    };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    let headers = response.headers_mut();
    headers.insert(header::LOCATION, location);
    headers.insert(PREFERENCE_APPLIED, HeaderValue::from_static("redirect"));
    state.add_leader_headers(headers, tail.leader, tail.leader_epoch);
    Ok(Some(response))
}
