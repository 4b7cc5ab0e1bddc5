//! `ottla recover metadata`, which works on the data directory of a stopped node.

use crate::local::offline::DataArgs;
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use commands::moves::format_ids;
use raft::NodeId;
use serde_json::{Value, json};
use server_admin::{MetadataRecovery, MetadataReport, check_rejoin, rejoin_metadata, unknown_logs};
use server_core::metadata::{Identity, identity};
use std::io;
use storage::Store;
use uuid::Uuid;

/// Flags of `ottla recover metadata`.
#[derive(Debug, Args)]
pub(crate) struct MetadataArgs {
    #[command(flatten)]
    data: DataArgs,
    /// The brokers that are permanently lost
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    lost: Vec<u64>,
    /// The other brokers whose metadata logs are damaged beyond healing; they stay in the cluster
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    damaged: Vec<u64>,
    /// Drop this node's diverged or damaged metadata, and follow the recovery with this number
    #[arg(long, value_name = "RECOVERY", conflicts_with_all = ["lost", "damaged"])]
    rejoin: Option<u64>,
    /// Delete the logs that this node has kept since a recovery lost their metadata
    #[arg(long, conflicts_with_all = ["lost", "damaged", "rejoin"])]
    delete_unknown_logs: bool,
    /// The cluster id, which confirms the change; without it, the command only shows its effects
    #[arg(long, value_name = "ID")]
    cluster: Option<Uuid>,
}

pub(super) fn run(args: &MetadataArgs, output: &mut Output) -> Result<(), Failure> {
    let conflict = |message: String| Failure::new(Exit::Conflict, message);
    let to_failure = |error: io::Error| {
        if error.kind() == io::ErrorKind::InvalidInput {
            return conflict(error.to_string());
        }
        Failure::file(&args.data.dir, &error)
    };
    let store = args.data.open()?;
    let identity = Identity::read(store.state()).map_err(to_failure)?;
    let Identity { cluster, .. } =
        identity.ok_or_else(|| conflict("no node has initialized this directory".to_owned()))?;
    let result = match (args.cluster, args.rejoin) {
        (Some(confirmed), _) if confirmed != cluster => {
            Err(conflict(format!("this is cluster {cluster}, not {confirmed}")))
        }
        (_, Some(number)) => rejoin(&store, args, number).map_err(to_failure),
        _ if args.delete_unknown_logs => delete_unknown_logs(&store, args).map_err(to_failure),
        _ => recover(&store, args).map_err(to_failure),
    };
    let closed = args.data.close(store);
    let (value, mut lines) = result?;
    closed.map_err(to_failure)?;
    if args.cluster.is_none() {
        lines.push(format!("To proceed, repeat this command with --cluster {cluster}"));
    }
    output.result(&value, |_| lines.join("\n"))?;
    Ok(())
}

/// A result as JSON and as lines of text.
type Outcome = (Value, Vec<String>);

fn recover(store: &Store, args: &MetadataArgs) -> io::Result<Outcome> {
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
    let recovery = MetadataRecovery::read(store, &nodes(&args.lost), &nodes(&args.damaged))?;
    let report =
        if args.cluster.is_some() { recovery.apply(store)? } else { recovery.report().clone() };
    let mut lines = describe_losses(&report, args);
    if let Some(number) = report.recovery {
        lines.push("This node is now the only metadata voter. Start it, then run `ottla recover plan` for the partitions, \
             and `ottla recover tier` if topics are tiered.".to_owned());
        if !args.damaged.is_empty() {
            lines.push(format!(
                "On brokers {}, run `ottla recover metadata --data DIR --rejoin {number}` before you start them.",
                format_ids(&args.damaged)
            ));
        }
    } else if !args.lost.is_empty() {
        lines.push(
            "Any later changes to topics and settings that only the lost brokers had will be lost, and those \
             brokers can never start again, even with intact disks. If other nodes survive, use the one with the highest term, \
             then the highest entry: a survivor with a later entry must drop it to rejoin."
                .to_owned(),
        );
    }
    Ok((json!(report), lines))
}

fn describe_losses(report: &MetadataReport, args: &MetadataArgs) -> Vec<String> {
    let MetadataReport { node, cluster, last_term, last_index, topics, .. } = report;
    let mut lines = vec![format!(
        "node {node} of cluster {cluster} has the metadata up to entry {last_index} of term {last_term}: {topics} topics"
    )];
    match &report.damage {
        Some(damage) if report.lost_changes.is_empty() => {
            lines.push(format!("In its log, {damage}, but no change is lost."));
        }
        Some(damage) => {
            lines.push(format!(
                "In its log, {damage}. The recovery loses, in the order of the log:"
            ));
            lines.extend(report.lost_changes.iter().map(|change| format!("  - {change}")));
            lines.push(
                "Other later changes are kept. Check the settings, users and ACLs afterwards. Copy the directory \
                 first if a damaged entry may have extended a topic's retention."
                    .to_owned(),
            );
        }
        None => {}
    }
    if !report.unknown_logs.is_empty() {
        let groups = format_ids(&report.unknown_logs);
        lines.push(format!("The logs of groups {groups} stay on this disk, numbered in the order of their creation."));
        lines.push(salvage_advice(args));
    }
    if !report.missing_logs.is_empty() {
        let names = report.missing_logs.join(", ");
        lines.push(format!("A lost change deleted or moved {names}. Without another replica, each starts empty, at offset 0."));
    }
    if !report.nothing_left.is_empty() {
        lines.push(format!("No replica of {} survives.", report.nothing_left.join(", ")));
    }
    lines.extend(report.supersedes.map(|other| {
        format!("This supersedes the recovery from node {other}. Its brokers stop, and lose their later changes when they rejoin.")
    }));
    lines.extend(report.raises_level_to.map(|level| {
        format!("The recovery raises the feature level to {level}, so every surviving broker needs this version of Ottla.")
    }));
    lines
}

fn salvage_advice(args: &MetadataArgs) -> String {
    format!(
        "To get their records back, print them with `ottla log dump --data {} --log \"group N\" --records`, \
         and produce them to a new topic.",
        args.data.dir.display()
    )
}

fn rejoin(store: &Store, args: &MetadataArgs, number: u64) -> io::Result<Outcome> {
    let mut lines = vec![
        "The changes to topics, settings and users that only this node has are lost. The logs of such topics \
         stay on this disk, and recovered.jsonl lists their groups."
            .to_owned(),
        salvage_advice(args),
    ];
    if args.cluster.is_some() {
        rejoin_metadata(store, number)?;
        lines.push("Start this node, then run `ottla recover plan` for the partitions.".to_owned());
    } else {
        check_rejoin(store, number)?;
    }
    Ok((json!({ "recovery": number, "rejoined": args.cluster.is_some() }), lines))
}

fn delete_unknown_logs(store: &Store, args: &MetadataArgs) -> io::Result<Outcome> {
    let groups = unknown_logs(store)?;
    let ids: Vec<u64> = groups.iter().map(|group| group.get()).collect();
    let lines = if ids.is_empty() {
        vec!["this node has no unknown logs".to_owned()]
    } else if args.cluster.is_some() {
        for group in groups {
            store.remove(group)?;
            identity::delete_arrival(store.state(), group)?;
        }
        vec![format!("deleted the logs of groups {}", format_ids(&ids))]
    } else {
        let groups = format_ids(&ids);
        vec![
            format!("The logs of groups {groups} may be the only copy of their records."),
            salvage_advice(args),
        ]
    };
    Ok((json!({ "unknown_logs": ids, "deleted": args.cluster.is_some() }), lines))
}
