//! Loads and refreshes a node's `--secure` files: its certificate and the first administrator.

use crate::broker::{Founding, LoginPolicy, is_private};
use crate::config::Config;
use crate::security::Tls;
use crate::security::folder::FirstAdmin;
use crate::security::jwt::Expected;
use crate::security::tls::Required;
use crate::tasks::blocking;
use raft::NodeId;
use raft::transport::PeerTls;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval};

/// The interval between checks for changed certificate files.
const RELOAD_EVERY: Duration = Duration::from_secs(10);
/// The remaining validity, in seconds, below which a certificate expiry warning is logged.
const EXPIRES_SOON: i64 = 30 * 86_400;
/// The number of final days during which the warning is repeated daily.
const DAYS_OF_WARNING: i64 = 7;

/// The security configuration of a node. It is empty for an unsecured node.
#[derive(Debug, Default)]
pub(super) struct NodeSecurity {
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) founding: Founding,
    /// The identity provider whose tokens are accepted.
    pub(super) provider: Option<Expected>,
}

impl NodeSecurity {
    /// Reads the files that the configuration names.
    pub(super) fn read(config: &Config) -> io::Result<Self> {
        let Some(folder) = &config.secure else { return Ok(Self::default()) };
        let wrong = |why: String| io::Error::new(io::ErrorKind::InvalidInput, why);
        let names = config.certificate_names.parse();
        let names = names.map_err(|why: String| wrong(format!("certificate-names: {why}")))?;
        let provider = match &config.oidc_issuer {
            Some(issuer) if !is_private(issuer) => {
                return Err(wrong(format!("oidc-issuer {issuer:?} is not an https URL")));
            }
            Some(issuer) => Some(Expected {
                issuer: issuer.clone(),
                audience: config.oidc_audience.clone(),
                user_claim: config.oidc_user_claim.clone(),
            }),
            None => None,
        };
        let required = match (config.allow_plaintext, config.require_client_certificates) {
            (true, _) => Required::Nothing,
            (false, false) => Required::Encryption,
            (false, true) => Required::Certificate,
        };
        let tls = Tls::load(folder, NodeId(config.node_id), required)?;
        let tls = tls.with_names(names);
        let admin = FirstAdmin::read(folder)?.map(|admin| (admin.name, admin.password));
        Ok(Self {
            founding: Founding { cluster: Some(tls.cluster()), admin },
            provider,
            tls: Some(Arc::new(tls)),
        })
    }

    /// Returns whether clients must authenticate.
    pub(super) fn logins(&self) -> LoginPolicy {
        match &self.tls {
            None => LoginPolicy::Open,
            Some(tls) if tls.takes_plain() => LoginPolicy::Optional,
            Some(_) => LoginPolicy::Required,
        }
    }

    /// Returns the TLS configuration for connections between nodes.
    pub(super) fn peers(&self) -> Option<Arc<dyn PeerTls>> {
        let tls = self.tls.as_ref()?;
        let peers: Arc<Tls> = Arc::clone(tls);
        Some(peers)
    }
}

/// Reloads changed certificate files and warns when a certificate is about to expire. Runs until the node stops.
pub(super) async fn keep_fresh(tls: Arc<Tls>, reload: Arc<Notify>) {
    let mut looks = interval(RELOAD_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut told, mut warned) = (None, None);
    loop {
        tokio::select! {
            _ = looks.tick() => {}
            () = reload.notified() => {}
        }
        let reading = Arc::clone(&tls);
        let read = blocking(move || reading.reload()).await;
        match read.unwrap_or(Ok(false)) {
            Ok(true) => {
                (told, warned) = (None, None);
                tracing::info!("the certificate was reloaded and applies to new connections");
            }
            Ok(false) => told = None,
            Err(error) => {
                let why = error.to_string();
                if told.as_ref() != Some(&why) {
                    tracing::warn!(
                        "cannot reload the certificate; keeping the previous one: {why}"
                    );
                }
                told = Some(why);
            }
        }
        let left = tls.expires() - jiff::Timestamp::now().as_second();
        // Warn once initially, then daily during the last week.
        let days = left.div_euclid(86_400);
        if left < EXPIRES_SOON && warned.is_none_or(|last| days < DAYS_OF_WARNING && days != last) {
            warned = Some(days);
            let remedy = "renew it with ottla security issue";
            if left > 0 {
                tracing::warn!(days, "the node's certificate expires soon: {remedy}");
            } else {
                tracing::error!(
                    "the node's certificate has expired, so clients that verify it cannot connect: {remedy}"
                );
            }
        }
    }
}
