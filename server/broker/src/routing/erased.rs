//! Calls without their types.
//!
//! There are about a hundred types of calls, and generic code is compiled once for each. The router
//! therefore sees a call only through these traits, whose methods merely encode, decode or hand it
//! to its component. A call that this node serves is never encoded.

use super::call::{self, Call, CallContext, Lateness, NotServed, RetrySafety};
use super::permits::Permit;
use super::{Serve, Target};
use bytes::Bytes;
use futures::future::BoxFuture;
use server_core::error::Error;
use std::io;
use std::time::Duration;
use tokio::time::Instant;

/// The routing properties of one call, as the methods of [`Call`] return them.
#[derive(Clone, Copy)]
pub(super) struct Properties {
    pub kind: u8,
    pub safety: RetrySafety,
    pub lateness: Lateness<()>,
    pub wait: Duration,
    pub is_cancellable: bool,
    pub(super) is_relayable: bool,
    pub is_served_below_floor: bool,
}

/// A call that can be sent to another broker.
pub(super) trait AnyCall: Send + Sync {
    fn properties(&self) -> Properties;

    /// See [`Call::without_wait`].
    fn immediate(&self) -> Option<Box<dyn AnyCall>>;

    fn encode(&self, context: CallContext, permit: Option<Permit>) -> Vec<Bytes>;
}

impl<C: Call> AnyCall for C {
    fn properties(&self) -> Properties {
        Properties {
            kind: C::KIND,
            safety: self.retry_safety(),
            lateness: match self.lateness() {
                Lateness::Harmless => Lateness::Harmless,
                Lateness::Ordered => Lateness::Ordered,
                Lateness::Once(_) => Lateness::Once(()),
            },
            wait: self.wait(),
            is_cancellable: self.is_cancellable(),
            is_relayable: self.is_relayable(),
            is_served_below_floor: self.is_served_below_floor(),
        }
    }

    fn immediate(&self) -> Option<Box<dyn AnyCall>> {
        Some(Box::new(self.without_wait()?))
    }

    fn encode(&self, context: CallContext, permit: Option<Permit>) -> Vec<Bytes> {
        call::encode_request(self.clone(), context, permit)
    }
}

/// A call on its way to a leader, with the component that serves it if this node leads.
pub(super) struct Routed<'a, C: Call, S> {
    pub local: &'a S,
    pub call: C,
    pub reply: Option<C::Reply>,
}

impl<C: Call, S> Routed<'_, C, S> {
    /// Returns the reply of a call whose routing has succeeded.
    pub(super) fn into_reply(self) -> C::Reply {
        let Some(reply) = self.reply else { unreachable!("a successful attempt stores its reply") };
        reply
    }
}

/// A [`Routed`] call. Each method that reports success has stored the reply.
pub(super) trait AnyRouted: Send {
    fn call(&self) -> &dyn AnyCall;

    /// Serves the call on this node.
    fn serve<'a>(
        &'a mut self,
        target: &'a Target,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), NotServed>>;

    /// Decodes the reply of another broker.
    fn decode_reply(&mut self, body: Bytes) -> io::Result<Result<(), NotServed>>;

    /// Stores the reply of [`Lateness::Once`], which the call must have.
    fn assume_applied(&mut self);

    /// See [`Call::already_applied`].
    fn already_applied(&mut self, error: &Error) -> bool;

    /// See [`Call::qualify_reply`].
    fn qualify_reply(&mut self);

    /// See [`Call::rules_out_earlier_attempts`].
    fn rules_out_earlier_attempts(&self, error: &Error) -> bool;
}

impl<C: Call, S: Serve<C>> AnyRouted for Routed<'_, C, S> {
    fn call(&self) -> &dyn AnyCall {
        &self.call
    }

    fn serve<'a>(
        &'a mut self,
        target: &'a Target,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), NotServed>> {
        Box::pin(async move {
            self.reply = Some(self.local.serve(target, self.call.clone(), deadline).await?);
            Ok(())
        })
    }

    fn decode_reply(&mut self, body: Bytes) -> io::Result<Result<(), NotServed>> {
        match call::decode_reply(body) {
            Ok(Ok(reply)) => {
                self.reply = Some(reply);
                Ok(Ok(()))
            }
            Ok(Err(refusal)) => Ok(Err(refusal)),
            Err(error) => Err(error),
        }
    }

    fn assume_applied(&mut self) {
        if let Lateness::Once(reply) = self.call.lateness() {
            self.reply = Some(reply);
        }
    }

    fn already_applied(&mut self, error: &Error) -> bool {
        let Some(reply) = self.call.already_applied(error) else { return false };
        self.reply = Some(reply);
        true
    }

    fn qualify_reply(&mut self) {
        if let Some(reply) = &mut self.reply {
            self.call.qualify_reply(reply);
        }
    }

    fn rules_out_earlier_attempts(&self, error: &Error) -> bool {
        self.call.rules_out_earlier_attempts(error)
    }
}
