//! `GET /v1/cluster/what-if`: the predicted effects of broker and rack failures.

use crate::auth::RequestPrincipal;
use crate::extract::QueryParams;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::{FailureReport, RaftGroupName};
use raft::NodeId;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Image;
use server_core::security::ResourceKind;

/// The maximum number of names in each list of a scenario.
const SCENARIO_NAMES_MAX: usize = 1000;

/// Predicts the effects of broker and rack failures.
///
/// The named brokers and racks fail together, in addition to the brokers that are down now. Without
/// parameters, there is one scenario for each broker and each rack. Queries every broker, and
/// changes nothing.
#[openapi_macros::operation(
    get, path = "/v1/cluster/what-if", tag = "cluster",
    params(
        ("broker" = Option<Vec<u64>>, Query, description = "The id of a broker that fails. May be repeated."),
        ("rack" = Option<Vec<String>>, Query, description = "A rack whose brokers all fail. May be repeated."),
    ),
    responses((status = 200, description = "The scenarios", body = FailureReport))
)]
pub(super) async fn what_if(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<Vec<(String, String)>>,
) -> Result<Json<FailureReport>, Error> {
    let (brokers, racks) = brokers_and_racks(query)?;
    let cluster = state.broker.cluster();
    let mut report = state.broker.health().what_if(&brokers, &racks).await?;
    let image = cluster.metadata();
    let is_visible = |topic: &str| principal.sees(ResourceKind::Topic, topic);
    for scenario in &mut report.scenarios {
        let unreplicated = scenario.stopped.iter().filter(|name| has_one_replica(&image, name));
        scenario.unreplicated_count = unreplicated.count().try_into().unwrap_or(u64::MAX);
        scenario.stopped_count = shorten(&mut scenario.stopped, is_visible);
        scenario.without_copy_count = shorten(&mut scenario.without_copy, is_visible);
    }
    Ok(Json(report))
}

/// The parameters are repeated instead of joined, because a rack's name may contain any separator.
fn brokers_and_racks(query: Vec<(String, String)>) -> Result<(Vec<NodeId>, Vec<String>), Error> {
    let invalid = |reason| Error::new(ErrorKind::InvalidRequest, format!("query: {reason}"));
    let mut brokers = Vec::new();
    let mut racks = Vec::new();
    for (name, value) in query {
        match name.as_str() {
            "broker" => brokers.push(value.parse().map(NodeId).map_err(|_not_a_number| {
                invalid(format!("broker {value:?} is not a positive integer"))
            })?),
            "rack" => racks.push(value),
            _ => {
                return Err(invalid(format!(
                    "unknown field `{name}`, expected `broker` or `rack`"
                )));
            }
        }
    }
    Ok((brokers, racks))
}

fn has_one_replica(image: &Image, name: &RaftGroupName) -> bool {
    let placement = match name.partition() {
        Some(at) => image.partition(&at.topic, at.partition).ok().map(|(_, placement)| placement),
        None => name.coordinator().and_then(|index| Some(image.coordinators().nth(index)?.1)),
    };
    placement.is_some_and(|placement| placement.replication_factor() == 1)
}

/// Keeps the first visible names, and returns the original length.
fn shorten(names: &mut Vec<RaftGroupName>, is_visible: impl Fn(&str) -> bool) -> u64 {
    let count = names.len().try_into().unwrap_or(u64::MAX);
    names.retain(|name| name.partition().is_none_or(|at| is_visible(at.topic.as_str())));
    names.truncate(SCENARIO_NAMES_MAX);
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_names_are_counted_but_do_not_use_up_the_limit() {
        let partitions = |topic| (0..1500).map(move |index| format!("{topic}-{index}").into());
        let mut names: Vec<RaftGroupName> = partitions("hidden").chain(partitions("t")).collect();
        assert_eq!(shorten(&mut names, |topic| topic == "t"), 3000);
        assert_eq!(names, partitions("t").take(SCENARIO_NAMES_MAX).collect::<Vec<_>>());
    }
}
