//! A producer that uses plain HTTP: it sends several records in one request and prints the offset
//! of each.
//!
//! ```sh
//! ottla demo &
//! ottla topic create orders -p 3
//! cargo run --example produce -- orders
//! ```
#![allow(clippy::print_stdout, reason = "an example prints its results")]
#![allow(clippy::indexing_slicing, reason = "indexing a missing JSON field returns null")]

use serde_json::{Value, json};
use std::error::Error;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let topic = std::env::args().nth(1).unwrap_or_else(|| "orders".to_owned());
    let server = std::env::var("OTTLA_SERVER").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());

    // A record with a key goes to the key's partition, so that ada's orders stay in order.
    let records = json!({ "records": [
        { "key": "ada", "value": { "item": "tea", "count": 2 } },
        { "key": "bob", "value": { "item": "bread", "count": 1 } },
        { "key": "ada", "value": { "item": "milk", "count": 1 }, "headers": { "source": "example" } },
    ]});

    let url = format!("http://{server}/v1/topics/{topic}/records");
    // Plain HTTP needs no root certificates, and some machines have none.
    let http = reqwest::Client::builder().tls_certs_only([]).build()?;
    let response = http.post(url).json(&records).send().await?;
    let status = response.status();
    let response: Value = response.json().await?;
    if !status.is_success() {
        // `outcome` distinguishes records that were certainly not appended from records that may
        // have been.
        return Err(format!("{status}: {} ({})", response["message"], response["outcome"]).into());
    }
    for row in response["offsets"].as_array().into_iter().flatten() {
        println!("partition {} offset {}", row["partition"], row["offset"]);
    }
    Ok(())
}
