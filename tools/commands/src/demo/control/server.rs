//! Serves the control socket. Actions run one at a time in the supervisor, while the status is
//! always available at once.

use super::messages::{self, Refusal, Request, Response};
use crate::demo::plan;
use crate::demo::state::{Action, DemoStatus, NodeStatuses};
use cli::failure::Failure;
use std::io;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The maximum number of open control connections. Further ones wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 64;
/// How long a command may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// An action that waits for the supervisor.
pub(crate) struct PendingAction {
    pub action: Action,
    pub nodes: Vec<u64>,
    pub done: oneshot::Sender<Result<(), Failure>>,
}

/// The state that the control connections share.
#[derive(Clone)]
pub(in crate::demo) struct ControlServer {
    /// The status at the start, with an absolute data directory.
    pub demo: DemoStatus,
    pub(crate) statuses: NodeStatuses,
    pub(crate) actions: mpsc::Sender<PendingAction>,
}

impl ControlServer {
    /// Serves until the future is dropped.
    pub(crate) async fn serve(self, listener: UnixListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                    match accepted {
                        Ok((stream, _)) => drop(connections.spawn(self.clone().respond(stream))),
                        Err(_) => sleep(ACCEPT_BACKOFF).await,
                    }
                }
                // An error ends only that connection, and the command reports it.
                Some(_) = connections.join_next() => {}
            }
        }
    }

    async fn respond(self, mut stream: UnixStream) -> io::Result<()> {
        let result = match timeout(REQUEST_TIMEOUT, messages::receive(&mut stream)).await?? {
            Request::Status => Ok(()),
            Request::Apply { action, nodes } => {
                let (done, result) = oneshot::channel();
                let pending = PendingAction { action, nodes, done };
                self.actions.send(pending).await.map_err(io::Error::other)?;
                result.await.map_err(io::Error::other)?
            }
        };
        let mut nodes = self.statuses.borrow().clone();
        for node in &mut nodes {
            node.log = plan::log_path(&self.demo.data, node.plan.id);
        }
        let response: Response =
            result.map(|()| DemoStatus { nodes, ..self.demo }).map_err(Refusal::new);
        messages::send(&mut stream, &response).await
    }
}
