//! The next removals from a topic, and the holds of mirrors.

use super::topic::TimeParams;
use crate::auth::RequestPrincipal;
use crate::extract::document::JsonBody;
use crate::extract::{NamedPathParams, QueryParams, TopicPath};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::api::{MirrorHolds, MirrorSide, TopicRetention};
use server_core::error::{Error, ErrorKind};
use server_core::security::Operation;
use uuid::Uuid;

/// Returns the next removal from each partition of a topic, and the holds that delay it.
///
/// The response omits a partition whose leader does not respond within a second.
#[openapi_macros::operation(
    get, path = "/v1/topics/{topic}/retention", tag = "topics", params(TopicPath),
    responses((status = 200, description = "The removals and the holds", body = TopicRetention))
)]
pub(super) async fn describe(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    TopicPath(topic): TopicPath,
) -> Result<Json<TopicRetention>, Error> {
    state.broker.cluster().topic(&topic)?;
    let sees = |kind, name: &str| principal.sees(kind, name);
    state.broker.holds().retention(&topic, &sees).await.map(Json)
}

/// Creates or moves the holds of a mirror, all or none.
///
/// The default retention keeps the records from these offsets on, until the holds have not been
/// renewed for 30 days. The caller needs `Read` on each topic of a source, and `Alter` on each
/// topic of a target.
#[openapi_macros::operation(
    put, path = "/v1/mirrors/holds", tag = "copies", params(TimeParams),
    request_body = MirrorHolds,
    responses((status = 204, description = "The holds are stored"))
)]
pub(super) async fn renew(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(holds): JsonBody<MirrorHolds>,
) -> Result<StatusCode, Error> {
    // A mirror renews its holds right after it has created their topics through another node.
    state.broker.guard().confirm_metadata().await?;
    let image = state.broker.cluster().metadata();
    for id in holds.topics.iter().map(|held| held.topic_id) {
        let unknown = || Error::new(ErrorKind::UnknownTopic, format!("no topic {id}"));
        let (name, _) = image.topic_of(id).ok_or_else(unknown)?;
        principal.check_topics(required_operation(holds.side), [name])?;
    }
    state.broker.holds().renew(holds, state.deadline(query.timeout_ms)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Deletes the hold of a mirror on a topic.
///
/// Retention then removes the records that the mirror has not copied. A running mirror creates its
/// hold again. The hold in a target also needs `Alter` on the topic.
#[openapi_macros::operation(
    delete, path = "/v1/topics/{topic}/holds/{cluster_id}", tag = "copies",
    params(
        TopicPath,
        ("cluster_id" = uuid::Uuid, Path, description = "The other cluster of the mirror"),
        TimeParams
    ),
    responses((status = 204, description = "The hold is deleted"))
)]
pub(super) async fn release(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
) -> Result<StatusCode, Error> {
    let name = path.topic()?;
    let cluster = Uuid::parse_str(path.get("cluster_id")?).map_err(|error| {
        Error::new(ErrorKind::InvalidRequest, format!("the cluster id is not a UUID: {error}"))
    })?;
    state.broker.guard().confirm_metadata().await?;
    let image = state.broker.cluster().metadata();
    let topic = image.topic(&name)?.id;
    let holds = image.mirror_holds(topic).iter().filter(|hold| hold.cluster == cluster);
    let sides: Vec<MirrorSide> = holds.map(|hold| hold.side).collect();
    if sides.is_empty() {
        let message = format!("no mirror of cluster {cluster} holds topic {name}");
        return Err(Error::new(ErrorKind::NotFound, message));
    }
    for side in sides {
        principal.check_topics(required_operation(side), [&name])?;
    }
    state.broker.holds().release(topic, cluster, state.deadline(query.timeout_ms)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the permission that a mirror has on its topics in any case.
const fn required_operation(side: MirrorSide) -> Operation {
    match side {
        MirrorSide::Source => Operation::Read,
        MirrorSide::Target => Operation::Alter,
    }
}
