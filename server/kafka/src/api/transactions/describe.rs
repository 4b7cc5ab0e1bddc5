//! `DescribeTransactions` and `ListTransactions` (KIP-664). A node answers for the coordinators
//! that it leads.

use crate::errors::{self, TransactionApi};
use crate::state::Client;
use protocol::api::{TransactionState, TransactionSummary, TransactionView};
use protocol::kafka::{ErrorCode, describe_transactions, list_transactions};
use regex_lite::Regex;
use server_core::coordinator::TopicPattern;
use server_core::security::{Operation, ResourceKind};
use server_core::tasks::blocking;
use std::collections::{BTreeMap, BTreeSet};

/// The states of Kafka that no transaction has here. They are valid filters that match nothing.
const UNUSED_STATES: [&str; 2] = ["PrepareEpochFence", "Dead"];

/// Handles a `DescribeTransactions` request. An id that is repeated is described once.
pub(crate) async fn describe(
    client: &Client,
    version: i16,
    request: describe_transactions::Request,
) -> describe_transactions::Response {
    let mut response = describe_transactions::Response::default();
    let mut seen = BTreeSet::new();
    for id in request.transactional_ids.iter().filter(|id| seen.insert(id.as_str())) {
        let state = match view_of(client, version, id).await {
            Ok(view) => described(client, view),
            Err(error) => describe_transactions::TransactionState {
                error_code: error.0,
                transactional_id: id.clone(),
                ..Default::default()
            },
        };
        response.transaction_states.push(state);
    }
    response
}

async fn view_of(client: &Client, version: i16, id: &str) -> Result<TransactionView, ErrorCode> {
    let id = client.authorize_transactional_id(id, Operation::Describe)?;
    let view = client.broker().transactions().describe_local(&id).await;
    view.map_err(|failure| errors::of_transaction(&failure, TransactionApi::Describe, version))
}

/// Converts a view, and leaves out the topics that the client may not describe.
fn described(client: &Client, view: TransactionView) -> describe_transactions::TransactionState {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for entry in view.partitions {
        let index = i32::try_from(entry.partition).unwrap_or(i32::MAX);
        topics.entry(entry.topic).or_default().push(index);
    }
    let topics = topics
        .into_iter()
        .filter(|(topic, _)| client.may_describe(ResourceKind::Topic, topic))
        .map(|(topic, partitions)| describe_transactions::TopicData { topic, partitions });
    let summary = view.summary;
    describe_transactions::TransactionState {
        error_code: 0,
        transaction_state: summary.state.kafka_name().to_owned(),
        transaction_timeout_ms: i32::try_from(summary.timeout_ms).unwrap_or(i32::MAX),
        transaction_start_time_ms: summary.started_at_ms.unwrap_or(-1),
        producer_id: producer_id(&summary),
        producer_epoch: summary.producer_epoch,
        transactional_id: summary.transactional_id,
        topics: topics.collect(),
    }
}

fn producer_id(summary: &TransactionSummary) -> i64 {
    summary.producer_id.parse().unwrap_or(-1)
}

/// The filters of a `ListTransactions` request. `None` matches everything.
struct ListFilter {
    states: Option<BTreeSet<TransactionState>>,
    producer_ids: Option<BTreeSet<i64>>,
    /// The age that an active transaction must exceed.
    older_than_ms: Option<u64>,
    pattern: Option<Regex>,
}

impl ListFilter {
    fn new(request: &list_transactions::Request) -> Result<Self, ErrorCode> {
        let states = &request.state_filters;
        let ids = &request.producer_id_filters;
        let pattern = request.transactional_id_pattern.as_deref().filter(|it| !it.is_empty());
        // Ids are matched like topic names: as a whole, and with the same limits on the pattern.
        let pattern = pattern.map(|it| TopicPattern::new(it)?.to_regex()).transpose();
        Ok(Self {
            states: (!states.is_empty())
                .then(|| states.iter().filter_map(|name| state_named(name)).collect()),
            producer_ids: (!ids.is_empty()).then(|| ids.iter().copied().collect()),
            older_than_ms: u64::try_from(request.duration_filter).ok(),
            pattern: pattern.map_err(|_invalid| ErrorCode::INVALID_REGULAR_EXPRESSION)?,
        })
    }

    fn matches(&self, it: &TransactionSummary) -> bool {
        self.states.as_ref().is_none_or(|states| states.contains(&it.state))
            && self.producer_ids.as_ref().is_none_or(|ids| ids.contains(&producer_id(it)))
            && self.older_than_ms.is_none_or(|min| it.age_ms.is_some_and(|age| age > min))
            && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(&it.transactional_id))
    }
}

fn state_named(name: &str) -> Option<TransactionState> {
    TransactionState::ALL.into_iter().find(|state| state.kafka_name() == name)
}

/// Handles a `ListTransactions` request. It lists only the ids that the client may describe.
pub(crate) async fn list(
    client: &Client,
    _: i16,
    request: list_transactions::Request,
) -> list_transactions::Response {
    let summaries = match matching_summaries(client, &request).await {
        Ok(summaries) => summaries,
        Err(error) => {
            return list_transactions::Response { error_code: error.0, ..Default::default() };
        }
    };
    let states = summaries.into_iter().map(|summary| list_transactions::TransactionState {
        producer_id: producer_id(&summary),
        transaction_state: summary.state.kafka_name().to_owned(),
        transactional_id: summary.transactional_id,
    });
    let mut unknown_state_filters = request.state_filters;
    unknown_state_filters
        .retain(|name| state_named(name).is_none() && !UNUSED_STATES.contains(&name.as_str()));
    list_transactions::Response {
        unknown_state_filters,
        transaction_states: states.collect(),
        ..Default::default()
    }
}

async fn matching_summaries(
    client: &Client,
    request: &list_transactions::Request,
) -> Result<Vec<TransactionSummary>, ErrorCode> {
    let filter = ListFilter::new(request)?;
    let summaries = client.broker().transactions().list_local().await;
    let mut summaries = summaries.map_err(|failure| errors::of_transaction_list(&failure))?;
    let permissions = client.permissions();
    // Matching a pattern and the ACLs against every id of the node takes too long for an async
    // task.
    let matching = blocking(move || {
        summaries.retain(|summary| {
            let id = &summary.transactional_id;
            filter.matches(summary)
                && permissions.may(Operation::Describe, ResourceKind::TransactionalId, id)
        });
        summaries
    });
    matching.await.map_err(|_stopped| ErrorCode::COORDINATOR_NOT_AVAILABLE)
}
