//! Client quotas and the APIs through which `kafka-configs` manages them (KIP-546, KIP-599,
//! KIP-612). A client that exceeds a quota gets its response immediately with a throttle time, and
//! its next request is delayed (KIP-219).

use super::topics::{TopicRequestError, admin_error};
use crate::state::Client;
use protocol::api::QuotaLimit;
use protocol::kafka::{
    Double, ErrorCode, alter_client_quotas as alter, describe_client_quotas as describe,
};
use server_core::security::Operation;
use server_core::security::quota::{DEFAULT_ENTITY, Quota, QuotaKind, QuotaOwner};
use server_core::stages::{self, Stage};
use std::time::Duration;
use tokio::time::Instant;

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";
/// The supported quota entity types.
const ENTITY_TYPES: [&str; 3] = [USER, CLIENT_ID, IP];
/// The match types of a filter component: an exact name, or the default entity. Any other value
/// matches any entity of the type.
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
/// The timeout for changing a quota.
const ALTER_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum throttle time. After it, the next request is processed and the quota is checked
/// again.
const THROTTLE_MAX: Duration = Duration::from_secs(30);

impl Client {
    /// Returns the client id from the connection's first request.
    pub(crate) fn client_id(&self) -> &str {
        self.first_client_id.get().map_or("", String::as_str)
    }

    /// Charges `amount` to the client's quota and returns the throttle time in milliseconds.
    pub(crate) fn charge(&self, measured: QuotaKind, amount: usize) -> i32 {
        let user = self.login.user();
        let entity = (user.as_str(), self.client_id());
        let Some(meter) = self.broker().access().meter(entity, measured) else { return 0 };
        meter.charge(amount);
        let throttle = meter.throttle_time().min(THROTTLE_MAX);
        if !throttle.is_zero() {
            let until = Some(Instant::now() + throttle);
            let mut muted_until = self.muted_until.lock();
            *muted_until = until.max(*muted_until);
        }
        i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX)
    }

    /// Charges a request's thread time to the client's quota and returns the throttle time in
    /// milliseconds.
    pub(crate) fn charge_time(&self, busy: Duration) -> i32 {
        self.charge(QuotaKind::Busy, usize::try_from(busy.as_micros()).unwrap_or(usize::MAX))
    }

    /// Waits until the client's throttle time has elapsed. Every in-flight request waits.
    pub(crate) async fn wait_for_throttle(&self) {
        let muted_until = *self.muted_until.lock();
        if let Some(until) = muted_until {
            let _quota_stage = stages::begin(Stage::Quota, None);
            tokio::time::sleep_until(until).await;
            self.muted_until.lock().take_if(|current| *current <= until);
        }
    }
}

/// Handles a `DescribeClientQuotas` request.
pub(crate) async fn list(
    client: &Client,
    _: i16,
    request: describe::Request,
) -> describe::Response {
    use describe::{EntityData, EntryData, ValueData};
    if let Err(error) = client.check_cluster(Operation::DescribeConfigs) {
        return describe::Response { error_code: error.0, ..Default::default() };
    }
    let table = client.broker().access().table();
    let name_of = |owner: &QuotaOwner, kind: &str| match kind {
        USER => owner.user.clone(),
        CLIENT_ID => owner.client_id.clone(),
        IP => owner.ip.clone(),
        _ => None,
    };
    let matches_filter = |owner: &QuotaOwner| {
        let matches_all = request.components.iter().all(|component| {
            let name = name_of(owner, &component.entity_type);
            match component.match_type {
                MATCH_EXACT => name == component.r#match,
                MATCH_DEFAULT => name.as_deref() == Some(DEFAULT_ENTITY),
                _ => name.is_some(),
            }
        });
        let owner_kinds = ENTITY_TYPES.into_iter().filter(|kind| name_of(owner, kind).is_some());
        let is_in_filter = |kind: &str| request.components.iter().any(|it| it.entity_type == kind);
        matches_all && (!request.strict || owner_kinds.into_iter().all(is_in_filter))
    };
    let entry = |(owner, quota): (&QuotaOwner, &Quota)| {
        let entity = ENTITY_TYPES.into_iter().filter_map(|kind| {
            let name = name_of(owner, kind)?;
            let entity_name = Some(name).filter(|name| name != DEFAULT_ENTITY);
            Some(EntityData { entity_type: kind.to_owned(), entity_name })
        });
        let values = QuotaKind::ALL.into_iter().filter_map(|measured| {
            let value = Double::from(quota.of(measured)?.to_f64());
            Some(ValueData { key: measured.kafka_name().to_owned(), value })
        });
        EntryData { entity: entity.collect(), values: values.collect() }
    };
    let entries = table.quotas().filter(|(owner, _)| matches_filter(owner)).map(entry).collect();
    describe::Response { entries: Some(entries), ..Default::default() }
}

/// Handles an `AlterClientQuotas` request.
pub(crate) async fn alter_quotas(
    client: &Client,
    _: i16,
    request: alter::Request,
) -> alter::Response {
    let mut entries = Vec::new();
    for entry in request.entries {
        let result = alter_entry(client, &entry, request.validate_only).await;
        let (error_code, error_message) =
            result.err().map_or((0, None), |(error, message)| (error.0, Some(message)));
        let entity = entry.entity.into_iter().map(|component| alter::ChangedEntity {
            entity_type: component.entity_type,
            entity_name: component.entity_name,
        });
        entries.push(alter::ChangedEntry { error_code, error_message, entity: entity.collect() });
    }
    alter::Response { entries, ..Default::default() }
}

async fn alter_entry(
    client: &Client,
    entry: &alter::EntryData,
    validate_only: bool,
) -> Result<(), TopicRequestError> {
    let authorized = client.check_cluster(Operation::AlterConfigs);
    authorized.map_err(|error| (error, "not allowed".to_owned()))?;
    let mut owner = QuotaOwner::default();
    for component in &entry.entity {
        let name = Some(component.entity_name.clone().unwrap_or_else(|| DEFAULT_ENTITY.to_owned()));
        match component.entity_type.as_str() {
            USER => owner.user = name,
            CLIENT_ID => owner.client_id = name,
            IP => owner.ip = name,
            other => {
                let message =
                    format!("unknown quota entity type {other:?}; the types are {ENTITY_TYPES:?}");
                return Err((ErrorCode::INVALID_REQUEST, message));
            }
        }
    }
    let mut limits = Vec::new();
    for change in &entry.ops {
        let invalid =
            |reason: String| (ErrorCode::INVALID_REQUEST, format!("{}: {reason}", change.key));
        let measured = QuotaKind::ALL.into_iter().find(|kind| kind.kafka_name() == change.key);
        let measured = measured.ok_or_else(|| {
            let names = QuotaKind::ALL.map(QuotaKind::kafka_name).join(", ");
            invalid(format!("unsupported quota; the supported ones are {names}"))
        })?;
        let limit = (!change.remove).then(|| QuotaLimit::try_from(f64::from(change.value)));
        limits.push((measured, limit.transpose().map_err(|error| invalid(error.to_string()))?));
    }
    let deadline = Instant::now() + ALTER_TIMEOUT;
    let result = client.broker().access().alter_quota(owner, limits, validate_only, deadline).await;
    result.map_err(|error| admin_error(&error))
}
