//! A consumer that follows all partitions of a topic over plain HTTP, with one long poll per
//! partition. It survives broker failures without losing or repeating a record, because it advances
//! its position only after printing a response, and any broker can serve the next request.
//!
//! ```sh
//! cargo run --example tail -- orders
//! ```
#![allow(clippy::print_stdout, reason = "an example prints its results")]
#![allow(clippy::indexing_slicing, reason = "indexing a missing JSON field returns null")]

use serde_json::Value;
use std::error::Error;
use std::time::Duration;
use tokio::task::JoinSet;

/// The delay before trying all brokers again after none of them responded.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let topic = std::env::args().nth(1).unwrap_or_else(|| "orders".to_owned());
    let server = std::env::var("OTTLA_SERVER").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    // Plain HTTP needs no root certificates, and some machines have none.
    let http = reqwest::Client::builder().tls_certs_only([]).build()?;

    // Any broker can list all the others.
    let list: Value = http.get(format!("http://{server}/v1/brokers")).send().await?.json().await?;
    let brokers = list["brokers"].as_array().into_iter().flatten();
    let brokers: Vec<String> =
        brokers.filter_map(|broker| Some(broker["http"].as_str()?.to_owned())).collect();

    let view = http.get(format!("http://{server}/v1/topics/{topic}")).send().await?;
    let view: Value = view.error_for_status()?.json().await?;
    let partitions = view["partitions"].as_array().map_or(0, Vec::len);

    let mut tails = JoinSet::new();
    for partition in 0..partitions {
        let path = format!("/v1/topics/{topic}/partitions/{partition}/records");
        tails.spawn(follow(http.clone(), brokers.clone(), path));
    }
    tails.join_all().await;
    Ok(())
}

/// Prints the records of one partition as they arrive, indefinitely.
async fn follow(http: reqwest::Client, brokers: Vec<String>, path: String) {
    let mut next = "earliest".to_owned();
    loop {
        let mut any_responded = false;
        for broker in &brokers {
            while let Some((page, offset)) = fetch_page(&http, broker, &path, &next).await {
                for record in page["records"].as_array().into_iter().flatten() {
                    println!("{record}");
                }
                next = offset;
                any_responded = true;
            }
        }
        if !any_responded {
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }
}

/// Long-polls for records starting at `offset`. Returns the response and the next offset, or `None`
/// on failure.
async fn fetch_page(
    http: &reqwest::Client,
    broker: &str,
    path: &str,
    offset: &str,
) -> Option<(Value, String)> {
    let url = format!("http://{broker}{path}?offset={offset}&wait_ms=10000");
    let response = http.get(url).timeout(Duration::from_secs(15)).send().await.ok()?;
    let next = response.headers().get("next-offset")?.to_str().ok()?.to_owned();
    Some((response.error_for_status().ok()?.json().await.ok()?, next))
}
