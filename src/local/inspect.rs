//! `ottla inspect`: shows which node a data directory belongs to and, for each log, its end offset,
//! members and vote. Also verifies that every entry is readable.

use crate::local::offline::{DataArgs, DirectoryCopy, for_each_entry};
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::Size;
use cli::table::Table;
use commands::moves::format_ids;
use protocol::batch::RecordBatch;
use raft::{Member, read_membership, read_vote};
use serde::Serialize;
use server_core::metadata::{Identity, Image};
use std::collections::BTreeSet;
use std::io;
use storage::{EntryKind, GroupId, Log};
use uuid::Uuid;

/// Flags of `ottla inspect`.
#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    #[command(flatten)]
    data: DataArgs,
}

/// The summary of a data directory.
#[derive(Debug, Serialize)]
struct DirectoryView {
    /// The node. It and the next two ids are unknown if the state is lost.
    node: Option<u64>,
    /// The id of the data directory. A directory that is wiped gets a new id.
    disk: Option<Uuid>,
    cluster: Option<Uuid>,
    feature_level: u32,
    /// The brokers that this node last knew of.
    brokers: Vec<u64>,
    logs: Vec<LogView>,
    /// The damage to the files that all logs share.
    damage: Vec<String>,
}

/// The summary of one log in the data directory.
#[derive(Debug, Serialize)]
struct LogView {
    /// The name of the log, such as `orders-3`, `coordinator 0` or `the metadata`.
    log: String,
    group: u64,
    /// The voting members of the Raft group. `learners` lists the non-voting members.
    voters: Vec<u64>,
    learners: Vec<u64>,
    /// The term of this replica's last vote. `voted_for` is the broker that it voted for.
    voted_in: Option<u64>,
    voted_for: Option<u64>,
    /// The term and the index of the last entry.
    last_term: u64,
    last_index: u64,
    /// The offset after the last record.
    end: u64,
    size_bytes: u64,
    /// The missing parts and the read error, if the log is damaged.
    damage: Option<String>,
}

/// Runs `ottla inspect`.
pub(crate) fn run(args: &InspectArgs, output: &mut Output) -> Result<Exit, Failure> {
    let copy = args.data.open_copy(output)?;
    let bar = output.spinner("reading every log");
    let result = inspect_copy(&copy);
    bar.finish_and_clear();
    let view = result.map_err(|error| Failure::file(&args.data.dir, &error))?;
    output.result(&view, format_directory)?;
    let is_intact = view.damage.is_empty() && view.logs.iter().all(|log| log.damage.is_none());
    Ok(if is_intact { Exit::Done } else { Exit::DiskFailed })
}

fn inspect_copy(copy: &DirectoryCopy) -> io::Result<DirectoryView> {
    let identity = Identity::read(copy.store.state())?;
    if identity.is_none() && copy.store.has_state() {
        let message = "no node has initialized this directory";
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    let (image, _) = copy.readable_image();
    let groups = copy.store.groups()?;
    let logs = groups.into_iter().map(|group| inspect_log(copy, &image, group)).collect();
    Ok(DirectoryView {
        node: identity.as_ref().map(|identity| identity.node.0),
        disk: identity.as_ref().map(|identity| identity.disk),
        cluster: identity.map(|identity| identity.cluster),
        feature_level: image.software().level,
        brokers: image.brokers().map(|broker| broker.id.0).collect(),
        logs,
        damage: copy.findings.iter().map(|finding| finding.message.clone()).collect(),
    })
}

fn inspect_log(copy: &DirectoryCopy, image: &Image, group: GroupId) -> LogView {
    let mut view = LogView {
        log: image.name_of(group),
        group: group.get(),
        voters: Vec::new(),
        learners: Vec::new(),
        voted_in: None,
        voted_for: None,
        last_term: 0,
        last_index: 0,
        end: 0,
        size_bytes: 0,
        damage: None,
    };
    let error = match copy.log(group).map(|log| fill_view(&mut view, &log?)) {
        Some(Ok(())) => return view,
        Some(Err(error)) => copy.describe(&error),
        None => "its end cannot be verified".to_owned(),
    };
    let mut damage = Vec::new();
    if let Ok(salvage) = copy.store.salvage(group) {
        let last = salvage.last.map_or((0, 0), |last| (last.term.get(), last.index.get()));
        (view.last_term, view.last_index) = last.max((view.last_term, view.last_index));
        view.end = salvage.offsets.end.get();
        view.size_bytes = salvage.bytes;
        damage = salvage.gaps;
    }
    damage.push(error);
    view.damage = Some(damage.join("; "));
    view
}

fn fill_view(view: &mut LogView, log: &Log) -> io::Result<()> {
    let state = log.state();
    let last = state.last.map_or((0, 0), |last| (last.term.get(), last.index.get()));
    (view.last_term, view.last_index) = last;
    view.end = state.next_offset.get();
    view.size_bytes = log.disk_bytes()?;
    if let Some(vote) = read_vote(log)? {
        view.voted_in = Some(vote.term.get());
        view.voted_for = Some(vote.member.node.0);
    }
    let members = read_membership(log)?;
    let nodes = |members: &BTreeSet<Member>| members.iter().map(|member| member.node.0).collect();
    view.voters = nodes(&members.voters);
    view.learners = nodes(&members.learners);
    raft::check_vote(log)?;
    // Reading verifies the checksum of each entry. The record batches inside have their own
    // checksums.
    for_each_entry(log, None, |kind, payload| {
        if kind == EntryKind::Data && !protocol::batch::is_empty(&payload) {
            RecordBatch::split_stored(payload).map_err(io::Error::other)?;
        } else if storage::pack::is_pack(kind, &payload) {
            storage::pack::decode(&payload)?;
        }
        Ok(())
    })
}

fn format_directory(view: &DirectoryView) -> String {
    let headers = ["LOG", "VOTERS", "LEARNERS", "TERM", "LAST INDEX", "END", "SIZE", "STATE"];
    let mut table = Table::new(headers).right_align([3, 4, 5, 6]);
    for log in &view.logs {
        let or_dash = |brokers: &[u64]| {
            if brokers.is_empty() { "-".to_owned() } else { format_ids(brokers) }
        };
        table.row([
            log.log.clone(),
            or_dash(&log.voters),
            or_dash(&log.learners),
            log.last_term.to_string(),
            log.last_index.to_string(),
            log.end.to_string(),
            Size(log.size_bytes).to_string(),
            log.damage.clone().unwrap_or_else(|| "intact".to_owned()),
        ]);
    }
    let DirectoryView { node, disk, cluster, feature_level, brokers, .. } = view;
    let owner = match (node, cluster, disk) {
        (Some(node), Some(cluster), Some(disk)) => {
            format!("node {node} of cluster {cluster}, disk {disk}")
        }
        _ => "an unknown node".to_owned(),
    };
    let mut lines =
        vec![owner, format!("feature level {feature_level}, brokers {}", format_ids(brokers))];
    lines.extend_from_slice(&view.damage);
    format!("{}\n\n{}", lines.join("\n"), table.render())
}
