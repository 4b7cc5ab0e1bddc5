//! `PUT` and `PATCH /v1/queues/{queue}`: the topics and the settings of a queue.

use super::replay::{QueueOffset, QueueStart, positions};
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::QueuePath;
use crate::extract::document::JsonBody;
use crate::native::guard::{GuardParams, Guarded};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::TopicName;
use protocol::api::{QueueConfig, QueueView};
use serde::Deserialize;
use server_admin::GuardedChange;
use server_broker::{FetchFrom, QueueEdit};
use server_core::coordinator::GroupName;
use server_core::error::{Error, ErrorKind};
use server_core::maps::CollectMap;
use server_core::queue::{QUEUE_SETTINGS, QueueSettings, SettingChanges, names};
use server_core::security::Operation;
use server_core::strict_json::SettingText;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The topics and settings of a queue.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueDefinition {
    /// All topics that the queue reads. Any other topic is removed with its progress, which a `PUT`
    /// does only if it accepts that loss. `PUT` requires this field.
    #[schema(max_items = 100)]
    topics: Option<Vec<String>>,
    /// Topics to add, whatever else the queue reads. `PATCH` accepts this field instead of
    /// `topics`.
    #[schema(max_items = 100)]
    add_topics: Option<Vec<String>>,
    /// Topics to remove, with their progress. `PATCH` accepts this field instead of `topics`.
    #[schema(max_items = 100)]
    remove_topics: Option<Vec<String>>,
    /// Makes `PUT` fail with 409 if the queue exists with other topics or settings.
    create_only: Option<bool>,
    /// Where the queue starts in the topics that it does not read yet. Defaults to `earliest`.
    start: Option<QueueStart>,
    /// Partitions to reset in the same step.
    offsets: Option<Vec<QueueOffset>>,
    /// How long a received record stays locked, in milliseconds. Defaults to 30000.
    #[schema(minimum = 100, maximum = 43_200_000)]
    lock_ms: Option<u64>,
    /// The number of failed deliveries after which a record is dead. Defaults to 5.
    #[schema(minimum = 1, maximum = 10_000)]
    deliveries_max: Option<u64>,
    /// The maximum number of locked records per partition. Defaults to 2000.
    #[schema(minimum = 1, maximum = 10_000)]
    locks_max: Option<u64>,
    /// The delay before the second delivery, in milliseconds. It doubles with each further
    /// delivery. Defaults to 1000.
    #[schema(maximum = 604_800_000)]
    backoff_ms: Option<u64>,
    /// The upper bound of the back-off, in milliseconds. Defaults to 3600000.
    #[schema(maximum = 604_800_000)]
    backoff_max_ms: Option<u64>,
    /// How long after its timestamp a record is first delivered, in milliseconds. Defaults to 0.
    #[schema(maximum = 31_622_400_000_u64)]
    delay_ms: Option<u64>,
    /// An existing topic that gets a copy of each dead record. An empty name means none, which is
    /// the default.
    #[serde(default, deserialize_with = "null_as_empty")]
    dead_letter_topic: Option<String>,
    /// Whether a record waits until the earlier records with its key are acknowledged or dead.
    /// Defaults to false.
    order_by_key: Option<bool>,
    /// Settings by their names in Kafka's group configuration. Null restores a default.
    #[schema(value_type = Option<BTreeMap<String, Option<String>>>)]
    overrides: Option<BTreeMap<String, Option<SettingText>>>,
}

/// Reads null as an empty name, so that a `PATCH` can remove the dead-letter topic with either.
fn null_as_empty<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    Option::<String>::deserialize(input).map(|name| Some(name.unwrap_or_default()))
}

impl QueueDefinition {
    /// Returns the settings that the request names, in its fields or in `overrides`.
    fn given_settings(&self) -> Result<SettingChanges, Error> {
        let mut changes = QueueSettings::changes_for(&QueueConfig {
            lock_ms: self.lock_ms,
            deliveries_max: self.deliveries_max,
            locks_max: self.locks_max,
            backoff_ms: self.backoff_ms,
            backoff_max_ms: self.backoff_max_ms,
            dead_letter_topic: self.dead_letter_topic.clone(),
            order_by_key: self.order_by_key,
        });
        changes.insert(names::DELAY.to_owned(), self.delay_ms.map(|it| it.to_string()));
        changes.retain(|_, value| value.is_some());
        for (name, value) in self.overrides.iter().flatten() {
            let value = value.clone().map(|SettingText(text)| text);
            if changes.insert(name.clone(), value.clone()).is_some_and(|field| field != value) {
                let message =
                    format!("{name} has different values in overrides and in its own field");
                return Err(Error::new(ErrorKind::InvalidSettings, message));
            }
        }
        Ok(changes)
    }

    /// Returns the change that sets the given fields, if the caller may read all topics before and
    /// after it, and write to the dead-letter topic. `defaults` are the settings to restore unless
    /// they are given.
    fn authorized_edit(
        &self,
        state: &HttpState,
        principal: &RequestPrincipal,
        name: &GroupName,
        defaults: SettingChanges,
    ) -> Result<QueueEdit, Error> {
        if self.topics.is_some() && (self.add_topics.is_some() || self.remove_topics.is_some()) {
            let message = "topics lists all topics, so it cannot be combined with add_topics or remove_topics";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        let removed = self.remove_topics.as_deref().unwrap_or_default();
        let topics =
            self.topics.iter().chain(&self.add_topics).flatten().map(|topic| TopicName::new(topic));
        let mut edit = QueueEdit {
            settings: defaults,
            subscribe: topics.collect::<Result<_, _>>()?,
            start: Some(self.start.map_or(FetchFrom::Earliest, FetchFrom::from)),
            reset: positions(self.offsets.as_deref().unwrap_or_default())?,
            ..QueueEdit::default()
        };
        edit.settings.extend(self.given_settings()?);
        principal.check_topics(Operation::Read, &edit.subscribe)?;
        principal.check_partitions(Operation::Read, edit.reset.keys())?;
        let image = state.broker.cluster().metadata();
        let current = image.queue(name.as_str()).ok();
        if let Some(queue) = current {
            principal.check_queue_topics(&image, queue)?;
            let names = queue.topics.keys().filter_map(|id| Some(image.topic_of(*id)?.0.clone()));
            let is_removed = |topic: &TopicName| {
                self.topics.is_some() || removed.iter().any(|it| it == topic.as_str())
            };
            edit.unsubscribe = names
                .filter(|topic| is_removed(topic) && !edit.subscribe.contains(topic))
                .collect();
        }
        let settings = current.map_or_default(|queue| Arc::clone(&queue.settings));
        principal
            .check_topics(Operation::Write, &settings.with(&edit.settings)?.dead_letter_topic)?;
        Ok(edit)
    }
}

/// Creates a queue, or replaces its topics and settings.
///
/// Absent settings get their defaults. Those that have no field of their own are replaced only if
/// `overrides` is given. The queue keeps its progress in the topics that it already reads.
/// A definition that omits one of those, or the dead-letter topic, may be an outdated one, so it
/// fails with 409 unless the request accepts that loss.
#[openapi_macros::operation(
    put, path = "/v1/queues/{queue}", tag = "queues", params(QueuePath, GuardParams),
    request_body = QueueDefinition,
    responses(
        (status = 200, description = "The queue existed", body = QueueView),
        (status = 201, description = "The queue was created", body = QueueView),
    )
)]
pub(super) async fn declare(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    query: GuardParams,
    JsonBody(definition): JsonBody<QueueDefinition>,
) -> Result<(StatusCode, Json<Guarded<QueueView>>), Error> {
    if definition.topics.is_none() {
        let message = "topics is missing; list the topics that the queue reads, or use PATCH to change only settings";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let defaults: SettingChanges = QUEUE_SETTINGS
        .iter()
        .filter(|setting| setting.field.is_some() || definition.overrides.is_some())
        .map(|setting| (setting.name.to_owned(), None))
        .collect_map();
    let edit = QueueEdit {
        creates: true,
        ..definition.authorized_edit(&state, &principal, &name, defaults)?
    };
    let existed = state.broker.cluster().metadata().has_queue(name.as_str());
    let status = if existed || query.is_dry_run() { StatusCode::OK } else { StatusCode::CREATED };
    let given = definition.given_settings()?;
    let omitted = GuardedChange::Omit {
        queue: name.clone(),
        topics: edit.unsubscribe.clone(),
        dead_letter_topic: !given.contains_key(names::DEAD_LETTER_TOPIC),
    };
    let edit = Redefinition {
        edit,
        omitted: Some(omitted),
        creates_only: definition.create_only == Some(true),
    };
    Ok((status, Box::pin(edit.apply(&state, &principal, &name, &query)).await?))
}

/// Changes the given fields of a queue.
///
/// A dry run returns the queue as it would be defined. So does that of `PUT`.
#[openapi_macros::operation(
    patch, path = "/v1/queues/{queue}", tag = "queues", params(QueuePath, GuardParams),
    request_body = QueueDefinition,
    responses((status = 200, description = "The changed queue", body = QueueView))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    query: GuardParams,
    JsonBody(definition): JsonBody<QueueDefinition>,
) -> Result<Json<Guarded<QueueView>>, Error> {
    if definition.create_only == Some(true) {
        let message = "PATCH changes an existing queue; create_only needs PUT";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let edit = definition.authorized_edit(&state, &principal, &name, SettingChanges::new())?;
    let edit = Redefinition { edit, omitted: None, creates_only: false };
    Box::pin(edit.apply(&state, &principal, &name, &query)).await
}

struct Redefinition {
    edit: QueueEdit,
    /// What the request removes without naming it.
    omitted: Option<GuardedChange>,
    creates_only: bool,
}

impl Redefinition {
    async fn apply(
        self,
        state: &HttpState,
        principal: &RequestPrincipal,
        name: &GroupName,
        query: &GuardParams,
    ) -> Result<Json<Guarded<QueueView>>, Error> {
        let Self { mut edit, omitted, creates_only } = self;
        let (queues, deadline) = (state.broker.queues(), state.deadline(query.timeout_ms)?);
        edit.validate_only = query.is_dry_run();
        let mut changes = Vec::new();
        if !creates_only && state.broker.cluster().metadata().has_queue(name.as_str()) {
            queues.validate(name, &edit)?;
            changes
                .push(GuardedChange::ResetQueue(name.clone(), queues.fix_resets(&mut edit).await?));
            changes.push(GuardedChange::Unsubscribe(name.clone(), edit.unsubscribe.clone()));
            changes.extend(omitted);
            changes.push(GuardedChange::QueueSettings(name.clone(), edit.settings.clone()));
        }
        let report = query.check(state, principal, &changes).await?;
        let queue = if creates_only {
            queues.create(name, edit, deadline).await?
        } else {
            queues.edit(name, edit, deadline).await?
        };
        Ok(report.with(principal.describe_queue(state, &queue).await))
    }
}
