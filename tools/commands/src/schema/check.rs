//! `ottla schema check`.

use super::file::{NewSchema, SchemaFileArgs};
use super::registry::{LATEST, Registry, code, subject_path, tolerate};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use serde::Deserialize;
use serde_json::json;
use server_core::security::terminal::escape_line;

/// Flags of `ottla schema check`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exits with code 0 if `ottla schema register` would accept the schema, with 5 if it would refuse it,
and with 6 if the cluster is unavailable. The check needs only the permission Describe.

Examples:
  ottla schema check orders-value order.avsc
  git show main:order.proto | ottla schema check orders-value - --type protobuf")]
pub struct CheckArgs {
    #[command(flatten)]
    schema: SchemaFileArgs,
}

#[derive(Deserialize)]
struct Verdict {
    /// The reasons why the schema would be refused.
    messages: Vec<String>,
}

/// Prints whether a registration would succeed, and the reasons if it would not.
pub(super) async fn run(
    args: CheckArgs,
    registry: &Registry,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let subject = &args.schema.subject;
    let reasons = match find_reasons(registry, subject, &args.schema.read().await?).await {
        Err(failure) if failure.error_code == Some(code::INVALID_SCHEMA) => {
            if let Some(hint) = args.schema.type_hint() {
                output.note(format!("note: {hint}"));
            }
            vec![failure.message]
        }
        result => result?,
    };
    let verdict = json!({ "subject": subject, "accepted": reasons.is_empty(), "reasons": reasons });
    if !reasons.is_empty() {
        let lines: Vec<_> = reasons.iter().map(|reason| escape_line(reason)).collect();
        let printed = output.result(&verdict, |_| {
            format!("{subject} would refuse the schema:\n  {}", lines.join("\n  "))
        });
        // A closed pipe ends other commands with code 0, which would read as an acceptance here.
        drop(printed);
        return Err(Failure::new(Exit::Conflict, ""));
    }
    // A subject without versions accepts every schema, so add a note in case it is misspelled.
    if tolerate(&[code::NO_SUBJECT], registry.live_version(subject, LATEST).await)?.is_none() {
        output.note(format!("note: {subject} has no version to compare the schema with"));
    }
    output.done(&verdict, |_| format!("{subject} would accept the schema"))?;
    Ok(Exit::Done)
}

async fn find_reasons(
    registry: &Registry,
    subject: &str,
    body: &NewSchema<'_>,
) -> Result<Vec<String>, Failure> {
    let target =
        format!("/compatibility{}/versions?verbose=true&dryRun=true", subject_path(subject));
    let Verdict { messages } = registry.call(body.post(target)).await?;
    Ok(messages)
}
