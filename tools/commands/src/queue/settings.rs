//! The flags that `ottla queue create` and `alter` share.

use crate::topic;
use cli::duration;
use cli::exit::Exit;
use cli::failure::Failure;
use client::TopicName;
use client::queue::{QueueSpec, QueueStart};
use copy::declaration::parse_setting_name;
use server_core::config::plain_value;
use server_core::queue::{SettingChanges, names};
use std::time::Duration;

/// The settings of a queue, and where it starts in new topics.
#[derive(Debug, clap::Args)]
pub(super) struct SettingArgs {
    /// Where the queue starts in the topics that are added [default: earliest]
    #[arg(long, value_name = "WHERE")]
    start: Option<Start>,
    /// How long a received record stays locked; 30s in a new queue
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    lock: Option<Duration>,
    /// The number of failed deliveries after which a record is dead; 5 in a new queue
    #[arg(long, value_name = "COUNT")]
    deliveries_max: Option<u64>,
    /// The maximum number of locked records per partition; 2000 in a new queue
    #[arg(long, value_name = "COUNT")]
    locks_max: Option<u64>,
    /// The delay before the second delivery, which doubles with each further one; 1s in a new
    /// queue
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    backoff: Option<Duration>,
    /// The upper bound of the back-off; 1h in a new queue
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    backoff_max: Option<Duration>,
    /// How long after its timestamp each record is first delivered; none in a new queue
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    delay: Option<Duration>,
    /// An existing topic that gets a copy of each dead record
    #[arg(long, value_name = "TOPIC", value_parser = topic::parse_name)]
    dead_letter_topic: Option<TopicName>,
    /// Deliver the records of each key one after another
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    order_by_key: Option<bool>,
    /// Any setting, such as share.session.timeout.ms=1m; repeatable
    #[arg(long, short = 'c', alias = "config", value_name = "NAME=VALUE", value_parser = parse_setting)]
    set: Vec<(String, String)>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Start {
    Earliest,
    Latest,
}

impl SettingArgs {
    /// Returns the changes that the flags specify, which also restore the defaults of the `deleted`
    /// settings.
    pub(super) fn into_spec(self, deleted: Vec<String>) -> Result<QueueSpec, Failure> {
        let millis = |duration: Duration| duration.as_millis().to_string();
        let flags = [
            (names::LOCK, self.lock.map(millis)),
            (names::DELIVERIES_MAX, self.deliveries_max.map(|count| count.to_string())),
            (names::LOCKS_MAX, self.locks_max.map(|count| count.to_string())),
            (names::BACKOFF, self.backoff.map(millis)),
            (names::BACKOFF_MAX, self.backoff_max.map(millis)),
            (names::DELAY, self.delay.map(millis)),
            (names::DEAD_LETTER_TOPIC, self.dead_letter_topic.map(String::from)),
            (names::ORDER_BY_KEY, self.order_by_key.map(|is_ordered| is_ordered.to_string())),
        ];
        let given = flags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        let given = given.chain(self.set).map(|(name, value)| (name, Some(value)));
        let mut overrides = SettingChanges::new();
        for (name, value) in given.chain(deleted.into_iter().map(|name| (name, None))) {
            if overrides.insert(name.clone(), value).is_some() {
                return Err(Failure::new(Exit::Usage, format!("{name} is specified twice")));
            }
        }
        let start = self.start.map(|start| match start {
            Start::Earliest => QueueStart::Earliest,
            Start::Latest => QueueStart::Latest,
        });
        Ok(QueueSpec { start, overrides, ..QueueSpec::default() })
    }
}

fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').ok_or_else(|| format!("{text:?} is not NAME=VALUE"))?;
    let name = parse_setting_name(name)?;
    let value = plain_value(&name, value);
    Ok((name, value))
}
