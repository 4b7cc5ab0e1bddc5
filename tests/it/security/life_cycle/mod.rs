//! Renewing, revoking and replacing certificates and CAs, and the warnings before they expire.

mod expiry;
pub mod folder;
mod other_cas;
pub mod pki;
mod replacement;
mod revocation;
mod wrong_order;
