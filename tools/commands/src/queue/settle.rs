//! `ottla queue ack`, `release`, `reject` and `extend`.

use cli::duration;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::pluralize;
use client::{Client, WriteOutcome};
use copy::text::first_names;
use protocol::api::ReceiptStatus;
use std::time::Duration;

/// The arguments of `ottla queue ack`, which the other three commands share.
#[derive(Debug, clap::Args)]
pub struct ReceiptArgs {
    /// The queue that delivered the records
    #[arg(value_parser = super::parse_name)]
    name: String,
    /// Up to 1000 receipts from `ottla queue receive`
    #[arg(required = true)]
    receipts: Vec<String>,
}

/// Flags of `ottla queue release`.
#[derive(Debug, clap::Args)]
pub struct ReleaseArgs {
    #[command(flatten)]
    deliveries: ReceiptArgs,
    /// The time until the next delivery [default: the queue's back-off]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    delay: Option<Duration>,
    /// Do not count the deliveries as failed; without --delay, the records are ready at once
    #[arg(long)]
    no_count: bool,
}

/// Flags of `ottla queue reject`.
#[derive(Debug, clap::Args)]
pub struct RejectArgs {
    #[command(flatten)]
    deliveries: ReceiptArgs,
    /// The reason for the dead letters, up to 256 bytes
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// Flags of `ottla queue extend`.
#[derive(Debug, clap::Args)]
pub struct ExtendArgs {
    #[command(flatten)]
    deliveries: ReceiptArgs,
    /// How long the records stay locked from now [default: the queue's setting]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    lock: Option<Duration>,
}

/// Acknowledges deliveries.
pub(super) async fn ack(
    args: ReceiptArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let ReceiptArgs { name, receipts } = args;
    let statuses = client.queue(name).ack(&receipts).await?;
    report("acknowledged", &receipts, &statuses, output)
}

/// Releases deliveries.
pub(super) async fn release(
    args: ReleaseArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let ReceiptArgs { name, receipts } = args.deliveries;
    let queue = client.queue(name);
    let statuses = if args.no_count {
        queue.postpone(&receipts, args.delay.unwrap_or_default()).await?
    } else {
        queue.release(&receipts, args.delay).await?
    };
    report("released", &receipts, &statuses, output)
}

/// Rejects deliveries.
pub(super) async fn reject(
    args: RejectArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let ReceiptArgs { name, receipts } = args.deliveries;
    let statuses = client.queue(name).reject(&receipts, args.reason.as_deref()).await?;
    report("rejected", &receipts, &statuses, output)
}

/// Extends the locks of deliveries.
pub(super) async fn extend(
    args: ExtendArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let ReceiptArgs { name, receipts } = args.deliveries;
    let statuses = client.queue(name).extend(&receipts, args.lock).await?;
    report("extended the lock on", &receipts, &statuses, output)
}

fn report(
    verb: &str,
    receipts: &[String],
    statuses: &[ReceiptStatus],
    output: &mut Output,
) -> Result<Exit, Failure> {
    let count = statuses.iter().filter(|status| **status == ReceiptStatus::Ok).count();
    let results = serde_json::json!({ "results": statuses });
    output.done(&results, |_| format!("{verb} {}", pluralize(count, "record")))?;
    check_statuses(receipts, statuses).map(|()| Exit::Done)
}

/// Fails unless every status is `Ok`, and names the other receipts.
pub(super) fn check_statuses(
    receipts: &[String],
    statuses: &[ReceiptStatus],
) -> Result<(), Failure> {
    let with_status = |wanted: ReceiptStatus| {
        let matching = receipts.iter().zip(statuses).filter(|(_, status)| **status == wanted);
        let names: Vec<String> = matching.map(|(receipt, _)| receipt.clone()).collect();
        (!names.is_empty())
            .then(|| format!("{}: {}", pluralize(names.len(), "receipt"), first_names(&names)))
    };
    let lost = with_status(ReceiptStatus::LockLost).map(|receipts| {
        Failure::new(Exit::Conflict, format!("the lock is lost for {receipts}"))
            .hint("the lock has ended, the record is finished or has died, or the queue was reset")
    });
    let unknown = with_status(ReceiptStatus::Unknown).map(|receipts| {
        let failure =
            Failure::new(Exit::Unavailable, format!("the outcome is unknown for {receipts}"));
        Failure {
            outcome: Some(WriteOutcome::Unknown),
            ..failure.hint("it is safe to send these receipts again")
        }
    });
    lost.into_iter().chain(unknown).reduce(Failure::and).map_or(Ok(()), Err)
}
