//! Sends and serves the calls that need a [permit](super::permits).

use super::call::{Call, Lateness, NotServed, RetrySafety, plain_messages};
use super::erased::{AnyRouted, Routed};
use super::leader_search::AttemptFailure;
use super::permits::{Effect, Permit};
use super::{AttemptResult, Path, Router, Serve, Target, outcome_unknown};
use futures::future::{BoxFuture, FutureExt};
use raft::{NodeId, Role};
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind, WriteOutcome};
use storage::planted;
use tokio::time::{Instant, timeout_at};

/// Revokes the permit of an unanswered attempt, and requests the next.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct GetPermit {
    previous: Option<Permit>,
}

/// A new permit, and the effect of the attempt that had the previous one.
#[derive(Debug, Serialize, Deserialize)]
pub struct Granted {
    permit: Permit,
    previous: Effect,
}

impl Call for GetPermit {
    type Reply = Granted;
    const KIND: u8 = 200;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }
}

plain_messages!(GetPermit, Granted);

/// Returns whether a broker with this role in the group may issue the permit that follows
/// `previous`. A broker that knows no leader issues a first permit, so that the call itself can
/// report why it is not served.
fn may_issue(broker: NodeId, role: Option<Role>, previous: Option<Permit>) -> bool {
    match (role, previous) {
        (_, Some(previous)) if previous.issuer == broker => true,
        (Some(Role::Leading { term }), Some(previous)) => term.get() >= previous.term,
        (_, Some(_)) | (Some(Role::Following { leader: Some(_), .. }), None) => false,
        (_, None) => true,
    }
}

fn leads_after(role: Role, permit: Permit) -> bool {
    matches!(role, Role::Taking { term } | Role::Leading { term } if term.get() > permit.term)
}

fn effect_of<T>(result: &Result<T, NotServed>) -> Effect {
    match result {
        Ok(_) => Effect::Applied,
        Err(NotServed::Failed(error)) if error.row().outcome == WriteOutcome::Unknown => {
            Effect::Unknown
        }
        Err(_) => Effect::None,
    }
}

impl Serve<GetPermit> for Router {
    async fn serve(
        &self,
        target: &Target,
        GetPermit { previous }: GetPermit,
        deadline: Instant,
    ) -> Result<Granted, NotServed> {
        let lifetime = deadline.saturating_duration_since(Instant::now());
        let role = self.node.group(target.group).map(|group| group.role());
        if role.is_none() && self.image().is_deleted(target.group) {
            return Err(Error::new(ErrorKind::UnknownTopic, "the topic was deleted").into());
        }
        if !may_issue(self.id(), role, previous) {
            return Err(self.not_leader(self.local_leader(target.group)));
        }
        let previous = match previous {
            None => Effect::None,
            Some(permit) if permit.issuer == self.id() => {
                let revoked = timeout_at(deadline, self.permits.revoke(permit.number)).await;
                revoked.map_err(|_still_running| NotServed::no_leader())?
            }
            Some(_) => Effect::Unknown,
        };
        // The permit expires with the attempt, so a stalled call cannot start after a client's
        // retry either.
        let number = self.permits.issue(Instant::now() + lifetime);
        let term = role.map_or(0, |role| role.term().get());
        Ok(Granted { permit: Permit { issuer: self.id(), term, number }, previous })
    }
}

impl Router {
    /// Makes one attempt of a call with a new permit. `unanswered` holds the permit of the last
    /// attempt for as long as that may still take effect.
    pub(super) async fn attempt_with_permit(
        &self,
        target: &Target,
        routed: &mut dyn AnyRouted,
        path: Path,
        unanswered: &mut Option<Permit>,
        deadline: Instant,
    ) -> AttemptResult {
        let call = GetPermit { previous: *unanswered };
        let mut request = Routed { local: self, call, reply: None };
        let granted = match self.attempt(target, &mut request, path, None, deadline).await {
            Ok(Ok(())) => request.into_reply(),
            Ok(Err(error)) => return Ok(Err(error)),
            Err((AttemptFailure::NoResponse(reason), leader)) => {
                return Err((AttemptFailure::NotSent(reason), leader));
            }
            Err(failure) => return Err(failure),
        };
        match (routed.call().properties().lateness, granted.previous) {
            (Lateness::Once(()), Effect::Applied) => {
                routed.assume_applied();
                return Ok(Ok(()));
            }
            (Lateness::Once(()), Effect::Unknown) => {
                *unanswered = None;
                return Ok(Err(outcome_unknown(target, "its leader did not confirm the change")));
            }
            (Lateness::Once(()), Effect::None) | (Lateness::Harmless | Lateness::Ordered, _) => {}
        }
        let result = self.attempt(target, routed, path, Some(granted.permit), deadline).await;
        let is_unanswered = matches!(result, Err((AttemptFailure::NoResponse(_), _)));
        *unanswered = is_unanswered.then_some(granted.permit);
        result
    }

    /// Runs a call on this node, unless it has a permit that is no longer valid.
    pub(crate) async fn serve_permitted<T: Send>(
        &self,
        target: &Target,
        permit: Option<Permit>,
        is_once: bool,
        served: BoxFuture<'_, Result<T, NotServed>>,
    ) -> Result<T, NotServed> {
        let Some(permit) = permit else { return served.await };
        self.run_permitted(target, permit, is_once, served).boxed().await
    }

    /// Runs a call for as long as its permit is valid.
    async fn run_permitted<T>(
        &self,
        target: &Target,
        permit: Permit,
        is_once: bool,
        served: BoxFuture<'_, Result<T, NotServed>>,
    ) -> Result<T, NotServed> {
        let running = self.permits.start(permit.number, Instant::now());
        if planted!(LateCallApplied) && running.is_none() {
            return served.await;
        }
        let running = running.ok_or_else(NotServed::no_leader)?;
        let result = match self.node.group(target.group).map(|group| group.watch_role()) {
            None => served.await,
            Some(roles) if leads_after(*roles.borrow(), permit) => Err(NotServed::no_leader()),
            Some(mut roles) => tokio::select! {
                biased;
                true = async { roles.wait_for(|role| leads_after(*role, permit)).await.is_ok() } => {
                    Err(outcome_unknown(target, "its leader has changed").into())
                }
                result = served => result,
            },
        };
        if is_once {
            running.end_with(effect_of(&result));
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Term;

    #[test]
    fn only_the_issuer_or_a_later_leader_can_revoke_a_permit() {
        let permit = |issuer| Some(Permit { issuer: NodeId(issuer), term: 5, number: 0 });
        let leading = |term| Some(Role::Leading { term: Term::new(term) });
        let following = |leader| Some(Role::Following { term: Term::new(6), leader });
        for (role, previous, expected) in [
            (leading(5), None, true),
            (None, None, true),
            (following(None), None, true),
            (following(Some(NodeId(2))), None, false),
            (following(Some(NodeId(2))), permit(1), true),
            (leading(5), permit(1), true),
            (leading(6), permit(2), true),
            (leading(4), permit(2), false),
            (Some(Role::Taking { term: Term::new(6) }), permit(2), false),
            (following(None), permit(2), false),
            (None, permit(2), false),
        ] {
            assert_eq!(may_issue(NodeId(1), role, previous), expected, "{role:?}, {previous:?}");
        }
    }
}
