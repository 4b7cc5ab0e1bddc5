//! `POST /consumers/{group}` and `DELETE /consumers/{group}/instances/{instance}`.

use super::{InstancePath, respond, v2_error};
use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::document::JsonBody;
use crate::extract::{GroupPath, QueryParams};
use crate::origin::BaseUrl;
use crate::rest2::schema_formats::SchemaFormat;
use crate::state::HttpState;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use protocol::path::segment;
use serde::{Deserialize, Serialize};
use server_broker::{Confirmation, JoinGroup, OffsetReset};
use server_core::coordinator::{Delivery, MemberId, Subscription};
use server_core::error::{Error, ErrorKind};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use uuid::Uuid;

/// How long an instance may be idle before it is removed (`consumer.instance.timeout.ms` in the
/// Confluent REST Proxy).
const SESSION_TIMEOUT: Duration = Duration::from_mins(5);
/// The key under which an instance's format is stored in the member's settings.
pub(super) const FORMAT_KEY: &str = "format";
pub(super) const REQUEST_TIMEOUT_KEY: &str = "consumer.request.timeout.ms";
/// The settings key for the meaning of committed offsets: the `last` processed offset, as in
/// Confluent and Karapace, or the `next` offset to read, as in the Strimzi bridge. An instance
/// created with the Strimzi option `enable.auto.commit` uses `next`.
pub(super) const COMMITS_KEY: &str = "commits";
pub(super) const COMMITS_NEXT: &str = "next";

/// A request to create a consumer instance.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = V2NewConsumer)]
#[serde(default, deny_unknown_fields)]
pub(super) struct NewInstance {
    /// The name of the instance, unique within its group. Generated if omitted.
    #[schema(max_length = 255)]
    name: Option<String>,
    /// A legacy alias of `name`.
    #[schema(max_length = 255)]
    id: Option<String>,
    /// The embedded format: `binary` (default), `json`, `text`, `avro`, `protobuf` or `jsonschema`.
    /// Case-insensitive.
    #[schema(example = "json")]
    format: Option<String>,
    /// Where to start without a committed offset: `earliest` or `latest` (default).
    #[serde(rename = "auto.offset.reset")]
    #[schema(example = "earliest")]
    auto_offset_reset: Option<String>,
    /// Whether each request for records commits the records of the previous one. Defaults to
    /// `true`.
    #[serde(rename = "auto.commit.enable")]
    auto_commit_enable: Option<Word>,
    /// The name that Kafka and the Strimzi bridge use for `auto.commit.enable`. If it is set, the
    /// instance commits the next offset to read, as with the Strimzi bridge, instead of the last
    /// processed offset.
    #[serde(rename = "enable.auto.commit")]
    enable_auto_commit: Option<Word>,
    /// Accepted but has no effect, because uncommitted records are never visible.
    #[serde(rename = "isolation.level")]
    isolation_level: Option<String>,
    /// Accepted but has no effect: a request returns as soon as one record is available.
    #[serde(rename = "fetch.min.bytes")]
    fetch_min_bytes: Option<Word>,
    /// How long a request for records waits by default, in milliseconds. 1000 if omitted or
    /// negative.
    #[serde(rename = "consumer.request.timeout.ms")]
    consumer_request_timeout_ms: Option<Word>,
}

/// The value of an option. Most clients send a string, but some send a number or a boolean.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
enum Word {
    Text(String),
    Number(i64),
    Flag(bool),
}

impl fmt::Display for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Number(number) => number.fmt(f),
            Self::Flag(flag) => flag.fmt(f),
        }
    }
}

/// A newly created consumer instance.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = V2Consumer)]
pub(super) struct Instance {
    /// The name of the instance.
    instance_id: String,
    /// The URL of the instance, based on the URL that the client used.
    base_uri: String,
}

/// The options for deleting an instance, which are an extension of the REST Proxy API.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct DeleteParams {
    /// Whether the last records of an instance with automatic commits are committed; true if
    /// omitted. Pass false if they were not all processed.
    commit: Option<bool>,
}

/// Returns the error for an invalid instance option.
fn invalid_option(option: &str, value: &impl fmt::Display, expected: &str) -> Error {
    let message = format!("Invalid consumer configuration: {option}={value}; expected: {expected}");
    Error::new(ErrorKind::InvalidConsumer, message)
}

/// Returns whether auto-commit is enabled, under either name of the option.
fn parse_auto_commit(
    proxy_option: Option<Word>,
    kafka_option: Option<Word>,
) -> Result<bool, Error> {
    let parse = |name: &str, value: Option<Word>| match value {
        None => Ok(None),
        Some(value) => match value.to_string().to_ascii_lowercase().as_str() {
            "true" => Ok(Some(true)),
            "false" => Ok(Some(false)),
            _ => Err(invalid_option(name, &value, "true, false")),
        },
    };
    match (parse("auto.commit.enable", proxy_option)?, parse("enable.auto.commit", kafka_option)?) {
        (Some(proxy_option), Some(kafka_option)) if proxy_option != kafka_option => Err(
            invalid_option("enable.auto.commit", &kafka_option, "the same as auto.commit.enable"),
        ),
        (proxy_option, kafka_option) => Ok(proxy_option.or(kafka_option).unwrap_or(true)),
    }
}

impl NewInstance {
    fn into_join(self, GroupPath(group): GroupPath) -> Result<JoinGroup, Error> {
        let name = self.id.or(self.name);
        let name = name.unwrap_or_else(|| format!("rest-consumer-{}", Uuid::new_v4()));
        let lower = |text: Option<String>| text.map(|text| text.to_ascii_lowercase());
        let auto_offset_reset = match lower(self.auto_offset_reset).as_deref() {
            None => OffsetReset::Latest,
            Some(name) => OffsetReset::from_name(name).map_err(|_none| {
                invalid_option("auto.offset.reset", &name, "earliest, latest, none")
            })?,
        };
        let commits = if self.enable_auto_commit.is_some() { COMMITS_NEXT } else { "last" };
        let auto_commit = parse_auto_commit(self.auto_commit_enable, self.enable_auto_commit)?;
        if let Some(bytes) = &self.fetch_min_bytes
            && !bytes.to_string().parse().is_ok_and(|bytes: i64| bytes <= 10_000_000)
        {
            return Err(invalid_option("fetch.min.bytes", bytes, "at most 10000000"));
        }
        match lower(self.isolation_level).as_deref() {
            None | Some("read_committed" | "read_uncommitted") => {}
            Some(other) => {
                return Err(invalid_option(
                    "isolation.level",
                    &other,
                    "read_committed, read_uncommitted",
                ));
            }
        }
        let format = match lower(self.format).as_deref() {
            None | Some("binary") => "binary",
            Some("json") => "json",
            Some("text") => "text",
            Some(other) => {
                let expected = "binary, json, text, avro, protobuf, jsonschema";
                SchemaFormat::named(other)
                    .ok_or_else(|| invalid_option(FORMAT_KEY, &other, expected))?
                    .name
            }
        };
        let mut settings = BTreeMap::from([
            (FORMAT_KEY.to_owned(), format.to_owned()),
            (COMMITS_KEY.to_owned(), commits.to_owned()),
        ]);
        if let Some(value) = &self.consumer_request_timeout_ms {
            let ms = value.to_string().parse::<i64>();
            let ms =
                ms.map_err(|_error| invalid_option(REQUEST_TIMEOUT_KEY, value, "milliseconds"))?;
            // A negative value selects the default.
            if ms >= 0 {
                settings.insert(REQUEST_TIMEOUT_KEY.to_owned(), ms.to_string());
            }
        }
        Ok(JoinGroup {
            group,
            member: Some(MemberId::new(&name)?),
            instance: None,
            client: name,
            subscription: Subscription::empty(),
            assignor: None,
            delivery: Delivery::Server,
            session_timeout: Some(SESSION_TIMEOUT),
            rebalance_timeout: None,
            auto_commit,
            auto_offset_reset,
            settings,
        })
    }
}

/// Creates a consumer instance in a group.
#[openapi_macros::operation(
    post, path = "/consumers/{group}", tag = "v2",
    params(("group" = String, Path, description = "The group; created if it does not exist")),
    request_body(description = "The options of the instance", content(
        (NewInstance = "application/vnd.kafka.v2+json"), (NewInstance = "application/json"),
    )),
    responses((status = 200, description = "The instance was created", content(
        (Instance = "application/vnd.kafka.v2+json"), (Instance = "application/json"),
    )))
)]
pub(super) async fn create(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    path: GroupPath,
    BaseUrl(origin): BaseUrl,
    headers: HeaderMap,
    JsonBody(request): JsonBody<NewInstance>,
) -> Result<Response, Error> {
    let join = principal.attach_origin(request.into_join(path)?);
    let group = join.group.clone();
    let joined = state.broker.groups().join(join, state.deadline(None)?).await?;
    let id = joined.member.as_str();
    let group_segment = segment(group.as_str());
    let id_segment = segment(id);
    let base_uri = format!("{origin}/consumers/{group_segment}/instances/{id_segment}");
    respond(&headers, &Instance { instance_id: id.to_owned(), base_uri })
}

/// Deletes a consumer instance and reassigns its partitions immediately.
#[openapi_macros::operation(
    delete, path = "/consumers/{group}/instances/{instance}", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
        DeleteParams
    ),
    responses((status = 204, description = "The instance was deleted"))
)]
pub(super) async fn delete(
    State(state): State<HttpState>,
    InstancePath { group, member }: InstancePath,
    QueryParams(options): QueryParams<DeleteParams>,
) -> Result<StatusCode, Error> {
    let commits = options.commit.unwrap_or(true);
    let confirmation = if commits { Confirmation::Connection } else { Confirmation::NOTHING };
    let left = state.broker.groups().leave(&group, &member, confirmation, state.deadline(None)?);
    left.await.map_err(v2_error)?;
    Ok(StatusCode::NO_CONTENT)
}
