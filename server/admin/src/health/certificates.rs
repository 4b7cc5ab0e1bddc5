//! The certificates of all brokers, for health, for `safe-to-stop` and for safe reloads.
//!
//! A broker that does not respond or has no certificate reports nothing.

use super::Health;
use protocol::api::{HealthProblemKind, HealthReport};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::fan_out::join_all;
use server_core::metadata::METADATA_GROUP;
use server_core::security::Tls;
use server_core::security::tls::{BrokerCertificates, PendingFiles, TlsReport};
use server_core::tasks::{blocking, boxed};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time a broker has to respond to [`GetCertificates`].
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout before a reload. It is longer, because a reload could disconnect a skipped broker.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The time a broker has to respond to [`CheckTlsFiles`], which includes its own queries.
const CHECK_TIMEOUT: Duration = Duration::from_secs(7);

/// Requests a report on the certificates that a broker uses.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetCertificates;

declare_call!(GetCertificates => Option<TlsReport>, 170, Safe);

/// Asks a broker what would be wrong if it started with the TLS files that are on its disk now.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CheckTlsFiles;

/// The reply to [`CheckTlsFiles`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct TlsFileProblems(Vec<String>);

declare_call!(CheckTlsFiles => TlsFileProblems, 171, Safe);

plain_messages!(GetCertificates, CheckTlsFiles, TlsFileProblems);

impl Health {
    /// Sets the TLS files that this node reports on and reloads.
    pub fn set_tls(&self, tls: Arc<Tls>) {
        self.tls.get_or_init(|| tls);
    }

    /// Returns the certificates that the live brokers use, ordered by broker.
    #[boxed]
    pub async fn certificates(&self) -> Vec<BrokerCertificates> {
        let Some(tls) = self.tls.get() else { return Vec::new() };
        let peers =
            self.peer_certificates(REPORT_TIMEOUT, |broker| self.liveness.is_alive(broker)).await;
        let mut all: Vec<_> =
            peers.into_iter().chain([tls.report()]).map(|report| report.status).collect();
        all.sort_by_key(|status| status.broker);
        all
    }

    /// Reloads this node's TLS files, unless they would disconnect it from another broker. Returns
    /// whether they changed.
    #[boxed]
    pub async fn reload_certificates(&self) -> io::Result<bool> {
        let Some((tls, pending, peers)) = self.read_tls_files().await else { return Ok(false) };
        tls.apply(pending, &peers)
    }

    /// Returns why `broker` should not restart with its TLS files, one sentence each.
    pub(crate) async fn certificate_obstacles(&self, broker: NodeId) -> Vec<String> {
        let TlsFileProblems(problems) = if broker == self.router.id() {
            self.check_tls_files().await
        } else if self.tls.get().is_some() && self.liveness.is_alive(broker) {
            let deadline = Instant::now() + CHECK_TIMEOUT;
            match self.router.call_broker(broker, METADATA_GROUP, CheckTlsFiles, deadline).await {
                Ok(Ok(problems)) => problems,
                Ok(Err(_)) | Err(_) => {
                    return vec![format!(
                        "broker {broker} did not answer the check of its TLS files"
                    )];
                }
            }
        } else {
            TlsFileProblems::default()
        };
        let describe =
            |problem| format!("broker {broker} would restart with faulty TLS files: {problem}");
        problems.into_iter().map(describe).collect()
    }

    async fn check_tls_files(&self) -> TlsFileProblems {
        let files = self.read_tls_files().await;
        let problems = files.map(|(_, pending, peers)| pending.restart_problems(&peers));
        TlsFileProblems(problems.unwrap_or_default())
    }

    /// Reads this node's files, and the reports of the other brokers if the files affect them.
    async fn read_tls_files(&self) -> Option<(&Tls, PendingFiles, Vec<TlsReport>)> {
        let tls = self.tls.get()?;
        let reader = Arc::clone(tls);
        let pending = blocking(move || reader.read_pending()).await.ok()?;
        let affects_peers = pending.affects_peers();
        Some((tls, pending, self.peer_certificates(RELOAD_TIMEOUT, |_| affects_peers).await))
    }

    async fn peer_certificates(
        &self,
        timeout: Duration,
        is_asked: impl Fn(NodeId) -> bool,
    ) -> Vec<TlsReport> {
        let mut peers: Vec<NodeId> =
            self.router.image().brokers().map(|broker| broker.id).collect();
        peers.retain(|broker| *broker != self.router.id() && is_asked(*broker));
        let deadline = Instant::now() + timeout;
        let queries = peers.into_iter().map(|broker| {
            self.router.call_broker(broker, METADATA_GROUP, GetCertificates, deadline)
        });
        join_all(queries).await.into_iter().filter_map(|reply| reply.ok()?.ok()?).collect()
    }
}

/// Adds what the brokers report about their certificates to the cluster's health.
pub(crate) fn add_to_health(health: &mut HealthReport, brokers: Vec<BrokerCertificates>) {
    let revocations_max = brokers.iter().map(|status| status.revocations).max().unwrap_or(0);
    for status in brokers {
        let BrokerCertificates { broker, revocations, mut problems, mut warnings, .. } = status;
        problems
            .extend(status.refusal.map(|it| format!("its changed TLS files are not in use: {it}")));
        for expiry in status.expiries.iter().filter(|expiry| expiry.is_due()) {
            let is_failing = expiry.is_in_chain && expiry.days() < 0;
            let report = if is_failing { &mut problems } else { &mut warnings };
            report.push(format!("{}; {}", expiry.describe(), expiry.remedy));
        }
        if revocations < revocations_max {
            warnings.push(
                "it lacks revocations that another broker has; give it the latest ca.crl"
                    .to_owned(),
            );
        }
        let about_broker = |text: String| format!("broker {broker}: {text}");
        for problem in problems {
            health.add_problem(HealthProblemKind::Certificate, about_broker(problem));
        }
        health.warnings.extend(warnings.into_iter().map(about_broker));
    }
}

impl Serve<GetCertificates> for Health {
    async fn serve(
        &self,
        _: &Target,
        _: GetCertificates,
        _: Instant,
    ) -> Result<Option<TlsReport>, NotServed> {
        Ok(self.tls.get().map(|tls| tls.report()))
    }
}

impl Serve<CheckTlsFiles> for Health {
    async fn serve(
        &self,
        _: &Target,
        _: CheckTlsFiles,
        _: Instant,
    ) -> Result<TlsFileProblems, NotServed> {
        Ok(self.check_tls_files().await)
    }
}
