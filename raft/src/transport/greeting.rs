//! The first exchange on a connection: who dials, whom it means, for which lane; and both prove that
//! they have the cluster's secret.
//!
//! ```text
//! dialler   "OTTL" │ version u16
//! acceptor  2 u8 │ version u16 │ random 32
//! dialler   lane u8 │ len u16 │ Hello (storage::codec) │ random 32 │ proof 32
//! acceptor  verdict u8 │ proof 32                       nothing at all without a right proof
//! ```
//!
//! The dialler says the newest version it speaks, the acceptor the one that both do; numbers are little
//! endian. A proof covers both random numbers, the lane and the greeting, the acceptor's the verdict too: so
//! it is of no use on another connection, and no stranger can refuse in a node's name. A refused dialler gets almost no
//! explanation; the whole reason stays with the acceptor.
//!
//! Version 1 had no proofs: lane, length and greeting followed the version at once, and the answer was
//! `accepted u8 │ len u16 │ why`. It is spoken only while a cluster is upgraded.

use super::lane::Lane;
use super::node_id::NodeId;
use super::secret::{ClusterSecret, PROOF_BYTES, Proof};
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use uuid::Uuid;

const MAGIC: [u8; 4] = *b"OTTL";
/// Version of the greeting's rest and of the frames.
const VERSION: u16 = 2;
/// The version without proofs.
const UNPROVEN_VERSION: u16 = 1;
/// In front of the acceptor's random number. Version 1 answers 0 or 1 here.
const CHALLENGE: u8 = 2;
/// The largest encoded [`Hello`].
const HELLO_BYTES_MAX: usize = 1024;
/// The longest address in a [`Hello`]: a host name has at most 253 bytes.
pub(super) const ADDRESS_BYTES_MAX: usize = 300;
/// The longest refusal of version 1.
const REFUSAL_BYTES_MAX: usize = 4096;
/// What keeps a dialler's proof apart from an acceptor's.
const DIALLER: &[u8] = b"ottla dialler";
const ACCEPTOR: &[u8] = b"ottla acceptor";

/// What the peer said of itself when it connected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The node that dials.
    pub from: NodeId,
    /// Whom it means to reach.
    pub to: NodeId,
    /// The disk it means to reach there, nil if it knows none: a node that lost its disk has lost its
    /// votes and its log, so it must not be taken for the one that had them.
    pub to_disk: Uuid,
    /// Its cluster, nil before it belongs to one.
    pub cluster: Uuid,
    /// The identity of its disk: made once per data directory.
    pub disk: Uuid,
    /// Where it is reached itself.
    pub address: String,
    /// Names its process: a new one at each start. Nil from a node of version 1.
    pub run: Uuid,
    /// Whether it proved the cluster's secret; only a node of version 1 can have come without.
    #[serde(skip)]
    pub proved: bool,
}

/// Why a peer is refused, as far as it is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// For a reason that stands in the acceptor's log.
    Unwanted,
    /// Another node is here than the one it means.
    OtherNode,
    /// This node is of another cluster.
    OtherCluster,
    /// It has dialled itself.
    Itself,
    /// Another process runs as the same node.
    RunsTwice,
}

impl Refusal {
    const ALL: [Self; 5] =
        [Self::Unwanted, Self::OtherNode, Self::OtherCluster, Self::Itself, Self::RunsTwice];

    fn code(self) -> u8 {
        match self {
            Self::Unwanted => 0,
            Self::OtherNode => 2,
            Self::OtherCluster => 3,
            Self::Itself => 4,
            Self::RunsTwice => 5,
        }
    }

    /// What the one that was refused makes of it.
    fn sentence(self, hello: &Hello) -> String {
        let Hello { from, to, .. } = hello;
        match self {
            Self::Unwanted => format!(
                "it does not take node {from} with this disk: its log says why. A wiped or new disk \
                 needs a node id that was never used"
            ),
            Self::OtherNode => format!("another node than {to} is there"),
            Self::OtherCluster => "it belongs to another cluster".to_owned(),
            Self::Itself => "this node itself listens there".to_owned(),
            Self::RunsTwice => format!(
                "another process runs as node {from}, with a copy of this data directory: only one of them may"
            ),
        }
    }
}

/// A refusal with the reason that stays here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refused {
    pub(super) told: Refusal,
    pub(super) why: String,
}

impl Hello {
    /// Whether `node` of `cluster` is the one that is meant, before anyone asks the floor above.
    ///
    /// | dialler            | acceptor    |                                        |
    /// |--------------------|-------------|----------------------------------------|
    /// | means another node |             | refused, unless it means whoever is here |
    /// | cluster A          | cluster B   | refused                                |
    /// | means another disk |             | refused: ours was wiped                |
    /// | has the same id    |             | refused: two nodes with one id, or one that dials itself |
    /// | cluster A or nil   | A or nil    | the floor above decides                |
    pub(super) fn fits(&self, node: NodeId, disk: Uuid, cluster: Uuid) -> Result<(), Refused> {
        let Self { from, to, to_disk, .. } = self;
        let refuse = |told, why| Err(Refused { told, why });
        if *to != node && *to != NodeId::WHOEVER {
            let why = format!("node {from} means to reach node {to}, but this is node {node}");
            return refuse(Refusal::OtherNode, why);
        }
        if !self.cluster.is_nil() && !cluster.is_nil() && self.cluster != cluster {
            let other = self.cluster;
            let why =
                format!("node {from} belongs to cluster {other}, node {node} to cluster {cluster}");
            return refuse(Refusal::OtherCluster, why);
        }
        if self.means_another_disk(disk) {
            let why = format!(
                "node {from} knows node {node} with disk {to_disk}, but its disk now is {disk}"
            );
            return refuse(Refusal::Unwanted, why);
        }
        if *from == node && self.disk == disk {
            return refuse(Refusal::Itself, "this node has dialled itself".to_owned());
        }
        if *from == node {
            let why = format!("the dialling node says it is node {from}, but that is this node");
            return refuse(Refusal::Unwanted, why);
        }
        Ok(())
    }

    /// Whether the dialler knows the node that it means, and with another disk than this one.
    pub(super) fn means_another_disk(&self, disk: Uuid) -> bool {
        !self.to_disk.is_nil() && self.to_disk != disk
    }

    /// What version 1 said: no address.
    fn unproven(&self) -> (NodeId, NodeId, Uuid, Uuid, Uuid) {
        (self.from, self.to, self.to_disk, self.cluster, self.disk)
    }
}

/// What both sides of a greeting have seen of it, and prove.
#[derive(Debug)]
struct Exchange {
    asked: Proof,
    answered: Proof,
    lane: u8,
    hello: Vec<u8>,
}

impl Exchange {
    fn parts<'a>(&'a self, side: &'a [u8], verdict: &'a [u8]) -> [&'a [u8]; 6] {
        [side, verdict, &self.asked, &self.answered, std::slice::from_ref(&self.lane), &self.hello]
    }
}

/// A greeting that came whole, from one that has the secret unless it is of version 1.
#[derive(Debug)]
pub(super) struct Greeting {
    pub(super) lane: Lane,
    pub(super) hello: Hello,
    exchange: Option<Exchange>,
}

/// What a dialler is answered.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The connection stands.
    Accepted,
    /// The peer does not want us, and why as far as it says.
    Refused(String),
    /// The peer knows only the version without proofs.
    Older,
}

/// The dialler's side.
pub(super) async fn greet(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    lane: Lane,
    hello: &Hello,
    secret: &ClusterSecret,
) -> io::Result<Verdict> {
    say(socket, &[MAGIC.as_slice(), &VERSION.to_le_bytes()].concat()).await?;
    match socket.read_u8().await? {
        CHALLENGE => {}
        0 | 1 => {
            read_sized(socket, REFUSAL_BYTES_MAX).await?;
            return Ok(Verdict::Older);
        }
        _ => {
            let why = "that is not a port for peers: its answer does not begin as one should";
            return Err(invalid(why.to_owned()));
        }
    }
    let version = socket.read_u16_le().await?;
    if version != VERSION {
        return Err(invalid(format!("it speaks version {version} to us, who offered {VERSION}")));
    }
    let mut asked = [0; PROOF_BYTES];
    socket.read_exact(&mut asked).await?;

    let said = storage::codec::encode(hello);
    let exchange = Exchange { asked, answered: rand::random(), lane: lane.code(), hello: said };
    let mut bytes = vec![exchange.lane];
    bytes.extend(len_u16(&exchange.hello));
    bytes.extend(&exchange.hello);
    bytes.extend(exchange.answered);
    bytes.extend(secret.prove(&exchange.parts(DIALLER, &[])));
    say(socket, &bytes).await?;

    let verdict = socket.read_u8().await.map_err(|error| not_proved(&error))?;
    let mut proof = [0; PROOF_BYTES];
    socket.read_exact(&mut proof).await?;
    if !secret.proves(&exchange.parts(ACCEPTOR, &[verdict]), &proof) {
        return Err(invalid("it does not have the secret of this node's cluster".to_owned()));
    }
    if verdict == 1 {
        return Ok(Verdict::Accepted);
    }
    let refusal = Refusal::ALL.into_iter().find(|refusal| refusal.code() == verdict);
    let refusal = refusal.unwrap_or(Refusal::Unwanted);
    let sentence = refusal.sentence(hello);
    // A list of nodes may name us too: that is no reason to give up.
    if refusal == Refusal::Itself {
        Err(io::Error::other(sentence))
    } else {
        Ok(Verdict::Refused(sentence))
    }
}

/// A peer that closes instead of answering did not take our proof.
fn not_proved(error: &io::Error) -> io::Error {
    let why = format!(
        "it ended the greeting ({error}): most likely it has another cluster secret; give all nodes \
         the same --cluster-secret-file"
    );
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

/// The dialler's side of version 1.
pub(super) async fn greet_unproven(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    lane: Lane,
    hello: &Hello,
) -> io::Result<Verdict> {
    let hello = storage::codec::encode(&hello.unproven());
    let mut bytes = MAGIC.to_vec();
    bytes.extend(UNPROVEN_VERSION.to_le_bytes());
    bytes.push(lane.code());
    bytes.extend(len_u16(&hello));
    bytes.extend(hello);
    say(socket, &bytes).await?;
    let accepted = socket.read_u8().await?;
    let why = read_sized(socket, REFUSAL_BYTES_MAX).await?;
    match accepted {
        1 => Ok(Verdict::Accepted),
        _ => Ok(Verdict::Refused(String::from_utf8_lossy(&why).into_owned())),
    }
}

/// The acceptor's side up to its verdict. Before the proof was found right nothing that the dialler said is
/// looked into; an error ends the connection without a word.
pub(super) async fn receive(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    secret: &ClusterSecret,
    takes_unproven: bool,
) -> io::Result<Greeting> {
    let mut magic = [0; MAGIC.len()];
    socket.read_exact(&mut magic).await?;
    if magic != MAGIC {
        return Err(invalid(format!("greeting begins with {magic:02x?}, not with {MAGIC:02x?}")));
    }
    let version = socket.read_u16_le().await?;
    if version <= UNPROVEN_VERSION {
        if !takes_unproven {
            let why = "it is of a version that does not prove the cluster's secret";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        let lane = lane_of(socket.read_u8().await?)?;
        let hello = read_sized(socket, HELLO_BYTES_MAX).await?;
        let (from, to, to_disk, cluster, disk) = storage::codec::decode(&hello)?;
        let address = String::new();
        let run = Uuid::nil();
        let hello = Hello { from, to, to_disk, cluster, disk, address, run, proved: false };
        return Ok(Greeting { lane, hello, exchange: None });
    }

    let asked: Proof = rand::random();
    let mut challenge = vec![CHALLENGE];
    challenge.extend(VERSION.to_le_bytes());
    challenge.extend(asked);
    say(socket, &challenge).await?;
    let lane = socket.read_u8().await?;
    let hello = read_sized(socket, HELLO_BYTES_MAX).await?;
    let (mut answered, mut proof) = ([0; PROOF_BYTES], [0; PROOF_BYTES]);
    socket.read_exact(&mut answered).await?;
    socket.read_exact(&mut proof).await?;
    let exchange = Exchange { asked, answered, lane, hello };
    if !secret.proves(&exchange.parts(DIALLER, &[]), &proof) {
        let why = "it does not have the cluster's secret";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    let hello: Hello = storage::codec::decode(&exchange.hello)?;
    if hello.address.len() > ADDRESS_BYTES_MAX {
        return Err(invalid(format!("an address of {} bytes", hello.address.len())));
    }
    let hello = Hello { proved: true, ..hello };
    Ok(Greeting { lane: lane_of(lane)?, hello, exchange: Some(exchange) })
}

/// The acceptor's verdict.
pub(super) async fn answer(
    socket: &mut (impl AsyncWrite + Unpin),
    greeting: &Greeting,
    secret: &ClusterSecret,
    refusal: Option<Refusal>,
) -> io::Result<()> {
    let verdict = refusal.map_or(1, Refusal::code);
    if let Some(exchange) = &greeting.exchange {
        let proof = secret.prove(&exchange.parts(ACCEPTOR, &[verdict]));
        return say(socket, &[&[verdict][..], &proof].concat()).await;
    }
    let (accepted, why) = if refusal.is_none() { (1, "") } else { (0, "refused") };
    say(socket, &[&[accepted][..], &len_u16(why.as_bytes()), why.as_bytes()].concat()).await
}

/// Sends all of it: with TLS some may stay behind otherwise.
async fn say(socket: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    socket.write_all(bytes).await?;
    socket.flush().await
}

fn lane_of(code: u8) -> io::Result<Lane> {
    Lane::from_code(code).ok_or_else(|| invalid(format!("lane {code} is unknown here")))
}

fn len_u16(bytes: &[u8]) -> [u8; 2] {
    u16::try_from(bytes.len()).expect("greetings and refusals are small").to_le_bytes()
}

async fn read_sized(socket: &mut (impl AsyncRead + Unpin), max: usize) -> io::Result<Vec<u8>> {
    let len = usize::from(socket.read_u16_le().await?);
    if len > max {
        return Err(invalid(format!("{len} bytes in a greeting, at most {max}")));
    }
    let mut bytes = vec![0; len];
    socket.read_exact(&mut bytes).await?;
    Ok(bytes)
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
#[path = "greeting_tests.rs"]
mod tests;
