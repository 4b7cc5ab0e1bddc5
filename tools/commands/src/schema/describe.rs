//! `ottla schema describe`.

use super::registry::{
    RegisteredSchema, Registry, SchemaReference, SchemaType, parse_subject, subject_path,
};
use super::settings::{COMPATIBILITY, MODE};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::table::Table;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use server_core::fan_out::FanOut;
use std::collections::BTreeSet;

/// The maximum number of versions that are read at the same time.
const REQUESTS_MAX: usize = 8;

/// Flags of `ottla schema describe`.
#[derive(Debug, clap::Args)]
pub struct DescribeArgs {
    /// The subject to describe
    #[arg(value_parser = parse_subject)]
    subject: String,
}

#[derive(Serialize)]
struct Description<'a> {
    subject: &'a str,
    compatibility: &'a str,
    mode: &'a str,
    versions: Vec<VersionRow>,
}

#[derive(Serialize)]
struct VersionRow {
    version: i32,
    id: i32,
    #[serde(rename = "type")]
    schema_type: SchemaType,
    deleted: bool,
    references: Vec<SchemaReference>,
}

/// Prints the settings of a subject and its versions, including the soft-deleted ones.
pub(super) async fn run(
    args: DescribeArgs,
    registry: &Registry,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let subject = args.subject.as_str();
    let versions = read_versions(registry, subject).await?;
    let level = COMPATIBILITY.read(registry, Some(subject)).await?;
    let mode = MODE.read(registry, Some(subject)).await?;
    let description =
        Description { subject, compatibility: &level.value, mode: &mode.value, versions };
    output.result(&description, |description| {
        let table = versions_table(&description.versions);
        format!(
            "subject        {subject}\ncompatibility  {level}\nmode           {mode}\n\n{table}"
        )
    })?;
    Ok(Exit::Done)
}

async fn read_versions(registry: &Registry, subject: &str) -> Result<Vec<VersionRow>, Failure> {
    let path = subject_path(subject);
    let all: Vec<i32> = registry.get(format!("{path}/versions?deleted=true")).await?;
    let deleted: BTreeSet<i32> = registry.get(format!("{path}/versions?deletedOnly=true")).await?;
    let rows = stream::iter(all).map(|version| {
        let deleted = deleted.contains(&version);
        async move {
            let RegisteredSchema { id, schema_type, references, .. } =
                registry.any_version(subject, version).await?;
            Ok(VersionRow { version, id, schema_type, deleted, references })
        }
    });
    rows.in_order(REQUESTS_MAX).try_collect().await
}

fn versions_table(versions: &[VersionRow]) -> String {
    let mut table =
        Table::new(["VERSION", "ID", "TYPE", "STATE", "REFERENCES"]).right_align([0, 1]);
    for row in versions {
        let references: Vec<String> = row
            .references
            .iter()
            .map(|reference| {
                format!("{}={}:{}", reference.name, reference.subject, reference.version)
            })
            .collect();
        table.row([
            row.version.to_string(),
            row.id.to_string(),
            row.schema_type.format().name().to_owned(),
            if row.deleted { "deleted" } else { "live" }.to_owned(),
            if references.is_empty() { "-".to_owned() } else { references.join(",") },
        ]);
    }
    table.render()
}
