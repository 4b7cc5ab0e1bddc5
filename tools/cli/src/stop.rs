//! Handles the signals that end a command early: Ctrl-C, SIGTERM and SIGHUP (a closed terminal).
//! None of them terminates the process directly, because the command must clean up first.
//!
//! The handlers stay installed for the whole command, so a signal that arrives between two steps is
//! seen by the next step.

use super::exit::Exit;
use super::failure::Failure;
use std::future::Future;
use std::pin::pin;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A listener for SIGINT, SIGTERM and SIGHUP.
#[derive(Debug)]
pub struct ShutdownSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl ShutdownSignals {
    /// Installs the signal handlers.
    pub fn listen() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|error| Failure::new(Exit::Failed, format!("signals: {error}")))
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: listen(SignalKind::hangup())?,
        })
    }

    /// Runs `work` until it completes or a signal arrives. A signal cancels `work` immediately.
    pub async fn run_cancellable<T>(
        &mut self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            result = work => result,
            () = self.recv() => Err(Failure::interrupted()),
        }
    }

    /// Runs `work` to completion, then fails if a signal arrived meanwhile. Use this for work that
    /// could not be cleaned up if its outcome were unknown.
    pub async fn run_to_completion<T>(
        &mut self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut work = pin!(work);
        tokio::select! {
            result = &mut work => result,
            () = self.recv() => work.await.and(Err(Failure::interrupted())),
        }
    }

    async fn recv(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hangup.recv() => {}
        }
    }
}

/// Runs a command that may be dropped at any await, until it ends or the user presses Ctrl-C.
pub async fn or_interrupt(
    command: impl Future<Output = Result<Exit, Failure>>,
) -> Result<Exit, Failure> {
    tokio::select! {
        result = command => result,
        () = ctrl_c() => Err(Failure::interrupted()),
    }
}

/// Resolves on Ctrl-C, or never if the signal handler cannot be installed.
pub async fn ctrl_c() {
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Resolves to the error that stops a mirror or a restore: an interruption on Ctrl-C, and
/// `on_terminate` on SIGTERM.
///
/// The first poll installs the handlers. Until then the copy has claimed no topics, so a signal may
/// end the process.
pub async fn stop_copy(on_terminate: copy::ErrorKind) -> copy::Error {
    let received = async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            _ = interrupt.recv() => Ok(copy::ErrorKind::Interrupted),
            _ = terminate.recv() => std::io::Result::Ok(on_terminate),
        }
    };
    match received.await {
        Ok(kind) => copy::Error::new(kind, ""),
        Err(error) => copy::Error::new(copy::ErrorKind::Other, format!("signals: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Signal as Number, getpid, kill_process};

    #[tokio::test]
    async fn a_signal_between_two_steps_is_seen_by_the_next() {
        let mut signals = ShutdownSignals::listen().unwrap();
        signals.run_cancellable(async { Ok(()) }).await.unwrap();
        kill_process(getpid(), Number::HUP).unwrap();
        let next = signals.run_cancellable(std::future::pending::<Result<(), Failure>>()).await;
        assert_eq!(next, Err(Failure::interrupted()));
        kill_process(getpid(), Number::HUP).unwrap();
        let mut done = false;
        let uncancellable = signals.run_to_completion(async {
            // This work must run to completion despite the pending signal.
            for _ in 0..100 {
                tokio::task::yield_now().await;
            }
            done = true;
            Ok(())
        });
        drop(uncancellable.await);
        assert!(done);
    }
}
