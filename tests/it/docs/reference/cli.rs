//! The references of commands and node settings, generated from the clap definitions.

use super::{assert_page_is_current, code, escape, table};
use clap::{Arg, Command, CommandFactory};
use cli::exit::Exit;
use server_core::config::{explain, setting_names};

/// Returns an argument as the user types it.
fn syntax(argument: &Arg) -> String {
    let value = match argument.get_value_names() {
        Some([name, ..]) => name.to_string(),
        _ => argument.get_id().as_str().to_uppercase(),
    };
    let Some(long) = argument.get_long() else { return code(&value) };
    let short = argument.get_short().map_or_default(|short| format!("-{short}, "));
    let value = if argument.get_action().takes_values() { value } else { String::new() };
    code(format!("{short}--{long} {value}").trim_end())
}

fn default(argument: &Arg) -> String {
    let values = argument.get_default_values().iter().map(|value| value.to_string_lossy());
    code(&values.collect::<Vec<_>>().join(","))
}

fn env_var(argument: &Arg) -> String {
    code(argument.get_env().and_then(|name| name.to_str()).unwrap_or_default())
}

/// Returns the help text of an argument, followed by its possible values.
fn description(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let help = help.map_or_default(ToString::to_string);
    let values = argument.get_possible_values();
    let values: Vec<String> =
        values.iter().filter(|it| !it.is_hide_set()).map(|it| code(it.get_name())).collect();
    if values.is_empty() || !argument.get_action().takes_values() {
        return help;
    }
    format!("{}. One of {}", help.trim_end_matches('.'), values.join(", "))
}

fn arguments(command: &Command) -> String {
    let visible = command.get_arguments().filter(|it| !it.is_hide_set());
    let rows = visible.map(|arg| {
        let description = match env_var(arg).as_str() {
            "" => description(arg),
            variable => format!("{}. Variable: {variable}", description(arg).trim_end_matches('.')),
        };
        [syntax(arg), default(arg), description]
    });
    table(["argument", "default", "description"], rows)
}

/// Appends the sections of a command's subcommands, recursively.
fn subcommands(parent: &Command, prefix: &str, sections: &mut Vec<String>) {
    for command in parent.get_subcommands().filter(|it| !it.is_hide_set()) {
        let name = format!("{prefix} {}", command.get_name());
        sections.push(format!("{} {name}", "#".repeat(name.split(' ').count())));
        let about = command.get_long_about().or(command.get_about());
        sections.push(escape(&about.map_or_default(ToString::to_string)));
        sections.push(match name.as_str() {
            "ottla server" => "Its flags are the [node settings](node-settings.md).".to_owned(),
            _ => arguments(command),
        });
        sections.extend(command.get_after_help().map(|text| format!("```text\n{text}\n```")));
        subcommands(command, &name, sections);
    }
}

#[test]
fn the_cli_reference_is_current() {
    let cli = ottla::Cli::command();
    let exit_codes = Exit::HELP.lines().skip(1).map(|line| {
        let (code, meaning) = line.trim_start().split_once("  ").unwrap();
        [code.to_owned(), meaning.to_owned()]
    });
    let mut sections = vec![
        "# CLI\n\n`ottla COMMAND --help` prints the same text. For an introduction, see \
         [Command line](../develop/command-line.md)."
            .to_owned(),
        "## Global options".to_owned(),
        arguments(&cli),
        "## Exit codes".to_owned(),
        table(["code", "meaning"], exit_codes),
    ];
    subcommands(&cli, "ottla", &mut sections);
    assert_page_is_current("cli.md", &sections);
}

#[test]
fn node_settings_are_current() {
    let introduction = "# Node settings\n\n\
        Each setting is a flag of `ottla server`, an environment variable, and a key of the configuration file (the flag\n\
        without `--`). `ottla config set` changes a *dynamic* setting on all nodes without a restart, and\n\
        `ottla config explain NAME` prints a setting's bounds. See [Configuration](../operate/configuration.md).";
    let cli = ottla::Cli::command();
    let server = cli.find_subcommand("server").unwrap();
    let flags: Vec<&Arg> = server.get_arguments().filter(|it| !it.is_hide_set()).collect();
    for name in setting_names() {
        assert!(flags.iter().any(|flag| flag.get_long() == Some(&name)), "{name} is not a flag");
    }
    let rows = flags.into_iter().map(|flag| {
        let is_dynamic = flag.get_long().and_then(explain).is_some_and(|setting| setting.is_live);
        let dynamic = if is_dynamic { "yes" } else { "" }.to_owned();
        [syntax(flag), env_var(flag), default(flag), dynamic, description(flag)]
    });
    let table = table(["flag", "variable", "default", "dynamic", "description"], rows);
    assert_page_is_current("node-settings.md", &[introduction.to_owned(), table]);
}
