//! Calls that list, describe and abort the transactions of a cluster.

use super::{Call, Client, Error};
use protocol::api::{TransactionPage, TransactionState, TransactionView};
use protocol::path::segment;
use reqwest::Method;
use std::time::Duration;

/// Selects a page of transactional ids. The default selects the first page of all ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransactionQuery {
    /// The states to list, or none for all states.
    pub states: Vec<TransactionState>,
    /// The text that the ids begin with.
    pub prefix: String,
    /// Lists only the active transactions that are at least this old.
    pub age_min: Option<Duration>,
    /// The [`next`](TransactionPage::next) of the previous page.
    pub after: Option<String>,
    /// The maximum number of ids in the page, up to 1,000.
    pub limit: Option<usize>,
}

fn transaction_path(id: &str, suffix: &str) -> Result<String, Error> {
    // URL parsers remove these path segments, even if they are percent-encoded.
    if matches!(id, "" | "." | "..") {
        return Err(Error::Invalid(format!("transactional id {id:?} cannot be part of a URL")));
    }
    Ok(format!("/v1/transactions/{}{suffix}", segment(id)))
}

impl Client {
    /// Returns one page of transactional ids, each with the state of its latest transaction.
    pub async fn transactions(&self, query: &TransactionQuery) -> Result<TransactionPage, Error> {
        let states: Vec<&str> = query.states.iter().map(|state| state.as_str()).collect();
        let parameters = [
            ("state", states.join(",")),
            ("prefix", query.prefix.clone()),
            ("min_age_ms", query.age_min.map_or_default(|it| it.as_millis().to_string())),
            ("after", query.after.clone().unwrap_or_default()),
            ("limit", query.limit.map_or_default(|limit| limit.to_string())),
        ];
        let set = parameters.iter().filter(|(_, value)| !value.is_empty());
        let pairs: Vec<String> =
            set.map(|(name, value)| format!("{name}={}", segment(value))).collect();
        let separator = if pairs.is_empty() { "" } else { "?" };
        self.call(&Call::get(format!("/v1/transactions{separator}{}", pairs.join("&"))))
            .await?
            .json()
    }

    /// Returns the latest transaction of a transactional id.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionView, Error> {
        self.call(&Call::get(transaction_path(id, "")?)).await?.json()
    }

    /// Aborts the open transaction of a transactional id. Fails if none is open.
    ///
    /// The call is not repeated after a lost response, because it could then abort the producer's
    /// next transaction.
    pub async fn abort_transaction(&self, id: &str) -> Result<TransactionView, Error> {
        self.call(&Call::new(Method::POST, transaction_path(id, "/abort")?)).await?.json()
    }

    /// Aborts the transaction with this [`started_at_ms`](protocol::api::TransactionSummary), and
    /// fails if its producer has begun another one.
    pub async fn abort_transaction_of(
        &self,
        id: &str,
        started_at_ms: i64,
    ) -> Result<TransactionView, Error> {
        let target = transaction_path(id, &format!("/abort?started_at_ms={started_at_ms}"))?;
        self.call(&Call::new(Method::POST, target)).await?.json()
    }
}
