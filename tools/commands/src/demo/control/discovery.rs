//! Finds running demos. Only the response of a live supervisor counts: saved addresses may belong
//! to another program by now.

use super::messages::{self, Request};
use super::socket;
use crate::demo::plan::DEFAULT_DATA_DIR;
use crate::demo::state::{DemoStatus, NodeStatus, State};
use cli::exit::Exit;
use cli::failure::Failure;
use futures::future::join_all;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a command that does not control a demo waits for a demo's status.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// A demo that has responded.
pub(super) struct RunningDemo {
    socket: PathBuf,
    pub status: DemoStatus,
}

impl RunningDemo {
    /// Selects the demo in `data`, or else the one at `servers`. Without either, selects the demo
    /// in the default directory, or the user's only one.
    pub(super) async fn select(
        data: Option<&Path>,
        servers: &[String],
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let not_found = |place: &str| {
            Failure::new(Exit::NotFound, format!("no demo is running{place}"))
                .hint("start one with `ottla demo`, or select one with --data DIR")
        };
        if let Some(data) = data {
            let demo = Self::in_directory(data, timeout).await?;
            return demo.ok_or_else(|| not_found(&format!(" in {}", data.display())));
        }
        let is_selected = |demo: &Self| {
            servers.is_empty() || servers.iter().any(|server| demo.status.has_address(server))
        };
        let local = Self::in_directory(Path::new(DEFAULT_DATA_DIR), timeout).await?;
        if let Some(demo) = local.filter(is_selected) {
            return Ok(demo);
        }
        let (mut demos, silent) = Self::list(None, timeout).await;
        demos.retain(is_selected);
        // Fail instead of guessing, because the demo that does not respond may be the intended one.
        if let Some(failure) = silent.filter(|_| servers.is_empty() || demos.is_empty()) {
            return Err(failure);
        }
        if demos.len() > 1 {
            let paths: Vec<_> =
                demos.iter().map(|demo| demo.status.data.to_string_lossy()).collect();
            let message = format!("several demos are running: {}", paths.join(", "));
            return Err(Failure::new(Exit::Usage, message).hint("select one with --data DIR"));
        }
        demos.pop().ok_or_else(|| match servers {
            [] => not_found(""),
            _ => not_found(&format!(" at {} (--server or OTTLA_SERVER)", servers.join(","))),
        })
    }

    /// Sends a request, and updates the status from the response.
    pub(super) async fn call(
        &mut self,
        request: &Request,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let status = messages::call(&self.socket, request, timeout).await?;
        self.status = status.ok_or_else(|| Failure::new(Exit::NotFound, "the demo has ended"))?;
        Ok(())
    }

    async fn at(socket: PathBuf, timeout: Duration) -> Result<Option<Self>, Failure> {
        let status = messages::call(&socket, &Request::Status, timeout).await?;
        Ok(status.map(|status| Self { socket, status }))
    }

    async fn in_directory(data: &Path, timeout: Duration) -> Result<Option<Self>, Failure> {
        let Some(socket) = socket::of_data(data) else { return Ok(None) };
        // Compare the directories, because a copied data directory still names the original's
        // socket.
        let data = data.canonicalize().map_err(|error| Failure::file(data, &error))?;
        Ok(Self::at(socket, timeout).await?.filter(|demo| demo.status.data == data))
    }

    /// Returns the demos that respond, and the failure of one that does not.
    async fn list(first_http: Option<&str>, timeout: Duration) -> (Vec<Self>, Option<Failure>) {
        let sockets = socket::list(first_http).into_iter();
        let results = join_all(sockets.map(|socket| Self::at(socket, timeout))).await;
        let failure = results.iter().find_map(|result| result.as_ref().err().cloned());
        (results.into_iter().flatten().flatten().collect(), failure)
    }
}

/// Returns the stable address of this user's demo whose first node has the address `first_http`.
pub(crate) async fn stable_address(first_http: &str) -> Option<String> {
    let (demos, _) = RunningDemo::list(Some(first_http), LOOKUP_TIMEOUT).await;
    let demo =
        demos.into_iter().map(|it| it.status).find(|status| status.has_address(first_http))?;
    // The stable address is useless once all nodes have exited: it does not lead to nodes that were
    // restarted by hand.
    demo.nodes.iter().any(|node| node.state != State::Exited).then_some(demo.http)
}

/// Returns a hint for a command that failed at `servers`, if they belong to a demo with a fault.
pub(crate) async fn fault_hint(servers: &str) -> Option<String> {
    let (demos, _) = RunningDemo::list(None, LOOKUP_TIMEOUT).await;
    let is_used = |demo: &DemoStatus| servers.split(',').any(|server| demo.has_address(server));
    let demo = demos.into_iter().map(|it| it.status).find(is_used)?;
    let affected = demo.nodes.iter().filter(|node| !node.is_usable());
    let faults: Vec<_> =
        affected.map(|it| format!("node {} {}", it.plan.id, it.condition())).collect();
    let has_alternative =
        demo.nodes.iter().any(NodeStatus::is_usable) && !servers.contains(&demo.http);
    let alternative =
        if has_alternative { format!(", or use --server {}", demo.http) } else { String::new() };
    (!faults.is_empty()).then(|| {
        format!("the demo has faults ({}): run `ottla demo heal`{alternative}", faults.join(", "))
    })
}
