//! Command-line arguments: the simulator's own, and those that `cargo test` passes to every test
//! binary.

use storage::sabotage::Bug;

/// How results are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    /// One line of text per run.
    #[default]
    Text,
    /// One line of JSON per run.
    Json,
}

/// The task that the test binary performs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Task {
    /// Run the simulation for each seed.
    #[default]
    Run,
    /// `--plant`: run seeds with each of these bugs planted until it is detected.
    Hunt(Vec<Bug>),
    /// `--list`: list the tests.
    List,
    /// `--ignored`: run only ignored tests, of which there are none.
    Nothing,
}

/// The parsed command-line options.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Options {
    /// The seed of the first or only run.
    pub seed: Option<u64>,
    /// The number of consecutive seeds to run.
    pub runs: Option<u64>,
    /// The duration of each run, in simulated minutes.
    pub minutes: Option<u64>,
    /// The name of the storage engine, or `None` to derive it from the seed.
    pub engine: Option<String>,
    /// The number of seeds to run in parallel.
    pub jobs: Option<u64>,
    /// The names of the faults to inject, or `None` for all.
    pub faults: Option<Vec<String>>,
    /// How the results are printed.
    pub format: Format,
    /// Whether every event is printed.
    pub trace: bool,
    /// The most verbose level that nodes log to standard error.
    pub log: Option<tracing::Level>,
    /// Test name filters; an empty list selects all tests.
    pub filters: Vec<String>,
    /// The task to perform.
    pub task: Task,
}

const USAGE: &str = "\
Simulates clusters under faults. Without arguments, runs one seed twice.

  --seed N          run this seed
  --runs N          run N seeds starting at --seed; stop at the first failure and shrink it
  --minutes N       simulated minutes per run (default 5)
  --engine NAME     segment or sled (default: sled for one seed in four)
  --jobs N          number of seeds to run in parallel (default: one per core)
  --faults LIST     inject only these faults, named as in a shrunk run: 1.4,2.7
  --plant BUGS      check that each of these planted bugs is detected (needs the feature `sabotage`)
  --matrix [PART…]  whole servers: run the corruption cases whose names have all parts; --runs samples
  --format FORMAT   text or json
  --trace           print every event
  --log LEVEL       node log level, written to standard error: error, warn, info, debug or trace";

/// Options of the standard test harness that take a value and are ignored here.
const IGNORED_WITH_VALUE: &[&str] =
    &["--test-threads", "--skip", "--color", "--logfile", "--shuffle-seed", "-Z"];

impl Options {
    /// Parses the arguments. The error is a description of the invalid argument, or the usage text.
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
                "--seed" => options.seed = Some(parse_number("--seed", &value()?)?),
                "--runs" => options.runs = Some(parse_number("--runs", &value()?)?),
                "--minutes" => options.minutes = Some(parse_number("--minutes", &value()?)?),
                "--jobs" => options.jobs = Some(parse_number("--jobs", &value()?)?),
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
                    let bug = |name| {
                        Bug::named(name).ok_or_else(|| format!("--plant: unknown bug {name:?}"))
                    };
                    let names = value()?;
                    options.task = Task::Hunt(names.split(',').map(bug).collect::<Result<_, _>>()?);
                }
                // The standard test harness has other formats too; they are treated as text.
                "--format" => {
                    options.format = if value()? == "json" { Format::Json } else { Format::Text }
                }
                "--trace" => options.trace = true,
                "--log" => {
                    let level = value()?;
                    let parsed = level
                        .parse()
                        .map_err(|_unknown| format!("--log: unknown level {level:?}"))?;
                    options.log = Some(parsed);
                }
                "--list" => options.task = Task::List,
                "--ignored" => options.task = Task::Nothing,
                "--help" | "-h" => return Err(USAGE.to_owned()),
                ignored if IGNORED_WITH_VALUE.contains(&ignored) => drop(value()?),
                // The remaining flags of the standard test harness only affect its output format.
                flag if flag.starts_with('-') => {}
                filter => options.filters.push(filter.to_owned()),
            }
        }
        Ok(options)
    }

    /// Returns whether the filters given to `cargo test` select this test.
    pub fn is_selected(&self) -> bool {
        let matches_filter =
            self.filters.iter().any(|filter| "simulation".contains(filter.as_str()));
        self.task != Task::Nothing && (self.filters.is_empty() || matches_filter)
    }
}

fn parse_number(name: &str, value: &str) -> Result<u64, String> {
    value.parse().map_err(|error| format!("{name}: {value:?} is not a number: {error}"))
}
