//! Parsing of the command line, and the messages for usage errors.

use super::exit::Exit;
use super::failure::Failure;
use super::output::{Colour, Format, Notes, Output};
use crate::Cli;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory, FromArgMatches};
use std::ffi::OsString;
use std::process::ExitCode;

/// The footer of each subcommand's help.
const EXIT_CODES: &str = "Exit codes: see `ottla --help`";

/// Parses the arguments of this process. For a help request or a usage error, prints the text and returns the exit code
/// as the error.
pub(crate) fn read() -> Result<Cli, ExitCode> {
    let words: Vec<OsString> = std::env::args_os().collect();
    let mut command = command();
    let matches = command.try_get_matches_from_mut(&words);
    let mistake = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => return Ok(cli),
        Err(mistake) => mistake,
    };
    let asked_for = matches!(mistake.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    if !asked_for && format() == Format::Json {
        let output = Output::new(Format::Json, Colour::Never, Notes::Quiet);
        return Err(output.finish(Err(failure(&mistake, &mut command, &words))).into());
    }
    // Ignore a write error, because there is nowhere to report it.
    drop(with_whole_usage(mistake, &mut command, &words).print());
    Err(if asked_for { Exit::Done } else { Exit::Usage }.into())
}

/// Builds the clap command, with a pointer to the exit codes in the help of every subcommand.
pub(crate) fn command() -> Command {
    fn explained(command: Command) -> Command {
        if command.has_subcommands() {
            return command.mut_subcommands(explained);
        }
        let help = command.get_after_help().map(|help| format!("{help}\n\n")).unwrap_or_default();
        command.after_help(format!("{help}{EXIT_CODES}"))
    }
    Cli::command().mut_subcommands(explained)
}

/// Replaces the usage line of an error with that of the subcommand. The line that clap generates lists every flag that
/// has a value, even from the environment, as if it were required.
fn with_whole_usage(
    mut mistake: clap::Error,
    command: &mut Command,
    words: &[OsString],
) -> clap::Error {
    if mistake.get(ContextKind::Usage).is_some() {
        let usage = verb(command, words).render_usage();
        mistake.insert(ContextKind::Usage, ContextValue::StyledStr(usage));
    }
    mistake
}

/// Returns the deepest subcommand that the arguments name.
fn verb<'a>(mut command: &'a mut Command, words: &[OsString]) -> &'a mut Command {
    for word in words.iter().skip(1) {
        let is_verb = command.find_subcommand(word).is_some();
        if is_verb {
            command = command.find_subcommand_mut(word).expect("the subcommand was just found");
        }
    }
    command
}

fn failure(mistake: &clap::Error, command: &mut Command, words: &[OsString]) -> Failure {
    let told = mistake.render().to_string();
    let message = told.split("\n\n").next().unwrap_or_default();
    let message = message.strip_prefix("error: ").unwrap_or(message).trim();
    let tips = told.lines().filter_map(|line| line.trim().strip_prefix("tip: "));
    let usage = verb(command, words).render_usage().to_string();
    let hint = tips.chain([usage.trim()]).collect::<Vec<_>>().join("\n");
    let no_verb = matches!(
        mistake.kind(),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand
    );
    Failure::new(Exit::Usage, if no_verb { "a command is missing" } else { message }).hint(hint)
}

/// Returns the requested output format, even if the rest of the command line is invalid.
pub(crate) fn format() -> Format {
    let words: Vec<OsString> = std::env::args_os().collect();
    let is_json = wants_json(&words, std::env::var_os("OTTLA_FORMAT"));
    if is_json { Format::Json } else { Format::Text }
}

/// Returns whether the arguments or `OTTLA_FORMAT` select JSON, without parsing the whole command line.
fn wants_json(words: &[OsString], environment: Option<OsString>) -> bool {
    let mut format = environment;
    let mut words = words.iter().skip(1);
    while let Some(word) = words.next() {
        match word.to_str() {
            Some("--") => break,
            Some("--format") => format = words.next().cloned(),
            Some(word) => {
                if let Some(named) = word.strip_prefix("--format=") {
                    format = Some(named.into());
                }
            }
            None => {}
        }
    }
    format.is_some_and(|format| format == "json")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(Into::into).collect()
    }

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn the_output_format_is_detected_on_an_invalid_command_line() {
        let json = Some(OsString::from("json"));
        for (line, environment, expected) in [
            ("ottla topic", None, false),
            ("ottla topic", json.clone(), true),
            ("ottla --format json nonsense", None, true),
            ("ottla nonsense --format=json", None, true),
            ("ottla nonsense --format text", json, false),
            ("ottla produce t -- --format json", None, false),
        ] {
            assert_eq!(wants_json(&words(line), environment), expected, "{line}");
        }
    }

    #[test]
    fn a_usage_error_names_the_problem_and_shows_the_subcommand_usage() {
        let line = words("ottla topic create --server a:1 t --partition 3");
        let mut command = command();
        let mistake = command.try_get_matches_from_mut(&line).unwrap_err();
        let failure = failure(&mistake, &mut command, &line);
        assert_eq!(failure.message, "unexpected argument '--partition' found");
        let hint = failure.hint.unwrap();
        assert!(hint.contains("'--partitions'"), "{hint}");
        assert!(hint.ends_with("Usage: ottla topic create [OPTIONS] <NAME>"), "{hint}");
        let shown = with_whole_usage(mistake, &mut command, &line).render().to_string();
        assert!(shown.contains("Usage: ottla topic create [OPTIONS] <NAME>\n"), "{shown}");
    }
}
