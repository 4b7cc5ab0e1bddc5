//! `jepsen run`, `jepsen replay` and `jepsen scenario`, each of which executes a fault schedule.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use rand::RngExt;

use jepsen::check::Verdict;
use jepsen::cluster::TIER_LOCATION;
use jepsen::doctor::{Findings, Prerequisite};
use jepsen::environment::Kind as Ground;
use jepsen::fault::Kind;
use jepsen::run::{
    Profile, RunOutcome, SCENARIOS, Scenario, Schedule, Settings, UNATTENDED, run, run_unattended,
};

use jepsen::soak::Plan;
use jepsen::workload::Workload;

use super::{EXIT_UNKNOWN, build_server, check, print_line, report_failure};

/// The arguments shared by `run`, `replay` and `scenario`.
#[derive(Debug, clap::Args)]
pub(crate) struct CommonArguments {
    /// The seed for all random choices; random by default
    #[arg(long)]
    seed: Option<u64>,
    /// The minimum load duration in seconds (`150` or `150s`); the run continues until it has
    /// enough coverage
    #[arg(long, value_parser = parse_seconds)]
    time: Option<Duration>,
    /// The number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    nodes: u8,
    /// The client workload
    #[arg(long, value_enum, default_value = "log")]
    workload: Workload,
    /// The storage engine
    #[arg(long, default_value = "segment", value_parser = ["segment", "sled"])]
    engine: String,
    /// Where the cluster runs: `namespaces` or `loopback`; by default namespaces, if this machine
    /// supports them
    #[arg(long, value_parser = parse_environment)]
    environment: Option<Ground>,
    /// The server binary; by default it is built with cargo
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// The directory for the history, the schedule and the logs
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The number of partitions
    #[arg(long, default_value_t = 4)]
    partitions: u32,
    /// Run a secured cluster, with TLS on all connections and client authentication
    #[arg(long)]
    secure: bool,
    /// Tier the workload's topics to a directory, or to `s3://BUCKET/PREFIX` on the loopback server
    /// in `AWS_ENDPOINT_URL`
    #[arg(long, value_name = "LOCATION")]
    tier_location: Option<String>,
    /// The number of clients
    #[arg(long, default_value_t = 12)]
    clients: u32,
    /// The maximum number of operations that the clients start per second
    #[arg(long, default_value_t = 250)]
    rate: u32,
}

/// The arguments of `jepsen run`.
#[derive(Debug, clap::Args)]
pub(crate) struct RunArguments {
    #[command(flatten)]
    common: CommonArguments,
    /// A predefined set of faults and a run time
    #[arg(long, value_enum, conflicts_with = "faults")]
    profile: Option<Profile>,
    /// Require only the profile's faults that this machine supports; otherwise a missing fault
    /// makes the run inconclusive
    #[arg(long, requires = "profile")]
    possible: bool,
    /// Comma-separated faults or fault classes, or `none`; by default all supported faults
    #[arg(long, value_delimiter = ',')]
    faults: Vec<String>,
}

/// The arguments of `jepsen replay`.
#[derive(Debug, clap::Args)]
pub(crate) struct ReplayArguments {
    #[command(flatten)]
    common: CommonArguments,
    /// The `schedule.json` of an earlier run
    #[arg(long, value_name = "FILE")]
    schedule: PathBuf,
}

/// The arguments of `jepsen scenario`.
#[derive(Debug, clap::Args)]
pub(crate) struct ScenarioArguments {
    #[command(flatten)]
    common: CommonArguments,
    /// The scenario to run; omit it to list all scenarios
    name: Option<String>,
}

pub(crate) fn parse_seconds(text: &str) -> Result<Duration, String> {
    let number = text.strip_suffix('s').unwrap_or(text);
    number
        .parse()
        .map(Duration::from_secs)
        .map_err(|error| format!("{text:?} is not a number of seconds: {error}"))
}

pub(super) fn parse_environment(text: &str) -> Result<Ground, String> {
    let found = [Ground::Namespaces, Ground::Loopback]
        .into_iter()
        .find(|ground| ground.to_string() == text);
    found.ok_or_else(|| "expected namespaces or loopback".to_owned())
}

/// The environment and the faults that this machine and these settings support.
pub(super) struct SupportedFaults {
    pub(super) environment: Ground,
    pub(super) kinds: Vec<Kind>,
}

impl SupportedFaults {
    /// Names the faults among `wanted` that the run leaves out.
    pub(super) fn report_left_out(&self, wanted: &[Kind]) {
        for kind in wanted.iter().filter(|kind| !self.kinds.contains(kind)) {
            print_line(describe_unsupported(*kind));
        }
    }
}

fn describe_unsupported(kind: Kind) -> String {
    let needs: Vec<&str> = kind.needs().iter().map(|need| need.name()).collect();
    format!("{kind} is not supported in this environment (needs {})", needs.join(" and "))
}

impl CommonArguments {
    /// Returns the settings that all runs of a soak test share.
    pub(super) fn for_soak(environment: Option<Ground>) -> Self {
        Self {
            seed: None,
            time: None,
            nodes: 3,
            workload: Workload::default(),
            engine: "segment".to_owned(),
            environment,
            binary: None,
            dir: None,
            partitions: 4,
            secure: false,
            tier_location: None,
            clients: 1,
            rate: 1,
        }
    }

    /// Returns the settings of a run with real clients.
    pub(super) fn for_clients(
        environment: Option<Ground>,
        binary: Option<PathBuf>,
        dir: PathBuf,
    ) -> Self {
        Self { binary, dir: Some(dir), ..Self::for_soak(environment) }
    }

    /// Returns the settings for one run of a soak test.
    pub(super) fn for_plan(plan: &Plan, binary: PathBuf, dir: PathBuf) -> Self {
        let (clients, rate) = plan.intensity.clients();
        Self {
            workload: plan.workload,
            engine: plan.engine.to_owned(),
            binary: Some(binary),
            dir: Some(dir),
            secure: plan.is_closed,
            clients,
            rate,
            ..Self::for_soak(None)
        }
    }

    pub(super) fn supported_faults(&self) -> io::Result<SupportedFaults> {
        let dir = std::env::temp_dir().join(format!("jepsen-doctor-{}", std::process::id()));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let findings = runtime.block_on(Findings::gather(&std::env::current_exe()?, &dir));
        std::fs::remove_dir_all(&dir)?;
        let findings = findings?;
        let environment = self.environment.unwrap_or_else(|| findings.best());
        let is_missing = |need: Prerequisite| match need {
            Prerequisite::FiveNodes => self.nodes < 5,
            Prerequisite::Segments => self.engine != "segment",
            Prerequisite::Groups => self.workload != Workload::Group,
            Prerequisite::Closed => !self.secure,
            Prerequisite::Open => self.secure,
            Prerequisite::Tiering => self.tier_location.is_none(),
            Prerequisite::Packets | Prerequisite::Volumes if environment == Ground::Loopback => {
                true
            }
            machine @ (Prerequisite::Packets
            | Prerequisite::Volumes
            | Prerequisite::Tampering
            | Prerequisite::Clock) => findings.missing(machine).is_some(),
        };
        let allowed = |kind: &Kind| !kind.needs().iter().copied().any(is_missing);
        let kinds = Kind::ALL.iter().copied().filter(allowed).collect();
        Ok(SupportedFaults { environment, kinds })
    }

    pub(super) fn settings(
        self,
        environment: Ground,
        seed: u64,
        time: Duration,
        schedule: Schedule,
    ) -> io::Result<Settings> {
        let binary = match self.binary {
            Some(binary) => binary,
            None => build()?,
        };
        let default_dir = PathBuf::from(format!("target/jepsen/{seed}-{}", self.engine));
        let dir = self.dir.unwrap_or(default_dir);
        std::fs::create_dir_all(&dir)?;
        let tiering = self.tier_location.map(|location| (TIER_LOCATION.to_owned(), location));
        Ok(Settings {
            seed,
            time,
            workload: self.workload,
            nodes: self.nodes,
            environment,
            engine: self.engine,
            binary,
            flags: Vec::new(),
            variables: tiering.into_iter().collect(),
            janitor: std::env::current_exe()?,
            // The janitor looks up mount points by their canonical paths.
            dir: dir.canonicalize()?,
            is_closed: self.secure,
            partitions: self.partitions,
            clients: self.clients,
            rate: self.rate,
            // In a sequential schedule, such as a scenario, every kind of fault must have an
            // effect.
            required: if schedule.one_by_one { schedule.kinds() } else { Vec::new() },
            schedule,
        })
    }

    fn seed(&self) -> u64 {
        // Use 32 bits, so that the seed is easy to type.
        self.seed.unwrap_or_else(|| u64::from(rand::rng().random::<u32>()))
    }
}

/// Builds the server in the same profile as this program, and returns the path of its binary.
pub(super) fn build() -> io::Result<PathBuf> {
    build_server(&[])?;
    let current_exe = std::env::current_exe()?;
    Ok(current_exe.with_file_name("ottla"))
}

pub(crate) fn run_command(arguments: RunArguments) -> ExitCode {
    let RunArguments { common, profile, possible: only_possible, faults } = arguments;
    let seed = common.seed();
    let settings = common.supported_faults().and_then(|supported| {
        let time = common.time.or(profile.map(Profile::time)).unwrap_or(Duration::from_secs(150));
        let RequestedFaults { wanted, explicit } = requested_faults(&faults, &supported.kinds)?;
        supported.report_left_out(&wanted);
        let schedule = if let Some(profile) = profile {
            Schedule::for_profile(profile, seed, time, &supported.kinds)
        } else {
            let minority = u32::from(common.nodes.saturating_sub(1) / 2);
            let mut kinds = wanted;
            kinds.retain(|kind| supported.kinds.contains(kind));
            Schedule::random(seed, time, &kinds, minority)
        };
        let mut settings = common.settings(supported.environment, seed, time, schedule)?;
        settings.required = match profile {
            Some(profile) if !only_possible => {
                let required = profile.required_faults().iter().copied();
                required
                    .filter(|kind| supported.kinds.contains(kind) || needs_only_machine(*kind))
                    .collect()
            }
            Some(_) => settings.schedule.kinds(),
            None => explicit,
        };
        settings.required.sort_unstable();
        settings.required.dedup();
        Ok(settings)
    });
    execute(settings)
}

/// Returns whether a fault depends only on the machine's capabilities, not on the workload, node
/// count or engine.
fn needs_only_machine(kind: Kind) -> bool {
    kind.needs().iter().all(|need| need.is_machine_capability())
}

/// The faults that `--faults` selects.
#[derive(Debug, PartialEq, Eq)]
struct RequestedFaults {
    /// All of them, supported or not. The run picks among the supported ones at random.
    wanted: Vec<Kind>,
    /// Those that were named individually. The run continues until each has had an effect.
    explicit: Vec<Kind>,
}

/// Resolves the names of faults and classes. A name without any supported fault is an error,
/// because the run would pass without testing it.
fn requested_faults(names: &[String], supported: &[Kind]) -> io::Result<RequestedFaults> {
    let wanted = if names.is_empty() { Kind::ALL.to_vec() } else { Vec::new() };
    let mut requested = RequestedFaults { wanted, explicit: Vec::new() };
    for name in names.iter().filter(|name| *name != "none") {
        let kinds = Kind::named(name).map_err(io::Error::other)?;
        if !kinds.iter().any(|kind| supported.contains(kind)) {
            let reasons: Vec<String> = kinds.into_iter().map(describe_unsupported).collect();
            return Err(io::Error::other(reasons.join("; ")));
        }
        if let [kind] = kinds.as_slice() {
            requested.explicit.push(*kind);
        }
        requested.wanted.extend(kinds);
    }
    Ok(requested)
}

pub(crate) fn replay(arguments: ReplayArguments) -> ExitCode {
    let ReplayArguments { common, schedule } = arguments;
    let seed = common.seed();
    let settings = common.supported_faults().and_then(|supported| {
        let schedule = Schedule::read(&schedule)?;
        let time = common.time.unwrap_or(Duration::ZERO);
        common.settings(supported.environment, seed, time, schedule)
    });
    execute(settings)
}

pub(crate) fn scenario(arguments: ScenarioArguments) -> ExitCode {
    let ScenarioArguments { common, name } = arguments;
    let Some(name) = name else {
        for scenario in SCENARIOS {
            print_line(format_args!("{:<18} {}", scenario.name, scenario.about));
        }
        print_line(format_args!(
            "{UNATTENDED:<18} six brokers in three racks, 70 % full, lose a broker, then a rack"
        ));
        return ExitCode::SUCCESS;
    };
    if name == UNATTENDED {
        return unattended(common).map_or_else(report_failure, |outcome| check_run(&outcome));
    }
    let seed = common.seed();
    let settings = common.supported_faults().and_then(|supported| {
        let scenario = Scenario::named(&name).map_err(io::Error::other)?;
        let schedule = scenario.schedule(seed);
        let kinds = schedule.kinds();
        if let Some(unsupported) = kinds.iter().find(|kind| !supported.kinds.contains(kind)) {
            return Err(io::Error::other(describe_unsupported(*unsupported)));
        }
        let time = common.time.unwrap_or(Duration::ZERO);
        common.settings(supported.environment, seed, time, schedule)
    });
    execute(settings)
}

fn unattended(common: CommonArguments) -> io::Result<RunOutcome> {
    let seed = common.seed();
    let environment = common.supported_faults()?.environment;
    let settings = common.settings(environment, seed, Duration::ZERO, Schedule::default())?;
    print_line(format_args!("seed {seed}, filling the disks; {}", settings.dir.display()));
    run_unattended(&settings)
}

fn execute(settings: io::Result<Settings>) -> ExitCode {
    let outcome = settings.and_then(|settings| {
        print_line(format_args!(
            "seed {}, {} nodes on {}, engine {}, {} faults; {}",
            settings.seed,
            settings.nodes,
            settings.environment,
            settings.engine,
            settings.schedule.strikes.len(),
            settings.dir.display()
        ));
        run(&settings)
    });
    match outcome {
        Ok(outcome) => check_run(&outcome),
        Err(error) => report_failure(error),
    }
}

/// Checks the history and returns the exit code. A cluster that did not recover fails the run
/// regardless of the verdict.
fn check_run(outcome: &RunOutcome) -> ExitCode {
    let verdict = check::check_history(&check::Arguments::for_run(&outcome.history));
    print_line(format_args!(
        "history, report and logs: {}",
        outcome.history.with_file_name("").display()
    ));
    for reason in &outcome.lasting {
        print_line(format_args!("did not recover: {reason}"));
    }
    match verdict.map(|checked| checked.summary.verdict) {
        Ok(_) if !outcome.lasting.is_empty() => ExitCode::FAILURE,
        Ok(Verdict::Valid) => ExitCode::SUCCESS,
        Ok(Verdict::Invalid) => ExitCode::FAILURE,
        Ok(Verdict::Unknown) => ExitCode::from(EXIT_UNKNOWN),
        Err(error) => report_failure(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_fault_that_cannot_be_injected_is_refused() {
        let supported = Kind::named("kill-leader").unwrap();
        let request = |name: &str| requested_faults(&[name.to_owned()], &supported);
        let only = RequestedFaults { wanted: supported.clone(), explicit: supported.clone() };
        assert_eq!(request("kill-leader").unwrap(), only);
        let class = RequestedFaults { wanted: Kind::named("kill").unwrap(), explicit: Vec::new() };
        assert_eq!(request("kill").unwrap(), class);
        assert_eq!(request("none").unwrap().wanted, []);
        for name in ["bucket-outage", "partition"] {
            let error = request(name).unwrap_err().to_string();
            assert!(error.contains("is not supported in this environment"), "{error}");
        }
    }
}
