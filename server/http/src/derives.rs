//! The derive macros of the OpenAPI description, which generate code only in unit tests.

#[cfg(not(test))]
pub(crate) use openapi_macros::{IntoParams, ToSchema};
#[cfg(test)]
pub(crate) use utoipa::{IntoParams, ToSchema};
