//! `POST /v1/tickets`: issues a stream ticket.

use crate::auth::RequestPrincipal;
use crate::connection::attributes::ConnectionInfo;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::state::HttpState;
use crate::tickets::{self, LIFETIME_MAX, PARAMETER, Source, Target};
use axum::Json;
use axum::extract::{Extension, State};
use protocol::TopicName;
use serde::{Deserialize, Serialize};
use server_core::coordinator::GroupName;
use server_core::error::{Error, ErrorKind};
use server_core::security::Operation::Read;
use std::sync::Arc;
use std::time::Duration;

/// The read for which a ticket is requested.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TicketRequest {
    /// The path and query of a read of a topic, a partition or a group stream.
    #[schema(example = "/v1/topics/orders/records?offset=earliest")]
    url: String,
    /// How long the ticket can start the read, in milliseconds. Defaults to 60000.
    #[schema(minimum = 1, maximum = 60_000)]
    expires_in_ms: Option<u64>,
}

/// A ticket for one read.
#[derive(Serialize, ToSchema)]
pub(super) struct StreamTicket {
    /// The value of the `ticket` query parameter.
    ticket: String,
    /// The requested path and query, with the ticket.
    url: String,
    /// How long the ticket can start the read, in milliseconds. An open stream continues.
    expires_in_ms: u64,
}

/// Issues a short-lived ticket for one read, for clients that cannot send `Authorization`.
///
/// Any node accepts the ticket in place of the caller's credentials, for a GET with the same path
/// and parameters. Only `last_event_id` may differ. The ticket and its streams end when those
/// credentials or their permission do.
#[openapi_macros::operation(
    post, path = "/v1/tickets", tag = "security", request_body = TicketRequest,
    responses((status = 200, description = "The ticket", body = StreamTicket))
)]
pub(super) async fn issue(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    Extension(connection): Extension<Arc<ConnectionInfo>>,
    JsonBody(TicketRequest { url, expires_in_ms }): JsonBody<TicketRequest>,
) -> Result<Json<StreamTicket>, Error> {
    let target = Target::parse(&url)?;
    let requested = expires_in_ms.map_or(LIFETIME_MAX, Duration::from_millis);
    if requested.is_zero() || requested > LIFETIME_MAX {
        let message = format!("expires_in_ms: must be from 1 to {}", LIFETIME_MAX.as_millis());
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    authorize(&principal, &target)?;
    // A ticket names its cluster, which a node that is starting may not know.
    state.broker.cluster().check_caught_up()?;
    let remaining = principal.identity.expires_in(&state.broker.access().table());
    let lifetime = remaining.map_or(requested, |remaining| remaining.min(requested));
    let ticket = tickets::issue(&state, &principal.identity, &connection, &target, lifetime)?;
    let separator = if url.contains('?') { '&' } else { '?' };
    Ok(Json(StreamTicket {
        url: format!("{url}{separator}{PARAMETER}={ticket}"),
        ticket,
        expires_in_ms: u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX),
    }))
}

/// The read is authorized again, but an `EventSource` does not tell its page why it was refused.
fn authorize(principal: &RequestPrincipal, target: &Target) -> Result<(), Error> {
    let check_topic = |topic: &str| principal.check_topic(Read, TopicName::new(topic)?.as_str());
    match &target.source {
        Source::Topic(topic) | Source::Partition(topic, _) => check_topic(topic),
        Source::Group(group) => {
            principal.check_group(Read, GroupName::new(group)?.as_str())?;
            let topics = target.parameter("topics").unwrap_or_default().split(',');
            topics.filter(|topic| !topic.is_empty()).try_for_each(check_topic)
        }
    }
}
