//! `ottla queue alter`.

use super::settings::SettingArgs;
use crate::guard::{GuardFlags, Prompt};
use crate::topic;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::{Client, TopicName};
use copy::declaration::parse_setting_name;

/// Flags of `ottla queue alter`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ottla queue alter senders --deliveries-max 10 --delete dead_letter_topic
  ottla queue alter senders --add-topic newsletters --start latest")]
pub struct AlterArgs {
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
    #[command(flatten)]
    guard: GuardFlags,
}

/// Applies all changes in one step.
pub(super) async fn run(
    args: AlterArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let AlterArgs { name, add_topic, remove_topic, settings, delete, guard } = args;
    let queue = client.queue(&name);
    let changes = settings.into_spec(delete)?;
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
    }
    if add_topic.is_empty() && remove_topic.is_empty() && changes.overrides.is_empty() {
        return Err(Failure::new(Exit::Usage, "no change was specified")
            .hint("`ottla queue alter --help` lists the settings"));
    }
    if !remove_topic.is_empty() {
        let current = queue.describe().await?.summary;
        remove_topic.iter().try_for_each(|topic| super::check_reads(&current, topic))?;
    }
    let names = |topics: Vec<TopicName>| topics.into_iter().map(String::from).collect::<Vec<_>>();
    let (added, removed, changes) = (&names(add_topic), &names(remove_topic), &changes);
    let name = &name;
    let alter = |client: Client| async move {
        client.queue(name).alter_topics(added, removed, changes).await
    };
    let impact = client.preview(alter).await?;
    let (prompt, question) = if removed.is_empty() {
        (Prompt::IfLossy, format!("Change the queue {name}?"))
    } else {
        (Prompt::Always, format!("Forget the progress of {name} in {}?", removed.join(", ")))
    };
    if !guard.review(std::slice::from_ref(&impact), (prompt, &question), output).await? {
        return Ok(Exit::Done);
    }
    // A confirmed request fails after any concurrent change, so confirm only if something is
    // removed or lost.
    let is_harmless = removed.is_empty() && impact.losses.is_empty();
    let view = alter(if is_harmless { client.clone() } else { client.confirming(&impact) }).await?;
    output.done(&view, |_| format!("altered queue {name}"))?;
    Ok(Exit::Done)
}
