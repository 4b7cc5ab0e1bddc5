//! Files in a directory, or in a bucket of an S3-compatible service.
//!
//! ```text
//!   storage  opens a location, and reads, writes and lists its files
//!   objects  the same for a server: ranged reads, prompt failures, and credentials that are
//!            renewed
//!   modes    keeps other users out of a directory
//!   s3       configures the S3 client from the environment
//!   profile  AWS profiles
//!   wait     reports why S3 keeps a request waiting
//! ```
//!
//! This crate is private to the workspace, and depends on no part of the server.

mod error;
mod modes;
mod objects;
mod profile;
mod s3;
mod storage;
mod wait;

pub use error::{Error, ErrorKind};
pub use modes::create_root;
pub use objects::Objects;
pub use profile::{Environment, environment};
pub use storage::{ListedFile, Listing, Storage};
pub use wait::{BeginWait, Wait};
