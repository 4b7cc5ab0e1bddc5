//! `ottla recover`: recovers from the permanent loss of a quorum.
//!
//! | what lost its quorum | procedure |
//! |---|---|
//! | partitions, while the cluster has a controller | `recover plan`, then `recover apply` |
//! | the metadata, so that there is no controller | `recover metadata` on one surviving broker's disk, then `recover plan` and `recover apply` |
//!
//! After that, or after a start from snapshots, `recover tier` resumes the use of the tier
//! location.

mod metadata;

use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::table::Table;
use cli::wait::{Wait, no_controller};
use client::{Call, Client};
use commands::moves::format_ids;
use metadata::MetadataArgs;
use protocol::api::{RecoveryRequest, RecoveryView};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use server_admin::StoredPartition;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// How long a cluster without a controller gets to elect one.
const ELECTION_WAIT: Duration = Duration::from_secs(5);
/// The polling interval while waiting for a controller.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The consequences of recreating a coordinator.
const COORDINATOR_LOSS: &str = "Their consumer groups lose their members and committed offsets, and continue \
    from their auto.offset.reset. Their transactional ids are forgotten, and those producers must initialize again. \
    Their open transactions are aborted. A transaction that was being committed is aborted in the partitions that \
    lack its marker, so it may stay partly visible.";

/// The subcommands of `ottla recover`.
#[derive(Debug, Subcommand)]
pub(crate) enum RecoverCommand {
    /// Show which partitions have no quorum without the lost brokers and damaged replicas, and
    /// which records would survive
    Plan(ScopeArgs),
    /// Recover each such partition from its most up-to-date replica; records that only the lost
    /// brokers had are lost
    Apply(ApplyArgs),
    /// Recover the cluster metadata from one surviving node after its quorum is lost or its log is
    /// damaged; the node must be stopped
    Metadata(MetadataArgs),
    /// Resume uploads and deletions in a tier location that a lost copy of this cluster has used
    Tier(TierArgs),
    /// Let a stopped node start although damage to its journal or its sled engine may have lost the
    /// ends of its logs
    Node(super::recover_node::NodeArgs),
}

/// Flags of `ottla recover tier`.
#[derive(Debug, Args)]
pub(crate) struct TierArgs {
    /// The cluster id, as shown by `ottla cluster info`; passing it confirms that the other cluster
    /// is gone
    #[arg(long, value_name = "ID")]
    cluster: Uuid,
}

/// A recovery, with the records that only the tier location has.
#[derive(Debug, Serialize, Deserialize)]
struct Report {
    #[serde(flatten)]
    findings: RecoveryView,
    #[serde(default)]
    stored: Vec<StoredPartition>,
}

#[derive(Debug, Serialize, Deserialize)]
struct TakenOver {
    changed: bool,
}

/// The flags that select what is recovered.
#[derive(Debug, Args)]
pub(crate) struct ScopeArgs {
    /// The brokers that are permanently lost; brokers that were already removed are included
    /// automatically
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    lost: Vec<u64>,
    /// Recover only this partition, such as orders-3
    #[arg(long, value_name = "TOPIC-PARTITION", group = "only", requires = "from")]
    partition: Option<String>,
    /// Recover only this coordinator
    #[arg(long, value_name = "NUMBER", group = "only", requires = "from")]
    coordinator: Option<u32>,
    /// The broker from whose replica that partition or coordinator continues; its other replicas
    /// are deleted and copied again
    #[arg(long, value_name = "BROKER", requires = "only")]
    from: Option<u64>,
}

impl ScopeArgs {
    fn into_request(self) -> RecoveryRequest {
        let mut request = RecoveryRequest::default();
        request.lost = self.lost;
        request.partition =
            self.partition.or(self.coordinator.map(|it| format!("coordinator {it}")));
        request.from = self.from;
        request
    }
}

/// Flags of `ottla recover apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// The cluster id, as shown by `ottla cluster info`; passing it confirms the data loss
    #[arg(long, value_name = "ID")]
    cluster: Uuid,
    /// Let new records take offsets that a deleted replica or the tier location has records for;
    /// `ottla backup restore` can restore those of the location under another name
    #[arg(long)]
    reuse_offsets: bool,
    /// Recreate the coordinators that have no usable replica; their groups lose their offsets, and
    /// their unfinished transactions are aborted
    #[arg(long, conflicts_with = "partition")]
    recreate_coordinators: bool,
}

/// Runs an `ottla recover` subcommand.
pub(crate) async fn run(
    command: RecoverCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        RecoverCommand::Plan(scope) => {
            let report = plan(&scope.into_request(), client, output).await?;
            output.result(&report, |report| format_plan(report, false))?;
            if !report.findings.blocked.is_empty() {
                return Ok(Exit::Unhealthy);
            }
        }
        RecoverCommand::Apply(args) => {
            let mut request = args.scope.into_request();
            request.reuse_offsets = args.reuse_offsets;
            request.recreate_coordinators = args.recreate_coordinators;
            if let Some(failure) = await_controller(&request.lost, client).await? {
                return Err(failure);
            }
            let report = send(client, &request, Some(&args.cluster.to_string())).await?;
            output.result(&report, |report| format_plan(report, true))?;
            // `nothing_left` includes the coordinators that are lost.
            if !report.findings.blocked.is_empty() || !report.findings.nothing_left.is_empty() {
                return Ok(Exit::Unhealthy);
            }
        }
        RecoverCommand::Metadata(args) => metadata::run(&args, output)?,
        RecoverCommand::Tier(TierArgs { cluster }) => {
            let call = Call::new(Method::POST, "/v1/cluster/tier-takeover");
            let call = call.json(&json!({ "cluster_id": cluster })).repeatable();
            let taken: TakenOver =
                output.with_spinner("checking", client.call(&call)).await?.json()?;
            output.done(&taken, |taken| {
                let state = if taken.changed { "now owns" } else { "already owns" };
                format!("the cluster {state} its tier location")
            })?;
        }
        RecoverCommand::Node(args) => super::recover_node::run(&args, output)?,
    }
    Ok(Exit::Done)
}

/// Requests a recovery, or without `cluster` its plan.
async fn send(
    client: &Client,
    request: &RecoveryRequest,
    cluster: Option<&str>,
) -> Result<Report, client::Error> {
    client.call(&Client::recovery_call(request, cluster)).await?.json()
}

/// Requests the plan. A broker that has lost its controller can still make one, unless it has
/// restarted since.
async fn plan(
    request: &RecoveryRequest,
    client: &Client,
    output: &Output,
) -> Result<Report, Failure> {
    let Some(failure) = await_controller(&request.lost, client).await? else {
        return Ok(send(client, request, None).await?);
    };
    // Listing the topics also fails until the broker has loaded the metadata, and `send` does not
    // retry.
    let has_metadata = client.send(&Call::get("/v1/topics"), Instant::now() + ELECTION_WAIT).await;
    if has_metadata.is_err_and(|error| error.is_transient()) {
        return Err(failure);
    }
    let view = send(client, request, None).await?;
    let hint = failure.hint.unwrap_or_default();
    output.warn(format!("this plan cannot be applied yet: {}; {hint}", failure.message));
    Ok(view)
}

/// Waits briefly for a controller. If there is still none, returns the failure that explains how to
/// get one.
async fn await_controller(lost: &[u64], client: &Client) -> Result<Option<Failure>, Failure> {
    let deadline = Instant::now() + ELECTION_WAIT.min(client.timeout());
    let wait = Wait::begin("an election");
    loop {
        let cluster = client.cluster().await?;
        let Some(cause) = no_controller(&cluster) else { return Ok(None) };
        if Instant::now() >= deadline {
            let lost = if lost.is_empty() { "BROKERS".to_owned() } else { format_ids(lost) };
            return Ok(Some(Failure::new(Exit::Unavailable, cause).hint(format!(
                "start a majority of the brokers; if they are permanently lost, stop broker {} and run `ottla recover \
                 metadata --data DIR --lost {lost}` on its data directory first",
                cluster.node
            ))));
        }
        wait.set_cause(cause);
        sleep(POLL_INTERVAL).await;
    }
}

fn format_plan(Report { findings, stored }: &Report, is_applied: bool) -> String {
    let RecoveryView {
        lost,
        survivors,
        nothing_left,
        blocked,
        warnings,
        dropped,
        lost_coordinators,
        recreated,
        ..
    } = findings;
    let mut lines = Vec::new();
    if !survivors.is_empty() {
        let headers =
            ["PARTITION", "OLD REPLICAS", "SURVIVOR", "NEW REPLICAS", "START", "COMMITTED", "END"];
        let mut table = Table::new(headers).right_align([4, 5, 6]);
        for survivor in survivors {
            table.row([
                survivor.name.clone(),
                format_ids(&survivor.had),
                survivor.survivor.to_string(),
                format_ids(&survivor.replicas),
                survivor.log_start_offset.to_string(),
                survivor.high_watermark.to_string(),
                survivor.end_offset.to_string(),
            ]);
        }
        lines.push(table.render());
        lines.push("Records after END are lost, if other replicas had any, and new records take their offsets. All \
             replicas but the survivor are deleted.".to_owned());
    }
    lines.extend(format_list("These survivors may be incomplete:", warnings));
    let heading = if is_applied {
        "The deleted replicas may have had entries that the survivor lacks:"
    } else {
        "Other replicas may have entries that the survivor lacks. Save their records with ottla log dump; apply needs --reuse-offsets:"
    };
    lines.extend(format_list(heading, dropped));
    lines.extend(format_list(
        "These have no quorum of intact replicas, and are not recovered:",
        blocked,
    ));
    if !lost_coordinators.is_empty() {
        lines.push(format!(
            "No usable replica of {} survives. Apply with --recreate-coordinators to start them empty. {COORDINATOR_LOSS}",
            lost_coordinators.join(", ")
        ));
    }
    if !recreated.is_empty() {
        lines.push(format!("Recreated empty: {}. {COORDINATOR_LOSS}", recreated.join(", ")));
    }
    let mut partitions = nothing_left.clone();
    partitions.retain(|name| !lost_coordinators.contains(name));
    if !partitions.is_empty() {
        let names = partitions.join(", ");
        lines.push(format!(
            "No replica of {names} survives: delete the topic, and restore it from a backup. The disk of a lost broker \
             can be started only until `recover metadata` or `recover apply` has removed that broker."
        ));
    }
    if !stored.is_empty() {
        lines.push(format_stored(stored, is_applied));
    }
    if lines.is_empty() {
        lines.push("every partition has a quorum".to_owned());
    }
    lines.extend(format_removal(lost, is_applied));
    if !is_applied && !survivors.is_empty() {
        lines.push(
            "To apply this plan, run ottla recover apply with --cluster and the same flags."
                .to_owned(),
        );
    }
    lines.join("\n\n")
}

/// A recovery removes the lost brokers even if it recovers no partition.
fn format_removal(lost: &[u64], is_applied: bool) -> Option<String> {
    let action = if is_applied { "Removed" } else { "To be removed" };
    (!lost.is_empty()).then(|| {
        format!(
            "{action} from the cluster: broker {}. A removed broker cannot return with its disk or its node id.",
            format_ids(lost)
        )
    })
}

fn format_list(heading: &str, items: &[String]) -> Option<String> {
    (!items.is_empty()).then(|| format!("{heading}\n  - {}", items.join("\n  - ")))
}

fn format_stored(stored: &[StoredPartition], is_applied: bool) -> String {
    let mut table = Table::new(["PARTITION", "SURVIVOR END", "TIER END"]).right_align([1]);
    for partition in stored {
        let stored_end = partition.stored_end_offset.map(|end| end.to_string());
        table.row([
            partition.name.clone(),
            partition.survivor_end_offset.map_or_else(|| "none".to_owned(), |end| end.to_string()),
            stored_end.or_else(|| partition.error.clone()).unwrap_or_default(),
        ]);
    }
    let reuses = !is_applied && stored.iter().any(|it| it.survivor_end_offset.is_some());
    let consent = if reuses {
        " New records will reuse their offsets, so apply needs --reuse-offsets."
    } else {
        ""
    };
    format!(
        "The tier location has records that no replica has.{consent}\n\n{}\n\nAfter the recovery, find them with \
         ottla backup list LOCATION, and restore them with ottla backup restore LOCATION --snapshot NAME --topic \
         TOPIC --as NEW. Do that before you delete a topic, because its objects are deleted with it.",
        table.render()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_names_the_brokers_that_it_removes() {
        for (lost, is_applied, expected) in [
            (vec![], false, None),
            (vec![3], false, Some("To be removed from the cluster: broker 3.")),
            (vec![2, 3], true, Some("Removed from the cluster: broker 2,3.")),
        ] {
            let report = Report { findings: RecoveryView::new(lost), stored: Vec::new() };
            let text = format_plan(&report, is_applied);
            let mut paragraphs = text.split("\n\n");
            assert_eq!(paragraphs.next(), Some("every partition has a quorum"));
            let removal = paragraphs.next().and_then(|it| it.split(" A removed").next());
            assert_eq!(removal, expected);
        }
    }
}
