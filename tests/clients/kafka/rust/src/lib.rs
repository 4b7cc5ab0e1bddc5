//! Helpers shared by both client test programs: runs test cases in sequence, each with a deadline.
//!
//! Usage: `PROGRAM ADDRESS`

use futures::FutureExt;
use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The timeout for one test case or one blocking call.
pub const DEADLINE: Duration = Duration::from_secs(90);

pub type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// Returns the bootstrap server address from the first command-line argument.
pub fn server() -> Outcome<String> {
    std::env::args().nth(1).ok_or_else(|| "missing argument: the server address".into())
}

/// Returns the current time in milliseconds since the Unix epoch.
pub fn now() -> i64 {
    chrono::Utc::now().timestamp_millis()
}

/// Returns `name` with a suffix that is unique to this run.
pub fn named(name: &str) -> String {
    static RUN: LazyLock<i64> = LazyLock::new(now);
    format!("{name}-{:x}", *RUN)
}

/// Runs a test case, prints its result and returns whether it passed. Panics are caught so that
/// later cases still run.
pub async fn part(client: &str, name: &str, does: impl Future<Output = Outcome>) -> bool {
    let start = Instant::now();
    // The panic hook has already printed the panic message.
    let does = AssertUnwindSafe(does).catch_unwind().map(|it| it.unwrap_or(Err("panicked".into())));
    let outcome = tokio::time::timeout(DEADLINE, does).await;
    let outcome = outcome.unwrap_or_else(|_elapsed| Err("timed out".into()));
    let seconds = start.elapsed().as_secs_f64();
    match &outcome {
        Ok(()) => println!("{client}: {name} ({seconds:.1} s)"),
        Err(error) => println!("{client}: {name} FAILED ({seconds:.1} s): {error}"),
    }
    outcome.is_ok()
}

/// Returns the program's exit code: success only if all test cases passed.
pub fn ended(passed: &[bool]) -> ExitCode {
    if passed.contains(&false) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
