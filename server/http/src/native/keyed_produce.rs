//! A produce request with an `Idempotency-Key`.
//!
//! The first try treats the request as new. If that is refused for good, the request may be a
//! retry: partitions were added since its first attempt, or a setting has changed. The second try
//! repeats that attempt.

use crate::auth::RequestPrincipal;
use crate::codec::media::MediaType;
use crate::extract::body::ReceivedBody;
use crate::records::{Encoder, read_records, reserve_results_in};
use crate::state::HttpState;
use axum::http::request::Parts;
use server_broker::{Append, AppendOptions, AppendResult, KeyedRequest};
use server_core::client_limits::MemoryReservation;
use server_core::error::{Error, ErrorKind};

/// The results of an append, the record count of each pre-built batch, and the response's memory.
type Sent = (AppendResult, Vec<u32>, MemoryReservation);

/// The result of a request that the key's home has accepted.
pub(super) enum Keyed {
    Sent(Sent),
    /// An earlier attempt may have stored records, but this one cannot find their offsets.
    Unrepeatable(Error),
}

/// A request whose body has arrived.
pub(super) struct KeyedProduce<'a> {
    pub(super) state: &'a HttpState,
    pub(super) parts: &'a Parts,
    pub(super) media: MediaType,
    pub(super) received: ReceivedBody,
    /// An empty append to the request's topic.
    pub(super) append: Append<'a>,
    pub(super) terms: AppendOptions,
}

impl KeyedProduce<'_> {
    pub(super) async fn send(self, request: KeyedRequest) -> Result<Keyed, Error> {
        let refusal = match self.try_as(request.clone()).await {
            Ok(sent) => match sent.0.common_error() {
                Some(error) if !error.row().retriable => error.clone(),
                Some(_) | None => return Ok(Keyed::Sent(sent)),
            },
            Err(error) if error.row().retriable || error.kind == ErrorKind::MalformedJson => {
                return Err(error);
            }
            Err(error) => error,
        };
        let earlier = request.resume(self.state.broker.replicas(), self.terms.deadline).await?;
        Ok(match self.try_as(earlier.ok_or(refusal)?).await {
            Ok(sent) => match sent.0.common_error() {
                // The home had forgotten the key, or the first attempt was unstamped.
                Some(error) if error.kind == ErrorKind::KeyReused => {
                    Keyed::Unrepeatable(error.clone())
                }
                Some(_) | None => Keyed::Sent(sent),
            },
            Err(error) => Keyed::Unrepeatable(error),
        })
    }

    async fn try_as(&self, request: KeyedRequest) -> Result<Sent, Error> {
        let Self { state, parts, media, received, terms, .. } = self;
        let budget = received.reservation().budget();
        let mut encoder = Encoder::new(state, RequestPrincipal::of(parts)?, budget, terms.deadline);
        let append = self.append.attempt_of(request);
        let (append, counts) =
            read_records(state, &mut encoder, append, *media, &parts.headers, received).await?;
        drop(encoder);
        let memory = reserve_results_in(budget, &append)?;
        Ok((append.send(*terms).await?, counts, memory))
    }
}
