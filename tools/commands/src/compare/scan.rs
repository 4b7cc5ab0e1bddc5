//! Requests the pages of a comparison.

use super::report::LogResult;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::{Call, Client};
use futures::{StreamExt, stream};
use protocol::TopicName;
use protocol::api::ComparisonPage;
use reqwest::Method;
use serde_json::json;
use server_core::fan_out::FanOut;

/// The number of logs that are compared at a time.
const LOGS_IN_FLIGHT_MAX: usize = 4;

/// Compares logs. One that the user has not named is left out if it is deleted meanwhile.
pub(super) async fn compare_logs(
    logs: Vec<String>,
    is_named: bool,
    client: &Client,
    output: &Output,
) -> Result<Vec<LogResult>, Failure> {
    let total = logs.len();
    let bar = output.spinner("comparing");
    let mut pending =
        stream::iter(logs).map(|log| compare_log(log, client)).in_order(LOGS_IN_FLIGHT_MAX);
    let mut results = Vec::new();
    while let Some(result) = pending.next().await {
        match result {
            Ok(result) => results.push(result),
            Err(failure) if is_named || failure.exit != Exit::NotFound => return Err(failure),
            Err(_) => {}
        }
        bar.set_message(format!("compared {} of {total} logs", results.len()));
    }
    bar.finish_and_clear();
    Ok(results)
}

/// Compares one log. It fails only if the log does not exist or the user lacks the permission, so
/// that one unavailable log does not hide the results of the others.
pub(super) async fn compare_log(log: String, client: &Client) -> Result<LogResult, Failure> {
    let mut body = json!({ "log": log });
    let mut result = LogResult { log, ..LogResult::default() };
    loop {
        let call = Call::new(Method::POST, "/v1/cluster/comparison").json(&body);
        let page: ComparisonPage = match client.call(&call.repeatable().forward_timeout()).await {
            Ok(response) => response.json()?,
            Err(error) if error.code() == Some(404) && TopicName::new(&result.log).is_ok() => {
                return Err(Failure::from(error).hint("to compare a whole topic, use --topic"));
            }
            Err(error @ client::Error::Refused { status: 401 | 403 | 404, .. }) => {
                return Err(error.into());
            }
            Err(error) => return Ok(LogResult { error: Some(error.to_string()), ..result }),
        };
        body = json!({ "log": result.log, "from": page.next, "until": page.until });
        let is_last = page.next.is_none();
        result.add(page);
        if is_last {
            return Ok(result);
        }
    }
}
