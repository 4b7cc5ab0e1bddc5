//! `ottla recover`: what to do when a majority is gone for good.
//!
//! | what lost its majority | command |
//! |---|---|
//! | partitions, while the cluster has a controller | `recover plan`, then `recover apply` |
//! | the metadata, so that there is no controller | `recover metadata` on the disk of one broker that is left, then those |

use super::exit::Exit;
use super::failure::Failure;
use super::moves::ids;
use super::offline::{DataArgs, image};
use super::output::Output;
use super::table::Table;
use clap::{Args, Subcommand};
use client::Client;
use protocol::api::RecoveryView;
use raft::{Member, NodeId, members_in, take_over};
use serde::Serialize;
use serde_json::json;
use server::broker::note_recovery;
use server::metadata::{Command, Identity, METADATA_GROUP};
use std::collections::BTreeSet;
use std::io;
use uuid::Uuid;

/// What lost its majority.
#[derive(Debug, Subcommand)]
pub(super) enum RecoverCommand {
    /// Show which partitions lost their majority with some brokers, and what would be kept of them
    Plan(LostArgs),
    /// Have the replica that has most go on in each of them; what only the lost brokers had is lost
    Apply(ApplyArgs),
    /// Have one node go on with the cluster's metadata, whose majority is lost; the node must not run
    Metadata(MetadataArgs),
}

/// The brokers that never come back.
#[derive(Debug, Args)]
pub(super) struct LostArgs {
    /// The brokers that are gone for good; those that were removed already count too
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    lost: Vec<u64>,
}

/// Flags of `ottla recover apply`.
#[derive(Debug, Args)]
pub(super) struct ApplyArgs {
    #[command(flatten)]
    lost: LostArgs,
    /// The identity of the cluster, as `ottla cluster info` shows it: it confirms what is lost
    #[arg(long, value_name = "ID")]
    cluster: Uuid,
}

/// Flags of `ottla recover metadata`.
#[derive(Debug, Args)]
pub(super) struct MetadataArgs {
    #[command(flatten)]
    data: DataArgs,
    /// The brokers that are gone for good
    #[arg(long, value_name = "BROKERS", value_delimiter = ',', required = true)]
    lost: Vec<u64>,
    /// The identity of the cluster, which confirms it; without it this only says what the node has
    #[arg(long, value_name = "ID")]
    cluster: Option<Uuid>,
}

/// What a node has of the metadata.
#[derive(Debug, Serialize)]
struct MetadataView {
    node: u64,
    cluster: Uuid,
    /// Who votes on the metadata now.
    voters: Vec<u64>,
    /// The term and the index of the last entry: of several nodes the one with the highest has most.
    last_term: u64,
    last_index: u64,
    topics: usize,
    /// Whether the node goes on alone with that.
    recovered: bool,
}

/// Runs one of them.
pub(super) async fn run(
    command: RecoverCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        RecoverCommand::Plan(LostArgs { lost }) => {
            output.result(&client.recover(&lost, None).await?, |view| plan(view, false))?;
        }
        RecoverCommand::Apply(ApplyArgs { lost: LostArgs { lost }, cluster }) => {
            let view = client.recover(&lost, Some(&cluster.to_string())).await?;
            output.result(&view, |view| plan(view, true))?;
        }
        RecoverCommand::Metadata(args) => {
            let view = recover_metadata(&args)?;
            output.result(&view, |view| metadata(view, &args))?;
        }
    }
    Ok(Exit::Done)
}

fn plan(view: &RecoveryView, is_done: bool) -> String {
    let mut lines = Vec::new();
    if view.survivors.is_empty() && view.nothing_left.is_empty() {
        lines.push("every partition has its majority".to_owned());
    }
    if !view.survivors.is_empty() {
        let titles = ["PARTITION", "HAD", "GOES ON", "REPLICAS", "START", "COMMITTED", "END"];
        let mut table = Table::new(titles).numbers([4, 5, 6]);
        for survivor in &view.survivors {
            table.row([
                survivor.name.clone(),
                ids(&survivor.had),
                survivor.survivor.to_string(),
                ids(&survivor.replicas),
                survivor.log_start_offset.to_string(),
                survivor.high_watermark.to_string(),
                survivor.end_offset.to_string(),
            ]);
        }
        lines.push(table.lines());
        lines.push("Records after END are lost, if the lost brokers had any.".to_owned());
    }
    if !view.nothing_left.is_empty() {
        let names = view.nothing_left.join(", ");
        lines.push(format!(
            "No replica is left of {names}: delete the topic, or bring a disk back."
        ));
    }
    if !is_done && !view.survivors.is_empty() {
        lines.push("To do it: ottla recover apply, with --cluster and the same --lost.".to_owned());
    }
    lines.join("\n\n")
}

/// Looks what a node has, and has it go on alone if that was confirmed.
fn recover_metadata(args: &MetadataArgs) -> Result<MetadataView, Failure> {
    let failed = |error: io::Error| Failure::file(&args.data.dir, &error);
    let refuse = |message: String| Failure::new(Exit::Conflict, message);
    let store = args.data.open()?;
    let identity = Identity::read(store.state()).map_err(failed)?;
    let identity = identity.ok_or_else(|| refuse("no node has written here yet".to_owned()))?;
    let image = image(&store).map_err(failed)?;
    let log = store.log(METADATA_GROUP).map_err(failed)?;
    let voters: BTreeSet<NodeId> =
        members_in(&log).map_err(failed)?.voters.iter().map(|member| member.node).collect();
    let lost: BTreeSet<NodeId> = args.lost.iter().copied().map(NodeId).collect();
    if lost.contains(&identity.node) {
        return Err(refuse(format!(
            "this is the disk of broker {}, so it is not lost",
            identity.node
        )));
    }
    let left: Vec<u64> = voters.difference(&lost).map(|node| node.0).collect();
    if left.len() > voters.len() / 2 {
        let message =
            format!("brokers {} are a majority: start them, and nothing is lost", ids(&left));
        return Err(refuse(message));
    }
    let newest = log.state().last.map_or((0, 0), |last| (last.term.get(), last.index.get()));
    let mut view = MetadataView {
        node: identity.node.0,
        cluster: identity.cluster,
        voters: voters.iter().map(|node| node.0).collect(),
        last_term: newest.0,
        last_index: newest.1,
        topics: image.topic_count(),
        recovered: false,
    };
    if let Some(confirmed) = args.cluster {
        if confirmed != identity.cluster {
            return Err(refuse(format!("this is cluster {}, not {confirmed}", identity.cluster)));
        }
        let lost = lost.into_iter().collect();
        let struck_out = Command::Recover { lost, survivors: Vec::new() };
        let command = storage::codec::encode(&struck_out);
        note_recovery(&args.data.dir, &args.lost, &json!(view)).map_err(failed)?;
        take_over(&log, Member::founder(identity.node), vec![command]).map_err(failed)?;
        view.recovered = true;
    }
    drop(log);
    store.close().map_err(failed)?;
    Ok(view)
}

fn metadata(view: &MetadataView, args: &MetadataArgs) -> String {
    let MetadataView { node, cluster, last_term, last_index, topics, .. } = view;
    let has = format!(
        "node {node} of cluster {cluster} has the metadata up to entry {last_index} of term {last_term}: {topics} topics"
    );
    if view.recovered {
        return format!(
            "{has}\nIt goes on alone with that. Start it; then see `ottla recover plan` for the partitions."
        );
    }
    let lost = ids(&args.lost);
    format!(
        "{has}\nLater changes of topics and settings are lost, if the lost brokers had any. If other nodes are left, compare: \
         the one with the highest term, then the highest entry, has most.\n\
         To have this node go on: ottla recover metadata --data {} --lost {lost} --cluster {cluster}",
        args.data.dir.display()
    )
}
