//! `ottla inspect`: whose a data directory is, and what each log in it has: ends, members, votes, and whether all of it can
//! be read.

use super::exit::Exit;
use super::failure::Failure;
use super::moves::ids;
use super::offline::{DataArgs, each_entry, image};
use super::output::Output;
use super::size::Size;
use super::table::Table;
use clap::Args;
use protocol::batch::RecordBatch;
use raft::{Member, members_in, vote_in};
use serde::Serialize;
use server::metadata::{Identity, Image};
use std::collections::BTreeSet;
use std::io;
use storage::{EntryKind, GroupId, Log, Store};
use uuid::Uuid;

/// Flags of `ottla inspect`.
#[derive(Debug, Args)]
pub(super) struct InspectArgs {
    #[command(flatten)]
    data: DataArgs,
}

/// A data directory.
#[derive(Debug, Serialize)]
struct DirectoryView {
    node: u64,
    /// Names the directory: a wiped one gets another.
    disk: Uuid,
    cluster: Uuid,
    feature_level: u32,
    /// The brokers that this node last knew of.
    brokers: Vec<u64>,
    logs: Vec<LogView>,
}

/// The summary of one log in the data directory.
#[derive(Debug, Serialize)]
struct LogView {
    /// Its name: `orders-3`, `coordinator 0`, `the metadata`.
    log: String,
    group: u64,
    /// The brokers with a vote in its group, and without.
    voters: Vec<u64>,
    learners: Vec<u64>,
    /// The term in which this replica voted last, and for which broker.
    voted_in: Option<u64>,
    voted_for: Option<u64>,
    /// The term and the index of the last entry.
    last_term: u64,
    last_index: u64,
    /// The offset after the last record.
    end: u64,
    size_bytes: u64,
    /// Why a part of it cannot be read, if one cannot.
    damage: Option<String>,
}

/// Runs `ottla inspect`.
pub(super) fn run(args: &InspectArgs, output: &mut Output) -> Result<Exit, Failure> {
    let (copy, store) = args.data.open_copy(output)?;
    let bar = output.spinner("reading every log");
    let looked = look(&store);
    bar.finish_and_clear();
    drop((store.close(), copy.close()));
    let view = looked.map_err(|error| Failure::file(&args.data.dir, &error))?;
    output.result(&view, text)?;
    let is_whole = view.logs.iter().all(|log| log.damage.is_none());
    Ok(if is_whole { Exit::Done } else { Exit::DiskFailed })
}

fn look(store: &Store) -> io::Result<DirectoryView> {
    let identity = Identity::read(store.state())?.ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidData, "no node has written here yet")
    })?;
    let image = image(store).unwrap_or_default();
    let logs = store.groups()?.into_iter().map(|group| look_at(store, &image, group)).collect();
    Ok(DirectoryView {
        node: identity.node.0,
        disk: identity.disk,
        cluster: identity.cluster,
        feature_level: image.software().level,
        brokers: image.brokers().map(|broker| broker.id.0).collect(),
        logs,
    })
}

fn look_at(store: &Store, image: &Image, group: GroupId) -> LogView {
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
    let read = store.log(group).and_then(|log| fill(&mut view, &log));
    view.damage = read.err().map(|error| error.to_string());
    view
}

fn fill(view: &mut LogView, log: &Log) -> io::Result<()> {
    let state = log.state();
    let last = state.last.map_or((0, 0), |last| (last.term.get(), last.index.get()));
    (view.last_term, view.last_index) = last;
    view.end = state.next_offset.get();
    view.size_bytes = log.disk_bytes()?;
    if let Some(vote) = vote_in(log)? {
        (view.voted_in, view.voted_for) = (Some(vote.term.get()), Some(vote.member.node.0));
    }
    let members = members_in(log)?;
    let nodes = |members: &BTreeSet<Member>| members.iter().map(|member| member.node.0).collect();
    (view.voters, view.learners) = (nodes(&members.voters), nodes(&members.learners));
    // Every entry has a checksum, and the records in it another one.
    each_entry(log, None, |kind, payload| {
        if kind == EntryKind::Data && !protocol::batch::is_empty(&payload) {
            RecordBatch::split_stored(payload).map_err(io::Error::other)?;
        }
        Ok(())
    })
}

fn text(view: &DirectoryView) -> String {
    let titles = ["LOG", "VOTERS", "LEARNERS", "TERM", "LAST ENTRY", "END", "SIZE", "STATE"];
    let mut table = Table::new(titles).numbers([3, 4, 5, 6]);
    for log in &view.logs {
        let or_dash = |brokers: &[u64]| {
            if brokers.is_empty() { "-".to_owned() } else { ids(brokers) }
        };
        table.row([
            log.log.clone(),
            or_dash(&log.voters),
            or_dash(&log.learners),
            log.last_term.to_string(),
            log.last_index.to_string(),
            log.end.to_string(),
            Size(log.size_bytes).to_string(),
            log.damage.clone().unwrap_or_else(|| "whole".to_owned()),
        ]);
    }
    let DirectoryView { node, disk, cluster, feature_level, brokers, .. } = view;
    format!(
        "node {node} of cluster {cluster}, disk {disk}\nfeature level {feature_level}, brokers {}\n\n{}",
        ids(brokers),
        table.lines()
    )
}
