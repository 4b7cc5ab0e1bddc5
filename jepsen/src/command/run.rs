//! `jepsen run`, `jepsen replay` and `jepsen scenario`, each of which executes a fault schedule.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use rand::RngExt;

use jepsen::check::Verdict;
use jepsen::doctor::{Findings, Need};
use jepsen::environment::Kind as Ground;
use jepsen::fault::Kind;
use jepsen::run::{Ended, Profile, SCENARIOS, Scenario, Schedule, Settings, run};

use jepsen::soak::Plan;
use jepsen::workload::Workload;

use super::{UNKNOWN, build_server, check, failed, say};

/// The arguments shared by `run`, `replay` and `scenario`.
#[derive(Debug, clap::Args)]
pub(crate) struct CommonArguments {
    /// The seed for all random choices; random by default
    #[arg(long)]
    seed: Option<u64>,
    /// The minimum load duration in seconds (`150` or `150s`); the run continues until it has enough coverage
    #[arg(long, value_parser = seconds)]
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
    /// Where the cluster runs: `namespaces` or `loopback`; by default namespaces, if this machine supports them
    #[arg(long, value_parser = ground)]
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
    /// Require only the profile's faults that this machine supports; otherwise a missing fault makes the run
    /// inconclusive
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

pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let number = text.strip_suffix('s').unwrap_or(text);
    number
        .parse()
        .map(Duration::from_secs)
        .map_err(|error| format!("{text:?} is not a number of seconds: {error}"))
}

pub(super) fn ground(text: &str) -> Result<Ground, String> {
    let found =
        [Ground::Namespaces, Ground::Loopback].into_iter().find(|it| it.to_string() == text);
    found.ok_or_else(|| "expected namespaces or loopback".to_owned())
}

/// The environment and the faults that this machine and these settings support.
pub(super) struct SupportedFaults {
    pub(super) ground: Ground,
    pub(super) kinds: Vec<Kind>,
}

impl CommonArguments {
    /// Returns the settings that all runs of a soak test share.
    pub(super) fn of_soak(environment: Option<Ground>) -> Self {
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
            clients: 1,
            rate: 1,
        }
    }

    /// Returns the settings of a run with real clients.
    pub(super) fn of_clients(
        environment: Option<Ground>,
        binary: Option<PathBuf>,
        dir: PathBuf,
    ) -> Self {
        Self { binary, dir: Some(dir), ..Self::of_soak(environment) }
    }

    /// Returns the settings for one run of a soak test.
    pub(super) fn of_plan(plan: &Plan, binary: PathBuf, dir: PathBuf) -> Self {
        let (clients, rate) = plan.intensity.clients();
        Self {
            workload: plan.workload,
            engine: plan.engine.to_owned(),
            binary: Some(binary),
            dir: Some(dir),
            secure: plan.is_closed,
            clients,
            rate,
            ..Self::of_soak(None)
        }
    }

    pub(super) fn possible(&self) -> io::Result<SupportedFaults> {
        let dir = std::env::temp_dir().join(format!("jepsen-doctor-{}", std::process::id()));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let findings = runtime.block_on(Findings::gather(&std::env::current_exe()?, &dir));
        std::fs::remove_dir_all(&dir)?;
        let findings = findings?;
        let ground = self.environment.unwrap_or_else(|| findings.best());
        let lacks = |need: Need| match need {
            Need::FiveNodes => self.nodes < 5,
            Need::Segments => self.engine != "segment",
            Need::Groups => self.workload != Workload::Group,
            Need::Closed => !self.secure,
            Need::Open => self.secure,
            Need::Packets | Need::Volumes if ground == Ground::Loopback => true,
            machine @ (Need::Packets | Need::Volumes | Need::Tampering | Need::Clock) => {
                findings.missing(machine).is_some()
            }
        };
        let allowed = |kind: &Kind| !kind.needs().iter().copied().any(lacks);
        let (kinds, impossible): (Vec<Kind>, Vec<Kind>) =
            Kind::ALL.iter().copied().partition(allowed);
        for kind in impossible {
            let needs: Vec<&str> = kind.needs().iter().map(|need| need.name()).collect();
            say(format_args!(
                "not supported in this environment: {kind} (needs {})",
                needs.join(" and ")
            ));
        }
        Ok(SupportedFaults { ground, kinds })
    }

    pub(super) fn settings(
        self,
        ground: Ground,
        seed: u64,
        time: Duration,
        schedule: Schedule,
    ) -> io::Result<Settings> {
        let binary = match self.binary {
            Some(binary) => binary,
            None => build()?,
        };
        let named = PathBuf::from(format!("target/jepsen/{seed}-{}", self.engine));
        let dir = self.dir.unwrap_or(named);
        std::fs::create_dir_all(&dir)?;
        Ok(Settings {
            seed,
            time,
            workload: self.workload,
            nodes: self.nodes,
            environment: ground,
            engine: self.engine,
            binary,
            flags: Vec::new(),
            variables: Vec::new(),
            janitor: std::env::current_exe()?,
            // The janitor looks up mount points by their canonical paths.
            dir: dir.canonicalize()?,
            is_closed: self.secure,
            partitions: self.partitions,
            clients: self.clients,
            rate: self.rate,
            // In a sequential schedule, such as a scenario, every kind of fault must have an effect.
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
    let me = std::env::current_exe()?;
    Ok(me.with_file_name("ottla"))
}

pub(crate) fn run_command(arguments: RunArguments) -> ExitCode {
    let RunArguments { common, profile, possible: only_possible, faults } = arguments;
    let seed = common.seed();
    let settings = common.possible().and_then(|possible| {
        let time = common.time.or(profile.map(Profile::time)).unwrap_or(Duration::from_secs(150));
        let schedule = if let Some(profile) = profile {
            Schedule::of_profile(profile, seed, time, &possible.kinds)
        } else {
            let minority = u32::from(common.nodes.saturating_sub(1) / 2);
            Schedule::random(seed, time, &wanted(&faults, &possible.kinds)?, minority)
        };
        let named = named(&faults, &possible.kinds)?;
        let mut settings = common.settings(possible.ground, seed, time, schedule)?;
        settings.required = match profile {
            Some(profile) if !only_possible => {
                let demands = profile.demands().iter().copied();
                demands
                    .filter(|kind| possible.kinds.contains(kind) || is_of_machine(*kind))
                    .collect()
            }
            Some(_) => settings.schedule.kinds(),
            None => named,
        };
        settings.required.sort_unstable();
        settings.required.dedup();
        Ok(settings)
    });
    carry_out(settings)
}

/// Returns whether a fault depends only on the machine's capabilities, not on the workload, node count or engine.
fn is_of_machine(kind: Kind) -> bool {
    kind.needs().iter().all(|need| need.is_of_machine())
}

/// Returns the faults that were requested individually. The run continues until each of them has had an effect, whereas
/// faults requested by class are only picked at random.
fn named(faults: &[String], possible: &[Kind]) -> io::Result<Vec<Kind>> {
    let mut kinds = Vec::new();
    for name in faults.iter().filter(|name| *name != "none") {
        if let [kind] = Kind::named(name).map_err(io::Error::other)?.as_slice() {
            kinds.push(*kind);
        }
    }
    kinds.retain(|kind| possible.contains(kind));
    Ok(kinds)
}

fn wanted(faults: &[String], possible: &[Kind]) -> io::Result<Vec<Kind>> {
    if faults.is_empty() {
        return Ok(possible.to_vec());
    }
    let mut kinds = Vec::new();
    for name in faults.iter().filter(|name| *name != "none") {
        kinds.extend(Kind::named(name).map_err(io::Error::other)?);
    }
    kinds.retain(|kind| possible.contains(kind));
    Ok(kinds)
}

pub(crate) fn replay(arguments: ReplayArguments) -> ExitCode {
    let ReplayArguments { common, schedule } = arguments;
    let seed = common.seed();
    let settings = common.possible().and_then(|possible| {
        let schedule = Schedule::read(&schedule)?;
        let time = common.time.unwrap_or(Duration::ZERO);
        common.settings(possible.ground, seed, time, schedule)
    });
    carry_out(settings)
}

pub(crate) fn scenario(arguments: ScenarioArguments) -> ExitCode {
    let ScenarioArguments { common, name } = arguments;
    let Some(name) = name else {
        for scenario in SCENARIOS {
            say(format_args!("{:<18} {}", scenario.name, scenario.about));
        }
        return ExitCode::SUCCESS;
    };
    let seed = common.seed();
    let settings = common.possible().and_then(|possible| {
        let scenario = Scenario::named(&name).map_err(io::Error::other)?;
        let schedule = scenario.schedule(seed);
        let kinds = schedule.kinds();
        if let Some(lacking) = kinds.iter().find(|kind| !possible.kinds.contains(kind)) {
            return Err(io::Error::other(format!(
                "{lacking} is not supported in this environment"
            )));
        }
        let time = common.time.unwrap_or(Duration::ZERO);
        common.settings(possible.ground, seed, time, schedule)
    });
    carry_out(settings)
}

fn carry_out(settings: io::Result<Settings>) -> ExitCode {
    let ended = settings.and_then(|settings| {
        say(format_args!(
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
    match ended {
        Ok(ended) => judge(&ended),
        Err(error) => failed(error),
    }
}

/// Checks the history and returns the exit code. A cluster that did not recover fails the run regardless of the
/// verdict.
fn judge(ended: &Ended) -> ExitCode {
    let verdict = check::judge(&check::Arguments::of_run(&ended.history));
    say(format_args!("history, report and logs: {}", ended.history.with_file_name("").display()));
    for why in &ended.lasting {
        say(format_args!("did not recover: {why}"));
    }
    match verdict.map(|judged| judged.summary.verdict) {
        Ok(_) if !ended.lasting.is_empty() => ExitCode::FAILURE,
        Ok(Verdict::Valid) => ExitCode::SUCCESS,
        Ok(Verdict::Invalid) => ExitCode::FAILURE,
        Ok(Verdict::Unknown) => ExitCode::from(UNKNOWN),
        Err(error) => failed(error),
    }
}
