//! The shortest producer, consumer and worker, with no option set. They lose nothing when nodes
//! fail or responses are lost.
//!
//! ```sh
//! seq 3 | cargo run --example minimal -- produce localhost:8080 orders
//! cargo run --example minimal -- consume localhost:8080 orders
//! ottla queue create orders-work -t orders
//! cargo run --example minimal -- work localhost:8080 orders
//! ```
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use client::queue::{Decision, Job};
use client::{Client, Consumer, Producer};
use std::error::Error;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [role, servers, topic] = arguments.as_slice() else {
        return Err("usage: minimal produce|consume|work SERVERS TOPIC".into());
    };
    let servers: Vec<String> = servers.split(',').map(str::to_owned).collect();
    match role.as_str() {
        "produce" => produce(&servers, topic).await,
        "consume" => consume(&servers, topic).await,
        "work" => work(&servers, topic).await,
        _ => Err(format!("{role:?} is not produce, consume or work").into()),
    }
}

async fn produce(servers: &[String], topic: &str) -> Result<(), Box<dyn Error>> {
    let producer = Producer::builder(servers).build()?;
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        producer.send(topic, &line, &line).await?;
    }
    Ok(producer.close().await?)
}

async fn consume(servers: &[String], topic: &str) -> Result<(), Box<dyn Error>> {
    let mut consumer = Consumer::builder(servers).group(topic).topics([topic]).build()?;
    loop {
        println!("{}", consumer.next().await?.text());
    }
}

async fn work(servers: &[String], topic: &str) -> Result<(), Box<dyn Error>> {
    let queue = Client::new(servers, Duration::from_secs(30)).queue(format!("{topic}-work"));
    let handler = async |job: Job| {
        println!("{}", job.record.text());
        Decision::Ack
    };
    queue.worker().run(handler, std::future::pending::<()>()).await?;
    Ok(())
}
