//! `ottla mirror status`: the state and the lag of each topic that is mirrored into a cluster.

use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::Count;
use cli::table::Table;
use client::Client;
use copy::{TopicPattern, mirror};
use protocol::api::MirrorView;
use server_core::security::terminal::escape_line;

/// Flags of `ottla mirror status`.
#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    /// Show only the topics whose entire name matches
    #[arg(long, value_name = "REGEX", value_parser = TopicPattern::parse)]
    topics: Option<TopicPattern>,
}

/// Prints the status.
pub(super) async fn run(
    args: &StatusArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    output.result(&mirror::status(client, args.topics.as_ref()).await?, |views| {
        format_table(views)
    })?;
    Ok(Exit::Done)
}

/// Formats the status as a table, followed by any errors.
fn format_table(views: &[MirrorView]) -> String {
    if views.is_empty() {
        return "no topic is mirrored into this cluster".to_owned();
    }
    let headers = ["TOPIC", "STATE", "LAG", "LAG TIME", "OFFSETS LAG", "MISSED"];
    let mut table = Table::new(headers).right_align([2, 3, 4, 5]);
    let seconds = |seconds: Option<f64>| seconds.map_or("-".to_owned(), |it| format!("{it:.1} s"));
    for view in views {
        table.row([
            view.topic.clone(),
            view.state.clone(),
            view.lag_records.map_or("-".to_owned(), |records| Count(records).to_string()),
            seconds(view.lag_seconds),
            seconds(view.offsets_lag_seconds),
            Count(view.missed_records).to_string(),
        ]);
    }
    let errors = views
        .iter()
        .filter_map(|it| Some(format!("{}: {}", it.topic, escape_line(it.error.as_ref()?))));
    [table.render()].into_iter().chain(errors).collect::<Vec<_>>().join("\n")
}
