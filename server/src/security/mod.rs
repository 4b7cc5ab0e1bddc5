//! Identities, authentication and authorization. Independent of topics, brokers and connections.
//!
//! ```text
//!   user         names of users
//!   scram        passwords, kept as verifiers; logins that never send them
//!   rule         what is allowed to whom, and what is denied: Kafka's access control lists
//!   rights       all rules for one caller, compiled
//!   quota        how much a caller may write and read
//!   token        passwords for programs
//!   signed       tokens that an identity provider signed
//!   certificate  of nodes and of users: made, and read
//!   mapping      names of users in certificates of other authorities
//!   folder       the files of a cluster, laid out
//!   tls          the files of a node: loaded, and loaded again when they change
//!   server_certificates  the certificate that a node presents to each client
//!   terminal     escaping of untrusted text for terminals and logs
//! ```

pub mod certificate;
pub mod filter;
pub mod folder;
mod mapping;
pub mod quota;
pub mod rights;
pub mod rule;
pub mod scram;
mod server_certificates;
pub mod signed;
pub mod terminal;
pub mod tls;
mod token;
mod user;

pub use mapping::NameMapping;
pub use rights::Rights;
pub use rule::{Operation, Permission, ResourceKind, Rule};
pub use scram::{Mechanism, Password, Verifier};
pub use tls::Tls;
pub use token::{Token, TokenHash};
pub use user::UserName;
