//! `ottla config`: settings of all brokers that can change while they run.

use super::exit::Exit;
use super::failure::Failure;
use super::output::Output;
use super::table::Table;
use clap::Subcommand;
use client::Client;
use protocol::api::SettingView;
use serde::Serialize;
use server::config::{ExplainedSetting, explain, nearest, setting_names};
use server::metadata::settings::TABLE;
use std::collections::BTreeMap;

/// What to do with such settings.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// List them with their values, where each comes from, and what it does
    #[command(visible_alias = "ls")]
    List,
    /// Print the value of one
    Get {
        /// The setting to print
        name: String,
    },
    /// Say what a setting of brokers or topics does, its value, default and bounds, and how it is changed
    Explain {
        /// The setting to explain
        name: String,
    },
    /// Set one on all brokers, at once and after each restart
    Set {
        /// The setting to change
        name: String,
        /// The new value of the setting
        #[arg(allow_hyphen_values = true)]
        value: String,
    },
    /// Have each broker take the value of its own flags, environment or file again
    Reset {
        /// The setting to reset
        name: String,
    },
}

/// Runs one of them.
pub(super) async fn run(
    command: ConfigCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let (name, value) = match command {
        ConfigCommand::List => {
            output.result(&client.cluster_config().await?, |settings| table(settings))?;
            return Ok(Exit::Done);
        }
        ConfigCommand::Get { name } => {
            let setting = one(client.cluster_config().await?, &name)?;
            output.result(&setting, |setting| setting.value.clone())?;
            return Ok(Exit::Done);
        }
        ConfigCommand::Explain { name } => {
            output.result(&explained(&name, client).await?, Explanation::text)?;
            return Ok(Exit::Done);
        }
        ConfigCommand::Set { name, value } => (name, Some(value)),
        ConfigCommand::Reset { name } => (name, None),
    };
    let changes = BTreeMap::from([(name.clone(), value)]);
    let setting = one(client.set_cluster_config(&changes).await?, &name)?;
    output.done(&setting, |setting| table(std::slice::from_ref(setting)))?;
    Ok(Exit::Done)
}

/// A setting of brokers or of topics, explained.
#[derive(Debug, Serialize)]
struct Explanation {
    name: String,
    documentation: String,
    /// The value in force, if it is the same on all brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Whether the value is that of the broker, and not one that was set for the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_default: Option<bool>,
    default: Option<String>,
    /// Why values beyond its bounds are refused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bounds: Vec<String>,
    /// How it is changed.
    change: String,
}

impl Explanation {
    fn text(&self) -> String {
        let mut lines = vec![self.name.clone(), format!("  {}", self.documentation)];
        let source = match self.is_default {
            Some(true) => " (the broker's own)",
            Some(false) => " (set for the cluster)",
            None => "",
        };
        let value = self.value.as_ref().map(|value| format!("{value}{source}"));
        let default = self.default.clone().or(Some("none".to_owned()));
        let rows = [("value", value), ("default", default)].into_iter();
        let bounds = self.bounds.iter().map(|why| ("bounds", Some(why.clone())));
        let rows = rows.chain(bounds).chain([("change", Some(self.change.clone()))]);
        lines.extend(rows.filter_map(|(title, text)| Some(format!("{title:<9} {}", text?))));
        lines.join("\n")
    }
}

async fn explained(name: &str, client: &Client) -> Result<Explanation, Failure> {
    if let Some(setting) = TABLE.iter().find(|setting| setting.name == name) {
        return Ok(Explanation {
            name: name.to_owned(),
            documentation: setting.documentation.to_owned(),
            value: None,
            is_default: None,
            default: Some(setting.default.to_owned()),
            bounds: Vec::new(),
            change: format!("for each topic, at any time: ottla topic alter TOPIC --set {name}=…"),
        });
    }
    let Some(ExplainedSetting { name, documentation, default, bounds, is_live }) = explain(name)
    else {
        let all = setting_names();
        let all = all.iter().map(String::as_str).chain(TABLE.iter().map(|setting| setting.name));
        let failure = Failure::new(Exit::NotFound, format!("there is no setting {name}"));
        return Err(match nearest(name, all) {
            Some(near) => failure.hint(format!("did you mean {near}?")),
            None => failure.hint("`ottla server --help` lists those of nodes"),
        });
    };
    let (mut value, mut is_default) = (None, None);
    let change = if is_live {
        let setting = one(client.cluster_config().await?, &name)?;
        (value, is_default) = (Some(setting.value), Some(setting.is_default));
        format!("while brokers run, on all of them: ottla config set {name} …")
    } else {
        format!("on each node, which has to be started again: ottla server --{name} …, or its file")
    };
    Ok(Explanation { name, documentation, value, is_default, default, bounds, change })
}

fn one(settings: Vec<SettingView>, name: &str) -> Result<SettingView, Failure> {
    let found = settings.into_iter().find(|setting| setting.name == name);
    found.ok_or_else(|| {
        let message = format!("no setting {name} can change while brokers run");
        Failure::new(Exit::NotFound, message).hint("`ottla config list` shows those that can")
    })
}

fn table(settings: &[SettingView]) -> String {
    let mut table = Table::new(["SETTING", "VALUE", "FROM", "WHAT IT DOES"]);
    for setting in settings {
        let source = if setting.is_default { "the broker" } else { "the cluster" };
        table.row([
            setting.name.clone(),
            setting.value.clone(),
            source.to_owned(),
            setting.documentation.clone(),
        ]);
    }
    table.lines()
}
