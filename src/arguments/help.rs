//! The layout of `ottla --help`, which lists the commands in groups.
//!
//! clap has no groups of subcommands, so only the help template changes. Completions and man pages
//! are not affected.

use clap::Command;
use std::fmt::Write as _;

/// The maximum width of the help, in columns.
pub(crate) const WIDTH_MAX: usize = 100;
/// The headings of the help, each with its commands.
const GROUPS: &[(&str, &[&str])] = &[
    ("Startup commands", &["tour", "demo", "dev", "chaos", "server"]),
    (
        "Data commands",
        &[
            "topic",
            "produce",
            "consume",
            "search",
            "key",
            "group",
            "queue",
            "transaction",
            "schema",
        ],
    ),
    ("Cluster commands", &["cluster", "broker", "partition", "config"]),
    ("Security commands", &["security", "user", "token", "acl", "quota"]),
    ("Backup and recovery commands", &["backup", "mirror", "recover"]),
    ("Diagnostic commands", &["top", "events", "doctor", "inspect", "log", "bench"]),
    ("Setup commands", &["context", "generate", "completions", "version"]),
];

/// Returns the root command with a help template that lists its subcommands in groups.
pub(super) fn with_groups(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let mut headings = GROUPS.iter().flat_map(|(heading, names)| {
        (0..names.len()).map(move |index| (index == 0).then_some(heading))
    });
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for line in command_list(&root).lines() {
        // An entry is indented by two spaces, and the continuation of its description by more.
        let is_entry = line.starts_with("  ") && !line.starts_with("   ");
        if is_entry && let Some(heading) = headings.next().flatten() {
            writeln!(template, "\n{header}{heading}:{header:#}").expect("a string grows as needed");
        }
        template.extend([line, "\n"]);
    }
    root.help_template(format!(
        "{template}\n{header}Global options:{header:#}\n{{options}}{{after-help}}"
    ))
}

/// Renders the commands of all groups as one list, so that clap aligns, wraps and styles them
/// alike.
fn command_list(root: &Command) -> String {
    let entries = GROUPS.iter().flat_map(|(_, names)| *names).map(|name| {
        let about = root.find_subcommand(name).and_then(Command::get_about);
        Command::new(*name).about(about.cloned().unwrap_or_default())
    });
    let mut list = Command::new("list")
        .subcommands(entries)
        .disable_help_subcommand(true)
        .max_term_width(WIDTH_MAX)
        .help_template("{subcommands}");
    list.render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::command;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let root = command();
        let visible = root.get_subcommands().filter(|it| !it.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn each_heading_is_followed_by_its_commands() {
        let help = command().render_help().to_string();
        for (heading, names) in GROUPS {
            let (_, section) = help.split_once(&format!("\n{heading}:\n")).expect(heading);
            let lines = section.lines().take_while(|line| line.is_empty() || line.starts_with(' '));
            let entries = lines.filter(|line| !line.starts_with("   "));
            let listed: Vec<&str> = entries.filter_map(|it| it.split_whitespace().next()).collect();
            assert_eq!(listed, *names, "{help}");
        }
    }
}
