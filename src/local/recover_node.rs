//! `ottla recover node`: lets a node start although damage to its journal, or to the database of
//! the sled engine, may have lost the ends of its logs.

use crate::local::offline::{DataArgs, DirectoryCopy};
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::table::Table;
use serde::Serialize;
use server_core::metadata::{Identity, METADATA_GROUP};
use std::io;
use uuid::Uuid;

/// Flags of `ottla recover node`.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    data: DataArgs,
    /// The cluster id, which confirms the loss; without it, the command only shows what is left
    #[arg(long, value_name = "ID")]
    cluster: Option<Uuid>,
}

#[derive(Debug, Serialize)]
struct NodeView {
    node: u64,
    cluster: Uuid,
    /// The damage that keeps the node from starting.
    damage: Vec<String>,
    has_other_brokers: bool,
    logs: Vec<LogView>,
    /// Whether the loss was accepted.
    recovered: bool,
}

#[derive(Debug, Serialize)]
struct LogView {
    log: String,
    /// The offset from which acknowledged records may be missing.
    end: u64,
    /// The metadata and the coordinators store commands, which have no offsets.
    #[serde(skip)]
    has_offsets: bool,
    missing: Vec<String>,
}

/// Runs `ottla recover node`.
pub(crate) fn run(args: &NodeArgs, output: &mut Output) -> Result<(), Failure> {
    let to_failure = |error: io::Error| Failure::file(&args.data.dir, &error);
    let copy = args.data.open_copy(output)?;
    let Some(identity) = Identity::read(copy.store.state()).map_err(to_failure)? else {
        let failure = Failure::new(Exit::Conflict, "a node cannot continue without its state");
        return Err(
            failure.hint("keep the directory; `ottla log dump --records` prints its records")
        );
    };
    let mut view = describe(&copy, &identity).map_err(to_failure)?;
    drop(copy);
    if let Some(confirmed) = args.cluster {
        if confirmed != identity.cluster {
            let message = format!("this is cluster {}, not {confirmed}", identity.cluster);
            return Err(Failure::new(Exit::Conflict, message));
        }
        if !view.damage.is_empty() {
            args.data.close(args.data.open_accepting_loss()?).map_err(to_failure)?;
            view.recovered = true;
        }
    }
    Ok(output.result(&view, format_node)?)
}

fn describe(copy: &DirectoryCopy, identity: &Identity) -> io::Result<NodeView> {
    let (image, _) = copy.readable_image();
    let mut logs = Vec::new();
    for group in copy.store.groups()? {
        let salvage = copy.store.salvage(group)?;
        let end = salvage.offsets.end.get();
        let has_offsets = group != METADATA_GROUP && !image.is_coordinator(group);
        logs.push(LogView { log: image.name_of(group), end, has_offsets, missing: salvage.gaps });
    }
    Ok(NodeView {
        node: identity.node.0,
        cluster: identity.cluster,
        damage: copy.losses(),
        has_other_brokers: identity.founders != [identity.node] || image.brokers().count() > 1,
        logs,
        recovered: false,
    })
}

fn format_node(view: &NodeView) -> String {
    let NodeView { node, cluster, .. } = view;
    if view.damage.is_empty() {
        return format!("node {node} does not need this recovery; `ottla inspect` checks its logs");
    }
    let mut table = Table::new(["LOG", "END", "KNOWN LOSS"]).right_align([1]);
    for log in &view.logs {
        let end = if log.has_offsets { log.end.to_string() } else { "-".to_owned() };
        table.row([log.log.clone(), end, log.missing.join(", ")]);
    }
    let next = if view.recovered {
        format!("The loss is accepted. Start node {node}; it reports any log that needs more.")
    } else if view.has_other_brokers {
        format!(
            "Nothing was changed. If the other brokers form a quorum, use `ottla broker replace \
             {node}`, which loses no replicated record. Otherwise, accept the loss with --cluster \
             {cluster}."
        )
    } else {
        format!("Nothing was changed. Accept the loss with --cluster {cluster}.")
    };
    format!(
        "{}\n\n{}\n\nAcknowledged records from each END on may be lost, and new records may reuse \
         their offsets. The latest offset commits and metadata changes may be lost too.\n{next}",
        view.damage.join("\n"),
        table.render()
    )
}
