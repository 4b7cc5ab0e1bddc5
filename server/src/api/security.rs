//! Identities, authentication and authorization.

pub use server_core::security::{
    Mechanism, NameMapping, Operation, Password, Permission, Permissions, ResourceKind, Rule, Tls,
    Token, TokenHash, UserName, Verifier,
};

/// Node and user certificates.
pub mod certificate {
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

/// Validates JWTs (RFC 7519) from an external identity provider against its published keys (RFC
/// 7517).
pub mod jwt {
    pub use server_core::security::jwt::{
        ExpectedClaims, InvalidToken, KeySet, VerifiedToken, check,
    };
}

/// Client quotas.
pub mod quota {
    pub use server_core::security::quota::{
        Bucket, DEFAULT_ENTITY, NAME_BYTES_MAX, Quota, QuotaKind, QuotaOwner, Rate,
    };
}

/// The permissions of one client.
pub mod rights {
    pub use server_core::security::rights::Permissions;
}

/// Kafka-compatible ACLs, each of which allows or denies a principal an operation on a resource
/// from a host.
pub mod rule {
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
    pub use server_core::security::tls::BrokerCertificates;
    pub use server_core::security::tls::{
        Tls, TlsRequirement, https_client, provider, until_invalid,
    };
}
