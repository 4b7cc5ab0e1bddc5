//! `ottla config`: reads and changes the cluster-wide broker settings that need no restart.

use crate::guard::{self, GuardFlags, Prompt};
use clap::Subcommand;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::table::Table;
use client::Client;
use protocol::api::SettingView;
use serde::Serialize;
use server_core::config::{ExplainedSetting, explain, nearest, plain_value, setting_names};
use server_core::metadata::settings::TABLE;
use server_core::tasks::boxed;
use std::collections::BTreeMap;

/// The subcommands of `ottla config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// List the dynamic broker settings with their values, sources and descriptions
    #[command(visible_alias = "ls", alias = "describe")]
    List,
    /// Print the value of a setting
    Get {
        /// The setting to print
        name: String,
    },
    /// Describe a broker or topic setting: its purpose, value, default and bounds, and how to
    /// change it
    Explain {
        /// The setting to explain
        name: String,
    },
    /// Change a setting on all brokers; the value applies immediately and persists across restarts
    Set {
        /// The setting to change
        name: String,
        /// The new value of the setting; durations and sizes accept units, such as 30s or 10MB
        #[arg(allow_hyphen_values = true)]
        value: String,
        #[command(flatten)]
        flags: GuardFlags,
    },
    /// Remove the cluster-wide value, so that each broker uses its own flags, environment or config
    /// file
    #[command(alias = "unset")]
    Reset {
        /// The setting to reset
        name: String,
        #[command(flatten)]
        flags: GuardFlags,
    },
}

/// Runs an `ottla config` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: ConfigCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let (name, value, flags) = match command {
        ConfigCommand::List => {
            output.result(&client.cluster_config().await?, |settings| format_table(settings))?;
            return Ok(Exit::Done);
        }
        ConfigCommand::Get { name } => {
            let setting = find_setting(client.cluster_config().await?, &name)?;
            output.result(&setting, |setting| setting.value.clone())?;
            return Ok(Exit::Done);
        }
        ConfigCommand::Explain { name } => {
            output.result(&explain_setting(&name, client).await?, Explanation::text)?;
            return Ok(Exit::Done);
        }
        ConfigCommand::Set { name, value, flags } => {
            let value = plain_value(&name, &value);
            (name, Some(value), flags)
        }
        ConfigCommand::Reset { name, flags } => (name, None, flags),
    };
    let changes = &BTreeMap::from([(name.clone(), value)]);
    let apply = |client: Client| async move { client.set_cluster_config(changes).await };
    // Try the change first: the broker refuses one that loses anything, and only then is a preview
    // needed.
    let applied =
        if flags.dry_run { None } else { guard::unless_refused(apply(client.clone()).await)? };
    let settings = if let Some(settings) = applied {
        settings
    } else {
        let impact = client.preview(apply).await?;
        let question = format!("Change {name}?");
        if !flags
            .review(std::slice::from_ref(&impact), (Prompt::IfLossy, &question), output)
            .await?
        {
            return Ok(Exit::Done);
        }
        apply(client.confirming(&impact)).await?
    };
    let setting = find_setting(settings, &name)?;
    output.done(&setting, |setting| format_table(std::slice::from_ref(setting)))?;
    Ok(Exit::Done)
}

/// The description of a broker or topic setting that `ottla config explain` prints.
#[derive(Debug, Serialize)]
struct Explanation {
    name: String,
    documentation: String,
    /// The current value. Present only for dynamic broker settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Whether the value comes from the broker's own configuration instead of a cluster-wide
    /// override.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_default: Option<bool>,
    default: Option<String>,
    /// The bounds of the setting, as the error messages for values that violate them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bounds: Vec<String>,
    /// Instructions for changing the setting.
    change: String,
}

impl Explanation {
    fn text(&self) -> String {
        let mut lines = vec![self.name.clone(), format!("  {}", self.documentation)];
        let source = match self.is_default {
            Some(true) => " (from the broker's configuration)",
            Some(false) => " (set for the cluster)",
            None => "",
        };
        let value = self.value.as_ref().map(|value| format!("{value}{source}"));
        let default = self.default.clone().or(Some("none".to_owned()));
        let rows = [("value", value), ("default", default)].into_iter();
        let bounds = self.bounds.iter().map(|bound| ("bounds", Some(bound.clone())));
        let rows = rows.chain(bounds).chain([("change", Some(self.change.clone()))]);
        lines.extend(rows.filter_map(|(title, text)| Some(format!("{title:<9} {}", text?))));
        lines.join("\n")
    }
}

async fn explain_setting(name: &str, client: &Client) -> Result<Explanation, Failure> {
    if let Some(setting) = TABLE.iter().find(|setting| setting.name == name) {
        return Ok(Explanation {
            name: name.to_owned(),
            documentation: setting.documentation.to_owned(),
            value: None,
            is_default: None,
            default: Some(setting.default.to_owned()),
            bounds: Vec::new(),
            change: format!(
                "per topic, at any time: ottla topic alter TOPIC --set {name}=…; new-topic-settings replaces the default"
            ),
        });
    }
    let Some(ExplainedSetting { name, documentation, default, bounds, is_live }) = explain(name)
    else {
        let names = setting_names();
        let names =
            names.iter().map(String::as_str).chain(TABLE.iter().map(|setting| setting.name));
        let failure = Failure::new(Exit::NotFound, format!("there is no setting {name}"));
        return Err(match nearest(name, names) {
            Some(suggestion) => failure.hint(format!("did you mean {suggestion}?")),
            None => failure.hint("`ottla server --help` lists the node settings"),
        });
    };
    let mut value = None;
    let mut is_default = None;
    let change = if is_live {
        let setting = find_setting(client.cluster_config().await?, &name)?;
        value = Some(setting.value);
        is_default = Some(setting.is_default);
        format!("on all brokers, without a restart: ottla config set {name} …")
    } else {
        format!("per node, with a restart: ottla server --{name} …, or in the config file")
    };
    Ok(Explanation { name, documentation, value, is_default, default, bounds, change })
}

fn find_setting(settings: Vec<SettingView>, name: &str) -> Result<SettingView, Failure> {
    let found = settings.into_iter().find(|setting| setting.name == name);
    found.ok_or_else(|| {
        let message = format!("{name} is not a setting that can be changed at runtime");
        Failure::new(Exit::NotFound, message).hint("`ottla config list` shows the dynamic settings")
    })
}

fn format_table(settings: &[SettingView]) -> String {
    let mut table = Table::new(["SETTING", "VALUE", "SOURCE", "DESCRIPTION"]);
    for setting in settings {
        let source = if setting.is_default { "broker" } else { "cluster" };
        table.row([
            setting.name.clone(),
            setting.value.clone(),
            source.to_owned(),
            setting.documentation.clone(),
        ]);
    }
    table.render()
}
