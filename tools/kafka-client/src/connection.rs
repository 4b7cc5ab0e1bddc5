//! One connection to a broker, with the API versions that the broker offered on it.
//!
//! A connection carries one request at a time, and must be dropped if an exchange fails or is
//! cancelled.

use crate::transport::{Failure, Transport};
use crate::{Error, ErrorKind, frame};
use bytes::Bytes;
use protocol::kafka::{ApiRow, ErrorCode, Request, api_versions};
use std::ops::RangeInclusive;

/// The versions of `ApiVersions` to try. Kafka has had version 3 since 2.4, and every broker has
/// version 0.
const NEGOTIATION_VERSIONS: [i16; 2] = [3, 0];

/// A request whose version is not chosen yet. It has no type parameter, so the I/O code is compiled
/// only once.
pub(crate) struct Call<'a> {
    pub(crate) api: &'static ApiRow,
    pub(crate) versions: RangeInclusive<i16>,
    pub(crate) encode: &'a (dyn Fn(i16) -> Vec<Bytes> + Sync),
}

/// The body of a response, not decoded yet.
pub(crate) struct Reply {
    version: i16,
    body: Bytes,
}

impl Reply {
    pub(crate) fn decode<R: Request>(self) -> Result<R::Response, Error> {
        R::decode_response(self.body, self.version)
            .map_err(|cause| frame::malformed(R::NAME, cause))
    }
}

pub(crate) struct Connection {
    transport: Transport,
    client_id: String,
    offered: Vec<api_versions::ApiVersion>,
}

impl Connection {
    /// Negotiates versions on a new transport. The caller authenticates.
    pub(crate) async fn open(transport: Transport, client_id: &str) -> Result<Self, Failure> {
        let client_id = client_id.to_owned();
        let mut connection = Self { transport, client_id, offered: Vec::new() };
        connection.offered = connection.negotiate().await?;
        Ok(connection)
    }

    async fn negotiate(&mut self) -> Result<Vec<api_versions::ApiVersion>, Failure> {
        let api = frame::api::<api_versions::Request>();
        let request = api_versions::Request {
            client_software_name: "ottla".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        for version in NEGOTIATION_VERSIONS {
            let reply = self.exchange(api, version, frame::encode_body(version, &request)).await?;
            // This error comes in the format of version 0, whichever version was sent (KIP-511).
            if reply.body.starts_with(&ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes()) {
                continue;
            }
            let response = reply.decode::<api_versions::Request>()?;
            return match ErrorCode(response.error_code) {
                ErrorCode::NONE => Ok(response.api_keys),
                code => Err(unexpected_code(api.name, code).into()),
            };
        }
        Err(unsupported(api, &(0..=api.max)).into())
    }

    /// Returns the highest version in `versions` that both sides support.
    pub(crate) fn version(&self, api: &ApiRow, versions: &RangeInclusive<i16>) -> Option<i16> {
        let offered = self.offered.iter().find(|offered| offered.api_key == api.key)?;
        let lowest = offered.min_version.max(api.min).max(*versions.start());
        let highest = offered.max_version.min(api.max).min(*versions.end());
        (lowest <= highest).then_some(highest)
    }

    pub(crate) async fn call<R: Request + Sync>(
        &mut self,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Failure> {
        let encode = &|version| frame::encode_body(version, request);
        Ok(self.send(&Call { api: frame::api::<R>(), versions, encode }).await?.decode::<R>()?)
    }

    pub(crate) async fn send(&mut self, call: &Call<'_>) -> Result<Reply, Failure> {
        let Call { api, versions, encode } = call;
        let version = self.version(api, versions).ok_or_else(|| unsupported(api, versions))?;
        self.exchange(api, version, encode(version)).await
    }

    async fn exchange(
        &mut self,
        api: &ApiRow,
        version: i16,
        body: Vec<Bytes>,
    ) -> Result<Reply, Failure> {
        let sent = self.transport.next_correlation_id();
        let request = frame::add_header(api, version, sent, &self.client_id, body);
        let response = self.transport.exchange(request).await?;
        let (received, body) = frame::split_header(api, version, response)
            .map_err(|cause| frame::malformed(api.name, cause))?;
        frame::check_correlation_id(api.name, sent, received)?;
        Ok(Reply { version, body })
    }
}

/// Describes an error code that has no meaning during the setup of a connection. The broker may
/// recover from it.
pub(crate) fn unexpected_code(api: &str, code: ErrorCode) -> Error {
    let name = code.name().map_or_else(|| format!("error code {}", code.0), str::to_owned);
    Error::new(ErrorKind::Unavailable, format!("{api} failed with {name}"))
}

fn unsupported(api: &ApiRow, versions: &RangeInclusive<i16>) -> Error {
    let (lowest, highest) = (api.min.max(*versions.start()), api.max.min(*versions.end()));
    let message =
        format!("the broker does not support {} in versions {lowest} to {highest}", api.name);
    Error::new(ErrorKind::Unsupported, message)
        .with_hint("use a broker listener, not a controller listener, of Kafka 2.8 or later")
}
