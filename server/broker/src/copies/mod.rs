//! Keeps other writers out of the topics that a mirror or a restore is writing.
//!
//! The metadata records which session has claimed a topic, and the session sends heartbeats to the
//! controller. A write to a claimed topic waits until one of two things happens. If the session
//! sends further heartbeats, the write is refused. If the session expires, the controller records
//! that the topic has other writers, and the write proceeds. A write that follows the kill of a
//! mirror therefore succeeds after a delay, and the next mirror knows about it.

mod rounds;
mod sessions;

pub use rounds::{GetRounds, ReportRound};

use super::routing::{
    Call, NotServed, RetrySafety, Router, Serve, Target, declare_call, plain_messages,
};
use parking_lot::{Mutex, MutexGuard};
use protocol::api::{CopyKind, CopyState, MirrorReport, MirrorView};
use raft::{Group, Proposal, Role};
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::command::CommandResult;
use server_core::metadata::{Command, OriginChange, Refusal};
use server_core::stages;
use server_core::tasks::boxed;
use sessions::Sessions;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The shortest session timeout.
pub(super) const TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The longest session timeout.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_mins(1);
/// The heartbeats that prove that a session is running. The first may have been sent just before
/// the session was killed.
const HEARTBEATS_AWAITED: u64 = 2;
/// The interval at which a waiting request checks for heartbeats.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum number of writes per node that wait for the controller's decision. Further ones fail
/// with a retriable error.
const WAITING_WRITES_MAX: usize = 64;

/// The sessions of mirrors and restores that write to this cluster.
pub struct Copies {
    router: Arc<Router>,
    metadata: Group,
    sessions: Mutex<Sessions>,
    waiting_writes: Semaphore,
}

/// Delivers a heartbeat to the controller.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MirrorSessionHeartbeat {
    session: Uuid,
    report: Option<MirrorReport>,
}

/// Asks the controller for the status of all mirrored topics.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetMirrors;

/// Asks the controller whether a running session has claimed a topic.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CheckClaim {
    topic: Uuid,
    /// Whether to admit other writers if it has not.
    admit_writers: bool,
    /// The timeout of the session, which bounds the wait for the response.
    timeout: Duration,
}

plain_messages!(MirrorSessionHeartbeat, GetMirrors, CheckClaim);

declare_call!(MirrorSessionHeartbeat => (), 64, Safe);

declare_call!(GetMirrors => Vec<MirrorView>, 65, Safe);

impl Call for CheckClaim {
    type Reply = bool;
    const KIND: u8 = 66;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn wait(&self) -> Duration {
        self.timeout
    }
}

impl Copies {
    pub fn new(router: Arc<Router>, metadata: Group) -> Self {
        let waiting_writes = Semaphore::new(WAITING_WRITES_MAX);
        Self { router, metadata, sessions: Mutex::default(), waiting_writes }
    }

    /// Renews a session, and replaces its report if there is a new one.
    #[boxed]
    pub async fn heartbeat(
        &self,
        session: Uuid,
        report: Option<MirrorReport>,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.router
            .route(self, &self.controller(), MirrorSessionHeartbeat { session, report }, deadline)
            .await
    }

    /// Returns the status of all mirrored topics.
    #[boxed]
    pub async fn mirrors(&self, deadline: Instant) -> Result<Vec<MirrorView>, Error> {
        self.router.route(self, &self.controller(), GetMirrors, deadline).await
    }

    /// Returns the status of all mirrored topics if this node is the controller, and an empty list
    /// otherwise.
    pub fn local_mirrors(&self) -> Vec<MirrorView> {
        let status = |sessions: MutexGuard<'_, Sessions>| {
            sessions.mirrors(&self.router.image(), Instant::now())
        };
        self.sessions().map_or_default(status)
    }

    /// Checks that a client may append to a topic. `name` names the partition in errors.
    pub(super) async fn admit_writer(
        &self,
        name: &str,
        topic: Uuid,
        deadline: Instant,
    ) -> Result<(), Error> {
        let image = self.router.image();
        let Some(origin) = image.origins().get(topic).filter(|it| it.is_guarded()) else {
            return Ok(());
        };
        let busy = |_full| Error::new(ErrorKind::Busy, format!("{name} is a copy; retry"));
        let _permit = self.waiting_writes.try_acquire().map_err(busy)?;
        // Boxed because every append carries this future, and almost none gets here.
        let is_claimed = Box::pin(self.check_claim(topic, true, deadline)).await?;
        if !is_claimed {
            return Ok(());
        }
        if planted!(ClaimIgnored) {
            return Ok(());
        }
        let message = match origin.kind {
            CopyKind::Mirror => format!(
                "{name} is written by a running mirror; stop the mirror or run `ottla mirror promote`"
            ),
            CopyKind::Restore => format!("{name} is being restored; wait until the restore ends"),
        };
        Err(Error::new(ErrorKind::PolicyViolation, message))
    }

    /// Returns whether a running session has claimed a topic. Waits until the session sends
    /// heartbeats or expires.
    pub(super) async fn check_claim(
        &self,
        topic: Uuid,
        admit_writers: bool,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let timeout_ms = self.router.image().origins().get(topic).map(|it| it.session_timeout_ms);
        let timeout = Duration::from_millis(timeout_ms.unwrap_or(0).into());
        let call = CheckClaim { topic, admit_writers, timeout };
        self.router.route(self, &self.controller(), call, deadline).await
    }

    fn controller(&self) -> Target {
        Target::metadata(self.router.image().brokers().map(|broker| broker.id).collect())
    }

    /// Returns the sessions of the current term, if this node is the controller.
    fn sessions(&self) -> Result<MutexGuard<'_, Sessions>, NotServed> {
        let Role::Leading { term } = self.metadata.role() else {
            return Err(self.router.not_leader(self.metadata.leader()));
        };
        let mut sessions = self.sessions.lock();
        sessions.enter_term(term.get(), Instant::now());
        Ok(sessions)
    }

    /// Confirms that no other node has become the controller, which would receive the heartbeats
    /// instead.
    async fn confirm_leadership(
        &self,
        target: &Target,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        drop(self.sessions()?);
        let renewed = self.metadata.renew_lease(deadline).await;
        renewed.map_err(|error| self.router.confirmation_error(target, error))
    }

    async fn propose(&self, change: OriginChange, deadline: Instant) -> Result<(), NotServed> {
        let proposal = Proposal::command(storage::codec::encode(&Command::ChangeOrigin(change)));
        let outcome = stages::propose(&self.metadata, proposal, None, deadline).await;
        // Report a failure as retriable, because the caller's write has not been appended, whatever
        // the outcome of this proposal.
        let retriable = |reason: &str| Error::new(ErrorKind::NotReady, reason);
        let appended = match self.router.check_appended(&self.controller(), outcome) {
            Err(NotServed::Failed(error)) => return Err(retriable(&error.message).into()),
            appended => appended?,
        };
        match storage::codec::decode::<CommandResult>(&appended.answer) {
            Ok(Ok(_revision)) => Ok(()),
            Ok(Err(Refusal::Rejected(error))) => Err(error.into()),
            Ok(Err(Refusal::Stale)) | Err(_) => Err(retriable("the metadata has changed").into()),
        }
    }
}

impl Serve<MirrorSessionHeartbeat> for Copies {
    async fn serve(
        &self,
        target: &Target,
        call: MirrorSessionHeartbeat,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        self.confirm_leadership(target, deadline).await?;
        Ok(self.sessions()?.record_heartbeat(
            &self.router.image(),
            call.session,
            call.report,
            Instant::now(),
        )?)
    }
}

impl Serve<GetMirrors> for Copies {
    async fn serve(
        &self,
        target: &Target,
        _: GetMirrors,
        deadline: Instant,
    ) -> Result<Vec<MirrorView>, NotServed> {
        self.confirm_leadership(target, deadline).await?;
        Ok(self.sessions()?.mirrors(&self.router.image(), Instant::now()))
    }
}

impl Serve<CheckClaim> for Copies {
    async fn serve(
        &self,
        target: &Target,
        call: CheckClaim,
        deadline: Instant,
    ) -> Result<bool, NotServed> {
        let mut first_seen = None;
        loop {
            self.confirm_leadership(target, deadline).await?;
            let image = self.router.image();
            let now = Instant::now();
            let Some(origin) = image.origins().get(call.topic).filter(|it| it.is_guarded()) else {
                return Ok(false);
            };
            let (heartbeats, expires_at) = self.sessions()?.lease(origin, now);
            if origin.state == CopyState::Released || now >= expires_at {
                if call.admit_writers {
                    let topic = call.topic;
                    let session = origin.session;
                    self.propose(OriginChange::AdmitWriters { topic, session }, deadline).await?;
                }
                return Ok(false);
            }
            if heartbeats >= *first_seen.get_or_insert(heartbeats) + HEARTBEATS_AWAITED {
                return Ok(true);
            }
            if now + 2 * CHECK_INTERVAL >= deadline {
                let message = "the topic is a copy whose mirror or restore may still be running";
                return Err(Error::new(ErrorKind::NotReady, message).into());
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
