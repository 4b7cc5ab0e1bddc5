//! The HTTP interface.

pub use server_http::{
    Console, HostPolicy, HttpOptions, Limits, OtherMetrics, description, objects, serve,
};

/// A minimal HTTP server, the baseline of `ottla bench`.
pub mod bare {
    pub use server_http::bare::serve;
}

// Shared with the command line.
#[doc(hidden)]
pub use server_http::decoded;
