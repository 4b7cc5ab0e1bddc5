//! `ottla quota`: manages the per-broker rate limits of users, client ids and IP addresses.

use super::user::user_name;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::size::Size;
use crate::cli::table::Table;
use clap::{Args, Subcommand};
use client::{Client, QuotaEntry};

/// The subcommands of `ottla quota`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// List the quotas
    #[command(visible_alias = "ls")]
    List,
    /// Set the quota of a user, client id or IP address, replacing its previous limits
    Set {
        #[command(flatten)]
        owner: QuotaEntityArgs,
        #[command(flatten)]
        limits: Limits,
    },
    /// Remove the quota of a user, client id or IP address, so that the default quota applies
    #[command(visible_alias = "rm")]
    Remove(QuotaEntityArgs),
}

/// The entity that a quota applies to.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct QuotaEntityArgs {
    /// A user name, or * as the default for users without their own quota
    #[arg(long)]
    user: Option<String>,
    /// A Kafka client id; clients choose it freely, and it is not authenticated
    #[arg(long)]
    client_id: Option<String>,
    /// A client IP address, or * as the default for addresses without their own quota
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "client_id"])]
    ip: Option<String>,
}

/// The limits of a quota, which each broker enforces separately.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct Limits {
    /// Maximum bytes produced per second
    #[arg(long, value_name = "BYTES")]
    produce: Option<u64>,
    /// Maximum bytes fetched per second
    #[arg(long, value_name = "BYTES")]
    fetch: Option<u64>,
    /// Maximum request processing time, as a percentage of one thread
    #[arg(long, value_name = "PERCENT")]
    request_percentage: Option<u64>,
    /// Maximum partitions created or deleted per second
    #[arg(long, value_name = "PARTITIONS")]
    controller_mutation_rate: Option<u64>,
    /// Maximum new connections per second from the address
    #[arg(long, value_name = "CONNECTIONS")]
    connection_creation_rate: Option<u64>,
}

/// Runs an `ottla quota` subcommand.
pub(crate) async fn run(
    command: QuotaCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        QuotaCommand::List => {
            output.result(&client.quotas().await?, |quotas| format_table(quotas))?;
        }
        QuotaCommand::Set { owner: QuotaEntityArgs { user, client_id, ip }, limits } => {
            let quota = QuotaEntry {
                user: user.map(|user| user_name(&user).to_owned()),
                client_id,
                ip,
                produce_bytes_per_second: limits.produce,
                fetch_bytes_per_second: limits.fetch,
                request_percentage: limits.request_percentage,
                controller_mutation_rate: limits.controller_mutation_rate,
                connection_creation_rate: limits.connection_creation_rate,
            };
            client.set_quota(&quota).await?;
            output.done(&quota, |quota| format_table(std::slice::from_ref(quota)))?;
        }
        QuotaCommand::Remove(QuotaEntityArgs { user, client_id, ip }) => {
            let quotas = client.quotas().await?;
            let mut quota = QuotaEntry { user, client_id, ip, ..QuotaEntry::default() };
            // A stored quota may have `User:` as part of its name.
            if !quotas.iter().any(|existing| has_same_entity(existing, &quota)) {
                quota.user = quota.user.map(|user| user_name(&user).to_owned());
            }
            if !quotas.iter().any(|existing| has_same_entity(existing, &quota)) {
                let failure = Failure::new(Exit::NotFound, "there is no such quota");
                return Err(failure.hint("`ottla quota list` shows the existing quotas"));
            }
            client.set_quota(&quota).await?;
            output.deleted(&["quota"])?;
        }
    }
    Ok(Exit::Done)
}

fn has_same_entity(left: &QuotaEntry, right: &QuotaEntry) -> bool {
    (&left.user, &left.client_id, &left.ip) == (&right.user, &right.client_id, &right.ip)
}

fn format_table(quotas: &[QuotaEntry]) -> String {
    let mut table = Table::new([
        "USER",
        "CLIENT ID",
        "ADDRESS",
        "PRODUCE",
        "FETCH",
        "REQUEST TIME",
        "MUTATIONS",
        "CONNECTIONS",
    ]);
    for quota in quotas {
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let name = |name: &Option<String>| or_dash(name.clone());
        let rate = |rate: Option<u64>| or_dash(rate.map(|bytes| format!("{}/s", Size(bytes))));
        let count = |rate: Option<u64>| or_dash(rate.map(|count| format!("{count}/s")));
        table.row([
            name(&quota.user),
            name(&quota.client_id),
            name(&quota.ip),
            rate(quota.produce_bytes_per_second),
            rate(quota.fetch_bytes_per_second),
            or_dash(quota.request_percentage.map(|percent| format!("{percent} %"))),
            count(quota.controller_mutation_rate),
            count(quota.connection_creation_rate),
        ]);
    }
    table.render()
}
