//! Client quotas and the APIs through which `kafka-configs` manages them (KIP-546, KIP-599, KIP-612). A client that
//! exceeds a quota gets its response immediately with a throttle time, and its next request is delayed (KIP-219).

use super::topics::{TopicRequestError, refused};
use crate::kafka::state::Client;
use crate::security::Operation;
use crate::security::quota::{EACH, Measured, Quota, QuotaOwner};
use crate::stages::{self, Stage};
use protocol::kafka::{
    Double, ErrorCode, alter_client_quotas as alter, describe_client_quotas as describe,
};
use std::time::Duration;
use tokio::time::Instant;

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";
/// The supported quota entity types.
const KINDS: [&str; 3] = [USER, CLIENT_ID, IP];
/// The match types of a filter component: an exact name, or the default entity. Any other value matches any entity of
/// the type.
const BY_NAME: i8 = 0;
const BY_DEFAULT: i8 = 1;
/// The timeout for changing a quota.
const PATIENCE: Duration = Duration::from_secs(30);
/// The maximum throttle time. After it, the next request is processed and the quota is checked again.
const WAIT_MAX: Duration = Duration::from_secs(30);

impl Client {
    /// Returns the client id from the connection's first request.
    pub(in crate::kafka) fn client_id(&self) -> &str {
        self.id_said.get().map_or("", String::as_str)
    }

    /// Charges `amount` to the client's quota and returns the throttle time in milliseconds.
    pub(in crate::kafka) fn charge(&self, measured: Measured, amount: usize) -> i32 {
        let user = self.login.user();
        let who = (user.as_str(), self.client_id());
        let Some(meter) = self.broker().access().meter(who, measured) else { return 0 };
        meter.take(amount);
        let owed = meter.owed().min(WAIT_MAX);
        if !owed.is_zero() {
            let until = Some(Instant::now() + owed);
            let mut muted_until = self.muted_until.lock();
            *muted_until = until.max(*muted_until);
        }
        i32::try_from(owed.as_millis()).unwrap_or(i32::MAX)
    }

    /// Charges a request's thread time to the client's quota and returns the throttle time in milliseconds.
    pub(in crate::kafka) fn charge_time(&self, busy: Duration) -> i32 {
        self.charge(Measured::Busy, usize::try_from(busy.as_micros()).unwrap_or(usize::MAX))
    }

    /// Waits until the client's throttle time has elapsed. Every in-flight request waits.
    pub(in crate::kafka) async fn until_heard(&self) {
        let muted_until = *self.muted_until.lock();
        if let Some(until) = muted_until {
            let _held_back = stages::begin(Stage::Quota, None);
            tokio::time::sleep_until(until).await;
            self.muted_until.lock().take_if(|later| *later <= until);
        }
    }
}

/// Handles a `DescribeClientQuotas` request.
pub(in crate::kafka) async fn list(
    client: &Client,
    _: i16,
    request: describe::Request,
) -> describe::Response {
    use describe::{EntityData, EntryData, ValueData};
    if let Err(error) = client.check_cluster(Operation::DescribeConfigs) {
        return describe::Response { error_code: error.0, ..Default::default() };
    }
    let table = client.broker().access().table();
    let part = |owner: &QuotaOwner, kind: &str| match kind {
        USER => owner.user.clone(),
        CLIENT_ID => owner.client_id.clone(),
        IP => owner.ip.clone(),
        _ => None,
    };
    let is_asked = |owner: &QuotaOwner| {
        let fits = request.components.iter().all(|asked| {
            let name = part(owner, &asked.entity_type);
            match asked.match_type {
                BY_NAME => name == asked.r#match,
                BY_DEFAULT => name.as_deref() == Some(EACH),
                _ => name.is_some(),
            }
        });
        let named = KINDS.into_iter().filter(|kind| part(owner, kind).is_some());
        let is_named = |kind: &str| request.components.iter().any(|it| it.entity_type == kind);
        fits && (!request.strict || named.into_iter().all(is_named))
    };
    let entry = |(owner, quota): (&QuotaOwner, &Quota)| {
        let entity = KINDS.into_iter().filter_map(|kind| {
            let name = part(owner, kind)?;
            let entity_name = Some(name).filter(|name| name != EACH);
            Some(EntityData { entity_type: kind.to_owned(), entity_name })
        });
        let values = Measured::ALL.into_iter().filter_map(|measured| {
            let value = Double::from(quota.of(measured)?);
            Some(ValueData { key: measured.kafka_name().to_owned(), value })
        });
        EntryData { entity: entity.collect(), values: values.collect() }
    };
    let entries = table.quotas().filter(|(owner, _)| is_asked(owner)).map(entry).collect();
    describe::Response { entries: Some(entries), ..Default::default() }
}

/// Handles an `AlterClientQuotas` request.
pub(in crate::kafka) async fn change(
    client: &Client,
    _: i16,
    request: alter::Request,
) -> alter::Response {
    let mut entries = Vec::new();
    for entry in request.entries {
        let changed = change_one(client, &entry, request.validate_only).await;
        let (error_code, error_message) =
            changed.err().map_or((0, None), |(error, message)| (error.0, Some(message)));
        let entity = entry.entity.into_iter().map(|it| alter::ChangedEntity {
            entity_type: it.entity_type,
            entity_name: it.entity_name,
        });
        entries.push(alter::ChangedEntry { error_code, error_message, entity: entity.collect() });
    }
    alter::Response { entries, ..Default::default() }
}

async fn change_one(
    client: &Client,
    entry: &alter::EntryData,
    validate_only: bool,
) -> Result<(), TopicRequestError> {
    let may = client.check_cluster(Operation::AlterConfigs);
    may.map_err(|error| (error, "not allowed".to_owned()))?;
    let mut owner = QuotaOwner::default();
    for part in &entry.entity {
        let name = Some(part.entity_name.clone().unwrap_or_else(|| EACH.to_owned()));
        match part.entity_type.as_str() {
            USER => owner.user = name,
            CLIENT_ID => owner.client_id = name,
            IP => owner.ip = name,
            other => {
                let message =
                    format!("unknown quota entity type {other:?}; the types are {KINDS:?}");
                return Err((ErrorCode::INVALID_REQUEST, message));
            }
        }
    }
    let owner = owner.checked().map_err(|error| refused(&error))?;
    let access = client.broker().access();
    let mut quota = access.table().quota(&owner).copied().unwrap_or_default();
    for change in &entry.ops {
        let refuse = |why: String| (ErrorCode::INVALID_REQUEST, format!("{}: {why}", change.key));
        let measured = Measured::ALL.into_iter().find(|it| it.kafka_name() == change.key);
        let measured = measured.ok_or_else(|| {
            let names = Measured::ALL.map(Measured::kafka_name).join(", ");
            refuse(format!("unsupported quota; the supported ones are {names}"))
        })?;
        if !change.remove && !change.value.is_whole() {
            return Err(refuse("the limit must be a whole number".to_owned()));
        }
        quota.set(measured, (!change.remove).then(|| change.value.whole()));
    }
    quota.check(&owner).map_err(|error| refused(&error))?;
    if validate_only {
        return Ok(());
    }
    let set = access.set_quota(owner, quota, Instant::now() + PATIENCE).await;
    set.map_err(|error| refused(&error))
}
