//! Identities, authentication and authorization.

#[doc(hidden)]
pub use crate::compat::security::*;
pub use server_core::security::{
    Mechanism, NameMapping, Operation, Password, Permission, Permissions, ResourceKind, Rule, Tls,
    Token, TokenHash, UserName, Verifier,
};

/// Node and user certificates.
pub mod certificate {
    #[doc(hidden)]
    pub use crate::compat::security_certificate::*;
    pub use server_core::security::certificate::{
        CertificateAuthority, CertificateInfo, Holder, IssuedCertificate, read,
    };
}

/// ACL filters, expressed in the numeric codes of the Kafka protocol (KIP-140, KIP-290).
pub mod filter {
    pub use server_core::security::filter::{ANY, LITERAL, MATCH, PREFIXED};
}

/// The directory layout of a secured cluster, as created by `ottla security init`.
pub mod folder {
    pub use server_core::security::folder::{
        ADMIN_PASSWORD, AUTHORITY, CERTIFICATE, ClusterFolder, FirstAdmin, KEY, PUBLIC_CERTIFICATE,
        PUBLIC_CERTIFICATE_KEY, REVOKED,
    };
    #[doc(hidden)]
    pub use server_core::security::folder::{CaReplacement, CertificateRecord, Revocation};
}

// Unlike the aliases in `compat`, this one was released as a documented path.
pub use self::jwt as signed;

/// Validates JWTs (RFC 7519) from an external identity provider against its published keys (RFC
/// 7517).
pub mod jwt {
    #[doc(hidden)]
    pub use crate::compat::security_jwt::*;
    pub use server_core::security::jwt::{
        ExpectedClaims, InvalidToken, KeySet, VerifiedToken, check,
    };
}

/// Client quotas.
pub mod quota {
    #[doc(hidden)]
    pub use crate::compat::security_quota::*;
    pub use server_core::security::quota::{
        Bucket, DEFAULT_ENTITY, NAME_BYTES_MAX, Quota, QuotaKind, QuotaOwner, Rate,
    };
}

/// The permissions of one client.
pub mod rights {
    #[doc(hidden)]
    pub use crate::compat::security_rights::*;
    pub use server_core::security::rights::Permissions;
}

/// Kafka-compatible ACLs, each of which allows or denies a principal an operation on a resource
/// from a host.
pub mod rule {
    #[doc(hidden)]
    pub use crate::compat::security_rule::*;
    pub use server_core::security::rule::{
        CLUSTER, Operation, Permission, ResourceKind, Rule, WILDCARD,
    };
}

/// Password verifiers and SCRAM authentication (RFC 5802), with SHA-256 (RFC 7677) and, as in
/// Kafka, SHA-512.
pub mod scram {
    pub use server_core::security::scram::{
        Exchange, FirstMessage, ITERATIONS_MAX, Mechanism, Password, Verifier,
    };
}

/// Escaping of untrusted text, so that a terminal displays it instead of interpreting it.
pub mod terminal {
    pub use server_core::security::terminal::{
        escape_bytes, escape_json, escape_line, escape_text,
    };
}

/// A node's certificate, key and trusted CAs, and the TLS configuration built from them.
pub mod tls {
    #[doc(hidden)]
    pub use crate::compat::security_tls::*;
    #[doc(hidden)]
    pub use server_core::security::tls::BrokerCertificates;
    pub use server_core::security::tls::{
        Tls, TlsRequirement, https_client, provider, until_invalid,
    };
}
