//! The spellings of `rpk`, `kcat` and Kafka's tools that a clap alias cannot express.
//!
//! | the other tool's spelling | handling |
//! |---|---|
//! | has the same meaning, under another name | an alias in the definition of the command or flag |
//! | has the same meaning, in another place or form | [`MOVED_COMMANDS`] and [`REWRITTEN_FLAGS`], before parsing |
//! | has a different meaning, or no equivalent | [`HINTS`], after parsing has failed |

use clap::Command;
use std::ffi::{OsStr, OsString};

/// Subcommands that are top-level commands in Ottla: the typed parent and subcommand, and the
/// command that they mean.
const MOVED_COMMANDS: &[(&str, &str, &str)] = &[
    ("topic", "consume", "consume"),
    ("topic", "produce", "produce"),
    ("topic", "search", "search"),
    ("cluster", "config", "config"),
    ("cluster", "quotas", "quota"),
    ("security", "acl", "acl"),
    ("security", "user", "user"),
    ("generate", "shell-completion", "completions"),
];

/// The equivalent of a flag.
#[derive(Debug, Clone, Copy)]
enum Rewrite {
    /// The value of the flag is the command's first positional argument.
    Positional,
    /// The flag, which has no value, stands for this argument.
    Argument(&'static str),
}

/// Flags that have an equivalent of another form: the command, the typed flags, and the equivalent.
const REWRITTEN_FLAGS: &[(&str, &[&str], Rewrite)] = &[
    ("consume", &["--topic", "-t"], Rewrite::Positional),
    ("consume", &["--json", "-J"], Rewrite::Argument("--output=json")),
    ("search", &["--topic", "-t"], Rewrite::Positional),
    ("topic", &["--topic", "-t"], Rewrite::Positional),
    ("group", &["--group", "-g"], Rewrite::Positional),
    ("group reset", &["--to-earliest"], Rewrite::Argument("--to=earliest")),
    ("group reset", &["--to-latest"], Rewrite::Argument("--to=latest")),
];

/// Hints for rejected arguments: the command, the arguments, and the hint. A command includes its
/// subcommands, the empty command stands for all, and the first matching row applies.
const HINTS: &[(&str, &[&str], &str)] = &[
    (
        "consume",
        &["-r", "--regex"],
        "select topics with --topic-pattern REGEX, which must match the whole name",
    ),
    (
        "consume",
        &["--property", "--formatter", "--formatter-property", "-K", "-D", "--meta-only"],
        "choose the fields with -f, such as -f '%k\\t%v\\n', or print all of them with -f json",
    ),
    ("consume", &["--timeout-ms"], "exit at the end of the partitions with --no-follow"),
    ("consume", &["--format"], "pass a format string with -f, such as -f '%k %v\\n'"),
    (
        "consume",
        &["--offset"],
        "-o is the start position; stop with --no-follow or --num, and print JSON with -f json",
    ),
    ("consume", &["-C"], "omit -C; `ottla consume` always consumes"),
    (
        "search",
        &["--since", "--from"],
        "start at a time with -o, such as -o @-1h or -o @2026-12-24",
    ),
    (
        "search",
        &["--json"],
        "match a JSON field with --field FIELD=VALUE, and print JSON with -f json",
    ),
    ("search", &["--contains"], "the text follows the topic: `ottla search TOPIC TEXT`"),
    (
        "search",
        &["-i", "-E", "-r", "-v", "--regex"],
        "a search matches literal text; for more, use `ottla consume TOPIC --no-follow | grep`",
    ),
    (
        "topic add-partitions",
        &["-n", "--num"],
        "pass the new total, not the number to add, with --partitions",
    ),
    (
        "topic alter",
        &["-p", "--partitions"],
        "use `ottla topic add-partitions NAME --partitions TOTAL`",
    ),
    (
        "topic",
        &["--create", "--list", "--describe", "--alter", "--delete", "--topic"],
        "the action is a subcommand that comes first, such as `ottla topic create NAME` or `ottla topic list`",
    ),
    (
        "topic",
        &["offsets", "describe-storage"],
        "`ottla topic describe NAME` shows the offsets and sizes of the partitions",
    ),
    (
        "topic",
        &["config", "configs"],
        "`ottla topic describe NAME` shows the settings, and `ottla topic alter NAME --set` changes them",
    ),
    (
        "group reset",
        &["--to-datetime", "--by-duration"],
        "pass a time with --to, such as --to @2026-12-24T08:00:00Z or --to @-1h",
    ),
    (
        "group reset",
        &["--all-topics"],
        "omit --all-topics; without --topic, all topics of the group are reset",
    ),
    (
        "group",
        &["--list", "--describe", "--delete", "--reset-offsets", "--group"],
        "the action is a subcommand that comes first, such as `ottla group list` or `ottla group reset NAME`",
    ),
    ("group", &["lag", "offsets"], "`ottla group describe NAME` shows the offsets and the lag"),
    (
        "queue",
        &["send", "produce", "publish", "push", "enqueue"],
        "a queue reads topics: write to one of them with `ottla produce TOPIC`",
    ),
    ("queue", &["purge", "clear"], "skip all records with `ottla queue reset NAME --to latest`"),
    ("acl", &["--queue"], "queues share their names and ACLs with consumer groups: use --group"),
    ("cluster", &["maintenance"], "use `ottla broker drain` and `ottla broker undrain`"),
    (
        "cluster",
        &["partitions"],
        "use `ottla partition` to move replicas, and `ottla cluster balance` to balance them",
    ),
    ("cluster", &["brokers", "nodes"], "use `ottla broker list`"),
    (
        "cluster",
        &["self-test"],
        "use `ottla doctor` to check the cluster, and `ottla bench` to measure it",
    ),
    (
        "config",
        &["import", "export", "edit"],
        "use `ottla cluster export` and `ottla cluster apply`",
    ),
    ("quota", &["alter"], "use `ottla quota set`"),
    ("acl", &["create", "add"], "use `ottla acl allow` or `ottla acl deny`"),
    (
        "",
        &[
            "-X",
            "--command-config",
            "--consumer.config",
            "--producer.config",
            "--password",
            "--tls-enabled",
            "--sasl-mechanism",
        ],
        "connect with --server, --ca and --credentials; `ottla context add` saves them",
    ),
    (
        "",
        &["--zookeeper"],
        "Ottla has no ZooKeeper; pass the HTTP address of a broker with --server",
    ),
    ("", &["-L"], "`ottla cluster info` lists the brokers, and `ottla topic list` the topics"),
];

/// Hints for arguments that are rejected before any command is named.
const ROOT_HINTS: &[(&[&str], &str)] = &[
    (
        &["-C", "-P", "-G", "-t", "--topic"],
        "name the command first: `ottla consume TOPIC` or `ottla produce TOPIC`",
    ),
    (
        &["tail", "read", "cat"],
        "use `ottla consume TOPIC`; add -o -10 to start at the last records",
    ),
    (&["send", "write"], "use `ottla produce TOPIC`"),
    (&["grep", "find"], "use `ottla search TOPIC TEXT`"),
    (&["status", "health", "info"], "use `ottla cluster health` or `ottla cluster info`"),
    (
        &["container", "start", "up"],
        "`ottla demo` runs a local cluster, and `ottla server` runs one broker",
    ),
    (&["profile"], "`ottla context` manages saved connections"),
    (&["debug"], "`ottla doctor --bundle FILE` collects diagnostics"),
];

/// Rewrites the spellings of other tools in a command line, whose first argument is the program.
pub(super) fn translate(root: &Command, mut args: Vec<OsString>) -> Vec<OsString> {
    move_command(root, &mut args);
    let (path, last_word) = command_path(root, &args);
    let mut rest = args.split_off((last_word + 1).min(args.len())).into_iter().peekable();
    let mut positionals = Vec::new();
    let mut others = Vec::new();
    let command =
        path.split(' ').fold(root, |parent, name| parent.find_subcommand(name).unwrap_or(parent));
    // Flags without a complete command are left for the parser to reject.
    while !command.has_subcommands()
        && let Some(arg) = rest.next_if(|arg| arg != "--")
    {
        let text = arg.to_str().unwrap_or_default();
        let (flag, inline) = text.split_once('=').map_or((text, None), |(a, b)| (a, Some(b)));
        let rewrite = REWRITTEN_FLAGS
            .iter()
            .find(|(parent, flags, _)| is_within(&path, parent) && flags.contains(&flag));
        match (rewrite.map(|(.., rewrite)| *rewrite), inline) {
            (Some(Rewrite::Argument(equivalent)), None) => others.push(equivalent.into()),
            (Some(Rewrite::Positional), Some(value)) if !is_flag(value.as_ref()) => {
                positionals.push(value.into());
            }
            (Some(Rewrite::Positional), None) if rest.peek().is_some_and(|it| !is_flag(it)) => {
                positionals.extend(rest.next());
            }
            _ => {
                let value = rest.next_if(|_| expects_value(command, &arg));
                others.extend([arg].into_iter().chain(value));
            }
        }
    }
    args.into_iter().chain(positionals).chain(others).chain(rest).collect()
}

/// Returns the hint for an argument that the parser rejected in a command line.
pub(super) fn hint(root: &Command, args: &[OsString], rejected: &str) -> Option<&'static str> {
    let (path, _) = command_path(root, args);
    let at_root = ROOT_HINTS.iter().filter(|_| path.is_empty()).copied();
    let within = HINTS.iter().filter(|(parent, ..)| is_within(&path, parent));
    let mut hints = at_root.chain(within.map(|(_, arguments, hint)| (*arguments, *hint)));
    hints.find(|(arguments, _)| arguments.contains(&rejected)).map(|(_, hint)| hint)
}

/// Replaces a subcommand from [`MOVED_COMMANDS`] and its parent with the top-level command.
fn move_command(root: &Command, args: &mut Vec<OsString>) {
    let words: Vec<(usize, &OsString)> = command_words(root, args).take(2).collect();
    let [(first, parent), (second, child)] = words.as_slice() else { return };
    let parent = root.find_subcommand(parent).map(Command::get_name);
    let moved = MOVED_COMMANDS.iter().find(|row| parent == Some(row.0) && **child == *row.1);
    if let Some((.., command)) = moved {
        let first = *first;
        let second = *second;
        args.remove(second);
        args.splice(first..=first, [command.into()]);
    }
}

/// Returns the command that the arguments name, with aliases resolved, and the index of its last
/// word.
fn command_path(root: &Command, args: &[OsString]) -> (String, usize) {
    let mut command = root;
    let mut names = Vec::new();
    let mut last_word = 0;
    for (index, word) in command_words(root, args) {
        let Some(subcommand) = command.find_subcommand(word) else { break };
        names.push(subcommand.get_name());
        command = subcommand;
        last_word = index;
    }
    (names.join(" "), last_word)
}

/// Returns the arguments that may name commands, with their indices. It skips global flags and
/// stops at any other flag.
fn command_words<'a>(
    root: &'a Command,
    args: &'a [OsString],
) -> impl Iterator<Item = (usize, &'a OsString)> {
    let mut args = args.iter().enumerate().skip(1);
    std::iter::from_fn(move || {
        loop {
            let (index, arg) = args.next()?;
            if !is_flag(arg) {
                return Some((index, arg));
            }
            find_flag(root, arg.to_str()?)?;
            if expects_value(root, arg) {
                args.next();
            }
        }
    })
}

/// Returns the flag of `command` that an argument names, and whether the argument includes a value.
fn find_flag<'a>(command: &'a Command, arg: &str) -> Option<(&'a clap::Arg, bool)> {
    let mut flags = command.get_arguments();
    if let Some(long) = arg.strip_prefix("--") {
        let name = long.split_once('=').map_or(long, |(name, _)| name);
        let flag = flags.find(|flag| {
            flag.get_long() == Some(name)
                || flag.get_all_aliases().is_some_and(|it| it.contains(&name))
        });
        return Some((flag?, name != long));
    }
    let mut letters = arg.strip_prefix('-')?.chars();
    let short = letters.next()?;
    let flag = flags.find(|flag| {
        flag.get_short() == Some(short)
            || flag.get_all_short_aliases().is_some_and(|it| it.contains(&short))
    });
    Some((flag?, letters.next().is_some()))
}

/// Returns whether `arg` is a flag of `command` whose value is the next argument.
fn expects_value(command: &Command, arg: &OsStr) -> bool {
    let flag = arg.to_str().and_then(|arg| find_flag(command, arg));
    flag.is_some_and(|(flag, has_value)| !has_value && flag.get_action().takes_values())
}

fn is_flag(arg: &OsStr) -> bool {
    arg.as_encoded_bytes().starts_with(b"-")
}

/// Returns whether `path` is the command `parent` or one of its subcommands.
fn is_within(path: &str, parent: &str) -> bool {
    let rest = path.strip_prefix(parent);
    parent.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use crate::arguments::command;
    use clap::Parser as _;

    fn translated(line: &str) -> Vec<OsString> {
        translate(&command(), format!("ottla {line}").split(' ').map(Into::into).collect())
    }

    #[test]
    fn the_spellings_of_other_tools_parse_like_their_equivalents() {
        let parsed = |line| format!("{:?}", Cli::try_parse_from(translated(line)).expect(line));
        for (typed, equivalent) in [
            ("topic consume a b -n 1", "consume a b -n 1"),
            ("--brokers h:1 topic -q consume a", "--server h:1 -q consume a"),
            ("-b h:1 topics produce a", "--server h:1 produce a"),
            ("pub a", "produce a"),
            ("sub -t a -e -c 5 -J", "consume a --no-follow --num 5 -f json"),
            ("consume -o beginning -G g -t a -f %s", "consume a -g g -f %v"),
            ("consume a -o s@1700000000000", "consume a -o @1700000000000"),
            (
                "consume --bootstrap-server h:1 --topic=a --topic b --max-messages 5",
                "consume a b -n 5 --server h:1",
            ),
            ("consume --include a.*", "consume --topic-pattern a.*"),
            ("search tea --topic a -m 1", "search a tea -n 1"),
            (
                "topic create --topic a --replicas 3 --topic-config x=1",
                "topic create a -r 3 -c x=1",
            ),
            (
                "topic alter-config a --add-config x=1 --delete-config y",
                "topic alter a --set x=1 --delete y",
            ),
            ("topic trim-prefix a -p 0 -o 5", "topic trim a -p 0 --before 5"),
            ("topic info --topic a", "topic describe a"),
            ("group seek g --to start --topics a,b", "group reset g --to earliest -t a -t b"),
            (
                "groups reset-offsets --group g --to-latest --topic a",
                "group reset g --to latest -t a",
            ),
            ("group reset g --shift-by -5", "group reset g --by -5"),
            ("group describe --group g", "group describe g"),
            ("cluster status", "cluster info"),
            ("cluster config set log-level warn", "config set log-level warn"),
            ("cluster quotas describe", "quota list"),
            ("security user list", "user list"),
            ("generate shell-completion zsh", "completions zsh"),
        ] {
            assert_eq!(parsed(typed), parsed(equivalent), "{typed}");
        }
    }

    #[test]
    fn values_that_look_like_other_spellings_are_not_rewritten() {
        for line in [
            "topic create consume",
            "--context topic consume a",
            "consume topic consume",
            "search a --key --topic b",
            "search a -- --topic b",
            "consume --topic -e",
            "consume --topic",
            "topic --topic a --create",
            "acl allow u read --topic a",
            "group reset g --to earliest -t a",
        ] {
            assert_eq!(translated(line).join(OsStr::new(" ")), *format!("ottla {line}"));
        }
    }

    #[test]
    fn the_tables_name_only_existing_commands() {
        let root = command();
        let exists = |path: &str| {
            path.split_whitespace().try_fold(&root, |it, name| it.find_subcommand(name)).is_some()
        };
        for (parent, child, command) in MOVED_COMMANDS {
            assert!(exists(parent) && exists(command), "{parent} {child}");
            assert!(!exists(&format!("{parent} {child}")), "{parent} {child} would be hidden");
        }
        assert!(REWRITTEN_FLAGS.iter().all(|(command, ..)| exists(command)));
        assert!(HINTS.iter().all(|(command, ..)| exists(command)));
        let hints = HINTS.iter().map(|row| row.2).chain(ROOT_HINTS.iter().map(|row| row.1));
        for suggestion in hints.flat_map(|hint| hint.split("`ottla ").skip(1)) {
            let end = suggestion.find(|it: char| !it.is_ascii_lowercase() && !" -".contains(it));
            let words = suggestion[..end.unwrap()].split(" -").next().unwrap();
            assert!(exists(words), "{suggestion}");
        }
    }
}
