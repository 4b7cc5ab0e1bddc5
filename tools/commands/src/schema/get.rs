//! `ottla schema get`.

use super::registry::{LATEST, Registry, parse_number, parse_subject, parse_version};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};

/// Flags of `ottla schema get`.
#[derive(Debug, clap::Args)]
#[command(disable_version_flag = true)]
pub struct GetArgs {
    /// The subject of the schema
    #[arg(required_unless_present = "id", value_parser = parse_subject)]
    subject: Option<String>,
    /// The version, which may be soft-deleted
    #[arg(long, value_name = "N", default_value = "latest", value_parser = parse_version)]
    version: i32,
    /// The id of the schema, in place of a subject
    #[arg(long, value_name = "N", conflicts_with_all = ["subject", "version"], value_parser = parse_number)]
    id: Option<i32>,
}

/// Prints the text of a schema. JSON output adds its id, type and references.
pub(super) async fn run(
    args: GetArgs,
    registry: &Registry,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let subject = args.subject.unwrap_or_default();
    let found = match (args.id, args.version) {
        (Some(id), _) => registry.by_id(id, None).await?,
        (None, LATEST) => registry.live_version(&subject, LATEST).await?,
        (None, version) => registry.any_version(&subject, version).await?,
    };
    let text = found.schema.strip_suffix('\n').unwrap_or(&found.schema);
    match output.format() {
        Format::Json => output.json(&found)?,
        Format::Text if output.is_terminal() => output.line(text)?,
        // Write the schema unescaped, so that the redirected output can be registered again.
        Format::Text => output.bytes(format!("{text}\n").as_bytes())?,
    }
    Ok(Exit::Done)
}
