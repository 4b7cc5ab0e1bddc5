//! Parsing of the command line, and the messages for usage errors.

pub(crate) mod help;
mod spellings;

use crate::Cli;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, CommandFactory, FromArgMatches};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Colour, Format, Notes, Output};
use server_core::config::SettingsFile;
use std::ffi::OsString;
use std::process::ExitCode;

/// The footer of each subcommand's help.
const EXIT_CODES: &str = "Exit codes: see `ottla --help`";

/// Parses the arguments of this process. For a help request or a usage error, prints the text and
/// returns the exit code as the error.
pub(crate) fn parse() -> Result<Cli, ExitCode> {
    let parse_with = |command: &mut Command, args: &[OsString]| {
        Cli::from_arg_matches(&command.try_get_matches_from_mut(args)?)
    };
    // To lay out the help takes longer than to parse, so only a line that fails pays for it.
    let mut plain = Cli::command();
    let args = spellings::translate(&plain, std::env::args_os().collect());
    if let Ok(cli) = parse_with(&mut plain, &args) {
        return Ok(cli);
    }
    let mut command = command();
    let error = match parse_with(&mut command, &args) {
        Ok(cli) => return Ok(cli),
        Err(error) => with_hint(error, &command, &args),
    };
    let is_help_or_version =
        matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    if !is_help_or_version && detect_format() == Format::Json {
        let output = Output::new(Format::Json, Colour::Never, Notes::Quiet);
        return Err(output.finish(Err(usage_failure(&error, &mut command, &args))).into());
    }
    // Ignore a write error, because there is nowhere to report it.
    drop(with_subcommand_usage(error, &mut command, &args).print());
    Err(if is_help_or_version { Exit::Done } else { Exit::Usage }.into())
}

/// Parses the arguments of this process with the settings of `file` as the defaults of
/// `subcommand`.
pub(crate) fn parse_again(subcommand: &str, file: SettingsFile) -> Result<ArgMatches, clap::Error> {
    let command = command().mut_subcommand(subcommand, |it| file.apply_defaults(it));
    let args = spellings::translate(&command, std::env::args_os().collect());
    command.try_get_matches_from(args)
}

/// Builds the clap command, with grouped help and a pointer to the exit codes in the help of every
/// subcommand.
pub(crate) fn command() -> Command {
    fn with_exit_codes(command: Command) -> Command {
        let command = command.mut_subcommands(with_exit_codes);
        if command.is_subcommand_required_set() {
            return command;
        }
        let help = command.get_after_help().map_or_default(|help| format!("{help}\n\n"));
        command.after_help(format!("{help}{EXIT_CODES}"))
    }
    help::with_groups(Cli::command().mut_subcommands(with_exit_codes))
}

/// Replaces clap's suggestions, which go by similar spelling, if the rejected argument is known
/// from another tool.
fn with_hint(mut error: clap::Error, command: &Command, args: &[OsString]) -> clap::Error {
    let rejected = error.get(ContextKind::InvalidSubcommand).or(error.get(ContextKind::InvalidArg));
    // An invalid value is reported with the name of its flag and a placeholder: `--offset <WHERE>`.
    let rejected = rejected.map_or_default(ToString::to_string);
    let rejected = rejected.split(' ').next().unwrap_or_default();
    let is_unknown = matches!(
        error.kind(),
        ErrorKind::UnknownArgument
            | ErrorKind::InvalidSubcommand
            | ErrorKind::InvalidValue
            | ErrorKind::ValueValidation
    );
    if is_unknown && let Some(hint) = spellings::hint(command, args, rejected) {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    }
    error
}

/// Replaces the usage line of an error with that of the subcommand. The line that clap generates
/// lists every flag that has a value, even from the environment, as if it were required.
fn with_subcommand_usage(
    mut error: clap::Error,
    command: &mut Command,
    args: &[OsString],
) -> clap::Error {
    if error.get(ContextKind::Usage).is_some() {
        let usage = deepest_subcommand(command, args).render_usage();
        error.insert(ContextKind::Usage, ContextValue::StyledStr(usage));
    }
    error
}

/// Returns the deepest subcommand that the arguments name.
fn deepest_subcommand<'a>(mut command: &'a mut Command, args: &[OsString]) -> &'a mut Command {
    for arg in args.iter().skip(1) {
        let is_subcommand = command.find_subcommand(arg).is_some();
        if is_subcommand {
            command = command.find_subcommand_mut(arg).expect("the subcommand was just found");
        }
    }
    command
}

fn usage_failure(error: &clap::Error, command: &mut Command, args: &[OsString]) -> Failure {
    let rendered = error.render().to_string();
    let message = rendered.split("\n\n").next().unwrap_or_default();
    let message = message.strip_prefix("error: ").unwrap_or(message).trim();
    let tips = rendered.lines().filter_map(|line| line.trim().strip_prefix("tip: "));
    let usage = deepest_subcommand(command, args).render_usage().to_string();
    let hint = tips.chain([usage.trim()]).collect::<Vec<_>>().join("\n");
    let lacks_subcommand = matches!(
        error.kind(),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand
    );
    Failure::new(Exit::Usage, if lacks_subcommand { "a command is missing" } else { message })
        .hint(hint)
}

/// Returns the requested output format, even if the rest of the command line is invalid.
pub(crate) fn detect_format() -> Format {
    let args: Vec<OsString> = std::env::args_os().collect();
    let is_json = selects_json(&args, std::env::var_os("OTTLA_FORMAT"));
    if is_json { Format::Json } else { Format::Text }
}

/// Returns whether the arguments or `OTTLA_FORMAT` select JSON, without parsing the whole command
/// line.
fn selects_json(args: &[OsString], env_format: Option<OsString>) -> bool {
    let mut format = env_format;
    let mut args = args.iter().skip(1);
    while let Some(arg) = args.next() {
        match arg.to_str() {
            Some("--") => break,
            Some("--format") => format = args.next().cloned(),
            Some(arg) => {
                if let Some(value) = arg.strip_prefix("--format=") {
                    format = Some(value.into());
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

    fn split_args(line: &str) -> Vec<OsString> {
        line.split(' ').map(Into::into).collect()
    }

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn every_duration_and_size_flag_accepts_units() {
        fn check(command: &Command) {
            for flag in command.get_arguments() {
                let value = match flag.get_value_names().and_then(<[_]>::first) {
                    Some(name) if name == "BYTES" || name == "SIZE" => "1MB",
                    Some(_) if flag.get_id() == "round_trip" => "20ms",
                    // Skip these flags, which take a point in time and not a duration.
                    Some(_) if flag.get_id() == "until" || flag.get_id() == "deliver_at" => {
                        continue;
                    }
                    Some(name) if name == "TIME" => "2s",
                    Some(name) if name == "MS" => "2s",
                    _ => continue,
                };
                let alone = clap::Arg::new("value").value_parser(flag.get_value_parser().clone());
                let parsed = Command::new("c").arg(alone).try_get_matches_from(["c", value]);
                assert!(parsed.is_ok(), "{} {}: {parsed:?}", command.get_name(), flag.get_id());
            }
            command.get_subcommands().for_each(check);
        }
        check(&command());
    }

    #[test]
    fn the_output_format_is_detected_on_an_invalid_command_line() {
        let json = Some(OsString::from("json"));
        for (line, env_format, expected) in [
            ("ottla topic", None, false),
            ("ottla topic", json.clone(), true),
            ("ottla --format json nonsense", None, true),
            ("ottla nonsense --format=json", None, true),
            ("ottla nonsense --format text", json, false),
            ("ottla produce t -- --format json", None, false),
        ] {
            assert_eq!(selects_json(&split_args(line), env_format), expected, "{line}");
        }
    }

    #[test]
    fn a_usage_error_names_the_problem_and_shows_the_subcommand_usage() {
        let line = split_args("ottla topic create --server a:1 t --partition 3");
        let mut command = command();
        let error = command.try_get_matches_from_mut(&line).unwrap_err();
        let failure = usage_failure(&error, &mut command, &line);
        assert_eq!(failure.message, "unexpected argument '--partition' found");
        let hint = failure.hint.unwrap();
        assert!(hint.contains("'--partitions'"), "{hint}");
        assert!(hint.ends_with("Usage: ottla topic create [OPTIONS] <NAME>"), "{hint}");
        let rendered = with_subcommand_usage(error, &mut command, &line).render().to_string();
        assert!(rendered.contains("Usage: ottla topic create [OPTIONS] <NAME>\n"), "{rendered}");
    }
}
