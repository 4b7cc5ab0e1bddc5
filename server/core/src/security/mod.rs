//! Identities, authentication and authorization. Independent of topics, brokers and connections.
//!
//! ```text
//!   user         user names
//!   scram        password verifiers, and SCRAM authentication
//!   rule         Kafka-compatible ACLs
//!   rights       the compiled permissions of one principal
//!   quota        client rate limits
//!   token        API tokens for programs
//!   jwt          JWTs from an identity provider
//!   certificate  issuing and parsing node and user certificates
//!   x509         the serial number, issuer and key of any certificate
//!   revocation   revocation lists
//!   trust        which certificates a node accepts
//!   expiry       when the certificates in a node's files expire
//!   mapping      user names for certificates from external CAs
//!   folder       the directory layout of a secured cluster
//!   tls          loading a node's TLS files, and reloading them when they change
//!   server_certificates  the certificate that a node presents to each client
//!   terminal     escaping of untrusted text for terminals and logs
//! ```

pub mod certificate;
mod expiry;
pub mod filter;
pub mod folder;
pub mod jwt;
mod mapping;
pub mod pki_error;
pub mod quota;
mod revocation;
pub mod rights;
pub mod rule;
pub mod scram;
mod server_certificates;
pub mod terminal;
pub mod tls;
mod token;
mod trust;
mod user;
mod x509;

pub use mapping::NameMapping;
pub use rights::Permissions;
pub use rule::{Operation, Permission, ResourceKind, Rule};
pub use scram::{Mechanism, Password, Verifier};
pub use tls::Tls;
pub use token::{Token, TokenHash};
pub use user::UserName;
