//! The next removals in `ottla topic describe`, and `ottla topic release`.

use crate::guard::YesFlag;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{Size, pluralize};
use cli::table::Table;
use client::{Call, Client};
use protocol::api::{MirrorSide, PartitionRetention, TopicRetention};
use protocol::{TopicName, timestamp};
use reqwest::Method;
use uuid::Uuid;

/// Flags of `ottla topic release`.
#[derive(Debug, clap::Args)]
pub struct ReleaseArgs {
    /// The topic that a mirror holds
    #[arg(value_parser = super::parse_name)]
    name: TopicName,
    /// The id of the mirror's other cluster, as `ottla topic describe` shows it
    cluster: Uuid,
    #[command(flatten)]
    sure: YesFlag,
}

/// Deletes the hold of a mirror.
pub(super) async fn release(
    args: ReleaseArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let ReleaseArgs { name, cluster, sure } = args;
    let question = format!("Let retention remove the records of {name} that this mirror holds?");
    output.confirm(sure.yes, &question).await?;
    client.call(&Call::new(Method::DELETE, format!("/v1/topics/{name}/holds/{cluster}"))).await?;
    let result = serde_json::json!({ "topic": name, "released": cluster });
    output.done(&result, |_| format!("the mirror of cluster {cluster} no longer holds {name}"))?;
    Ok(Exit::Done)
}

/// Returns the next removals from a topic, or `None` if the cluster does not report them.
pub(super) async fn read(client: &Client, name: &TopicName) -> Option<TopicRetention> {
    client.call(&Call::get(format!("/v1/topics/{name}/retention"))).await.ok()?.json().ok()
}

/// Formats the partitions that have a removal ahead or records that are held.
pub(super) fn removals_table(retention: &TopicRetention) -> Option<String> {
    let is_shown = |it: &&PartitionRetention| it.next_start_offset.is_some() || it.holder.is_some();
    let mut rows = retention.partitions.iter().filter(is_shown).peekable();
    rows.peek()?;
    let headers = ["PARTITION", "NEXT START", "DUE", "HELD", "HELD FOR"];
    let mut table = Table::new(headers).right_align([0, 1, 3]);
    for row in rows {
        let expiry = row.expires_in_days.map(|days| pluralize(days, "more idle day"));
        let expiry = expiry.map_or_default(|days| format!(", for {days}"));
        let cells = [
            Some(row.partition.to_string()),
            row.next_start_offset.map(|offset| offset.to_string()),
            row.next_removal_ms.map(timestamp::to_text),
            row.holder.as_ref().map(|_| Size(row.held_bytes).to_string()),
            row.holder.as_ref().map(|holder| format!("{holder}{expiry}")),
        ];
        table.row(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
    }
    Some(table.render())
}

/// Formats the holds of mirrors.
pub(super) fn mirrors_table(retention: &TopicRetention) -> Option<String> {
    let mut table = Table::new(["MIRROR", "CLUSTER", "HOLD RENEWED"]);
    for hold in &retention.mirrors {
        let direction = match hold.side {
            MirrorSide::Source => "into",
            MirrorSide::Target => "from",
        };
        let renewed = timestamp::to_text(hold.renewed_ms);
        table.row([direction.to_owned(), hold.cluster_id.to_string(), renewed]);
    }
    (!retention.mirrors.is_empty()).then(|| table.render())
}
