//! `ottla schema`: manages the built-in schema registry.

mod check;
mod delete;
mod describe;
mod file;
mod get;
mod list;
pub mod load;
mod register;
pub mod registry;
mod settings;

use clap::Subcommand;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::Client;
use registry::Registry;
use server_core::tasks::boxed;

/// The subcommands of `ottla schema`.
#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// List the subjects
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Show a subject's versions, compatibility level and mode
    #[command(alias = "info")]
    Describe(describe::DescribeArgs),
    /// Print the text of a schema
    Get(get::GetArgs),
    /// Add a schema to a subject as its next version
    #[command(alias = "create")]
    Register(register::RegisterArgs),
    /// Check whether a subject would accept a schema, without registering it
    #[command(alias = "check-compatibility")]
    Check(check::CheckArgs),
    /// Delete a subject or one of its versions
    #[command(visible_alias = "rm")]
    Delete(delete::DeleteArgs),
    /// Show or change the compatibility level of a subject or of the registry
    #[command(alias = "compatibility-level")]
    Compatibility(settings::CompatibilityArgs),
    /// Show or change whether a subject or the registry accepts changes and imports
    Mode(settings::ModeArgs),
}

/// Runs an `ottla schema` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: SchemaCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let registry = &Registry::new(client);
    match command {
        SchemaCommand::List(args) => list::run(args, registry, output).await,
        SchemaCommand::Describe(args) => describe::run(args, registry, output).await,
        SchemaCommand::Get(args) => get::run(args, registry, output).await,
        SchemaCommand::Register(args) => register::run(args, registry, output).await,
        SchemaCommand::Check(args) => check::run(args, registry, output).await,
        SchemaCommand::Delete(args) => delete::run(args, registry, output).await,
        SchemaCommand::Compatibility(args) => settings::compatibility(args, registry, output).await,
        SchemaCommand::Mode(args) => settings::mode(args, registry, output).await,
    }
}
