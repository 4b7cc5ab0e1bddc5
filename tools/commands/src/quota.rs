//! `ottla quota`: manages the per-broker rate limits of users, client ids and IP addresses.

use super::user::user_name;
use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{self, Size};
use cli::table::Table;
use client::{Call, Client, QuotaEntry};
use protocol::api::QuotaLimit;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use server_core::tasks::boxed;
use std::net::IpAddr;

/// The subcommands of `ottla quota`.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// List the quotas
    #[command(visible_alias = "ls", alias = "describe")]
    List,
    /// Set limits of a user, client id or IP address, and keep its other limits
    #[command(after_help = "\
Examples:
  ottla quota set --user loader --produce 10MB   limit writes to 10,000,000 bytes per second
  ottla quota set --user loader --fetch 64MiB    also limit reads
  ottla quota set --user loader --produce none   remove only the limit on writes")]
    Set {
        #[command(flatten)]
        owner: QuotaEntityArgs,
        #[command(flatten)]
        limits: Limits,
        /// Remove the limits that are not given, instead of keeping them
        #[arg(long)]
        replace: bool,
    },
    /// Remove the quota of a user, client id or IP address, so that the default quota applies
    #[command(visible_alias = "rm", alias = "delete")]
    Remove(QuotaEntityArgs),
}

/// The entity that a quota applies to.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct QuotaEntityArgs {
    /// A user name, or * as the default for users without their own quota
    #[arg(long)]
    user: Option<String>,
    /// A Kafka client id; clients choose it freely, and it is not authenticated
    #[arg(long)]
    client_id: Option<String>,
    /// A client IP address, or * as the default for addresses without their own quota
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "client_id"])]
    #[arg(value_parser = parse_ip)]
    ip: Option<String>,
}

/// Parses `*` or an IP address, and returns it in the canonical form in which quotas are stored.
fn parse_ip(text: &str) -> Result<String, String> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_canonical().to_string()),
        Err(_) if text == "*" => Ok(text.to_owned()),
        Err(_) => Err(format!("{text:?} is neither an IP address nor *")),
    }
}

/// The limits of a quota, which each broker enforces separately.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct Limits {
    /// Maximum bytes produced per second, such as 10MB, or none
    #[arg(long, value_name = "BYTES", value_parser = parse_byte_rate)]
    produce: Option<Limit>,
    /// Maximum bytes fetched per second, such as 10MB, or none
    #[arg(long, value_name = "BYTES", value_parser = parse_byte_rate)]
    fetch: Option<Limit>,
    /// Maximum request processing time, as a percentage of one thread, or none
    #[arg(long, value_name = "PERCENT", value_parser = parse_count)]
    request_percentage: Option<Limit>,
    /// Maximum partitions created or deleted per second, or none
    #[arg(long, value_name = "PARTITIONS", value_parser = parse_count)]
    controller_mutation_rate: Option<Limit>,
    /// Maximum new connections per second from the address, or none
    #[arg(long, value_name = "CONNECTIONS", value_parser = parse_count)]
    connection_creation_rate: Option<Limit>,
}

impl Limits {
    /// Returns the body of a request that changes the given limits of `owner`.
    fn request(&self, owner: &QuotaEntry) -> Value {
        let owner = [
            ("user", json!(owner.user)),
            ("client_id", json!(owner.client_id)),
            ("ip", json!(owner.ip)),
        ];
        let mut body = Vec::from(owner);
        for (field, limit) in [
            ("produce_bytes_per_second", self.produce),
            ("fetch_bytes_per_second", self.fetch),
            ("request_percentage", self.request_percentage),
            ("controller_mutation_rate", self.controller_mutation_rate),
            ("connection_creation_rate", self.connection_creation_rate),
        ] {
            match limit {
                Some(Limit::Set(new)) => body.push((field, json!(new))),
                Some(Limit::Remove) => body.push((field, Value::Null)),
                None => {}
            }
        }
        Value::from_iter(body)
    }
}

#[derive(Deserialize)]
struct Quotas {
    quotas: Vec<QuotaEntry>,
}

/// A change to one limit of a quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Limit {
    Set(QuotaLimit),
    Remove,
}

/// Parses `none`, or a number of bytes with an optional unit and an optional `/s`.
fn parse_byte_rate(text: &str) -> Result<Limit, String> {
    match text {
        "none" => Ok(Limit::Remove),
        _ => size::parse_bytes(text.strip_suffix("/s").unwrap_or(text))
            .map(|bytes: u64| Limit::Set(bytes.into()))
            .map_err(|error| error.to_string()),
    }
}

/// Parses `none`, or a number.
fn parse_count(text: &str) -> Result<Limit, String> {
    match text {
        "none" => Ok(Limit::Remove),
        _ => text.parse().map(Limit::Set).map_err(|error| format!("{error}, nor none")),
    }
}

/// Runs an `ottla quota` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: QuotaCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        QuotaCommand::List => {
            output.result(&client.quotas().await?, |quotas| format_table(quotas))?;
        }
        QuotaCommand::Set { owner: QuotaEntityArgs { user, client_id, ip }, limits, replace } => {
            let user = user.map(|user| user_name(&user).to_owned());
            let owner = QuotaEntry { user, client_id, ip, ..QuotaEntry::default() };
            let method = if replace { Method::PUT } else { Method::PATCH };
            let call = Call::new(method, "/v1/quotas").json(&limits.request(&owner)).repeatable();
            let Quotas { quotas } = client.call(&call).await?.json()?;
            let quota = quotas.into_iter().find(|it| has_same_entity(it, &owner)).unwrap_or(owner);
            output.done(&quota, |quota| format_table(std::slice::from_ref(quota)))?;
        }
        QuotaCommand::Remove(QuotaEntityArgs { user, client_id, ip }) => {
            let quotas = client.quotas().await?;
            let mut quota = QuotaEntry { user, client_id, ip, ..QuotaEntry::default() };
            // Strip a `User:` prefix only if no quota matches, because a stored name may include
            // it.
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
        let count = |rate: Option<QuotaLimit>| or_dash(rate.map(|count| format!("{count}/s")));
        table.row([
            name(&quota.user),
            name(&quota.client_id),
            name(&quota.ip),
            rate(quota.produce_bytes_per_second),
            rate(quota.fetch_bytes_per_second),
            or_dash(quota.request_percentage.map(|percent| format!("{percent} %"))),
            count(quota.controller_mutation_rate),
            count(quota.connection_creation_rate.map(QuotaLimit::from)),
        ]);
    }
    table.render()
}
