//! What a node has of `--secure`: its certificate, and the first administrator.

use crate::broker::{Founding, LoginPolicy, is_private};
use crate::config::Config;
use crate::security::Tls;
use crate::security::folder::FirstAdmin;
use crate::security::signed::Expected;
use crate::security::tls::Required;
use crate::tasks::blocking;
use raft::NodeId;
use raft::transport::PeerTls;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval};

/// How often the files are looked at.
const RELOAD_EVERY: Duration = Duration::from_secs(10);
/// From when on the end of a certificate is told.
const EXPIRES_SOON: i64 = 30 * 86_400;
/// In how many last days it is told each day.
const DAYS_OF_WARNING: i64 = 7;

/// What the files say; nothing for a node that anybody may use.
#[derive(Debug, Default)]
pub(super) struct Secured {
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) founding: Founding,
    /// Whose tokens are taken.
    pub(super) provider: Option<Expected>,
}

impl Secured {
    /// Reads the files that the configuration names.
    pub(super) fn read(config: &Config) -> io::Result<Self> {
        let Some(folder) = &config.secure else { return Ok(Self::default()) };
        let wrong = |why: String| io::Error::new(io::ErrorKind::InvalidInput, why);
        let names = config.certificate_names.parse();
        let names = names.map_err(|why: String| wrong(format!("certificate-names: {why}")))?;
        let provider = match &config.oidc_issuer {
            Some(issuer) if !is_private(issuer) => {
                return Err(wrong(format!("oidc-issuer {issuer:?} is no address of https")));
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

    /// Who has to log in.
    pub(super) fn logins(&self) -> LoginPolicy {
        match &self.tls {
            None => LoginPolicy::Open,
            Some(tls) if tls.takes_plain() => LoginPolicy::Optional,
            Some(_) => LoginPolicy::Required,
        }
    }

    /// For connections between nodes.
    pub(super) fn peers(&self) -> Option<Arc<dyn PeerTls>> {
        let tls = self.tls.as_ref()?;
        let peers: Arc<Tls> = Arc::clone(tls);
        Some(peers)
    }
}

/// Takes new files as they come, and tells of a certificate that ends soon. Runs as long as the node.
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
                tracing::info!("the certificate was read anew; new connections have it");
            }
            Ok(false) => told = None,
            Err(error) => {
                let why = error.to_string();
                if told.as_ref() != Some(&why) {
                    tracing::warn!("the certificate stays as it was: {why}");
                }
                told = Some(why);
            }
        }
        let left = tls.expires() - jiff::Timestamp::now().as_second();
        // Once at first, and every day of the last week.
        let days = left.div_euclid(86_400);
        if left < EXPIRES_SOON && warned.is_none_or(|last| days < DAYS_OF_WARNING && days != last) {
            warned = Some(days);
            let remedy = "ottla security issue makes a new one";
            if left > 0 {
                tracing::warn!(days, "the node's certificate expires: {remedy}");
            } else {
                tracing::error!(
                    "the node's certificate has expired, nobody who asks for it connects any more: {remedy}"
                );
            }
        }
    }
}
