//! `ottla schema delete`.

use super::registry::{
    Registry, code, parse_number, parse_subject, subject_path, tolerate, version_path,
};
use crate::guard::YesFlag;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::Call;
use reqwest::Method;
use serde_json::json;

/// Flags of `ottla schema delete`.
#[derive(Debug, clap::Args)]
#[command(disable_version_flag = true)]
#[command(after_help = "\
By default the deletion is soft: new schemas are no longer compared with the deleted versions, but
their ids still decode records.")]
pub struct DeleteArgs {
    /// The subject to delete
    #[arg(value_parser = parse_subject)]
    subject: String,
    /// Delete only this version
    #[arg(long, value_name = "N", value_parser = parse_number)]
    version: Option<i32>,
    /// Also remove the schemas; their records cannot be decoded unless another version has the same
    /// id
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    sure: YesFlag,
}

/// Deletes a subject or a version.
pub(super) async fn run(
    args: DeleteArgs,
    registry: &Registry,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let DeleteArgs { subject, version, permanent, sure } = &args;
    let part = version.map_or_else(|| "all versions".to_owned(), |it| format!("version {it}"));
    let what = format!("{part} of {subject}{}", if *permanent { " permanently" } else { "" });
    let risk = if *permanent { " Existing records may become unreadable." } else { "" };
    output.confirm(sure.yes, &format!("Delete {what}?{risk}")).await?;
    // Soft-delete first, because the registry requires that before a permanent deletion.
    let mut deleted = args.delete(registry, "").await;
    if *permanent {
        tolerate(&[code::SUBJECT_DELETED, code::VERSION_DELETED], deleted)?;
        deleted = args.delete(registry, "?permanent=true").await.map_err(|failure| {
            failure.hint("the soft deletion is in effect; repeat the command to make it permanent")
        });
    }
    let result = json!({ "subject": subject, "deleted": deleted?, "permanent": permanent });
    output.done(&result, |_| format!("deleted {what}"))?;
    Ok(Exit::Done)
}

impl DeleteArgs {
    /// Sends one deletion, and returns the numbers of the deleted versions.
    async fn delete(&self, registry: &Registry, query: &str) -> Result<Vec<i32>, Failure> {
        let call = |path: String| Call::new(Method::DELETE, path + query);
        match self.version {
            Some(version) => {
                Ok(vec![registry.call(call(version_path(&self.subject, version))).await?])
            }
            None => registry.call(call(subject_path(&self.subject))).await,
        }
    }
}
