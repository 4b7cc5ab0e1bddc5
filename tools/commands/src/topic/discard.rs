//! `ottla topic discard`.

use crate::guard::YesFlag;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::position;
use client::ErrorCause;
use client::{Call, Client};
use protocol::TopicName;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Flags of `ottla topic discard`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A failed read and `ottla cluster health` name the unreadable offsets. The damaged log entries, or the whole block or
object of the tier, are discarded. This cannot be undone, so first try to restore the file. An intact offset is refused.

Examples:
  ottla topic discard orders -p 0 --offset 1000")]
pub struct DiscardArgs {
    /// The topic
    #[arg(value_parser = super::parse_name)]
    name: TopicName,
    /// The partition with the unreadable records
    #[arg(long, short, value_name = "P")]
    #[arg(value_parser = position::parse_partition, allow_negative_numbers = true)]
    partition: u32,
    /// An offset that cannot be read
    #[arg(long, short, value_name = "N", allow_negative_numbers = true)]
    offset: u64,
    /// Also discard offsets that may still exist, such as those of an archived object or a stopped
    /// broker, and abort transactions whose outcome is lost
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    sure: YesFlag,
}

#[derive(Serialize, Deserialize)]
struct Discarded {
    #[serde(flatten)]
    all: Offsets,
    offsets: Vec<Offsets>,
    notes: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Offsets {
    first_offset: u64,
    last_offset: u64,
}

/// Gives up the unreadable records around an offset.
pub(super) async fn run(
    args: DiscardArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let DiscardArgs { name, partition, offset, force, sure } = args;
    super::check_partition_exists(client, &name, partition).await?;
    let question = format!(
        "Permanently give up the unreadable records of {name} partition {partition} around offset {offset}?"
    );
    output.confirm(sure.yes, &question).await?;
    let path = format!("/v1/topics/{name}/partitions/{partition}/discard");
    let body = json!({ "offset": offset, "force": force });
    let call = Call::new(Method::POST, path).json(&body).repeatable();
    let discarded: Discarded = match output.with_spinner("discarding", client.call(&call)).await {
        Err(error) if error.error_cause() == Some(ErrorCause::NeedsForce) => {
            return Err(Failure::from(error)
                .hint("start the brokers that are down first; to force it, add --force"));
        }
        response => response?.json()?,
    };
    output.done(&discarded, |Discarded { offsets, .. }| {
        let ranges: Vec<_> =
            offsets.iter().map(|it| format!("{} to {}", it.first_offset, it.last_offset)).collect();
        if ranges.is_empty() {
            format!("{name} partition {partition}: replaced damaged entries; no offsets were lost")
        } else {
            format!("{name} partition {partition}: discarded offsets {}", ranges.join(", "))
        }
    })?;
    output.flush()?;
    for note in &discarded.notes {
        output.warn(note);
    }
    Ok(Exit::Done)
}
