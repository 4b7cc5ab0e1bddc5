//! The arguments: our own, and those that `cargo test` gives to every test.

use storage::sabotage::Bug;

/// How results are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    /// A line for each run.
    #[default]
    Text,
    /// A JSON object on a line for each run.
    Json,
}

/// What a call of the test program is for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Task {
    /// Run the simulation for each seed.
    #[default]
    Run,
    /// `--plant`: run seeds with each of these bugs until it is found.
    Hunt(Vec<Bug>),
    /// `--list`: say what tests there are.
    List,
    /// `--ignored`: run only tests that are left out otherwise, of which there are none.
    Nothing,
}

/// What is to be done.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Options {
    /// The seed of the only run, or of the first.
    pub seed: Option<u64>,
    /// How many seeds, from that one on.
    pub runs: Option<u64>,
    /// How long each run is to last, in simulated minutes.
    pub minutes: Option<u64>,
    /// The name of the engine, unless each seed decides.
    pub engine: Option<String>,
    /// How many seeds run at the same time.
    pub jobs: Option<u64>,
    /// The names of the faults that happen, if not all do.
    pub faults: Option<Vec<String>>,
    /// How the results are printed.
    pub format: Format,
    /// Whether every event is printed.
    pub trace: bool,
    /// Down to which level the nodes log to standard error.
    pub log: Option<tracing::Level>,
    /// Names of tests that are wanted; with none all are.
    pub filters: Vec<String>,
    /// What the call is for.
    pub task: Task,
}

const USAGE: &str = "\
Simulates clusters under faults. Without arguments: one seed twice.

  --seed N          run this seed
  --runs N          run so many seeds, from --seed on, until one fails; that one is shrunk
  --minutes N       simulated minutes of each run (default 5)
  --engine NAME     segment or sled (default: sled for one seed in four)
  --jobs N          seeds at the same time (default: one for each core)
  --faults LIST     only these faults happen, as a shrunk run names them: 1.4,2.7
  --plant BUGS      find each of these planted bugs, in a build with the feature `sabotage`
  --format FORMAT   text or json
  --trace           print every event
  --log LEVEL       error, warn, info, debug or trace: what the nodes log, to standard error";

/// Options of the standard test program that have a value and mean nothing here.
const IGNORED_WITH_VALUE: &[&str] =
    &["--test-threads", "--skip", "--color", "--logfile", "--shuffle-seed", "-Z"];

impl Options {
    /// Reads the arguments; the error says what is wrong with them, or how they are used.
    pub fn parse(arguments: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut options = Self::default();
        let mut arguments = arguments.flat_map(|argument| match argument.split_once('=') {
            Some((name, value)) if name.starts_with("--") => {
                vec![name.to_owned(), value.to_owned()]
            }
            _ => vec![argument],
        });
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().ok_or_else(|| format!("{argument} needs a value"));
            match argument.as_str() {
                "--seed" => options.seed = Some(number("--seed", &value()?)?),
                "--runs" => options.runs = Some(number("--runs", &value()?)?),
                "--minutes" => options.minutes = Some(number("--minutes", &value()?)?),
                "--jobs" => options.jobs = Some(number("--jobs", &value()?)?),
                "--engine" => match value()?.as_str() {
                    name @ ("segment" | "sled") => options.engine = Some(name.to_owned()),
                    other => {
                        return Err(format!("--engine: {other:?} is neither segment nor sled"));
                    }
                },
                "--faults" => {
                    options.faults =
                        Some(value()?.split_terminator(',').map(str::to_owned).collect());
                }
                "--plant" => {
                    let bug =
                        |name| Bug::named(name).ok_or_else(|| format!("--plant: no bug {name:?}"));
                    let names = value()?;
                    options.task = Task::Hunt(names.split(',').map(bug).collect::<Result<_, _>>()?);
                }
                // The standard test program has other formats too.
                "--format" => {
                    options.format = if value()? == "json" { Format::Json } else { Format::Text }
                }
                "--trace" => options.trace = true,
                "--log" => {
                    let level = value()?;
                    let parsed =
                        level.parse().map_err(|_unknown| format!("--log: no level {level:?}"))?;
                    options.log = Some(parsed);
                }
                "--list" => options.task = Task::List,
                "--ignored" => options.task = Task::Nothing,
                "--help" | "-h" => return Err(USAGE.to_owned()),
                ignored if IGNORED_WITH_VALUE.contains(&ignored) => drop(value()?),
                // Other flags of the standard test program say how its output looks.
                flag if flag.starts_with('-') => {}
                filter => options.filters.push(filter.to_owned()),
            }
        }
        Ok(options)
    }

    /// Whether `cargo test NAME` means this test.
    pub fn is_wanted(&self) -> bool {
        let is_named = self.filters.iter().any(|filter| "simulation".contains(filter.as_str()));
        self.task != Task::Nothing && (self.filters.is_empty() || is_named)
    }
}

fn number(name: &str, value: &str) -> Result<u64, String> {
    value.parse().map_err(|error| format!("{name}: {value:?} is no number: {error}"))
}
