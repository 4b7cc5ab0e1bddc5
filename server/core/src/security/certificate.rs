//! Node and user certificates: issuing them with the cluster's own CA, and parsing those of any CA.
//!
//! A certificate identifies its holder with a URI: `ottla://CLUSTER/node/1` or
//! `ottla://CLUSTER/user/alice`. This distinguishes the nodes of different clusters even if they
//! share a CA, and prevents a user from impersonating a node.

use super::pki_error::PkiError;
use super::user::UserName;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use raft::NodeId;
use raft::transport::NODE_NAME;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, SignatureAlgorithm,
    date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use std::fmt;
use std::net::IpAddr;
use uuid::Uuid;
use x509_parser::extensions::GeneralName;
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::parse_x509_certificate;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The scheme of holder URIs.
const SCHEME: &str = "ottla://";
/// The prefix of the URI in which a certificate states when it was issued, in milliseconds since
/// the Unix epoch. `notBefore` cannot serve, because it is backdated for clocks that are behind.
const ISSUED_PREFIX: &str = "ottla://issued/";
/// The algorithm of all keys. Every handshake needs a signature, which takes 21 µs with P-256 and
/// 520 µs with P-384.
static KEY_ALGORITHM: &SignatureAlgorithm = &PKCS_ECDSA_P256_SHA256;
/// The validity period of a CA certificate, in years.
pub(super) const CA_VALIDITY_YEARS: i32 = 10;
/// The validity period of a node or user certificate, in years.
const LEAF_VALIDITY_YEARS: i32 = 1;
/// The length of the hash that identifies a key.
const KEY_ID_BYTES: usize = 8;
/// The loopback names that every node certificate includes.
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The identity that a certificate was issued to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// A node of the given cluster.
    Node(Uuid, NodeId),
    /// A user of the given cluster.
    User(Uuid, UserName),
    /// The common name of a certificate without a holder URI, such as one from an external CA.
    Other(String),
}

/// The parsed contents of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The identity that the certificate was issued to.
    pub holder: Holder,
    /// The last second of the validity period, in seconds since the Unix epoch.
    pub expires: i64,
    /// The subject, with the most specific part first: `CN=a,OU=b` (RFC 4514).
    pub subject: String,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(cluster, node) => write!(f, "{SCHEME}{cluster}/node/{node}"),
            Self::User(cluster, user) => write!(f, "{SCHEME}{cluster}/user/{user}"),
            Self::Other(name) => f.write_str(name),
        }
    }
}

impl Holder {
    fn from_uri(uri: &str) -> Option<Self> {
        let (cluster, rest) = uri.strip_prefix(SCHEME)?.split_once('/')?;
        let cluster = cluster.parse().ok()?;
        match rest.split_once('/')? {
            ("node", id) => Some(Self::Node(cluster, NodeId(id.parse().ok()?))),
            ("user", name) => Some(Self::User(cluster, UserName::external(name).ok()?)),
            _ => None,
        }
    }
}

/// Parses a DER-encoded certificate.
pub fn read(der: &[u8]) -> Result<CertificateInfo, PkiError> {
    let (_, certificate) = parse_x509_certificate(der).map_err(PkiError::MalformedCertificate)?;
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.map_or(&[][..], |names| &names.value.general_names);
    let uri_holder = names.iter().find_map(|name| {
        let GeneralName::URI(uri) = name else { return None };
        Holder::from_uri(uri)
    });
    let common_name = || {
        let mut names = certificate.subject().iter_common_name();
        names.next().and_then(|name| name.as_str().ok()).unwrap_or_default().to_owned()
    };
    let holder = uri_holder.unwrap_or_else(|| Holder::Other(common_name()));
    let subject = format_name(certificate.subject());
    Ok(CertificateInfo { holder, expires: certificate.validity().not_after.timestamp(), subject })
}

/// Returns when a certificate was issued, in milliseconds since the Unix epoch.
///
/// For a certificate that does not state this, it is the end of the first second of its validity.
pub fn issued_at(der: &[u8]) -> Option<i64> {
    let (_, certificate) = parse_x509_certificate(der).ok()?;
    let names = certificate.subject_alternative_name().ok().flatten();
    let stated = names.iter().flat_map(|names| &names.value.general_names).find_map(|name| {
        let GeneralName::URI(uri) = name else { return None };
        uri.strip_prefix(ISSUED_PREFIX)?.parse().ok()
    });
    stated.or_else(|| {
        certificate.validity().not_before.timestamp().checked_mul(1000)?.checked_add(999)
    })
}

/// Formats a name as in [`CertificateInfo::subject`].
pub(super) fn format_name(name: &X509Name<'_>) -> String {
    let part = |part: &AttributeTypeAndValue<'_>| {
        let kind = oid2abbrev(part.attr_type(), oid_registry());
        let kind = kind.map_or_else(|_unknown| part.attr_type().to_id_string(), str::to_owned);
        format!("{kind}={}", part.as_str().unwrap_or_default())
    };
    let parts: Vec<String> = name.iter_attributes().map(part).collect();
    parts.into_iter().rev().collect::<Vec<_>>().join(",")
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().concat()
}

/// Returns the id of a public key, which is also the id of the CA that has it.
pub(super) fn key_id(public_key: &[u8]) -> String {
    hex(Sha256::digest(public_key).split_at(KEY_ID_BYTES).0)
}

/// Returns whether Ottla 0.4 or earlier created this CA, which it named after the cluster alone.
pub(super) fn is_legacy_ca(ca: &CertificateInfo) -> bool {
    ca.subject.strip_prefix("CN=").is_some_and(|name| name.parse::<Uuid>().is_ok())
}

/// Returns when a node or user certificate that is issued now expires, in Unix seconds.
pub(super) fn leaf_expiry() -> i64 {
    let (year, month, day) = date_after(Span::new().years(LEAF_VALIDITY_YEARS));
    date_time_ymd(year, month, day).unix_timestamp()
}

/// Returns the UTC date `after` from today, as year, month and day.
pub(super) fn date_after(after: Span) -> (i32, u8, u8) {
    let day = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date().saturating_add(after);
    (day.year().into(), day.month().unsigned_abs(), day.day().unsigned_abs())
}

/// A certificate and its key, both in PEM.
#[derive(Clone)]
pub struct IssuedCertificate {
    /// The certificate, which is public.
    pub certificate: String,
    /// The private key, which only the holder may have.
    pub key: String,
}

impl fmt::Debug for IssuedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Issued(***)")
    }
}

/// The certificate authority (CA) of a cluster.
pub struct CertificateAuthority {
    cluster: Uuid,
    pub(super) issuer: Issuer<'static, KeyPair>,
    /// The CA's own certificate.
    pub(super) der: CertificateDer<'static>,
}

impl CertificateAuthority {
    /// Creates a CA for a cluster, and returns it with its self-signed certificate and key.
    pub fn generate(cluster: Uuid) -> Result<(Self, IssuedCertificate), rcgen::Error> {
        let mut params = base_params(&format!("{cluster}"), CA_VALIDITY_YEARS);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(KEY_ALGORITHM)?;
        // Verifiers find a CA and its revocation list by name, so no two CAs may share one.
        params
            .distinguished_name
            .push(DnType::OrganizationalUnitName, key_id(key.public_key_raw()));
        let certificate = params.self_signed(&key)?;
        let issued = IssuedCertificate { certificate: certificate.pem(), key: key.serialize_pem() };
        Ok((Self { cluster, issuer: Issuer::new(params, key), der: certificate.into() }, issued))
    }

    /// Loads an existing CA from its key and its certificate, which may be one of a bundle.
    pub fn read(files: &IssuedCertificate) -> Result<Self, PkiError> {
        let key = KeyPair::from_pem(&files.key).map_err(PkiError::InvalidAuthority)?;
        let has_key = |der: &CertificateDer<'_>| {
            parse_x509_certificate(der).is_ok_and(|(_, certificate)| {
                *certificate.public_key().subject_public_key.data == *key.public_key_raw()
            })
        };
        let bundle: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(files.certificate.as_bytes()).collect();
        let bundle = bundle.map_err(PkiError::MalformedAuthority)?;
        let der = bundle.into_iter().find(has_key).ok_or(PkiError::AuthorityKeyMismatch)?;
        let issuer = Issuer::from_ca_cert_der(&der, key).map_err(PkiError::InvalidAuthority)?;
        let Holder::Other(name) = read(&der)?.holder else {
            return Err(PkiError::NotAuthority);
        };
        let cluster = name.parse().map_err(|_other| PkiError::AuthorityName(name))?;
        Ok(Self { cluster, issuer, der })
    }

    /// Returns the id of the CA's cluster.
    pub fn cluster(&self) -> Uuid {
        self.cluster
    }

    /// Issues a node certificate that is valid for these host names and addresses, and for the
    /// loopback names.
    pub fn for_node(
        &self,
        node: NodeId,
        hosts: &[String],
    ) -> Result<IssuedCertificate, rcgen::Error> {
        self.issue(&Holder::Node(self.cluster, node), hosts, Timestamp::now().as_millisecond())
    }

    /// Issues a client certificate for a user.
    pub fn for_user(&self, user: &UserName) -> Result<IssuedCertificate, rcgen::Error> {
        self.issue(
            &Holder::User(self.cluster, user.clone()),
            &[],
            Timestamp::now().as_millisecond(),
        )
    }

    /// Issues a certificate that states `issued_ms` as its time of issue.
    pub(super) fn issue(
        &self,
        holder: &Holder,
        hosts: &[String],
        issued_ms: i64,
    ) -> Result<IssuedCertificate, rcgen::Error> {
        let mut hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
        let mut purposes = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let name = match holder {
            Holder::Node(_, node) => {
                hosts.extend(LOOPBACK_NAMES.into_iter().chain([NODE_NAME]));
                purposes.insert(0, ExtendedKeyUsagePurpose::ServerAuth);
                format!("node {node}")
            }
            Holder::User(_, user) => user.as_str().to_owned(),
            Holder::Other(name) => name.clone(),
        };
        let mut params = base_params(&name, LEAF_VALIDITY_YEARS);
        for uri in [holder.to_string(), format!("{ISSUED_PREFIX}{issued_ms}")] {
            params.subject_alt_names.push(SanType::URI(uri.try_into()?));
        }
        for host in hosts {
            let name = match host.parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_name) => SanType::DnsName(host.try_into()?),
            };
            if !params.subject_alt_names.contains(&name) {
                params.subject_alt_names.push(name);
            }
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes;
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(KEY_ALGORITHM)?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        Ok(IssuedCertificate { certificate, key: key.serialize_pem() })
    }
}

fn base_params(name: &str, years: i32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // Backdate by one day, because the clocks of other machines may be behind.
    let (year, month, number) = date_after(Span::new().days(-1));
    params.not_before = date_time_ymd(year, month, number);
    let (year, month, number) = date_after(Span::new().years(years));
    params.not_after = date_time_ymd(year, month, number);
    params
}

#[cfg(test)]
mod tests {
    use super::*;
    use x509_parser::parse_x509_crl;
    use x509_parser::pem::parse_x509_pem;

    fn read_pem(issued: &IssuedCertificate) -> CertificateInfo {
        read(&parse_x509_pem(issued.certificate.as_bytes()).unwrap().1.contents).unwrap()
    }

    #[test]
    fn a_certificate_identifies_its_holder() {
        let cluster = Uuid::new_v4();
        let (_, files) = CertificateAuthority::generate(cluster).unwrap();
        let authority = CertificateAuthority::read(&files).unwrap();
        assert_eq!(authority.cluster(), cluster);
        let node = authority.for_node(NodeId(7), &["a.example".to_owned()]).unwrap();
        let certified = read_pem(&node);
        assert_eq!(certified.holder, Holder::Node(cluster, NodeId(7)));
        let days = (certified.expires - Timestamp::now().as_second()) / 86_400;
        assert!((363..=366).contains(&days), "{days}");
        let user = UserName::new("alice").unwrap();
        let issued = authority.for_user(&user).unwrap();
        assert_eq!(read_pem(&issued).holder, Holder::User(cluster, user));
        assert_eq!(read_pem(&files).holder, Holder::Other(cluster.to_string()));
        assert_eq!(read_pem(&issued).subject, "CN=alice");
        assert!(CertificateAuthority::read(&node).is_err(), "a node certificate is not a CA");
        let first = authority.revoke(&node.certificate, None).unwrap();
        let both = authority.revoke(&issued.certificate, Some(&first)).unwrap();
        let repeated = authority.revoke(&node.certificate, Some(&both)).unwrap();
        for (list, count) in [(first, 1), (both, 2), (repeated, 2)] {
            let der = parse_x509_pem(list.as_bytes()).unwrap().1.contents;
            let (_, list) = parse_x509_crl(&der).unwrap();
            assert_eq!(list.iter_revoked_certificates().count(), count);
        }
    }

    #[test]
    fn malformed_certificate_uris_identify_no_holder() {
        let cluster = Uuid::nil();
        let read = |rest: &str| Holder::from_uri(&format!("ottla://{cluster}/{rest}"));
        assert_eq!(read("node/1"), Some(Holder::Node(cluster, NodeId(1))));
        for invalid in ["node/x", "node", "user/", "admin/a", ""] {
            assert_eq!(read(invalid), None, "{invalid}");
        }
        assert_eq!(Holder::from_uri("https://a/node/1"), None);
    }
}
