//! Keeps a promotion from cutting a mirror's round in two.
//!
//! A mirror reports to the controller before and after it writes the transactions of a moment. A
//! promotion first stops new rounds, and waits for the current one. Only the controller's memory
//! has this state, so a new controller knows no moment until the mirror reports again.

use super::Copies;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::api::MirrorRound;
use serde::{Deserialize, Serialize};
use server_core::error::Error;
use server_core::tasks::boxed;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;
use uuid::Uuid;

/// Delivers the state of a mirror's round to the controller.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReportRound(Uuid, MirrorRound);

/// Requests the rounds of some sessions, and optionally keeps them from beginning another.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetRounds {
    sessions: BTreeSet<Uuid>,
    stops: bool,
}

/// The last report of each session, and the number of rounds that it has begun.
#[derive(Debug, Serialize, Deserialize)]
pub struct SessionRounds(BTreeMap<Uuid, (MirrorRound, u64)>);

declare_call!(ReportRound => (), 114, Safe);
declare_call!(GetRounds => SessionRounds, 115, Safe);
plain_messages!(ReportRound, GetRounds, SessionRounds);

impl Copies {
    /// Records the state of a session's round. Fails if it begins one during a promotion.
    #[boxed]
    pub async fn report_round(
        &self,
        session: Uuid,
        round: MirrorRound,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.router.route(self, &self.controller(), ReportRound(session, round), deadline).await
    }

    /// Returns the last report of each session, and the number of its rounds. With `stops`, they
    /// begin no other for a few seconds.
    #[boxed]
    pub async fn rounds(
        &self,
        sessions: BTreeSet<Uuid>,
        stops: bool,
        deadline: Instant,
    ) -> Result<BTreeMap<Uuid, (MirrorRound, u64)>, Error> {
        let call = GetRounds { sessions, stops };
        Ok(self.router.route(self, &self.controller(), call, deadline).await?.0)
    }
}

impl Serve<ReportRound> for Copies {
    async fn serve(
        &self,
        target: &Target,
        ReportRound(session, round): ReportRound,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        self.confirm_leadership(target, deadline).await?;
        Ok(self.sessions()?.record_round(&self.router.image(), session, round, Instant::now())?)
    }
}

impl Serve<GetRounds> for Copies {
    async fn serve(
        &self,
        target: &Target,
        call: GetRounds,
        deadline: Instant,
    ) -> Result<SessionRounds, NotServed> {
        self.confirm_leadership(target, deadline).await?;
        let (mut sessions, now) = (self.sessions()?, Instant::now());
        let rounds = call.sessions.into_iter().map(|id| (id, sessions.round(id, call.stops, now)));
        Ok(SessionRounds(rounds.collect()))
    }
}
