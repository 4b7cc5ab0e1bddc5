//! Loads and refreshes a node's `--secure` files: its certificate and the first administrator.

use raft::NodeId;
use raft::transport::PeerTls;
use server_admin::Broker;
use server_broker::{ClusterBootstrap, LoginPolicy, is_secure_url};
use server_core::config::Config;
use server_core::security::folder::FirstAdmin;
use server_core::security::jwt::ExpectedClaims;
use server_core::security::tls::{BrokerCertificates, TlsRequirement};
use server_core::security::{NameMapping, Tls};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval};

/// The interval between checks for changed certificate files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// The number of final days during which an expiry warning is repeated daily.
const DAILY_WARNING_DAYS: i64 = 7;

/// The security configuration of a node. It is empty for an unsecured node.
#[derive(Debug, Default)]
pub(super) struct NodeSecurity {
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) bootstrap: ClusterBootstrap,
    /// The identity provider whose tokens are accepted.
    pub(super) provider: Option<ExpectedClaims>,
}

impl NodeSecurity {
    /// Reads the files that the configuration names.
    pub(super) fn read(config: &Config) -> io::Result<Self> {
        let Some(folder) = &config.secure else { return Ok(Self::default()) };
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidInput, reason);
        let names = config.certificate_names.parse::<NameMapping>();
        let names = names.map_err(|reason| invalid(format!("certificate-names: {reason}")))?;
        let provider = match &config.oidc_issuer {
            Some(issuer) if !is_secure_url(issuer) => {
                return Err(invalid(format!("oidc-issuer {issuer:?} is not an https URL")));
            }
            Some(issuer) => Some(ExpectedClaims {
                issuer: issuer.clone(),
                audience: config.oidc_audience.clone(),
                user_claim: config.oidc_user_claim.clone(),
            }),
            None => None,
        };
        let required = match (config.allow_plaintext, config.require_client_certificates) {
            (true, _) => TlsRequirement::Nothing,
            (false, false) => TlsRequirement::Encryption,
            (false, true) => TlsRequirement::Certificate,
        };
        let tls = Tls::load(folder, NodeId(config.node_id), required)?;
        let tls = tls.with_names(names);
        let admin = FirstAdmin::read(folder)?.map(|admin| (admin.name, admin.password));
        Ok(Self {
            bootstrap: ClusterBootstrap { cluster: Some(tls.cluster()), admin },
            provider,
            tls: Some(Arc::new(tls)),
        })
    }

    /// Returns whether clients must authenticate.
    pub(super) fn login_policy(&self) -> LoginPolicy {
        match &self.tls {
            None => LoginPolicy::Open,
            Some(tls) if tls.allows_plaintext() => LoginPolicy::Optional,
            Some(_) => LoginPolicy::Required,
        }
    }

    /// Returns the TLS configuration for connections between nodes.
    pub(super) fn peer_tls(&self) -> Option<Arc<dyn PeerTls>> {
        let tls = self.tls.as_ref()?;
        let peers: Arc<Tls> = Arc::clone(tls);
        Some(peers)
    }
}

/// Reloads changed certificate files and warns when a certificate is about to expire. Runs until
/// the node stops.
pub(super) async fn reload_loop(broker: Broker, tls: Arc<Tls>, reload: Arc<Notify>) {
    let mut ticker = interval(RELOAD_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_error = None;
    let mut logged = BTreeSet::new();
    loop {
        tokio::select! {
            _ = ticker.tick() => {}
            () = reload.notified() => {}
        }
        match broker.health().reload_certificates().await {
            Ok(true) => {
                last_error = None;
                logged.clear();
                tracing::info!("the certificate was reloaded and applies to new connections");
            }
            Ok(false) => last_error = None,
            Err(error) => {
                let reason = error.to_string();
                if last_error.as_ref() != Some(&reason) {
                    tracing::warn!(
                        "cannot reload the certificate; keeping the previous one: {reason}"
                    );
                }
                last_error = Some(reason);
            }
        }
        logged = log_findings(&tls.report().status, &logged);
    }
}

/// Logs the findings that are not among those `logged` before, and returns all current ones.
fn log_findings(status: &BrokerCertificates, logged: &BTreeSet<String>) -> BTreeSet<String> {
    let mut findings = BTreeSet::new();
    let mut is_new =
        |finding: &str| findings.insert(finding.to_owned()) && !logged.contains(finding);
    for problem in status.problems.iter().filter(|it| is_new(it)) {
        tracing::error!("{problem}");
    }
    for warning in status.warnings.iter().filter(|it| is_new(it)) {
        tracing::warn!("{warning}");
    }
    for expiry in status.expiries.iter().filter(|expiry| expiry.is_due()) {
        let (certificate, remedy, days) = (&expiry.certificate, &expiry.remedy, expiry.days());
        // Warn once initially, then daily during the last week.
        if !is_new(&format!("{certificate} {}", days.min(DAILY_WARNING_DAYS))) {
            continue;
        }
        if days >= 0 {
            tracing::warn!(days, "{certificate} expires soon: {remedy}");
        } else if expiry.is_in_chain {
            tracing::error!(
                "{certificate} has expired, so clients that verify it cannot connect: {remedy}"
            );
        } else {
            tracing::warn!("{certificate} has expired: {remedy}");
        }
    }
    findings
}
