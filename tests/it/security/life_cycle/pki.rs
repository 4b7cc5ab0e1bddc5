//! CAs, certificates and revocation lists that Ottla did not create.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, SanType, date_time_ymd,
};
use std::time::{Duration, UNIX_EPOCH};

const DAY_SECS: i64 = 86_400;

/// A certificate and its key, in PEM.
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

/// Returns the fields of a certificate that has `days` and a half left.
pub fn leaf(name: &str, serial: u64, days: i64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial.into());
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let expires = now.saturating_add_signed(days * DAY_SECS + DAY_SECS / 2);
    params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(expires);
    params
}

pub fn ca(name: &str, serial: u64, days: i64) -> CertificateParams {
    let mut params = leaf(name, serial, days);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Returns the fields of a certificate for a holder such as `node/1`.
pub fn holder(cluster: uuid::Uuid, holder: &str) -> CertificateParams {
    let mut params = leaf(holder, 99, 365);
    params.subject_alt_names = vec![
        SanType::URI(format!("ottla://{cluster}/{holder}").try_into().unwrap()),
        SanType::DnsName("node.ottla.internal".try_into().unwrap()),
    ];
    params
}

impl Identity {
    pub fn root(name: &str, days: i64) -> Self {
        let key = KeyPair::generate().unwrap();
        let certificate = ca(name, 1, days).self_signed(&key).unwrap().pem();
        Self { certificate, key: key.serialize_pem() }
    }

    fn issuer(&self) -> Issuer<'static, KeyPair> {
        Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key).unwrap()).unwrap()
    }

    pub fn sign(&self, params: &CertificateParams) -> Self {
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer()).unwrap().pem();
        Self { certificate, key: key.serialize_pem() }
    }

    /// Returns a revocation list with one entry. The list expired long ago.
    pub fn list(&self, serial: u64) -> String {
        let this_update = date_time_ymd(2020, 1, 1);
        let entry = RevokedCertParams {
            serial_number: serial.into(),
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update,
            next_update: date_time_ymd(2020, 2, 1),
            crl_number: serial.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![entry],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer()).unwrap().pem().unwrap()
    }
}
