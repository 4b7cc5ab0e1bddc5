//! Appends the records of a produce request, in the native API and in the REST Proxy v2.
//!
//! A request with an `Idempotency-Key` is first tried as a new one. If that is refused for good, it
//! may be a retry: partitions were added since its first attempt, or a setting has changed. The
//! second try repeats that attempt.

use super::encode::Encoder;
use super::produce::{fingerprint, read_records, reserve_results, reserve_results_in};
use crate::auth::RequestPrincipal;
use crate::codec::media::MediaType;
use crate::extract::body::ReceivedBody;
use crate::state::HttpState;
use axum::http::request::Parts;
use server_broker::{Append, AppendOptions, AppendResult, IdempotentRequest};
use server_core::client_limits::MemoryReservation;
use server_core::error::{Error, ErrorKind};

/// The format of a request's body.
pub(crate) trait BodyFormat: Copy + Send + Sync {
    /// The facts about the body that the response includes.
    type Summary: Send;

    /// Returns the type under which the body counts in the fingerprint of a request.
    fn media(self) -> MediaType;

    /// Returns the bytes that distinguish this request from others with the same body.
    fn scope(self) -> Vec<u8> {
        Vec::new()
    }

    /// Parses the records of a body into `append`.
    fn read<'a>(
        self,
        request: &Submission<'_>,
        encoder: &mut Encoder<'_>,
        append: Append<'a>,
    ) -> impl Future<Output = Result<(Append<'a>, Self::Summary), Error>> + Send;
}

impl BodyFormat for MediaType {
    /// The record count of each pre-built batch.
    type Summary = Vec<u32>;

    fn media(self) -> MediaType {
        self
    }

    async fn read<'a>(
        self,
        request: &Submission<'_>,
        encoder: &mut Encoder<'_>,
        append: Append<'a>,
    ) -> Result<(Append<'a>, Vec<u32>), Error> {
        let Submission { state, parts, received, .. } = request;
        read_records(state, encoder, append, self, &parts.headers, received).await
    }
}

/// A request whose body has arrived.
pub(crate) struct Submission<'a> {
    pub(crate) state: &'a HttpState,
    pub(crate) parts: &'a Parts,
    pub(crate) received: ReceivedBody,
    pub(crate) terms: AppendOptions,
}

/// The results of an append, the summary of its body, and the memory of the response.
pub(crate) type Sent<T> = (AppendResult, T, MemoryReservation);

/// The result of a request that was not refused as a whole.
pub(crate) enum Submitted<T> {
    Sent(Sent<T>),
    /// An earlier attempt may have stored records, but this one cannot find their offsets.
    Unrepeatable(Error),
}

impl Submission<'_> {
    /// Appends the records of the body. `append` must be empty.
    pub(crate) async fn send<F: BodyFormat>(
        self,
        format: F,
        append: Append<'_>,
    ) -> Result<Submitted<F::Summary>, Error> {
        let user = RequestPrincipal::of(self.parts)?.identity.user.as_str();
        let hash = || {
            fingerprint(format.media(), &format.scope(), &self.parts.headers, &self.received.bytes)
        };
        let submitted = if let Some(request) = append.identify(user, hash) {
            Box::pin(self.send_keyed(format, &append, request)).await?
        } else {
            let (append, summary) = self.read(format, append).await?;
            let memory = reserve_results(self.received, &append)?;
            Submitted::Sent((append.send(self.terms).await?, summary, memory))
        };
        if let Submitted::Sent((result, ..)) = &submitted {
            self.state.metrics.record_produce(result.record_count(), result.bytes);
        }
        Ok(submitted)
    }

    async fn send_keyed<F: BodyFormat>(
        &self,
        format: F,
        append: &Append<'_>,
        request: IdempotentRequest,
    ) -> Result<Submitted<F::Summary>, Error> {
        let refusal = match self.attempt(format, append.attempt_of(request.clone())).await {
            Ok(sent) => match sent.0.common_error() {
                Some(error) if !error.row().retriable => error.clone(),
                Some(_) | None => return Ok(Submitted::Sent(sent)),
            },
            Err(error) if error.row().retriable || error.kind == ErrorKind::MalformedJson => {
                return Err(error);
            }
            Err(error) => error,
        };
        let earlier = request.resume(self.state.broker.replicas(), self.terms.deadline).await?;
        Ok(match self.attempt(format, append.attempt_of(earlier.ok_or(refusal)?)).await {
            Ok(sent) => match sent.0.common_error() {
                // The key's home partition had forgotten the key, or the first attempt was
                // unstamped.
                Some(error) if error.kind == ErrorKind::KeyReused => {
                    Submitted::Unrepeatable(error.clone())
                }
                Some(_) | None => Submitted::Sent(sent),
            },
            Err(error) => Submitted::Unrepeatable(error),
        })
    }

    /// Appends the records, and keeps the body for another attempt.
    async fn attempt<F: BodyFormat>(
        &self,
        format: F,
        append: Append<'_>,
    ) -> Result<Sent<F::Summary>, Error> {
        let (append, summary) = self.read(format, append).await?;
        let memory = reserve_results_in(self.received.reservation().budget(), &append)?;
        Ok((append.send(self.terms).await?, summary, memory))
    }

    async fn read<'a, F: BodyFormat>(
        &self,
        format: F,
        append: Append<'a>,
    ) -> Result<(Append<'a>, F::Summary), Error> {
        let (principal, budget) =
            (RequestPrincipal::of(self.parts)?, self.received.reservation().budget());
        let mut encoder = Encoder::new(self.state, principal, budget, self.terms.deadline);
        format.read(self, &mut encoder, append).await
    }
}
