//! `ottla queue alter`.

use super::settings::{SettingArgs, parse_setting_name};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::commands::topic;
use client::{Client, TopicName};
use std::collections::BTreeSet;

/// Flags of `ottla queue alter`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ottla queue alter senders --deliveries-max 10 --delete dead_letter_topic
  ottla queue alter senders --add-topic newsletters --start latest")]
pub(crate) struct AlterArgs {
    /// The queue to change
    #[arg(value_parser = super::parse_name)]
    name: String,
    /// Also read this topic; repeatable
    #[arg(long, value_name = "TOPIC", value_parser = topic::parse_name, value_delimiter = ',')]
    add_topic: Vec<TopicName>,
    /// Stop reading this topic and forget the progress in it; repeatable
    #[arg(long, value_name = "TOPIC", value_parser = topic::parse_name, value_delimiter = ',')]
    remove_topic: Vec<TopicName>,
    #[command(flatten)]
    settings: SettingArgs,
    /// Restore the default of a setting, named as in `ottla queue describe`; repeatable
    #[arg(long, value_name = "NAME", value_parser = parse_setting_name)]
    delete: Vec<String>,
    /// Skip the confirmation prompt of --remove-topic, which appears only on a terminal
    #[arg(long, short)]
    yes: bool,
}

/// Applies all changes in one step.
pub(super) async fn run(
    args: AlterArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let AlterArgs { name, add_topic, remove_topic, settings, delete, yes } = args;
    let (queue, mut changes) = (client.queue(&name), settings.into_spec(delete)?);
    if changes.start.is_some() && add_topic.is_empty() {
        return Err(Failure::new(Exit::Usage, "--start applies only to the topics of --add-topic")
            .hint("`ottla queue reset` moves a queue within its topics"));
    }
    for topic in &remove_topic {
        if add_topic.contains(topic) {
            return Err(Failure::new(
                Exit::Usage,
                format!("topic {topic} is both added and removed"),
            ));
        }
        output.confirm(yes, &format!("Forget the progress of {name} in topic {topic}?")).await?;
    }
    if !add_topic.is_empty() || !remove_topic.is_empty() {
        let current = queue.describe().await?.summary;
        let mut topics: BTreeSet<String> = current.topics.iter().cloned().collect();
        for topic in &remove_topic {
            super::check_reads(&current, topic)?;
            topics.remove(topic.as_str());
        }
        topics.extend(add_topic.into_iter().map(String::from));
        changes.topics = Some(topics.into_iter().collect());
    } else if changes.overrides.is_empty() {
        return Err(Failure::new(Exit::Usage, "no change was specified")
            .hint("`ottla queue alter --help` lists the settings"));
    }
    output.done(&queue.alter(&changes).await?, |_| format!("altered queue {name}"))?;
    Ok(Exit::Done)
}
