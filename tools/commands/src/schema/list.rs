//! `ottla schema list`.

use super::registry::Registry;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use protocol::path::segment;
use server_core::security::terminal::escape_line;

/// Flags of `ottla schema list`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// List only the subjects that start with this text
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// List the soft-deleted subjects instead
    #[arg(long)]
    deleted: bool,
}

/// Prints one subject per line, in ascending order.
pub(super) async fn run(
    args: ListArgs,
    registry: &Registry,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let prefix = segment(args.prefix.as_deref().unwrap_or_default());
    let target = format!("/subjects?subjectPrefix={prefix}&deletedOnly={}", args.deleted);
    let subjects: Vec<String> = registry.get(target).await?;
    if !subjects.is_empty() || output.format() == Format::Json {
        output.result(&subjects, |all| {
            all.iter().map(|it| escape_line(it)).collect::<Vec<_>>().join("\n")
        })?;
    } else if args.deleted || args.prefix.is_some() {
        output.note("no subject matches");
    } else {
        output.note("no subjects yet; add one with `ottla schema register TOPIC-value FILE`");
    }
    Ok(Exit::Done)
}
