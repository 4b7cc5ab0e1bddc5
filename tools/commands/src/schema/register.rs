//! `ottla schema register`.

use super::file::{NewSchema, SchemaFileArgs};
use super::registry::{Registry, code, parse_number, subject_path};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use serde::Deserialize;
use serde_json::json;

/// Flags of `ottla schema register`.
#[derive(Debug, clap::Args)]
#[command(disable_version_flag = true)]
#[command(after_help = "\
If the subject already has the schema, the command prints that version and changes nothing.
If the registry refuses the schema, the command exits with code 5.

Examples:
  ottla schema register orders-value order.avsc
  ottla schema register orders-value order.proto --reference shop/money.proto=money:2")]
pub struct RegisterArgs {
    #[command(flatten)]
    schema: SchemaFileArgs,
    /// In IMPORT mode, the id that the schema gets
    #[arg(long, value_name = "N", value_parser = parse_number)]
    id: Option<i32>,
    /// In IMPORT mode, the number that the version gets
    #[arg(long, value_name = "N", value_parser = parse_number)]
    version: Option<i32>,
}

#[derive(Deserialize)]
struct Registered {
    id: i32,
    version: i32,
}

/// Registers a schema, and prints its version and id.
pub(super) async fn run(
    args: RegisterArgs,
    registry: &Registry,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let subject = &args.schema.subject;
    let body = NewSchema { id: args.id, version: args.version, ..args.schema.read().await? };
    let result = registry.call(body.post(format!("{}/versions", subject_path(subject)))).await;
    let Registered { id, version } = result.map_err(|failure| match args.schema.type_hint() {
        Some(hint) if failure.error_code == Some(code::INVALID_SCHEMA) => failure.hint(hint),
        Some(_) | None => failure,
    })?;
    output.done(&json!({ "subject": subject, "version": version, "id": id }), |_| {
        format!("registered as version {version} of {subject}, with id {id}")
    })?;
    Ok(Exit::Done)
}
