//! `ottla recover`: recovers from the permanent loss of a quorum.
//!
//! | what lost its quorum | procedure |
//! |---|---|
//! | partitions, while the cluster has a controller | `recover plan`, then `recover apply` |
//! | the metadata, so that there is no controller | `recover metadata` on one surviving broker's disk, then `recover plan` and `recover apply` |
//!
//! After that, or after a start from snapshots, `recover tier` resumes the use of the tier
//! location.

use super::moves::format_ids;
use super::offline::{DataArgs, load_image};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::table::Table;
use crate::cli::wait::{Wait, no_controller};
use clap::{Args, Subcommand};
use client::{Call, Client};
use protocol::api::RecoveryView;
use raft::{Member, NodeId, read_membership, take_over};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use server::broker::record_recovery;
use server::metadata::{Command, Identity, Image, METADATA_GROUP};
use server::tier::StoredPartition;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// How long a cluster without a controller gets to elect one.
const ELECTION_WAIT: Duration = Duration::from_secs(5);
/// The polling interval while waiting for a controller.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The subcommands of `ottla recover`.
#[derive(Debug, Subcommand)]
pub(crate) enum RecoverCommand {
    /// Show which partitions have no quorum without the lost brokers, and which records would
    /// survive
    Plan(LostArgs),
    /// Recover each such partition from its most up-to-date replica; records that only the lost
    /// brokers had are lost
    Apply(ApplyArgs),
    /// Recover the cluster metadata from one surviving node after its quorum is lost; the node must
    /// be stopped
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
    view: RecoveryView,
    #[serde(default)]
    stored: Vec<StoredPartition>,
}

#[derive(Debug, Serialize, Deserialize)]
struct TakenOver {
    changed: bool,
}

/// The `--lost` flag.
#[derive(Debug, Args)]
pub(crate) struct LostArgs {
    /// The brokers that are permanently lost; brokers that were already removed are included
    /// automatically
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    lost: Vec<u64>,
}

/// Flags of `ottla recover apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    lost: LostArgs,
    /// The cluster id, as shown by `ottla cluster info`; passing it confirms the data loss
    #[arg(long, value_name = "ID")]
    cluster: Uuid,
    /// Let new records take offsets that the tier location has records for; those stay in the
    /// location, and `ottla backup restore` can restore them under another name
    #[arg(long)]
    reuse_offsets: bool,
}

/// Flags of `ottla recover metadata`.
#[derive(Debug, Args)]
pub(crate) struct MetadataArgs {
    #[command(flatten)]
    data: DataArgs,
    /// The brokers that are permanently lost
    #[arg(long, value_name = "BROKERS", value_delimiter = ',', required = true)]
    lost: Vec<u64>,
    /// The cluster id, which confirms the recovery; without it, the command only shows the node's
    /// metadata state
    #[arg(long, value_name = "ID")]
    cluster: Option<Uuid>,
}

/// The state of the metadata log on one node.
#[derive(Debug, Serialize)]
struct MetadataView {
    node: u64,
    cluster: Uuid,
    /// The voters of the metadata group before the recovery.
    voters: Vec<u64>,
    /// The term of the last entry. The node with the highest term, then the highest index, is the
    /// most up to date.
    last_term: u64,
    last_index: u64,
    topics: usize,
    /// The partitions that have replicas only on the lost brokers.
    nothing_left: Vec<String>,
    /// Whether the node was made the only voter of the metadata group.
    recovered: bool,
}

/// Runs an `ottla recover` subcommand.
pub(crate) async fn run(
    command: RecoverCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        RecoverCommand::Plan(LostArgs { lost }) => {
            output.result(&plan(&lost, client, output).await?, |view| format_plan(view, false))?;
        }
        RecoverCommand::Apply(ApplyArgs { lost: LostArgs { lost }, cluster, reuse_offsets }) => {
            if let Some(failure) = await_controller(&lost, client).await? {
                return Err(failure);
            }
            let view = request(client, &lost, Some(cluster), reuse_offsets).await?;
            output.result(&view, |view| format_plan(view, true))?;
        }
        RecoverCommand::Metadata(args) => {
            let view = recover_metadata(&args)?;
            output.result(&view, |view| format_metadata(view, &args))?;
        }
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
async fn request(
    client: &Client,
    lost: &[u64],
    cluster: Option<Uuid>,
    reuse_offsets: bool,
) -> Result<Report, client::Error> {
    // A broker of an earlier release rejects the unknown field.
    let body = if reuse_offsets {
        json!({ "lost": lost, "cluster_id": cluster, "reuse_offsets": true })
    } else {
        json!({ "lost": lost, "cluster_id": cluster })
    };
    let call = Call::new(Method::POST, "/v1/cluster/recovery").json(&body).forward_timeout();
    client.call(&call).await?.json()
}

/// Requests the plan. A broker that has lost its controller can still make one, unless it has
/// restarted since.
async fn plan(lost: &[u64], client: &Client, output: &Output) -> Result<Report, Failure> {
    let Some(failure) = await_controller(lost, client).await? else {
        return Ok(request(client, lost, None, false).await?);
    };
    // Listing the topics also fails until the broker has loaded the metadata, and `send` does not
    // retry.
    let has_metadata = client.send(&Call::get("/v1/topics"), Instant::now() + ELECTION_WAIT).await;
    if has_metadata.is_err_and(|error| error.is_transient()) {
        return Err(failure);
    }
    let view = request(client, lost, None, false).await?;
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

fn format_plan(Report { view, stored }: &Report, is_applied: bool) -> String {
    let mut lines = Vec::new();
    if view.survivors.is_empty() && view.nothing_left.is_empty() {
        lines.push("every partition has a quorum".to_owned());
    }
    if !view.survivors.is_empty() {
        let headers =
            ["PARTITION", "OLD REPLICAS", "SURVIVOR", "NEW REPLICAS", "START", "COMMITTED", "END"];
        let mut table = Table::new(headers).right_align([4, 5, 6]);
        for survivor in &view.survivors {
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
        lines.push("Records after END are lost, if the lost brokers had any.".to_owned());
    }
    if !view.nothing_left.is_empty() {
        let names = view.nothing_left.join(", ");
        lines.push(format!(
            "No replica of {names} survives: delete the topic, and restore it from a backup. The disk of a lost broker \
             can be started only until `recover metadata` or `recover apply` has removed that broker."
        ));
    }
    if !stored.is_empty() {
        lines.push(format_stored(stored, is_applied));
    }
    if !is_applied && !view.survivors.is_empty() {
        lines.push(
            "To apply this plan, run ottla recover apply with --cluster and the same --lost."
                .to_owned(),
        );
    }
    lines.join("\n\n")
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

/// Reads the node's metadata log and, if `--cluster` confirms the recovery, makes the node the only
/// voter.
fn recover_metadata(args: &MetadataArgs) -> Result<MetadataView, Failure> {
    let to_failure = |error: io::Error| Failure::file(&args.data.dir, &error);
    let conflict = |message: String| Failure::new(Exit::Conflict, message);
    let store = args.data.open()?;
    let identity = Identity::read(store.state()).map_err(to_failure)?;
    let identity =
        identity.ok_or_else(|| conflict("no node has initialized this directory".to_owned()))?;
    let image = load_image(&store).map_err(to_failure)?;
    let log = store.log(METADATA_GROUP).map_err(to_failure)?;
    let voters: BTreeSet<NodeId> = read_membership(&log)
        .map_err(to_failure)?
        .voters
        .iter()
        .map(|member| member.node)
        .collect();
    let lost: BTreeSet<NodeId> = args.lost.iter().copied().map(NodeId).collect();
    if lost.contains(&identity.node) {
        return Err(conflict(format!(
            "this is the data directory of broker {}, so that broker cannot be listed in --lost",
            identity.node
        )));
    }
    let survivors: Vec<u64> = voters.difference(&lost).map(|node| node.0).collect();
    if survivors.len() > voters.len() / 2 {
        let message = format!(
            "brokers {} still form a quorum: start them, and nothing is lost",
            format_ids(&survivors)
        );
        return Err(conflict(message));
    }
    let newest = log.state().last.map_or((0, 0), |last| (last.term.get(), last.index.get()));
    let mut view = MetadataView {
        node: identity.node.0,
        cluster: identity.cluster,
        voters: voters.iter().map(|node| node.0).collect(),
        last_term: newest.0,
        last_index: newest.1,
        topics: image.topic_count(),
        nothing_left: partitions_only_on(&image, &lost),
        recovered: false,
    };
    if let Some(confirmed) = args.cluster {
        if confirmed != identity.cluster {
            return Err(conflict(format!("this is cluster {}, not {confirmed}", identity.cluster)));
        }
        let lost = lost.into_iter().collect();
        let recover = Command::Recover { lost, survivors: Vec::new() };
        let command = storage::codec::encode(&recover);
        record_recovery(&args.data.dir, &args.lost, &json!(view)).map_err(to_failure)?;
        take_over(&log, Member::initial(identity.node), vec![command]).map_err(to_failure)?;
        view.recovered = true;
    }
    drop(log);
    store.close().map_err(to_failure)?;
    Ok(view)
}

fn partitions_only_on(image: &Image, brokers: &BTreeSet<NodeId>) -> Vec<String> {
    let mut names = Vec::new();
    for (name, topic) in image.topics() {
        for (number, placement) in topic.partitions.iter().enumerate() {
            if placement.replicas.iter().all(|replica| brokers.contains(replica)) {
                names.push(format!("{name}-{number}"));
            }
        }
    }
    names
}

fn format_metadata(view: &MetadataView, args: &MetadataArgs) -> String {
    let MetadataView { node, cluster, last_term, last_index, topics, .. } = view;
    let mut summary = format!(
        "node {node} of cluster {cluster} has the metadata up to entry {last_index} of term {last_term}: {topics} topics"
    );
    if !view.nothing_left.is_empty() {
        summary = format!("{summary}\nNo replica of {} survives.", view.nothing_left.join(", "));
    }
    if view.recovered {
        return format!(
            "{summary}\nThis node is now the only metadata voter. Start it, then run `ottla recover plan` for the partitions."
        );
    }
    let lost = format_ids(&args.lost);
    format!(
        "{summary}\nAny later changes to topics and settings that only the lost brokers had will be lost, and those \
         brokers can never start again, even with intact disks. If other nodes survive, use the one with the highest term, \
         then the highest entry: a survivor with a later entry cannot rejoin.\n\
         To recover from this node: ottla recover metadata --data {} --lost {lost} --cluster {cluster}",
        args.data.dir.display()
    )
}
