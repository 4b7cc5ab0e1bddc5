//! Keeps one lane to one peer connected, writes its calls and reads their replies.
//!
//! The first dial and the one after a good connection broke are immediate and calls wait for them;
//! when they fail, calls fail at once until a later dial succeeds. A greeting from the peer or a new
//! address makes the next dial immediate again.

use super::backoff::{Backoff, GOOD_AFTER};
use super::calls::Calls;
use super::frame::Class;
use super::greeting::{self, Verdict};
use super::lane::Lane;
use super::local::Local;
use super::network::{Dialling, Socket};
use super::node_id::NodeId;
use super::peer::{Peer, Target};
use super::tls::{self, PeerTls, Secured};
use super::wire::{self, FrameReader, FrameWriter};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// An idle connection sends so many empty frames in the time after which a silent one is ended.
const PULSES_PER_SILENCE: u32 = 4;

/// Why a dial led to no connection.
enum DialError {
    /// The peer's machine says that nobody listens there.
    NobodyListens(String),
    /// The peer does not want us.
    Refused(String),
    /// Anything else; it may be slow or cut off.
    Failed(String),
}

impl DialError {
    fn why(&self) -> &str {
        match self {
            Self::NobodyListens(why) | Self::Refused(why) | Self::Failed(why) => why,
        }
    }
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::ConnectionRefused {
            Self::NobodyListens(error.to_string())
        } else {
            Self::Failed(error.to_string())
        }
    }
}

/// Runs until it is dropped.
pub(super) async fn run(local: Arc<Local>, peer: Arc<Peer>, lane: Lane) {
    let calls = peer.calls.of(lane);
    let mut target = peer.target();
    let mut backoff = Backoff::new(local.limits.redial_wait_min, local.limits.redial_wait_max);
    let mut connected_at: Option<String> = None;
    let mut why = String::new();
    loop {
        let wait = backoff.next(rand::random());
        if wait.is_zero() {
            calls.open();
        } else {
            calls.away(&why);
            tokio::select! {
                () = sleep(wait) => {}
                _ = target.changed() => {
                    backoff.reset();
                    continue;
                }
            }
        }
        let addresses = target.borrow_and_update().addresses.clone();
        let first = addresses.first().cloned();
        let mut failures: Vec<String> = Vec::new();
        for address in addresses {
            match dial(&local, &peer, lane, &address).await {
                Ok(socket) => {
                    calls.open();
                    peer.connected(&local, lane);
                    let since = Instant::now();
                    let end = tokio::select! {
                        end = converse(&local, calls, lane, socket) => end,
                        () = moved(&mut target, first.as_deref(), &address) => {
                            io::Error::other("its address has changed")
                        }
                    };
                    calls.lost(&end.to_string());
                    peer.disconnected(lane, &end);
                    failures = vec![format!("connection lost: {end}")];
                    if since.elapsed() >= GOOD_AFTER {
                        backoff.reset();
                    }
                    connected_at = Some(address);
                    break;
                }
                Err(error) => {
                    failures.push(format!("{address}: {}", error.why()));
                    let why = failures.join("; ");
                    match error {
                        DialError::NobodyListens(_) => {
                            peer.failed(lane, &why);
                            if connected_at.as_ref() == Some(&address) {
                                peer.gone(&local);
                            }
                        }
                        DialError::Refused(_) => peer.refused(lane, &why),
                        DialError::Failed(_) => peer.failed(lane, &why),
                    }
                }
            }
        }
        why = failures.join("; ");
    }
}

async fn dial(
    local: &Local,
    peer: &Peer,
    lane: Lane,
    address: &str,
) -> Result<Secured<Socket>, DialError> {
    let limit = local.limits.handshake_timeout;
    let dialling = async {
        let hello = local.hello(peer.node, peer.disk());
        let mut socket = connect(local, peer.node, address).await?;
        let secret = tls::to_prove(&socket, &local.secret);
        let mut verdict = greeting::greet(&mut socket, lane, &hello, &secret).await?;
        if verdict == Verdict::Accepted {
            peer.has_proved();
        }
        if verdict == Verdict::Older && local.takes_unproven() && lane.stand_in().is_none() {
            socket = connect_by(&local.dialling, None, peer.node, address).await?;
            verdict = greeting::greet_unproven(&mut socket, lane, &hello).await?;
        }
        match verdict {
            Verdict::Accepted => Ok(socket),
            Verdict::Refused(why) => Err(DialError::Refused(why)),
            Verdict::Older => {
                let why = "it is of a version that does not prove the cluster's secret";
                Err(DialError::Failed(why.to_owned()))
            }
        }
    };
    match timeout(limit, dialling).await {
        Ok(result) => result,
        Err(_elapsed) => Err(DialError::Failed(format!("no greeting within {limit:?}"))),
    }
}

/// Connects as this node does.
pub(super) async fn connect(
    local: &Local,
    node: NodeId,
    address: &str,
) -> io::Result<Secured<Socket>> {
    connect_by(&local.dialling, local.tls.as_ref(), node, address).await
}

/// Connects, with TLS if there is a certificate. While a cluster changes over, a peer may not know what that is.
pub(super) async fn connect_by(
    dialling: &Dialling,
    tls: Option<&Arc<dyn PeerTls>>,
    node: NodeId,
    address: &str,
) -> io::Result<Secured<Socket>> {
    let plain = dialling.dial(address).await?;
    let Some(tls) = tls else { return Ok(Secured::Plain(plain)) };
    match tls::connect(plain, tls, node).await {
        Err(error) if tls.takes_plain() && error.kind() != io::ErrorKind::PermissionDenied => {
            dialling.dial(address).await.map(Secured::Plain)
        }
        connected => connected,
    }
}

/// Uses a connection until it ends, and says why it did.
async fn converse(local: &Local, calls: &Calls, lane: Lane, socket: Secured<Socket>) -> io::Error {
    let idle = local.limits.idle_timeout;
    let pulse = local.limits.silence_max / PULSES_PER_SILENCE;
    let pulse = if lane == Lane::Control { pulse.min(local.limits.sign_of_life) } else { pulse };
    let invalid = tls::until_invalid(local.tls.as_ref(), &socket);
    let (read, write) = wire::split(socket);
    let reader = FrameReader::new(read, Arc::clone(&local.traffic));
    let writer = FrameWriter::new(write, idle, Arc::clone(&local.traffic));
    let ended = tokio::select! {
        ended = write_requests(calls, writer, pulse) => ended,
        ended = read_replies(local, calls, reader) => ended,
        why = invalid => Err(why),
    };
    match ended {
        Err(error) => error,
        Ok(never) => match never {},
    }
}

/// Writes what there is, and now and then an empty frame, so that the peer knows that we are there.
async fn write_requests(
    calls: &Calls,
    mut writer: FrameWriter,
    pulse: Duration,
) -> io::Result<Infallible> {
    loop {
        let frame = timeout(pulse, calls.take_frame()).await;
        writer.write(frame.unwrap_or_default()).await?;
    }
}

async fn read_replies(
    local: &Local,
    calls: &Calls,
    mut reader: FrameReader,
) -> io::Result<Infallible> {
    let idle = local.limits.idle_timeout;
    let mut leaving = false;
    loop {
        while let Some(messages) = reader.next_frame()? {
            for message in messages {
                let message = message.map_err(wire::invalid)?;
                local.traffic.received_message();
                match message.class {
                    Class::Reply => calls.answer(message.correlation, Ok(message.body)),
                    Class::Failure => {
                        let why = String::from_utf8_lossy(&message.body).into_owned();
                        calls.answer(message.correlation, Err(why));
                    }
                    Class::Leaving => {
                        leaving = true;
                        calls.away("it is shutting down");
                    }
                    Class::Request | Class::GivenUp => {
                        return Err(wire::invalid("a request where replies belong"));
                    }
                }
            }
        }
        if leaving && calls.are_answered() {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "it is shutting down"));
        }
        let check = calls.owed_since().unwrap_or_else(Instant::now) + idle;
        tokio::select! {
            read = reader.fill() => {
                read?;
                calls.heard(Instant::now());
            }
            () = sleep_until(check) => {
                if calls.owed_since().is_some_and(|since| since.elapsed() >= idle) {
                    let why = format!("it owes an answer and was silent for {idle:?}");
                    return Err(io::Error::new(io::ErrorKind::TimedOut, why));
                }
            }
        }
    }
}

/// Ends when the peer is said to be elsewhere than it was (`first`) when we dialled and reached it.
async fn moved(target: &mut watch::Receiver<Target>, first: Option<&str>, reached: &str) {
    while target.changed().await.is_ok() {
        let target = target.borrow_and_update();
        let now = target.addresses.first().map(String::as_str);
        if now != first && now != Some(reached) {
            return;
        }
    }
}
