//! `ottla queue create`.

use super::settings::SettingArgs;
use crate::topic;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::{Client, Error, TopicName};
use copy::text::first_names;
use protocol::ErrorKind;

/// Flags of `ottla queue create`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ottla queue create senders -t emails
  ottla queue create senders -t emails --lock 2m --backoff 10s --dead-letter-topic emails.dead")]
pub struct CreateArgs {
    /// The name of the queue, which Kafka clients use as the id of their share group
    #[arg(value_parser = super::parse_name)]
    name: String,
    /// A topic that the queue reads; repeatable
    #[arg(long = "topic", short, required = true, value_name = "TOPIC", value_parser = topic::parse_name)]
    #[arg(alias = "topics", value_delimiter = ',')]
    topics: Vec<TopicName>,
    #[command(flatten)]
    settings: SettingArgs,
    /// Succeed without a change if the queue already exists
    #[arg(long)]
    if_not_exists: bool,
}

/// Creates a queue, and leaves an existing one unchanged.
pub(super) async fn run(
    args: CreateArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let CreateArgs { name, topics, settings, if_not_exists } = args;
    let queue = client.queue(&name);
    let mut spec = settings.into_spec(Vec::new())?;
    spec.topics = Some(topics.into_iter().map(String::from).collect());
    let existing = match queue.describe().await {
        Ok(view) => view,
        Err(Error::Refused { status: 404, .. }) => match queue.create(&spec).await {
            Ok(view) => {
                output.done(&view, |view| {
                    format!("created queue {name} on {}", first_names(&view.summary.topics))
                })?;
                return Ok(Exit::Done);
            }
            // Another client has created the queue meanwhile.
            Err(Error::Refused { error, .. })
                if error.error_code == ErrorKind::IllegalState.row().code =>
            {
                queue.describe().await?
            }
            Err(error) => return Err(error.into()),
        },
        Err(error) => return Err(error.into()),
    };
    if !if_not_exists {
        return Err(Failure::new(Exit::Conflict, format!("queue {name} already exists"))
            .hint("change it with `ottla queue alter`, or pass --if-not-exists"));
    }
    output.done(&existing, |_| format!("queue {name} already exists and was not changed"))?;
    Ok(Exit::Done)
}
